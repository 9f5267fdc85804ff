"""Snapshots (section 7). The algorithm handles only their metadata, and the node transfers the data."""

from __future__ import annotations

from kvraft.raft import follower
from kvraft.raft.messages import InstallSnapshot
from kvraft.raft.progress import Progress, ProgressMode
from kvraft.raft.ready import SendSnapshot
from kvraft.raft.roles import Leader
from kvraft.raft.state import State
from kvraft.raft.types import Index, NodeId, SnapshotMetadata, Standing


def offer(state: State, peer: NodeId, progress: Progress) -> None:
    """ "the leader must occasionally send snapshots to followers that lag behind. This happens when the
    leader has already discarded the next log entry that it needs to send". The follower must be active, or
    the transfer would be wasted. A fenced node never sends its state."""
    if state.is_fenced or not state.is_active(progress):
        progress.probe_sent = True  # the next heartbeat response causes a retry
        return
    progress.become_snapshot(state.applied_index)
    term = state.log.term(state.applied_index)
    assert term is not None
    state.outbox.send_snapshots.append(
        SendSnapshot(
            target=peer,
            term=state.term,
            snapshot=SnapshotMetadata(
                index=state.applied_index,
                term=term,
                configuration=state.log.configurations.at(state.applied_index),
            ),
        )
    )


def on_reported(state: State, leader: Leader, peer: NodeId, *, succeeded: bool) -> None:
    """Handles the end of a transfer: probes after the snapshot, or schedules a retry."""
    progress = leader.progress.get(peer)
    if progress is None or progress.mode is not ProgressMode.SNAPSHOT:
        return
    if succeeded:
        progress.become_probe(Index(max(progress.match_index, progress.snapshot_index) + 1))
    else:
        progress.snapshot_retry_ms = state.now_ms + state.settings.snapshot_retry_ms


def retry_due(state: State, leader: Leader) -> None:
    """Restarts failed transfers from the current state."""
    for progress in leader.progress.values():
        if progress.snapshot_retry_ms is not None and progress.snapshot_retry_ms <= state.now_ms:
            progress.become_probe(Index(progress.match_index + 1))


def compactable_index(state: State) -> Index:
    """Returns how far the log may be compacted: applied entries that no snapshot receiver will need."""
    index = state.applied_index
    if isinstance(state.role, Leader):
        for progress in state.role.progress.values():
            if progress.mode is ProgressMode.SNAPSHOT:
                index = min(index, progress.snapshot_index)
    return index


def on_install_snapshot(state: State, message: InstallSnapshot) -> None:
    """ "Receiver implementation" of InstallSnapshot, from rule 6 on: the chunks have arrived."""
    follower.recognize_leader(state, message.sender)
    snapshot = message.snapshot
    if snapshot.index <= state.commit_index:
        pass  # stale: installing it would move the state back
    elif state.log.term(snapshot.index) == snapshot.term:
        # 6. "If existing log entry has same index and term as snapshot's last included entry,
        #    retain log entries following it and reply": applying the log yields the same state.
        follower.commit_to(state, snapshot.index)
    else:
        # 7., 8. "Discard the entire log. Reset state machine using snapshot contents"
        state.log.reset(snapshot.index, snapshot.term, snapshot.configuration)
        state.commit_index = snapshot.index
        state.installing = snapshot
        state.installing_is_new = True
    follower.accept(state, message.sender, state.commit_index)


def on_installed(state: State, index: Index) -> None:
    """Resumes applying after an installed snapshot, unless a newer one has reset the log meanwhile."""
    assert state.installing is not None, index
    if state.installing.index == index:
        state.installing = None
        state.applied_index = index
        state.standing = Standing.MEMBER
