"""`make bench-cpu`: the CPU time of each stage of put, send, deliver and acknowledge, in one process.

The stages are the node's own code over a real LMDB state, without Raft, the log or the network. Each figure
is the minimum over several identical rounds, so it is repeatable on a busy machine. Set
`KVRAFT_PURE_PYTHON=1` to measure the interpreted modules; the final digest must not change.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, cast

from kvraft import compiled
from kvraft.internal.v1.command_pb2 import Command, CommandBatch, CommandGroup
from kvraft.machine import features
from kvraft.machine.machine import BATCH_VERSION, Machine
from kvraft.machine.results import Answer, Failed, ListResult
from kvraft.node.deliveries.acknowledgements import GATHER_MS
from kvraft.node.deliveries.attachment import AttachOrder
from kvraft.node.deliveries.delivery import DeliveryHub
from kvraft.node.reads.read_turns import ReadTurns
from kvraft.node.settings import NodeSettings
from kvraft.node.writes.waiter import OnAnswer
from kvraft.process.heap import collect_rarely
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index, NodeId, Term
from kvraft.rpc.admission.calls import CALL, Call, Calls
from kvraft.rpc.batching import pipeline_requests
from kvraft.rpc.cells.proxy import Proxy
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.users.delivery.receive_frames import next_response
from kvraft.rpc.users.delivery.receive_relay import Relay
from kvraft.rpc.users.delivery.receive_service import ReceiveService
from kvraft.storage.interfaces import HistoryLimits
from kvraft.storage.state import open_state
from kvraft.v1.message_pb2 import ReceiveMessagesRequest, ReceiveMessagesResponse
from kvraft.v1.pipeline_pb2 import PipelineResponse, WriteBatch

PAYLOAD = bytes(range(256))
DEVICE = "phone"


class Unsharded:
    """What the services ask of `Serving.cells` in a cluster with one cell."""

    is_sharded = False

    def __init__(self, node: Node) -> None:
        self._node = node
        self.read_turns = ReadTurns(lambda: 0.0)
        """Its clock stands still, so no read waits."""

    @staticmethod
    def serves(_owner_id: str) -> bool:
        """Every user is local."""
        return True

    async def read(self, read: Callable[[Any], Any]) -> Any:
        """Reads the local state."""
        return read(self._node.state)

    async def read_available(self, read: Callable[[Any, frozenset[int]], Any]) -> Any:
        """No shard is unavailable."""
        return read(self._node.state, frozenset())


class Node:
    """A leader that applies each proposal at once, with a client that sends and receives."""

    node_id = leader_id = NodeId(1)
    term = Term(1)
    knows_all_committed = True

    def __init__(self, directory: Path, mailboxes: int) -> None:
        self.state = open_state(directory, 1, configuration=Configuration.of([1]))
        self.state.history.begin(
            0, HistoryLimits(revisions_max=1 << 20, bytes_max=1 << 30, age_ms_max=1 << 30)
        )
        self.machine = Machine(self.state)
        self.deliveries = DeliveryHub(self)
        self.stream = self.deliveries.open_stream(lambda: None)
        self.cells = Unsharded(self)
        self.headers = ResponseHeaders(cast(Any, self), 1)
        proxy = Proxy(cast(Any, self), self.headers)
        self.receivers = ReceiveService(cast(Any, self), self.headers, proxy)
        self.relay = Relay(cast(Any, self), proxy, self.stream, cast(Any, None))
        self.users = [f"user{number}" for number in range(mailboxes)]
        self.spent_ns = Counter[str]()
        self.proposed: list[tuple[bytes, OnAnswer]] = []
        self.now_ms = 1_790_000_000_000
        self.sequence = 0
        self.client_id = self.set_up(register_client={})
        for user_id in self.users:
            self.set_up(user_data={"register_device": {"user_id": user_id, "device_id": DEVICE}})
        self.flush("setup")

    @contextmanager
    def stage(self, name: str) -> Iterator[None]:
        """Charges the enclosed code to a stage."""
        started = time.process_time_ns()
        yield
        self.spent_ns[name] += time.process_time_ns() - started

    def set_up(self, **command: Any) -> int:
        """Applies a command and returns its revision."""
        return self.apply("setup", Command(**command).SerializeToString()).revision

    def apply(self, work: str, command: bytes) -> Answer:
        """Does what every node does with a committed entry."""
        machine, state = self.machine, self.state
        self.now_ms += 1
        group = CommandGroup(commands=[command])
        entry = CommandBatch(version=BATCH_VERSION, time_ms=self.now_ms, groups=[group]).SerializeToString()
        with self.stage(f"{work}: apply"):
            (applied,) = machine.apply(entry, 1)
            state.history.record(machine.changes, machine.clock_ms)
            self.deliveries.publish(machine.touched)
            state.mark_applied(Index(state.applied.index + 1), Term(1))
        if state.memory_bytes >= NodeSettings().flush_bytes:
            self.flush(work)
        assert applied is not None
        return applied.answers[0]

    def flush(self, work: str) -> None:
        """Writes the memory table to LMDB."""
        with self.stage(f"{work}: flush"):
            self.state.flush_now()

    def submit(self, command: bytes, *, on_answer: OnAnswer, **_: object) -> None:
        """Takes a proposal of the delivery hub."""
        self.proposed.append((command, on_answer))

    def write(self, work: str, commands: list[Any]) -> None:
        """Serves one batch of the Pipeline service."""
        self.sequence += 1
        number = {
            "client_id": self.client_id,
            "sequence": self.sequence,
            "first_unacknowledged": self.sequence,
        }
        request = WriteBatch(request_id=number, commands=commands).SerializeToString()
        with self.stage(f"{work}: validate"):
            batch = WriteBatch.FromString(request)
            write, _ = pipeline_requests.write_command(batch, self.state)
        result = self.apply(work, write.command).result
        assert isinstance(result, ListResult), result
        assert not any(isinstance(answer.result, Failed) for answer in result.answers), result
        with self.stage(f"{work}: respond"):
            response = PipelineResponse()
            pipeline_requests.write_results(response, batch.commands, result.answers)
            response.SerializeToString()

    def send(self, work: str, numbers: range) -> None:
        """Sends one batch of messages to the mailboxes in turn."""
        common = {"sender_id": "sender", "content_type": "CONTENT_TYPE_OPAQUE", "payload": PAYLOAD}
        messages = [
            common | {"message_id": f"{work}-{number}", "user_id": self.users[number % len(self.users)]}
            for number in numbers
        ]
        requests = [{"message": each, "keep_history": work == "history"} for each in messages]
        self.write(work, [{"user_data": {"send_message": each}} for each in requests])

    def enable_history_and_push(self) -> None:
        """Registers the sender, who then has a history too, and gives each mailbox a push token."""
        self.set_up(user_data={"register_device": {"user_id": "sender", "device_id": DEVICE}})
        for user_id in self.users:
            token = {"user_id": user_id, "device_id": DEVICE, "token": {"token": user_id.ljust(64, "t")}}
            self.set_up(user_data={"set_push_token": token})
        self.flush("setup")

    def attach(self) -> None:
        """Opens a session for each mailbox, and attaches it."""
        lease_id = self.set_up(grant_lease={"ttl_ms": 1 << 30})
        for number, user_id in enumerate(self.users, 1):
            session = {"user_id": user_id, "device_id": DEVICE, "lease_id": lease_id}
            order = AttachOrder(
                attachment_id=number,
                user_id=user_id,
                device_id=DEVICE,
                epoch=self.set_up(user_data={"open_session": session}),
                window_messages=100,
                window_bytes=1 << 20,
            )
            self.deliveries.attach(self.stream, order)
        self.take("setup")
        self.flush("setup")

    def take(self, stage: str) -> list[Any]:
        """Reads the receiver's stream. Returns a command that acknowledges each delivery."""
        frames = []
        with self.stage(stage):
            while (response := next_response(self.stream, self.headers)) is not None:
                frames.append(response.SerializeToString())
        return [
            {"acknowledge": {"attachment_id": event.attachment_id, "through_seq": event.delivery.seq}}
            for frame in frames
            for event in ReceiveMessagesResponse.FromString(frame).events
            if event.HasField("delivery")
        ]

    def receive(self) -> int:
        """Delivers the queued messages and acknowledges each by itself. Returns their number."""
        commands = self.take("deliver: encode")
        request = ReceiveMessagesRequest(commands=commands).SerializeToString()
        with self.stage("acknowledge: validate"):
            for command in ReceiveMessagesRequest.FromString(request).commands:
                self.receivers._execute(command, self.stream, self.relay, None)
            self.now_ms += GATHER_MS
            self.deliveries.tick(self.now_ms)
        while self.proposed:
            proposal, on_answer = self.proposed.pop(0)
            answer = self.apply("acknowledge", proposal)
            with self.stage("acknowledge: respond"):
                on_answer(answer)
        self.take("acknowledge: respond")
        return len(commands)


