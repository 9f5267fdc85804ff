"""Log replication on the follower: section 5.3."""

from __future__ import annotations

from kvraft.raft import lease
from kvraft.raft.messages import (
    AppendEntries,
    AppendEntriesAccepted,
    AppendEntriesRefused,
    Heartbeat,
    HeartbeatResponse,
)
from kvraft.raft.progress import LONG_AGO_MS
from kvraft.raft.roles import Follower
from kvraft.raft.state import State
from kvraft.raft.types import Index, NodeId, Term


def recognize_leader(state: State, leader: NodeId) -> None:
    """Follows the current term's leader, and resets the election timer.

    "If the leader's term (included in its RPC) is at least as large as the candidate's current
    term, then the candidate recognizes the leader as legitimate and returns to follower state."
    """
    role = state.role
    if isinstance(role, Follower) and role.leader == leader:
        role.last_contact_ms = state.now_ms
        state.reset_election_timer()
    else:
        state.become_follower(state.term, leader)


def on_leader_unreachable(state: State) -> None:
    """Shortens the election timeout after the connection to the leader broke, which suggests a crash. The
    leader has half a timeout to reconnect. Followers that still hear it refuse to vote (dissertation 4.2.3).

    All followers notice a crash at once, so they campaign in the order of their IDs. Random timeouts would
    sometimes split the vote.
    """
    if isinstance(state.role, Follower):
        state.role.last_contact_ms = LONG_AGO_MS
        half_ms = state.settings.election_timeout_ms // 2
        candidates = sorted({*state.configuration.voters, state.node_id} - {state.role.leader})
        deadline_ms = (
            state.now_ms + half_ms + half_ms * candidates.index(state.node_id) // (2 * len(candidates))
        )
        state.election_deadline_ms = min(state.election_deadline_ms, deadline_ms)


def on_append_entries(state: State, message: AppendEntries) -> None:
    """ "Receiver implementation" of AppendEntries, after rule 1 (older terms)."""
    recognize_leader(state, message.sender)
    log = state.log
    # 2. "Reply false if log doesn't contain an entry at prevLogIndex whose term matches
    #    prevLogTerm (5.3)". Committed entries always match, even if they are compacted.
    matches = log.term(message.prev_log_index) == message.prev_log_term
    if not matches and message.prev_log_index >= state.commit_index:
        refuse(state, message, *log.find_hint(message.prev_log_index, message.prev_log_term))
        return
    # 3. "If an existing entry conflicts with a new one (same index but different terms), delete
    #    the existing entry and all that follow it (5.3)". Truncating without a conflict would let a
    #    delayed message remove acknowledged entries.
    # 4. "Append any new entries not already in the log"
    last_new = Index(message.prev_log_index + len(message.entries))
    for position, entry in enumerate(message.entries):
        if entry.index > log.base_index and log.term(entry.index) != entry.term:
            assert entry.index > state.commit_index, (entry.index, state.commit_index)  # `validation`
            if entry.index <= log.last_index:
                log.truncate(entry.index)
            log.append(message.entries[position:])
            break
    # 5. "If leaderCommit > commitIndex, set commitIndex = min(leaderCommit, index of last new entry)"
    #    Later entries have not been checked against the leader's log.
    commit_to(state, min(message.leader_commit, last_new))
    accept(state, message.sender, max(last_new, state.commit_index))


def on_heartbeat(state: State, message: Heartbeat) -> None:
    """Handles a heartbeat. It needs no consistency check, because the leader caps its commit index at this
    follower's match index."""
    recognize_leader(state, message.sender)
    commit_to(state, message.commit_index)
    respond_to_heartbeat(state, message)


def respond_to_heartbeat(state: State, message: Heartbeat) -> None:
    """Responds without waiting for the disk, unless the term is not durable yet: no entry is acknowledged.

    A heartbeat of a stale term gets round 0. Rounds restart in each term, and its sender may lead the current
    one by now, where the old round number would confirm reads.
    """
    response = HeartbeatResponse(
        sender=state.node_id,
        target=message.sender,
        term=state.term,
        round=message.round if message.term == state.term else 0,
        standing=state.standing,
    )
    if (state.settings.lease_reads or state.promise_ms) and message.term == state.term:
        response.promise_ms = lease.promise(state)
    if state.persisted_hard_state.term == state.term:
        state.send(response)
    else:
        state.send_after_persist(response)


def commit_to(state: State, index: Index) -> None:
    """Advances the commit index, which never decreases."""
    if index > state.commit_index:
        assert index <= state.log.last_index, (index, state.log.last_index)
        state.commit_index = index


def accept(state: State, leader: NodeId, match_index: Index) -> None:
    """Acknowledges the log up to `match_index` once it is durable, because the leader counts it toward a
    commit."""
    state.send_after_persist(
        AppendEntriesAccepted(sender=state.node_id, target=leader, term=state.term, match_index=match_index)
    )


def refuse(state: State, message: AppendEntries, hint_index: Index, hint_term: Term) -> None:
    """ "Reply false", with the current term and a hint for the next probe."""
    state.send_after_persist(
        AppendEntriesRefused(
            sender=state.node_id,
            target=message.sender,
            term=state.term,
            rejected_index=message.prev_log_index,
            hint_index=hint_index,
            hint_term=hint_term,
        )
    )
