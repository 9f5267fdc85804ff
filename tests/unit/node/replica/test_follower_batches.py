"""A follower without clients applies entries in batches, and no client waits for that."""

from __future__ import annotations

import pytest

from kvraft.internal.v1.command_pb2 import Command, CommandBatch
from kvraft.node.protocols.forwarding import ReadIndexAnswer
from kvraft.node.settings import NodeSettings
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
        self.last += 1
        batch = CommandBatch(
            version=BATCH_VERSION, time_ms=1, groups=[{"origin_id": 1, "commands": [command]}]
        )
        new = entry(self.last, 1, batch.SerializeToString())
        self.turn(append(1, new, after=self.last - 1, after_term=min(1, self.last - 1), commit=self.last))
        self.finish_write()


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
