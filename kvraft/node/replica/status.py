"""A node's progress and, on the leader, that of its followers. Problems are in `alarms`."""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.api.limits import NUMBER_MAX
from kvraft.node.protocols import levels
from kvraft.node.replica.replica import Replica
from kvraft.raft.configuration import Member
from kvraft.raft.ready import Role
from kvraft.raft.types import Standing
from kvraft.v1 import cluster_pb2

_ROLES = {
    Role.FOLLOWER: cluster_pb2.ROLE_FOLLOWER,
    Role.PRE_CANDIDATE: cluster_pb2.ROLE_PRE_CANDIDATE,
    Role.CANDIDATE: cluster_pb2.ROLE_CANDIDATE,
    Role.LEADER: cluster_pb2.ROLE_LEADER,
}


def status_of(replica: Replica, now_ms: int) -> cluster_pb2.StatusResponse:
    """Returns the replica's status, without alarms."""
    raft, state = replica.raft, replica.store
    applied, usage, sizes = state.applied, state.usage, state.sizes
    return cluster_pb2.StatusResponse(
        role=_ROLES[raft.role if raft.standing is Standing.MEMBER else Role.FOLLOWER],
        commit_index=raft.commit_index,
        applied_index=applied.index,
        first_log_index=raft.first_log_index,
        last_log_index=raft.last_log_index,
        state_digest=applied.digest & NUMBER_MAX,
        flushed_index=state.flushed_index,
        state_bytes=usage.rows_bytes,
        state_file_bytes=usage.file_bytes,
        bytes_by_kind=sizes.by_kind if sizes.is_complete else None,
        history_bytes=usage.history_bytes,
        memory_table_bytes=state.memory_bytes,
        compacted_bytes=replica.maintenance.rewritten_bytes,
        members=_members(replica, now_ms),
        feature_level=levels.reached(applied.configuration, replica.settings.build),
        feature_level_min=replica.settings.build.level_min,
        feature_level_max=replica.settings.build.level_max,
    )


def _members(replica: Replica, now_ms: int) -> Iterator[cluster_pb2.Member]:
    """Yields the members. Only a leader knows their progress and whether they are active."""
    raft = replica.raft
    followers = raft.followers
    heard_after_ms = now_ms - replica.settings.leaderless_timeout_ms
    for record in raft.configuration.records:
        member = member_of(record)
        if record.node_id in followers:
            member.match_index = followers[record.node_id].match_index
            member.active = followers[record.node_id].last_heard_ms > heard_after_ms
        elif replica.leads and record.node_id == replica.node_id:
            member.match_index = raft.applied_index  # what is applied is durable here
            member.active = True
        yield member


def member_of(record: Member) -> cluster_pb2.Member:
    """Converts a member's record to its API message."""
    return cluster_pb2.Member(
        id=record.node_id,
        client_address=record.client_address,
        peer_address=record.peer_address,
        learner=not record.is_voter,
        standby=record.is_standby,
        labels=dict(record.labels),
        incarnation=record.incarnation,
        version=record.build.version,
        feature_level_min=record.build.level_min,
        feature_level_max=record.build.level_max,
    )
