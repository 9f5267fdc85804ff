"""Decides whether to receive a snapshot that a peer offers, before its rows are transferred."""

from __future__ import annotations

from kvraft.api.copyable import Copyable
from kvraft.machine.snapshot_check import SnapshotCheck
from kvraft.node.protocols import levels
from kvraft.node.replica.replica import Replica
from kvraft.raft.messages import InstallSnapshot


class SnapshotRefusedError(Copyable):
    """An offered snapshot is rejected."""

    def __init__(self, why: str, *, is_wrong: bool) -> None:
        """`is_wrong`: the offer violates the protocol, and `why` completes a sentence about its sender."""
        super().__init__(why)
        self.is_wrong = is_wrong


def check_offer(replica: Replica, message: InstallSnapshot) -> SnapshotCheck:
    """Returns the check for the snapshot's rows, whose revision and clock must not go back. Raises
    SnapshotRefusedError if the offer is invalid or not from the current leader, and FeatureLevelError if this
    version does not support its level."""
    raft, machine = replica.raft, replica.machine
    if (message.sender, message.term) != (raft.leader_id, raft.term):
        raise SnapshotRefusedError(
            f"node {message.sender} sent a snapshot as leader of term {message.term}, but this node's "
            f"leader is {raft.leader_id or 'none'} and its term is {raft.term}",
            is_wrong=False,
        )
    claim = raft.validation_error(message)
    if claim is not None:
        raise SnapshotRefusedError(claim, is_wrong=True)
    if message.snapshot.index <= raft.applied_index:
        # Raft will ignore this old snapshot, but its response tells the leader how far this node is.
        return SnapshotCheck(revision=0, clock_ms=0)
    levels.check(message.snapshot.configuration, replica.settings.build)
    return SnapshotCheck(revision=machine.revision, clock_ms=machine.clock_ms)
