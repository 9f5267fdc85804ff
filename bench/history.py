"""`make bench-history`: the CPU time of one history page in a small and in a large conversation.

Each conversation has its own LMDB state. The handler of ListHistory reads 50 entries from random positions,
without the network. Rounds alternate between the two states, and the fastest counts.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, cast

from bench.cpu import DEVICE, Node, prepare
from kvraft.api.limits import HISTORY_MESSAGES_MAX
from kvraft.rpc.users.history_service import HistoryServicer
from kvraft.v1 import common_pb2, history_pb2

PAGE_SIZE = 50
_BATCH = 250
_DIRECTIONS = {
    "backward": history_pb2.HISTORY_DIRECTION_BACKWARD,
    "forward": history_pb2.HISTORY_DIRECTION_FORWARD,
}


class Conversation(Node):
    """A node with one conversation."""

    def __init__(self, directory: Path, size: int) -> None:
        super().__init__(directory, 1)
        (self.user_id,) = self.users
        settings = {"history_retention": {"max_messages": HISTORY_MESSAGES_MAX}}
        self.set_up(user_data={"update_user_settings": {"user_id": self.user_id, "settings": settings}})
        self.first_revision = self.revision
        for first in range(0, size, _BATCH):
            self.send("history", range(first, min(size, first + _BATCH)))
            self.set_up(user_data={"purge_queue": {"user_id": self.user_id, "device_id": DEVICE}})
        self.flush("setup")

    @property
    def revision(self) -> int:
        """The revision of the state."""
        return self.machine.revision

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
                from_revision=chance.randrange(self.first_revision + margin, self.revision - margin),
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


def main() -> None:
    """Prints the cost of a page for each size, and its ratio to the first."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sizes", nargs="*", type=int, default=[1_000, 1_000_000], help="stored messages")
    parser.add_argument("--rounds", type=int, default=15, help="repetitions of 200 pages")
    options = parser.parse_args()
    prepare()
    chance = random.Random(1)
    with ExitStack() as stack:
        nodes = []
        for size in options.sizes:
            nodes.append(Conversation(Path(stack.enter_context(tempfile.TemporaryDirectory())), size))
            stack.enter_context(closing(nodes[-1].state))
        for name, direction in _DIRECTIONS.items():
            rounds = [
                [asyncio.run(node.page_us(direction, 200, chance)) for node in nodes]
                for _ in range(options.rounds)
            ]
            fastest = [min(times) for times in zip(*rounds, strict=True)]
            for size, page_us in zip(options.sizes, fastest, strict=True):
                print(
                    f"{name:<9}{size:>10,} messages  {page_us:6.0f} µs per page  {page_us / fastest[0]:.2f} x"
                )


if __name__ == "__main__":
    main()
