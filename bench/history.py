"""`make bench-history`: the CPU time of one history page in a small and in a large conversation,
unpacked and packed, and of catching up on 10 changes with few and with many conversations. With `--bytes`,
the disk space of a message instead (`history_size`).

Each size has its own LMDB state, and the handlers run without the network. ListHistory reads 50 entries from
random positions. Rounds alternate between the states, and the fastest counts.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, TypeVar, cast

from bench import history_size
from bench.cpu import DEVICE, PAYLOAD, Node, prepare
from kvraft.api.limits import HISTORY_MESSAGES_MAX
from kvraft.machine.users.history import packing
from kvraft.rpc.users.history.history_service import HistoryServicer
from kvraft.v1 import common_pb2, history_pb2

PAGE_SIZE, CHANGES = 50, 10
_BATCH = 250
NodeT = TypeVar("NodeT", bound=Node)
_DIRECTIONS = {
    "backward": history_pb2.HISTORY_DIRECTION_BACKWARD,
    "forward": history_pb2.HISTORY_DIRECTION_FORWARD,
}


class Serving(Node):
    """A node with what the handlers of HistoryService need."""

    @property
    def revision(self) -> int:
        """The revision of the state."""
        return self.machine.revision

    def time_ms(self) -> int:
        """Returns replicated time."""
        return self.now_ms

    async def fresh(self) -> None:
        """The state has every committed entry."""


class Conversation(Serving):
    """A node with one conversation."""

    def __init__(self, directory: Path, size: int) -> None:
        super().__init__(directory, 1)
        (self.user_id,) = self.users
        self._size = size
        settings = {"history_retention": {"max_messages": HISTORY_MESSAGES_MAX}}
        self.set_up(user_data={"update_user_settings": {"user_id": self.user_id, "settings": settings}})
        self.first_revision, chance = self.revision, random.Random(1)
        for first in range(0, size, _BATCH):
            self.write("setup", [self._send(chance) for _ in range(min(size - first, _BATCH))])
            self.set_up(user_data={"purge_queue": {"user_id": self.user_id, "device_id": DEVICE}})
        self.last_revision = self.revision
        self.flush("setup")

    def _send(self, chance: random.Random) -> dict[str, Any]:
        message = {
            "message_id": history_size.new_uuid(chance),
            "sender_id": "sender",
            "user_id": self.user_id,
            "content_type": "CONTENT_TYPE_OPAQUE",
            "payload": PAYLOAD[: history_size.PAYLOAD_BYTES],
        }
        return {"user_data": {"send_message": {"message": message, "keep_history": True}}}

    def pack(self) -> float:
        """Lets the conversation be packed. Returns the CPU time of that in microseconds for each entry."""
        started = time.process_time_ns()
        history_size.settle(self, packing.DELAY_MS)
        self.flush("setup")
        return (time.process_time_ns() - started) / 1_000 / self._size

    async def page_us(
        self, direction: history_pb2.HistoryDirection, pages: int, chance: random.Random
    ) -> float:
        """Returns the mean CPU time of a page."""
        service = HistoryServicer(cast(Any, self), self.headers)
        margin = 2 * PAGE_SIZE
        requests = [
            history_pb2.ListHistoryRequest(
                user_id=self.user_id,
                peer_id="sender",
                direction=direction,
                from_revision=chance.randrange(self.first_revision + margin, self.last_revision - margin),
                page_size=PAGE_SIZE,
                consistency=common_pb2.CONSISTENCY_STALE,
            )
            for _ in range(pages)
        ]
        started = time.process_time_ns()
        for request in requests:
            response = await service.ListHistory(request, cast(Any, None))
            assert len(response.entries) == PAGE_SIZE, request
            response.SerializeToString()
        return (time.process_time_ns() - started) / 1_000 / pages


class Conversations(Serving):
    """A node with one user who has read all their conversations, of which 10 have changed since a cursor."""

    def __init__(self, directory: Path, size: int) -> None:
        super().__init__(directory, 1)
        (self.user_id,) = self.users
        self._service = HistoryServicer(cast(Any, self), self.headers)
        peers = [f"peer{number}" for number in range(size)]
        for first in range(0, size, _BATCH):
            batch = peers[first : first + _BATCH]
            self.write("setup", [self._send(each, "first") for each in batch])
            self.write("setup", [self._mark_read(each) for each in batch])
            self.set_up(user_data={"purge_queue": {"user_id": self.user_id, "device_id": DEVICE}})
        self._cursor = asyncio.run(self._synchronize("")).cursor
        changed = peers[:: size // CHANGES][:CHANGES]
        edits = [{"user_data": {"edit_message": self._name(each, "first")}} for each in changed[7:]]
        sends = [self._send(each, "second") for each in changed[:7]]
        self.write("setup", [*sends, *map(self._mark_read, changed[4:7]), *edits])
        self.flush("setup")

    def _name(self, peer_id: str, message_id: str) -> dict[str, Any]:
        return {"message_id": message_id, "sender_id": peer_id, "user_id": self.user_id, "payload": PAYLOAD}

    def _send(self, peer_id: str, message_id: str) -> dict[str, Any]:
        message = self._name(peer_id, message_id) | {"content_type": "CONTENT_TYPE_OPAQUE"}
        return {"user_data": {"send_message": {"message": message, "keep_history": True}}}

    def _mark_read(self, peer_id: str) -> dict[str, Any]:
        request = {"user_id": self.user_id, "peer_id": peer_id, "through_revision": 1 << 52}
        return {"user_data": {"mark_read": request | {"device_id": DEVICE}}}

    async def _synchronize(self, cursor: str) -> history_pb2.SynchronizeResponse:
        request = history_pb2.SynchronizeRequest(user_id=self.user_id, cursor=cursor)
        return await self._service.Synchronize(request, cast(Any, None))

    async def catch_up_us(self, calls: int) -> float:
        """Returns the mean CPU time of a call."""
        started = time.process_time_ns()
        for _ in range(calls):
            response = await self._synchronize(self._cursor)
            assert len(response.changes) == CHANGES, response
            response.SerializeToString()
        return (time.process_time_ns() - started) / 1_000 / calls


def _report(name: str, unit: str, sizes: list[int], rounds: list[list[float]], each: str = "call") -> None:
    fastest = [min(times) for times in zip(*rounds, strict=True)]
    for size, call_us in zip(sizes, fastest, strict=True):
        print(f"{name:<20}{size:>10,} {unit:<14}{call_us:6.0f} µs per {each:<5} {call_us / fastest[0]:.2f} x")


def main() -> None:
    """Prints the cost of a call for each size, and its ratio to the first."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sizes", nargs="*", type=int, default=[1_000, 1_000_000], help="stored messages")
    parser.add_argument("--conversations", nargs="+", type=int, default=[100, 10_000], help="of one user")
    parser.add_argument("--rounds", type=int, default=15, help="repetitions of 200 calls")
    parser.add_argument("--bytes", nargs="?", type=int, const=10_000, help="messages in each workload")
    parser.add_argument("--recording", type=Path, help="with --bytes: direct messages to use instead")
    options = parser.parse_args()
    prepare()
    if options.bytes:
        history_size.report(options.bytes, options.recording)
        return
    chance = random.Random(1)
    with ExitStack() as stack:

        def create(kind: Callable[[Path, int], NodeT], size: int) -> NodeT:
            node = kind(Path(stack.enter_context(tempfile.TemporaryDirectory())), size)
            stack.enter_context(closing(node.state))
            return node

        nodes = [create(Conversation, size) for size in options.sizes]

        def page(form: str) -> None:
            for name, direction in _DIRECTIONS.items():
                rounds = [
                    [asyncio.run(node.page_us(direction, 200, chance)) for node in nodes]
                    for _ in range(options.rounds)
                ]
                _report(f"{name}, {form}", "messages", options.sizes, rounds)

        page("unpacked")
        _report("packing", "messages", options.sizes, [[node.pack() for node in nodes]], each="entry")
        page("packed")
        users = [create(Conversations, size) for size in options.conversations]
        rounds = [[asyncio.run(each.catch_up_us(200)) for each in users] for _ in range(options.rounds)]
        _report("synchronize", "conversations", options.conversations, rounds)


if __name__ == "__main__":
    main()
