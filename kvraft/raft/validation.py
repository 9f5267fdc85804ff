"""Validates each peer message on arrival, before any rule uses it.

A correct node never contradicts what this node knows for certain: its own log, what is committed, who leads
the term, and what it has sent. A message that does, or whose numbers are implausibly large, comes from a
faulty or impersonated node. It is dropped without a response, and `Ready.invalid_messages` names the sender.
It never stops this node: a peer's claim proves nothing about local data.

An accepted term is persisted at once and spreads to every node. So a term may exceed the current one by at
most `TERM_JUMP_MAX`: even a million forged messages cannot exhaust the range, and elections continue above
the forged term. Only a node without a term, which may join a cluster of any age, accepts a higher one.
"""

from __future__ import annotations

from kvraft.raft.configuration import Configuration
from kvraft.raft.messages import (
    AppendEntries,
    AppendEntriesAccepted,
    AppendEntriesRefused,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    Message,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from kvraft.raft.roles import Leader
from kvraft.raft.state import State
from kvraft.raft.types import INDEX_MAX, TERM_MAX, EntryKind, Index, SnapshotMetadata, Term

TERM_JUMP_MAX = 1 << 32
"""How far a message's term may exceed the current one: 80 years of an election every 0.6 s."""
FIRST_TERM_MAX = TERM_MAX // 2
"""The highest term that a node accepts while its own is 0."""
INDEX_JUMP_MAX = 1 << 48
"""How far a snapshot's index may exceed the local commit index."""
_CONFIGURATION = EntryKind.CONFIGURATION
_RESPONSES = (AppendEntriesAccepted, HeartbeatResponse, AppendEntriesRefused, RequestVoteResponse)


def accepts_sender(state: State, message: Message) -> bool:
    """Returns whether to process a message. "Servers process incoming RPC requests without consulting their
    current configurations" (4.1), because the sender may have joined in an entry that has not arrived.
    Responses count only from members."""
    if isinstance(message, _RESPONSES):
        return message.sender in state.configuration.members and message.sender != state.node_id
    return message.sender != state.node_id


def validation_error(state: State, message: Message) -> str | None:
    """Returns why a message is invalid, as a phrase that follows the peer's name, or None if it is valid."""
    return _impossible_number(state, message) or _contradiction(state, message)


# --- numbers ------------------------------------------------------------------------------


def _impossible_number(state: State, message: Message) -> str | None:
    """Rejects a term or index so large that adopting it could exhaust its range."""
    term = message.term
    limit = state.term + TERM_JUMP_MAX if state.term else FIRST_TERM_MAX
    if term > min(limit, TERM_MAX):
        return f"claimed term {term}, which is implausibly far ahead of term {state.term}"
    index = _highest_index(message)
    if index > INDEX_MAX:
        return f"claimed the impossible log index {index}"
    return None


def _highest_index(message: Message) -> Index:
    """Returns the highest log index that a message mentions, or 0."""
    match message:
        case HeartbeatResponse():
            return Index(0)
        case AppendEntriesAccepted(match_index=index):
            return index
        case AppendEntries(leader_commit=commit):
            return max(commit, Index(message.prev_log_index + len(message.entries)))
        case Heartbeat(commit_index=index) | InstallSnapshot(snapshot=SnapshotMetadata(index=index)):
            return index
        case AppendEntriesRefused(rejected_index=rejected, hint_index=hint):
            return max(rejected, hint)
        case RequestVote(last_log_index=index, log_base=base):
            return index if base is None else max(index, base[0])
        case _:
            return Index(0)


# --- contradictions of local state --------------------------------------------------------


def _contradiction(state: State, message: Message) -> str | None:
    """Rejects a message that no correct peer could have sent, given this node's state."""
    if message.term < state.term:
        return None  # it is rejected as stale anyway
    match message:
        case AppendEntriesAccepted() if message.term == state.term:
            return _match_beyond_log(state, message.match_index)
        case HeartbeatResponse() if message.term == state.term:
            return _unsent_round(state, message.round)
        case AppendEntries():
            return (
                _other_leader(state, message)
                or _overwrites_committed(state, message)
                or _invalid_configuration(message)
            )
        case Heartbeat(commit_index=index):
            return _other_leader(state, message) or _commit_beyond_log(state, index)
        case RequestVote(pre_vote=False, term=term, last_log_term=last_log_term) if last_log_term >= term:
            return f"requested votes in term {term} with a log that is already in term {last_log_term}"
        case TimeoutNow():
            return _other_leader(state, message)
        case InstallSnapshot(snapshot=snapshot):
            return _other_leader(state, message) or _invalid_snapshot(state, message.term, snapshot)
        case _:
            return None


def _other_leader(
    state: State, message: AppendEntries | Heartbeat | TimeoutNow | InstallSnapshot
) -> str | None:
    """5.2, Election Safety: "at most one leader can be elected in a given term"."""
    known = state.leader_id
    if message.term > state.term or known is None or known == message.sender:
        return None
    return f"claimed to lead term {state.term}, whose leader is node {known}"


def _overwrites_committed(state: State, message: AppendEntries) -> str | None:
    """5.4.3, Leader Completeness: a leader holds every committed entry."""
    log = state.log
    for entry in message.entries:
        if entry.index > state.commit_index:
            break
        if entry.index > log.base_index and log.term(entry.index) != entry.term:
            return (
                f"tried, as leader of term {message.term}, to overwrite entry {entry.index}, although "
                f"entries up to {state.commit_index} are committed"
            )
    return None


def _invalid_configuration(message: AppendEntries) -> str | None:
    """A configuration takes effect as soon as it is appended, so it must be validated before that."""
    for entry in message.entries:
        if entry.kind is _CONFIGURATION:
            try:
                voters = Configuration.decode(entry.data).voters
            except ValueError as error:
                return f"sent entry {entry.index} with an invalid membership: {error}"
            if not voters:
                return f"sent entry {entry.index}, which leaves no voters"
    return None


def _commit_beyond_log(state: State, commit_index: Index) -> str | None:
    """A leader never sends a commit index beyond what it knows to be durable on the follower."""
    if commit_index <= state.log.last_index:
        return None
    return (
        f"counted entries up to {commit_index} as durable here, but this log ends at "
        f"{state.log.last_index}: if that is correct, this node has lost acknowledged data and must be "
        "reseeded"
    )


def _invalid_snapshot(state: State, term: Term, snapshot: SnapshotMetadata) -> str | None:
    """Terms never decrease along a log or exceed the leader's. A configuration always has a voter, and its
    highest member ID never decreases."""
    if not snapshot.configuration.voters:
        return f"sent a snapshot of entry {snapshot.index} with no voters"
    last_id = state.log.configurations.at(state.commit_index).last_id
    if snapshot.index > state.commit_index and snapshot.configuration.last_id < last_id:
        return f"sent a snapshot of entry {snapshot.index} in which node {last_id} was never a member"
    if snapshot.term > term or snapshot.index > state.commit_index + INDEX_JUMP_MAX:
        return f"sent a snapshot of entry {snapshot.index}, term {snapshot.term}, in term {term}"
    if snapshot.index > state.commit_index:
        committed_term = state.log.term(state.commit_index)
        if committed_term is not None and snapshot.term < committed_term:
            return (
                f"sent a snapshot that ends with term {snapshot.term}, but entry {state.commit_index} of "
                f"term {committed_term} is committed before it"
            )
    return None


def _match_beyond_log(state: State, match_index: Index) -> str | None:
    """A follower's match index never exceeds the leader's last index."""
    if not isinstance(state.role, Leader) or match_index <= state.log.last_index:
        return None
    return (
        f"acknowledged entries up to {match_index} in term {state.term}, but the leader's log ends at "
        f"{state.log.last_index}"
    )


def _unsent_round(state: State, number: int) -> str | None:
    """An acknowledgement of a future round would confirm reads that have not arrived yet."""
    if not isinstance(state.role, Leader) or number <= state.role.round:
        return None
    return (
        f"acknowledged heartbeat round {number} in term {state.term}, but only {state.role.round} were sent"
    )
