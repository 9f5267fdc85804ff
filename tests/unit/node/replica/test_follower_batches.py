"""A follower without clients applies entries in batches, and no client waits for that."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from kvraft.internal.v1.command_pb2 import Command, CommandBatch
from kvraft.node.disk import log_writer
from kvraft.node.disk_threads import ThreadedDisk
from kvraft.node.node import Node
from kvraft.node.protocols.forwarding import ReadIndexAnswer
from kvraft.node.settings import NodeSettings
from kvraft.node.watches.watching import WatchOrder
from kvraft.raft.events import Unreachable
from kvraft.raft.messages import RequestVote
from tests.unit.node.replica.test_replica import (
    BATCH_VERSION,
    LEADER,
    OTHER,
    PUT,
    SELF,
    Surroundings,
    accepted,
    append,
    entry,
)
from tests.unit.node.test_node import idle

INTERVAL_MS = NodeSettings().apply_interval_ms


class Follower(Surroundings):
    """It has applied entry 1, and defers entry 2."""

    def __init__(self) -> None:
        super().__init__()
        self.last = 0
        self.replicate()
        self.replicate()
        assert self.applied == 1

    @property
    def applied(self) -> int:
        return self.replica.state.applied.index

    def replicate(self, command: bytes = PUT) -> None:
        """Receives and writes an entry that is committed already."""
        self.receive(command)
        self.finish_write()

    def receive(self, command: bytes = PUT) -> None:
        self.last += 1
        batch = CommandBatch(
            version=BATCH_VERSION, time_ms=1, groups=[{"origin_id": 1, "commands": [command]}]
        )
        new = entry(self.last, 1, batch.SerializeToString())
        self.turn(append(1, new, after=self.last - 1, after_term=min(1, self.last - 1), commit=self.last))


@pytest.fixture
def node() -> Follower:
    return Follower()


def test_entries_are_acknowledged_at_once_and_applied_together(node: Follower) -> None:
    node.replicate()
    assert node.take_sent()[-1] == accepted(1, 3)
    assert node.applied == 1
    assert node.replica.deadline_ms == node.now_ms + INTERVAL_MS
    node.turn(after_ms=INTERVAL_MS)
    assert node.applied == 3


def test_the_first_entry_after_a_pause_is_applied_at_once(node: Follower) -> None:
    node.turn(after_ms=INTERVAL_MS)
    node.turn(after_ms=INTERVAL_MS)
    node.replicate()
    assert node.applied == 3


def test_a_large_batch_does_not_wait(node: Follower) -> None:
    node.replicate(Command(put={"key": b"large", "value": bytes(100_000)}).SerializeToString())
    assert node.applied == 3


def test_a_read_for_a_revision_does_not_wait(node: Follower) -> None:
    node.replica.read_at_least(
        node.replica.machine.revision + 1, now_ms=node.now_ms, on_fresh=node.told.append
    )
    assert node.replica.has_work
    node.turn()
    assert node.told == [None]


def test_a_linearizable_read_applies_the_batch_while_it_asks_the_leader(node: Follower) -> None:
    node.replica.read(now_ms=node.now_ms, on_fresh=node.told.append)
    node.turn()
    assert node.applied == 2
    node.replica.receive_answer(ReadIndexAnswer(read_id=node.forwarded[-1].read_id, index=2))
    node.turn()
    assert node.told == [None]


def test_a_follower_that_serves_requests_applies_each_entry(node: Follower) -> None:
    node.replica.read_at_least(0, now_ms=node.now_ms, on_fresh=node.told.append)
    for last in (3, 4):
        node.replicate()
        assert node.applied == last


def test_a_long_poll_does_not_wait(node: Follower) -> None:
    node.replica.queue_waiters.add(("alice", "phone"), lambda: None)
    node.replicate()
    assert node.applied == 3


def test_a_watch_does_not_wait(node: Follower) -> None:
    node.replica.watches.limit.take("a connection")
    node.replicate()
    assert node.applied == 3


def test_a_follower_without_a_leader_applies_everything(node: Follower) -> None:
    node.replica.enqueue(Unreachable(peer=LEADER))
    node.turn(RequestVote(sender=OTHER, target=SELF, term=2, last_log_index=2, last_log_term=1))
    node.finish_write()  # of the vote
    assert node.applied == 2


def test_a_short_turn_runs_the_timers_that_are_due(node: Follower) -> None:
    node.take_sent()
    node.replica.short_turn(node.now_ms + 60_000, 0)
    assert {type(message) for message in node.sent} == {RequestVote}


@asynccontextmanager
async def running(follower: Follower, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Node]:
    """Yields an idle node whose clock stands still, so that no timer fires."""
    monkeypatch.setattr(Node, "now_ms", staticmethod(lambda: follower.now_ms))
    monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: follower.now_ms / 1000)
    node = Node(lambda _: follower.replica)
    turns = asyncio.create_task(node.run())
    await idle()
    yield node
    assert not turns.done()
    turns.cancel()


def test_a_batch_that_begins_with_a_log_write_needs_no_later_message(
    node: Follower, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_writer, "HAS_WRITE_THREAD", False)  # the log is in memory

    async def story() -> None:
        node.turn(after_ms=INTERVAL_MS)
        node.receive()
        async with running(node, monkeypatch) as turns:
            disk = ThreadedDisk(
                log=node.log,
                state=node.replica.store,
                state_directory=tmp_path,
                loop=asyncio.get_running_loop(),
                on_failure=pytest.fail,
            )
            disk.start(turns)
            disk.write_log(node.writes.pop())
            while accepted(1, 3) not in node.sent:
                await idle()
            assert node.applied == 2
            node.now_ms += INTERVAL_MS
            await idle()
            disk.close(flush=False)
            assert node.applied == 3

    asyncio.run(story())


def test_a_new_watch_does_not_wait_for_the_batch(node: Follower, monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        async with running(node, monkeypatch) as turns:
            assert node.applied == 1
            turns.watches.open_stream(lambda: None).create(WatchOrder(watch_id=1, bounds=(b"a", b"z")))
            await idle()
            assert node.applied == 2

    asyncio.run(story())


def test_a_batch_of_entries_waits_for_a_flush_once_the_memory_is_full(node: Follower) -> None:
    """Such entries can be tiny, as those that delete large values are."""
    while node.flushes:
        node.finish_flush()
    node.replica.settings = replace(node.replica.settings, memory_bytes_max=10_000, flush_bytes=5_000)
    for number in range(3):
        node.replicate(Command(put={"key": b"%d" % number, "value": bytes(10_000)}).SerializeToString())
    node.turn(after_ms=INTERVAL_MS)
    progress = [node.applied]
    while node.applied < node.last:
        node.finish_flush()
        progress.append(node.applied)
    assert sorted(set(progress)) == [3, 4, 5]
