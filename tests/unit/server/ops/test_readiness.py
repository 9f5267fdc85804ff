"""A node is ready only when it has applied the leader's commit index."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from kvraft.node.node import Node
from kvraft.node.reads import OnFresh, Reader, Reads
from kvraft.node.settings import NodeSettings
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index
from kvraft.server.ops import readiness

LEADER_COMMIT = Index(10_299)


class Follower:
    """A restarted replica that has applied everything it knows to be committed."""

    node_id, stopping = 1, False
    watches = deliveries = queue_waiters = None

    def __init__(self) -> None:
        self.raft = self
        self.leader_id: int | None = 2
        self.configuration = Configuration.of((1, 2, 3))
        self.fence = SimpleNamespace(refusal=None)
        self.applying, self.upkeep = SimpleNamespace(), SimpleNamespace(jobs=None)
        self.machine, self.time_ms = SimpleNamespace(shards=None), lambda now_ms: now_ms
        self.settings = NodeSettings()
        self.reads = Reads(self.settings, 0)
        self.commit_index = Index(36)

    def read(self, *, now_ms: int, on_fresh: OnFresh) -> None:
        self.reads.accept(Reader(now_ms, on_fresh))
        self.reads.answered(self.reads.begin_request(now_ms), LEADER_COMMIT)
        self.apply(self.commit_index)

    def apply(self, index: Index) -> None:
        self.commit_index = index
        self.reads.run(index, 0)


def test_a_lagging_follower_is_neither_ready_nor_serving(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(readiness, "CATCH_UP_TIMEOUT_S", 0)
    monkeypatch.setattr(Node, "gather", Node.wake)
    follower: Any = Follower()

    async def story() -> None:
        node, caught_up = Node(lambda _: follower), asyncio.Event()
        health = readiness.ServingStatus(node, caught_up.set)

        async def failing() -> list[str]:
            return [name for name, passed in (await readiness.checks(node)).items() if not passed]

        for index in (36, LEADER_COMMIT - 1):
            follower.apply(index)
            assert (await failing(), health.poll()) == (["caught-up"], False)
        follower.apply(LEADER_COMMIT)
        assert caught_up.is_set()
        assert (await failing(), health.poll()) == ([], True)
        follower.leader_id = None
        assert (await failing(), health.poll()) == (["leader", "caught-up"], False)

    asyncio.run(story())
