"""Log replication by the leader: section 5.3, and commitment by 5.4.2."""

from __future__ import annotations

from kvraft.raft import fenced, lease, snapshotting, transfer, types
from kvraft.raft.messages import (
    AppendEntries,
    AppendEntriesAccepted,
    AppendEntriesRefused,
    HeartbeatResponse,
)
from kvraft.raft.progress import PROBE, REPLICATE, Progress
from kvraft.raft.roles import Leader
from kvraft.raft.settings import SLOW_FACTOR
from kvraft.raft.state import State
from kvraft.raft.types import Entry, Fault, Index, NodeId, Term

_DISK_STALLED = Fault.DISK_STALLED


def replicate(state: State, leader: Leader) -> None:
    """ "If last log index >= nextIndex for a follower: send AppendEntries RPC with log entries starting at
    nextIndex", as far as flow control allows."""
    last_index, thrift = state.log.last_index, leader.entries_thrift
    thrift.choose_deferred(last_index, state.now_ms, leader.uncommitted_bytes)
    for peer, progress in leader.progress.items():
        while (
            progress.mode is PROBE
            or (progress.next_index <= last_index and (progress.is_awaited or not thrift.defers(peer)))
        ) and progress.may_send(state.settings):
            if not _send_append(state, peer, progress):
                break
        # A follower whose clients wait for a commit must not have to wait for the next periodic heartbeat.
        waits = progress.commit_wanted > progress.commit_sent or (
            progress.follows_commits and not progress.has_inflight
        )
        if waits and min(state.commit_index, progress.match_index) > progress.commit_sent:
            state.send_heartbeat(leader, peer, progress)


def _send_append(state: State, peer: NodeId, progress: Progress) -> bool:
    """Sends the next AppendEntries. If its entries are compacted, offers a snapshot and returns False."""
    prev_index = Index(progress.next_index - 1)
    prev_term = state.log.term(prev_index)
    if prev_term is None:
        snapshotting.offer(state, peer, progress)
        return False
    entries = (
        ()
        if progress.probe_index == progress.next_index
        else tuple(
            state.log.slice(progress.next_index, state.log.last_index, state.settings.append_bytes_max)
        )
    )
    last_index = Index(prev_index + len(entries))
    _append(state, peer, prev_index, prev_term, entries)
    progress.commit_sent = max(progress.commit_sent, min(state.commit_index, last_index))
    progress.sent(last_index, types.total_bytes(entries), state.now_ms)
    return True


def _append(
    state: State, peer: NodeId, prev_index: Index, prev_term: Term, entries: tuple[Entry, ...]
) -> None:
    """Sends AppendEntries without waiting for the leader's own write (dissertation 10.2.1)."""
    state.send(
        AppendEntries(
            sender=state.node_id,
            target=peer,
            term=state.term,
            prev_log_index=prev_index,
            prev_log_term=prev_term,
            entries=entries,
            leader_commit=state.commit_index,
        )
    )


def on_accepted(state: State, leader: Leader, message: AppendEntriesAccepted) -> None:
    """ "If successful: update nextIndex and matchIndex for follower (5.3)"."""
    progress = leader.progress[message.sender]
    progress.last_heard_ms = state.now_ms
    if progress.accepted(message.match_index, state.now_ms):
        # The commit comes last, because it can make a removed leader step down.
        if leader.transfer is not None:
            transfer.continue_transfer(state, leader)
        advance_commit(state, leader)


def on_refused(state: State, leader: Leader, message: AppendEntriesRefused) -> None:
    """ "If AppendEntries fails because of log inconsistency: decrement nextIndex and retry (5.3)".

    It skips whole terms. The hint is the follower's last entry that can match, and the leader goes back to
    its own last entry of at most that term.
    """
    progress = leader.progress[message.sender]
    progress.last_heard_ms = state.now_ms
    match_index, _ = state.log.find_hint(message.hint_index, message.hint_term)
    progress.refused(message.rejected_index, Index(match_index + 1))


