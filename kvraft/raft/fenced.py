"""A fenced node has a correct log, but a state that cannot be trusted (`Standing`).

It replicates and votes, so it counts toward commits and may hold the only surviving copy of a committed
entry. The election restriction (5.4.1) then keeps every sound voter from winning. A fenced voter therefore
campaigns too, but leads only to pass on its log:

1. It lets one election timeout pass, in which a sound voter usually wins.
2. It wins a pre-vote only with the vote of a *successor*: a sound voter that needs no snapshot to catch up.
   Without one, its elections would repeat for nothing.
3. As leader, it appends only its no-op, and sends no snapshot. `Raft.leads` is false, so the node serves
   nothing.
4. It transfers leadership to the first successor that has its whole log, or steps down if none remains.

These rules only restrict an ordinary candidate and leader, so Raft's safety argument is unchanged.
"""

from __future__ import annotations

from kvraft.raft import transfer
from kvraft.raft.roles import Candidate, Follower, Leader, PreCandidate
from kvraft.raft.state import State
from kvraft.raft.types import Index, Standing, Term


def on_diverged(state: State, standing: Standing) -> None:
    """Fences this node, which ends its leadership or candidacy."""
    if state.standing in (Standing.DIVERGED, Standing.DAMAGED):
        return
    state.standing = standing
    match state.role:
        case Leader() as leader:
            transfer.resign(state, leader)
        case PreCandidate() | Candidate():
            state.become_follower(state.term, None)
        case Follower():
            pass


def on_suspension_ended(state: State) -> None:
    """Lets this node lead again, from its next election on."""
    if state.standing is Standing.SUSPENDED:
        state.standing = Standing.MEMBER
        if not isinstance(state.role, Follower):
            state.become_follower(state.term, None)


def is_successor(state: State, base_index: Index, base_term: Term) -> bool:
    """Returns whether this voter could take over from a fenced candidate whose log follows that entry."""
    return not state.is_fenced and (
        state.commit_index >= base_index or state.log.term(base_index) == base_term
    )


def hand_over(state: State, leader: Leader) -> None:
    """Transfers a fenced leader's leadership once a successor has its log. A transfer that began earlier
    would time out while the successor catches up."""
    for peer in transfer.targets(state, leader):
        progress = leader.progress[peer]
        has_reported_standing = progress.acknowledged_round > 0
        if has_reported_standing and progress.match_index == state.log.last_index:
            transfer.begin(state, leader, peer)


def has_successor(state: State, leader: Leader) -> bool:
    """Returns whether a sound voter can still catch up from this fenced leader's log."""
    return any(
        leader.progress[peer].next_index > state.log.base_index for peer in transfer.targets(state, leader)
    )
