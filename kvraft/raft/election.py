"""Leader election (5.2) and the election restriction (5.4.1), with pre-vote (dissertation 9.6) and leader
stickiness (dissertation 4.2.3).

An election takes two disk writes in sequence, which may outlast any timeout. Three rules let it finish,
without knowing the disks' latency:

- A node does not campaign while it writes, and its timer restarts when its term and vote are durable.
- Until then it ignores pre-votes. A new term therefore begins only after a majority's votes have been sent.
- A candidate that times out keeps requesting and counting the votes of its term, until it wins a pre-vote.

Once the latency is known, `_await_candidate` also keeps split votes rare, and `_expects_votes` keeps a
rival from interrupting an election.
"""

from __future__ import annotations

from collections.abc import Collection

from kvraft.raft import fenced
from kvraft.raft.messages import RequestVote, RequestVoteResponse
from kvraft.raft.roles import Candidate, Follower, Leader, PreCandidate
from kvraft.raft.state import State
from kvraft.raft.types import TERM_MAX, HardState, NodeId, Term


def on_election_timeout(state: State) -> None:
    """ "If election timeout elapses without receiving AppendEntries RPC from current leader or granting vote
    to candidate: convert to candidate". A pre-vote comes first, so that a node that cannot win does not
    depose the leader by raising the term."""
    yields_to_sound_voters = state.is_fenced and state.leader_id is not None
    if yields_to_sound_voters or not may_campaign(state) or state.now_ms < state.promised_until_ms:
        state.become_follower(state.term, None)
        return
    if state.persisted_hard_state != state.hard_state or state.log.persisted_index < state.log.last_index:
        if isinstance(state.role, Follower):
            state.become_follower(state.term, None)
        # Random, because the voters' last writes end together.
        state.election_deadline_ms = (
            state.now_ms + 1 + state.random.randrange(state.settings.heartbeat_interval_ms)
        )
        return
    state.become_pre_candidate()
    if state.configuration.has_quorum({state.node_id}) and not state.is_fenced:
        start_election(state, leadership_transfer=False)
        return
    if isinstance(state.role, PreCandidate) and (last := state.role.candidacy) is not None:
        _request_votes(state, answered=last.granted | last.refused)
    _request_votes(state, pre_vote=True)


def may_campaign(state: State) -> bool:
    """Returns whether this node may start an election. It must be electable, must not be installing a
    snapshot, and must have applied every membership change that it knows to be committed."""
    configurations = state.log.configurations
    return (
        state.is_electable
        and state.installing is None
        and state.term < TERM_MAX
        and configurations.at(state.applied_index) is configurations.at(state.commit_index)
    )


def start_election(state: State, *, leadership_transfer: bool) -> None:
    """ "On conversion to candidate, start election: increment currentTerm, vote for self, reset
    election timer, send RequestVote RPCs to all other servers"."""
    state.become_candidate()
    _request_votes(state, leadership_transfer=leadership_transfer)


def _request_votes(
    state: State,
    *,
    pre_vote: bool = False,
    leadership_transfer: bool = False,
    answered: Collection[NodeId] = (),
) -> None:
    """Sends RequestVote to the other voters, once the term and the log that it describes are durable."""
    for voter in state.configuration.voters:
        if voter != state.node_id and voter not in answered:
            state.send_after_persist(
                RequestVote(
                    sender=state.node_id,
                    target=voter,
                    term=Term(state.term + pre_vote),
                    last_log_index=state.log.last_index,
                    last_log_term=state.log.last_term,
                    pre_vote=pre_vote,
                    leadership_transfer=leadership_transfer,
                    log_base=(state.log.base_index, state.log.base_term) if state.is_fenced else None,
                )
            )


def has_current_leader(state: State) -> bool:
    """ "if a server receives a RequestVote request within the minimum election timeout of hearing
    from a current leader, it does not update its term or grant its vote" (dissertation 4.2.3). A promise
    (`lease`) also outlasts a broken connection, a new term and a restart."""
    if state.now_ms < state.promised_until_ms:
        return True
    match state.role:
        case Leader():
            return True
        case Follower(leader=leader, last_contact_ms=last_contact_ms):
            return leader is not None and state.now_ms - last_contact_ms < state.settings.election_timeout_ms
        case _:
            return False