def prepare() -> None:
    """Makes this process serve requests as a node does."""
    CALL.set(Call(Calls(level=lambda: features.LATEST), "bench"))
    collect_rarely()


def measure(work: str, node: Node, batches: list[range]) -> None:
    """Runs one workload. `send` fills offline mailboxes; `online` delivers each message at once. `history`
    is `send` with history and push tokens. `first` sends to empty mailboxes, and then to each again."""
    if work == "first":
        for name in ("first send", "later send"):
            for numbers in batches:
                node.send(name, numbers)
            node.flush(name)
        return
    if work == "online":
        node.attach()
    elif work == "history":
        node.enable_history_and_push()
    for numbers in batches:
        if work == "put":
            node.write(work, [{"put": {"key": b"key%08d" % number, "value": PAYLOAD}} for number in numbers])
        elif work in ("send", "history"):
            node.send(work, numbers)
        else:
            node.send("online send", numbers)
            delivered = node.receive()
            assert delivered == len(numbers), delivered
    node.flush("acknowledge" if work == "online" else work)


def main() -> None:
    """Prints the CPU time per operation of each stage."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "workloads", nargs="*", default=["put", "send", "history", "online", "first"], help="default: all"
    )
    parser.add_argument("--operations", type=int, default=20_000, help="operations per round")
    parser.add_argument("--batch", type=int, default=64, help="operations per log entry")
    parser.add_argument("--mailboxes", type=int, default=1_000, help="recipients, with one device each")
    parser.add_argument("--rounds", type=int, default=3, help="repetitions, of which the fastest counts")
    options = parser.parse_args()
    numbers = range(options.operations)
    batches = [numbers[first : first + options.batch] for first in numbers[:: options.batch]]
    prepare()
    print(f"{'compiled' if compiled.in_use() else 'interpreted'} modules; microseconds of CPU per operation")
    for work in options.workloads:
        rounds, digest = [], 0
        for _ in range(options.rounds):
            with tempfile.TemporaryDirectory() as directory:
                node = Node(Path(directory), options.operations if work == "first" else options.mailboxes)
                measure(work, node, batches)
                rounds.append(node.spent_ns)
                digest = node.state.applied.digest
                node.state.close()
        table: dict[str, dict[str, float]] = {}
        for name in rounds[0]:
            operation, _, stage = name.partition(": ")
            least_ns = min(each[name] for each in rounds)
            table.setdefault(operation, {})[stage] = least_ns / 1_000 / options.operations
        del table["setup"]
        for operation, stages in table.items():
            parts = ", ".join(f"{stage} {spent:.1f}" for stage, spent in stages.items())
            print(f"{operation:<12} {sum(stages.values()):6.1f}  ({parts})")
        print(f"{'':<12} digest {digest:016x}")


if __name__ == "__main__":
    main()
