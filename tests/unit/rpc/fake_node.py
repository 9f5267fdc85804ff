"""A node without a log, peers or a disk: commands are applied at once, to rows in memory."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, cast

from sortedcontainers import SortedDict

from kvraft.api.digest import MASK, row_hash
from kvraft.api.errors import RequestError, no_space, outcome_unknown, revision_not_reached
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.internal.v1.cell_peer_pb2 import TunnelResponse
from kvraft.machine import features
from kvraft.machine.machine import BATCH_VERSION, AppliedGroup, Machine
from kvraft.machine.results import Answer, Failed
from kvraft.machine.users.core.keys import AUTH
from kvraft.metrics.histogram import REQUEST_SECONDS, Histogram
from kvraft.node.admission.submissions import Submissions
from kvraft.node.cells.cells import Cells
from kvraft.node.connection_limits import CALLER
from kvraft.node.deliveries.delivery import DeliveryHub
from kvraft.node.deliveries.queue_waiters import QueueWaiters
from kvraft.node.disk.erasures import ErasureProgress
from kvraft.node.disk.jobs import Jobs
from kvraft.node.membership.changes import Members
from kvraft.node.membership.pending_changes import OnChanged
from kvraft.node.pacing import Pacer
from kvraft.node.ports import Peers
from kvraft.node.protocols.forwarding import ChangeRequest
from kvraft.node.reads.views import Views
from kvraft.node.replica.status import member_of
from kvraft.node.settings import NodeSettings
from kvraft.node.watches.watching import WatchHub
from kvraft.node.writes.overload import Overload
from kvraft.node.writes.refusals import request_error
from kvraft.node.writes.waiter import OnAnswer
from kvraft.raft.configuration import Build, Configuration, Member
from kvraft.raft.events import Event, MembershipChange, TransferLeadership
from kvraft.raft.membership import changed
from kvraft.raft.types import Index, NodeId, Term
from kvraft.rpc.core.failures import request_error_of
from kvraft.storage.errors import StorageError
from kvraft.storage.interfaces import Applied, Change, StateUsage, StateView
from kvraft.storage.state.history import History
from kvraft.v1 import cluster_pb2
from tests.support.fakes.memory_engine import MemoryEngine

CLUSTER_ID = 0xFEDCBA9876543210


class Rows:
    """State and view at once: a view is a copy."""

    def __init__(self, rows: SortedDict | None = None) -> None:
        self.rows = SortedDict() if rows is None else rows
        self.views: list[Rows] = []
        self.failure: StorageError | None = None
        """What every scan raises from its next row on."""
        self.viewed = asyncio.Event()
        self.closed = asyncio.Event()
        self.applied = Applied(
            index=7, term=2, configuration=Configuration.of((1, 2, 3)), digest=0xABCDEF0123456789
        )
        self.flushed_index = 5
        self.usage = StateUsage(rows_bytes=4096, reusable_bytes=512, history_bytes=256)
        self.memory_bytes = 1234
        self.history = History(None)

    def get(self, key: bytes) -> bytes | None:
        if self.failure is not None and key != AUTH:  # which each call asks for before anything else
            raise self.failure
        return self.rows.get(key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        for key in self.rows.irange(start, end, inclusive=(True, False), reverse=reverse):
            if self.failure is not None:
                raise self.failure
            yield key, self.rows[key]

    def scan_with_tombstones(self, *bounds: Any, **options: bool) -> Iterator[tuple[bytes, bytes | None]]:
        return self.scan(*bounds, **options)

    def count(self, start: bytes, end: bytes) -> Iterator[int]:
        return (1 for _ in self.scan(start, end))

    def put(self, key: bytes, value: bytes, previous: bytes | None) -> None:
        self.rows[key] = value

    def delete(self, key: bytes, previous: bytes) -> None:
        del self.rows[key]

    def read_history(self, first: int, skip: int | None = None) -> list[tuple[int, Sequence[Change]]]:
        if self.failure is not None:
            raise self.failure
        return self.history.read(first, MemoryEngine().reader(), skip)

    def consume(self, **_options):
        return self.scan(b"", None)

    def view(self) -> Rows:
        view = Rows(self.rows.copy())
        self.views.append(view)
        self.viewed.set()
        return view

    def close(self) -> None:
        self.closed.set()


class Roster:
    """The members of a cluster that does at once what it is asked."""

    node_id = NodeId(1)
    leads = True
    now_ms = 0
    settings = NodeSettings()

    def __init__(self) -> None:
        self.raft: Any = self
        self.store: Any = self
        build = Build("1.0.0", 1, features.LATEST)
        members = [Member(node_id=NodeId(each), is_voter=True, build=build) for each in (1, 2, 3)]
        self.configuration = Configuration(tuple(members), NodeId(3), level=features.SERVED)
        self.leader_id: NodeId | None = None
        """Who was asked to lead."""

    @property
    def applied(self) -> Roster:
        return self

    def can_transfer_to(self, target: NodeId | None) -> bool:
        return target is None or target in self.configuration.voters

    def enqueue(self, event: Event) -> None:
        assert isinstance(event, TransferLeadership)
        self.leader_id = event.target or NodeId(2)

    def change_membership(
        self, change: MembershipChange, on_changed: OnChanged, *, heard_after_ms: int
    ) -> None:
        assert heard_after_ms == self.now_ms
        outcome = changed(self.configuration, change)
        if isinstance(outcome, Configuration):
            self.configuration = outcome
        on_changed(outcome)


class FakeNode:
    """Implements `kvraft.node.serving.Serving`, and what the hub of deliveries sees of a replica."""

    node_id = NodeId(1)

    def __init__(self) -> None:
        self.state = state = Rows()
        state.history.begin(0, NodeSettings().history_limits)
        self.machine = Machine(state)
        self.machine_level = features.LATEST
        self.pacer = Pacer()
        self.pacer.start(self._resume_soon)
        self.watches = WatchHub(state, 0, self.pacer)
        self.deliveries = DeliveryHub(self)
        self.queue_waiters = QueueWaiters(self.pacer)
        self.command_seconds = Histogram(REQUEST_SECONDS)
        self.jobs = Jobs()
        self.views = Views(lambda: self.state.view())  # noqa: PLW0108 - the state is exchanged
        self.overload = Overload()
        self.submissions = Submissions(self, NodeSettings().waiting_bytes_max)
        self.gather_s = 0.0
        """How long batched calls are collected."""
        self._collectors: dict[Callable[[], None], None] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self.term = Term(2)
        self.leader_id: NodeId | None = NodeId(3)
        self.leads = False
        self.is_amid_entry = False
        self.is_stopping = False
        self.slack_s = 0.0
        self.election_timeout_s = 0.6
        self.roster = Roster()
        self.told = cluster_pb2.StatusResponse(
            role=cluster_pb2.ROLE_FOLLOWER,
            applied_index=7,
            members=map(member_of, self.roster.configuration.records),
            feature_level=features.LATEST,
        )
        """Its status."""
        self._timer: asyncio.TimerHandle | None = None
        self.log: list[tuple[bytes, bool]] = []
        """(command, grows_state) of every write."""
        self.erasures: dict[int, ErasureProgress] = {}
        """How far the node has come with each."""
        self.wall_ms = 1
        """What batches are stamped with."""
        self.waits: list[str] = []
        """What reads waited for."""
        self.refusal: RequestError | None = None
        """What every call is answered at the door."""
        self.failure: BaseException | None = None
        """What every request meets."""
        self.is_full = False
        """Whether the disk forbids what grows the state."""
        self.lost_answers = 0
        """How many of the next writes are applied and then fail with an unknown outcome."""
        self.failure_then: BaseException | None = None
        """What every request meets after the last of these."""
        self.failures: list[BaseException] = []
        """What the node was told to fail with, each once."""
        self.replica: Any = self
        self.stopping = False
        self.health = SimpleNamespace(refusal=None)
        self.applying = SimpleNamespace()
        self.cells = Cells(self.replica)
        self.cells.links = cast(Any, SimpleNamespace(tunnel_to=self._tunnel_to))
        self.peer_statuses: dict[str, cluster_pb2.StatusResponse] = {}
        """By peer address. The other members are unreachable."""

    async def _tunnel_to(self, _cell_id: int, peer_address: str, _first: object) -> SimpleNamespace:
        if peer_address not in self.peer_statuses:
            raise RequestError.of(Reason.CONNECT_FAILED)

        async def read() -> TunnelResponse:
            return TunnelResponse(response=self.peer_statuses[peer_address].SerializeToString())

        return SimpleNamespace(read=read, close=lambda: None)

    @property
    def stored(self) -> Rows:
        return self.state

    @property
    def revision(self) -> int:
        return self.machine.revision

    @property
    def clock_ms(self) -> int:
        return self.machine.clock_ms

    def time_ms(self) -> int:
        return self.wall_ms

    @property
    def knows_all_committed(self) -> bool:
        return self.leads

    def status(self) -> cluster_pb2.StatusResponse:
        status = cluster_pb2.StatusResponse()
        status.CopyFrom(self.told)
        return status

    @property
    def scans(self) -> SimpleNamespace:
        async def run(_scan: object) -> None:
            self._refuse()

        return SimpleNamespace(run=run)

    def compact_state(self) -> None:
        """Done at once."""
        self._refuse()

    def digest_at(self, index: Index) -> int | None:
        return self.told.state_digest if index == self.told.applied_index else None

    @property
    def members(self) -> Configuration:
        return self.roster.configuration

    @property
    def feature_level(self) -> int:
        return self.told.feature_level

    def erasure(self, erasure_id: int, remote_ms: int = 0) -> ErasureProgress:
        return self.erasures[erasure_id]

    @staticmethod
    def now_ms() -> int:
        return time.monotonic_ns() // 1_000_000

    def fail(self, failure: BaseException) -> None:
        if failure not in self.failures:  # a gateway's poll of the shard map can meet it again
            self.failures.append(failure)

    async def write(
        self, command: bytes, *, grows_state: bool, work: int = 0, options: object = None
    ) -> Answer:
        self._refuse()
        if self.is_full and grows_state:
            raise no_space(1)
        self.log.append((command, grows_state))
        group = command_pb2.CommandGroup(origin_id=1, group_id=1, commands=[command])
        batch = command_pb2.CommandBatch(version=BATCH_VERSION, time_ms=self.wall_ms, groups=[group])
        (applied,) = self.apply(batch)
        (answer,) = applied.answers
        if self.lost_answers:
            self.lost_answers -= 1
            self.failure = self.failure if self.lost_answers else self.failure_then
            raise outcome_unknown("the answer was lost")
        if isinstance(answer.result, Failed):
            raise request_error(answer.result)
        return answer

    async def change_members(self, request: ChangeRequest) -> Configuration:
        self._refuse()
        outcomes: list[Configuration | RequestError] = []
        Members(self.roster, cast(Peers, None), lambda: 1, 0).request_change(request, outcomes.append)
        (outcome,) = outcomes
        if isinstance(outcome, RequestError):
            raise outcome
        self.leader_id = self.roster.leader_id or self.leader_id
        del self.told.members[:]
        self.told.members.extend(map(member_of, outcome.records))
        self.told.feature_level = outcome.level
        return outcome

    def apply(self, batch: command_pb2.CommandBatch) -> list[AppliedGroup]:
        machine = self.machine
        groups = []
        for group in machine.apply(batch.SerializeToString(), 1, self.machine_level):
            if group is not None:
                groups.append(group)
            elif not machine.is_amid_command:  # `touched` starts anew after a pause
                self.cells.reaction_events.publish(machine.touched)
        self.publish()
        return groups

    def publish(self) -> None:
        """Publishes the changes of the last entry."""
        machine = self.machine
        self.state.history.record(machine.changes, machine.clock_ms)
        self.watches.publish(machine.changes, machine.revision)
        self.watches.revocations += machine.touched.revocations
        self.watches.presence.publish(machine.touched)
        self.deliveries.publish(machine.touched)
        self.cells.reaction_events.publish(machine.touched)
        self.queue_waiters.wake(machine.touched.queues)

    def _resume_soon(self) -> None:
        try:
            asyncio.get_running_loop().call_soon(self._resume)
        except RuntimeError:  # a test prepares its state outside the loop
            self._resume()

    def _resume(self) -> None:
        try:
            self.pacer.resume()
        except StorageError as error:
            self.fail(error)
            self.watches.shut_down()

    def lead(self) -> None:
        """From now on it leads."""
        self.leads = True
        self.leader_id = self.node_id
        self.told.role = cluster_pb2.ROLE_LEADER

    def wake(self) -> None:
        """What is due of deliveries is done at once, and when the next thing is due."""
        deliveries = self.deliveries
        deliveries.tick(self.now_ms())
        if self._timer is not None:
            self._timer.cancel()
        due_s = (deliveries.deadline_ms - self.now_ms()) / 1000
        self._timer = asyncio.get_running_loop().call_later(min(max(0.001, due_s), 1.0), self.wake)

    def submit(self, command: bytes, *, grows_state: bool, now_ms: int, on_answer: OnAnswer) -> None:
        self.log.append((command, grows_state))
        group = command_pb2.CommandGroup(origin_id=1, group_id=1, commands=[command])
        batch = command_pb2.CommandBatch(version=BATCH_VERSION, time_ms=self.wall_ms, groups=[group])
        ((answer,),) = (applied.answers for applied in self.apply(batch))
        on_answer(answer)

    def collect(self, submit: Callable[[], None], *, arrived: int, callers: int) -> None:
        if not self._collectors:
            asyncio.get_running_loop().call_later(self.gather_s, self._submit_collected)
        self._collectors[submit] = None

    def _submit_collected(self) -> None:
        collectors, self._collectors = self._collectors, {}
        for submit in collectors:
            submit()

    def propose(
        self, command, *, caller, grows_state, work, traces, on_outcome, options=None, requester=None
    ) -> None:
        """Goes through `write`, which tests replace."""
        self.last_requester = requester

        async def write() -> None:
            CALLER.set(caller)
            try:
                outcome = await self.write(command, grows_state=grows_state, work=work)
            except Exception as error:  # noqa: BLE001
                outcome = request_error_of(error, self.fail, "write")
            on_outcome(outcome, {})

        self._spawn(write())

    is_full = False

    def is_fresh(self) -> bool:
        return False

    def when_fresh(self, on_fresh) -> None:
        async def read() -> None:
            try:
                await self.fresh()
            except Exception as error:  # noqa: BLE001
                on_fresh(request_error_of(error, self.fail, "read"))
            else:
                on_fresh(None)

        self._spawn(read())

    def _spawn(self, work) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def fresh(self) -> None:
        self._refuse()
        self.waits.append("fresh")

    def check_no_mismatch(self) -> None:
        """Its state is never scanned."""

    async def moment(self) -> StateView:
        self._refuse()
        view = self.state.view()
        digest = sum(row_hash(key, row) for key, row in view.scan(b"", None)) & MASK
        view.applied = replace(view.applied, digest=digest, configuration=self.state.applied.configuration)
        return view

    async def at_least(self, revision: int) -> None:
        self._refuse()
        self.waits.append(f"at least {revision}")
        if revision > self.machine.revision:
            raise revision_not_reached(revision, self.machine.revision)

    def replace_state(self) -> None:
        """What the installation of a snapshot does, here of an empty state: views stay as they are."""
        self.state = Rows()
        self.machine = Machine(self.state)
        self.state.history.begin(0, NodeSettings().history_limits)
        self.watches.replace_state(self.state, 0)

    def _refuse(self) -> None:
        if self.failure is not None:
            raise self.failure


def put_rows(node: FakeNode, count: int, *, value: bytes = b"v", prefix: bytes = b"key") -> list[bytes]:
    """Stores keys under ascending names, as one revision, and returns them."""
    keys = [b"%s%06d" % (prefix, number) for number in range(count)]
    command = command_pb2.Command(batch_write={"keys": keys, "values": [value] * count})
    group = command_pb2.CommandGroup(origin_id=1, group_id=1, commands=[command.SerializeToString()])
    batch = command_pb2.CommandBatch(version=BATCH_VERSION, time_ms=1, groups=[group])
    node.apply(batch)
    return keys
