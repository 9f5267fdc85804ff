"""Whether a snapshot that a peer is about to send need come, and what its rows have to pass."""

from __future__ import annotations

from kvraft.api.copyable import Copyable
from kvraft.machine.snapshot_check import SnapshotCheck
from kvraft.node import levels
from kvraft.node.replica import Replica
from kvraft.raft.messages import InstallSnapshot


class SnapshotRefusedError(Copyable):
    """A snapshot is not to be received."""

    def __init__(self, why: str, *, is_wrong: bool) -> None:
        """`is_wrong`: no correct node sends it, and `why` follows the sender's name."""
        super().__init__(why)
        self.is_wrong = is_wrong


def check_offer(replica: Replica, message: InstallSnapshot) -> SnapshotCheck:
    """Returns what the rows have to pass. Raises SnapshotRefusedError if they need not come: the snapshot is
    not from the leader that is heard here in this term, or cannot be; and FeatureLevelError if a version that
    this node is not has to take them."""
    raft, machine = replica.raft, replica.machine
    if (message.sender, message.term) != (raft.leader_id, raft.term):
        raise SnapshotRefusedError(
            f"node {message.sender} sent a snapshot as leader of term {message.term}, but this node's "
            f"leader is {raft.leader_id or 'none'} and its term is {raft.term}",
            is_wrong=False,
        )
    claim = raft.wrong_claim(message)
    if claim is not None:
        raise SnapshotRefusedError(claim, is_wrong=True)
    if message.snapshot.index <= raft.applied_index:
        return SnapshotCheck(revision=0, clock_ms=0)  # not wanted, but its sender then learns so
    levels.check(message.snapshot.configuration, replica.settings.build)
    return SnapshotCheck(revision=machine.revision, clock_ms=machine.clock_ms)
