"""What a node tells of itself and of the others."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import pytest

from kvraft.api.limits import NUMBER_MAX
from kvraft.node.replica.status import status_of
from kvraft.node.settings import NodeSettings
from kvraft.raft.configuration import Configuration
from kvraft.raft.ready import Role
from kvraft.raft.types import Index, NodeId, Standing
from kvraft.storage.interfaces import Applied, StateSizes, StateUsage
from kvraft.v1 import cluster_pb2

NOW_MS = 1_000_000


@pytest.fixture
def replica() -> SimpleNamespace:
    """A follower, of which only what is told is there."""
    return SimpleNamespace(
        node_id=NodeId(1),
        settings=NodeSettings(),
        raft=SimpleNamespace(
            role=Role.FOLLOWER,
            standing=Standing.MEMBER,
            commit_index=8,
            applied_index=7,
            first_log_index=3,
            last_log_index=9,
            followers={},
            configuration=Configuration.of((NodeId(1), NodeId(2), NodeId(3))),
        ),
        store=SimpleNamespace(
            applied=Applied(
                index=7, term=2, configuration=Configuration.of((1, 2, 3)), digest=0xABCDEF0123456789
            ),
            flushed_index=5,
            usage=StateUsage(rows_bytes=4096, reusable_bytes=1000, history_bytes=200),
            sizes=StateSizes(by_kind={"history": 3000}, by_shard=(), is_complete=True),
            memory_bytes=1234,
        ),
        maintenance=SimpleNamespace(rewritten_bytes=None),
        leads=False,
    )


def status(replica: SimpleNamespace) -> cluster_pb2.StatusResponse:
    return status_of(replica, NOW_MS)  # type: ignore[arg-type]


def lead(replica: SimpleNamespace) -> None:
    """Node 1 leads; it heard node 2 just now and node 3 long ago."""
    replica.raft.role, replica.leads = Role.LEADER, True
    replica.raft.followers = {
        NodeId(2): SimpleNamespace(match_index=Index(8), last_heard_ms=NOW_MS),
        NodeId(3): SimpleNamespace(match_index=Index(4), last_heard_ms=NOW_MS - 601),
    }


def test_bytes_by_kind_are_reported_only_when_all_rows_are_counted(replica: SimpleNamespace) -> None:
    assert status(replica).bytes_by_kind == {"history": 3000}
    replica.store.sizes = replace(replica.store.sizes, is_complete=False)
    assert not status(replica).bytes_by_kind


def test_follower_status_reports_its_position(replica: SimpleNamespace) -> None:
    answer = status(replica)
    assert answer.role == cluster_pb2.ROLE_FOLLOWER
    assert (answer.commit_index, answer.applied_index) == (8, 7)
    assert (answer.first_log_index, answer.last_log_index) == (3, 9)
    assert (answer.state_digest, answer.flushed_index) == (0xABCDEF0123456789 & NUMBER_MAX, 5)
    assert (answer.state_bytes, answer.state_file_bytes, answer.history_bytes) == (4096, 5096, 200)
    assert answer.memory_table_bytes == 1234
    assert not answer.HasField("compacted_bytes")
    replica.maintenance.rewritten_bytes = 0
    assert status(replica).HasField("compacted_bytes")
    assert [(m.match_index, m.active) for m in answer.members] == [(0, False)] * 3


def test_status_reports_every_raft_role(replica: SimpleNamespace) -> None:
    for role, name in (
        (Role.FOLLOWER, "ROLE_FOLLOWER"),
        (Role.PRE_CANDIDATE, "ROLE_PRE_CANDIDATE"),
        (Role.CANDIDATE, "ROLE_CANDIDATE"),
        (Role.LEADER, "ROLE_LEADER"),
    ):
        replica.raft.role = role
        assert cluster_pb2.Role.Name(status(replica).role) == name
    assert len(Role) == 4


def test_leader_status_reports_follower_progress(replica: SimpleNamespace) -> None:
    lead(replica)
    members = status(replica).members
    assert [(m.match_index, m.active) for m in members] == [(7, True), (8, True), (4, False)]


def test_status_marks_learners(replica: SimpleNamespace) -> None:
    replica.raft.configuration = Configuration.of((NodeId(1),), (NodeId(9),))
    own, learner = status(replica).members
    assert (own.learner, learner.id, learner.learner) == (False, 9, True)