def on_heartbeat_response(state: State, leader: Leader, message: HeartbeatResponse) -> None:
    """Allows another probe, and checks a stalled window for lost messages. It does not free the window: the
    follower may have received everything, and be waiting for its disk."""
    progress = leader.progress[message.sender]
    progress.last_heard_ms = state.now_ms
    progress.follows_commits = message.follows_commits
    progress.standing = message.standing
    progress.is_stalled = message.fault is _DISK_STALLED
    progress.acknowledged_round = max(progress.acknowledged_round, min(message.round, leader.round))
    if message.promise_ms:
        lease.on_promise(leader, message)
    progress.probe_sent = False
    idle_ms = state.now_ms - progress.advanced_ms
    if (
        progress.mode is REPLICATE
        and progress.has_inflight
        and idle_ms >= state.settings.heartbeat_interval_ms
    ):
        progress.advanced_ms = state.now_ms
        _probe_inflight(state, message.sender, progress)


def _probe_inflight(state: State, peer: NodeId, progress: Progress) -> None:
    """Sends an empty AppendEntries after the entries in flight. If any were lost, the follower rejects it
    with the index to resume from."""
    prev_index = Index(progress.next_index - 1)
    prev_term = state.log.term(prev_index)
    if prev_term is not None:
        _append(state, peer, prev_index, prev_term, ())
        return
    while not progress.may_send(state.settings):  # `replicate` offers a snapshot after the next apply
        progress.free_first_inflight()


def on_unreachable(leader: Leader, peer: NodeId) -> None:
    """Returns to probing, because the messages in flight may be lost."""
    progress = leader.progress.get(peer)
    if progress is not None and progress.mode is REPLICATE:
        progress.become_probe(Index(progress.match_index + 1))


def advance_commit(state: State, leader: Leader) -> None:
    """ "If there exists an N such that N > commitIndex, a majority of matchIndex[i] >= N, and log[N].term ==
    currentTerm: set commitIndex = N (5.3, 5.4)". An entry of an earlier term can be overwritten even after a
    majority has stored it (figure 8).

    The leader counts only its durable entries, because it replicates before its write completes (dissertation
    10.2.1).
    """
    if state.commit_index == state.log.last_index:
        return
    match_indexes = {
        peer: progress.match_index for peer, progress in leader.progress.items() if not progress.is_distrusted
    }
    match_indexes[state.node_id] = state.log.persisted_index
    index = Index(state.configuration.quorum_value(match_indexes))
    if index > state.commit_index and state.log.term(index) == state.term:
        completes_change = state.commit_index < state.log.configurations.latest_index <= index
        state.commit_index = index
        if index > state.log.persisted_index and leader.outrun_since_ms is None:
            leader.outrun_since_ms = state.now_ms
        leader.entries_thrift.acknowledged(index, match_indexes)
        if completes_change and not state.may_lead:
            transfer.resign(state, leader)


def check_quorum(state: State, leader: Leader) -> None:
    """ "A leader steps down if an election timeout elapses without a successful round of heartbeats to a
    majority of its cluster" (dissertation 6.2). A leader whose disk stays behind a majority's for as long
    transfers leadership, because it cannot apply entries or respond to clients."""
    leader.quorum_check_due_ms = state.now_ms + state.settings.election_timeout_ms
    outrun_ms = 0 if leader.outrun_since_ms is None else state.now_ms - leader.outrun_since_ms
    # Otherwise the followers' disks have stalled as well, only a little later.
    is_committing = state.commit_index > leader.checked_index or state.commit_index == state.log.last_index
    if state.now_ms - leader.checked_ms >= SLOW_FACTOR * state.disk_ms:
        leader.settled_index, leader.checked_ms = leader.checked_index, state.now_ms
        leader.checked_index = max(leader.checked_index, state.commit_index)
    active = {peer for peer, progress in leader.progress.items() if state.is_active(progress)}
    if not state.configuration.has_quorum(active | {state.node_id}):
        state.become_follower(state.term, None)
    elif state.is_fenced:
        if not fenced.has_successor(state, leader):
            state.become_follower(state.term, None)
    elif outrun_ms > state.write_timeout_ms and is_committing:
        transfer.begin(state, leader, None)