def on_request_vote(state: State, message: RequestVote) -> None:
    """ "Receiver implementation" of RequestVote. The caller has dealt with newer terms."""
    if message.pre_vote:
        durable = state.persisted_hard_state
        is_voting = (durable.term, durable.voted_for) != (state.term, state.voted_for)
        if is_voting or _expects_votes(state):
            return
        granted = message.term > state.term and state.log.is_up_to_date(
            message.last_log_index, message.last_log_term
        )
        if granted:
            _await_candidate(state, message.term)
        _send_vote_response(state, message, granted=granted, term=message.term if granted else state.term)
        return
    # 1. "Reply false if term < currentTerm (5.1)"
    if message.term < state.term:
        _send_vote_response(state, message, granted=False, term=state.term)
        return
    # 2. "If votedFor is null or candidateId, and candidate's log is at least as up-to-date as
    #    receiver's log, grant vote (5.2, 5.4)"
    may_vote = state.voted_for == message.sender or (state.voted_for is None and state.leader_id is None)
    granted = may_vote and state.log.is_up_to_date(message.last_log_index, message.last_log_term)
    if granted:
        state.voted_for = message.sender
        state.reset_election_timer()
    _send_vote_response(state, message, granted=granted, term=state.term)


def _expects_votes(state: State) -> bool:
    """Returns whether the voters may still be writing their votes for this node, each behind one earlier
    write. It ignores pre-votes meanwhile. Granting one would help a rival to end a term that this node may
    have won, and `_await_candidate` would let the requests expire that the votes must answer."""
    candidacy = state.candidacy
    return candidacy is not None and state.now_ms < candidacy.requested_ms + 2 * state.voter_disk_ms


def _await_candidate(state: State, term: Term) -> None:
    """Postpones this node's own campaign while a pre-candidate writes its term and vote. On slow disks, every
    voter would otherwise become a candidate during that write, and split the vote. It waits once for each
    term, so that a pre-candidate without a quorum cannot hold back the others."""
    if term > state.awaited_term:
        state.awaited_term = term
        state.election_deadline_ms += state.disk_ms


def _send_vote_response(state: State, request: RequestVote, *, granted: bool, term: Term) -> None:
    """Responds once the vote is durable, or a restarted node could vote twice in a term. A granted pre-vote
    carries the requested term, not the voter's."""
    state.send_after_persist(
        RequestVoteResponse(
            sender=state.node_id,
            target=request.sender,
            term=term,
            granted=granted,
            pre_vote=request.pre_vote,
            is_successor=request.log_base is None or fenced.is_successor(state, *request.log_base),
        )
    )


def on_request_vote_response(state: State, message: RequestVoteResponse) -> None:
    """Counts a vote, unless it belongs to an earlier election or pre-vote."""
    match state.role:
        case PreCandidate() as role if message.pre_vote:
            current = not message.granted or message.term == state.term + 1
            if current and message.granted and message.is_successor:
                role.lacks_successor = False
        case (Candidate() as role) | PreCandidate(candidacy=Candidate() as role) if not message.pre_vote:
            current = message.term == state.term
        case _:
            return
    if current:
        (role.granted if message.granted else role.refused).add(message.sender)
        _count_votes(state, role)


def on_vote_persisted(state: State, hard_state: HardState) -> None:
    """Counts the candidate's own vote once it is durable. Otherwise a sole voter could lead, crash, and lead
    the same term again."""
    if (
        state.leader_id is None
        and state.election_deadline_ms < state.now_ms + state.settings.election_timeout_ms
    ):
        state.reset_election_timer()
    if isinstance(state.role, Candidate) and hard_state == state.hard_state:
        state.role.requested_ms = state.now_ms
        state.role.granted.add(state.node_id)
        _count_votes(state, state.role)


def _count_votes(state: State, role: PreCandidate | Candidate) -> None:
    """ "If votes received from majority of servers: become leader"; if a majority refused, wait as a
    follower for a better candidate."""
    if state.configuration.has_quorum(role.granted):
        if isinstance(role, Candidate):
            state.become_leader()
        elif not role.lacks_successor:
            start_election(state, leadership_transfer=False)
    elif state.configuration.has_quorum(role.refused):
        state.become_follower(state.term, None)
