"""Leadership transfer: dissertation 3.10."""

from __future__ import annotations

from kvraft.raft.messages import TimeoutNow
from kvraft.raft.roles import Leader, Transfer
from kvraft.raft.state import State
from kvraft.raft.types import NodeId, Standing


def targets(state: State, leader: Leader) -> list[NodeId]:
    """Returns the other voters that are active and healthy."""
    return [
        peer
        for peer in state.configuration.voters
        if peer != state.node_id
        and not leader.progress[peer].is_distrusted
        and not leader.progress[peer].is_stalled
        and leader.progress[peer].standing is Standing.MEMBER
        and state.is_active(leader.progress[peer])
    ]


def begin(state: State, leader: Leader, target: NodeId | None) -> None:
    """1. "The prior leader stops accepting new client requests." The default target is the most up-to-date
    voter. Does nothing unless the target is active and healthy."""
    if leader.transfer is not None:
        return
    eligible = targets(state, leader)
    if target is None:
        target = max(eligible, key=lambda peer: leader.progress[peer].match_index, default=None)
    if target not in eligible:
        return
    leader.transfer = Transfer(target=target, began_ms=state.now_ms)
    continue_transfer(state, leader)


def continue_transfer(state: State, leader: Leader) -> None:
    """2. "The prior leader fully updates the target server's log to match its own", then 3. "sends a
    TimeoutNow request to the target server". With a shorter log, the target could depose the leader and still
    lose the election (5.4.1)."""
    transfer = leader.transfer
    if transfer is None or leader.progress[transfer.target].match_index < state.log.last_index:
        return
    leader.has_sent_timeout_now = True
    state.send(TimeoutNow(sender=state.node_id, target=transfer.target, term=state.term))


def expire(state: State, leader: Leader) -> None:
    """ "If leadership transfer does not complete after about an election timeout, the prior leader
    aborts the transfer and resumes accepting client requests." One that may not lead steps down instead."""
    if leader.transfer is not None and state.now_ms >= leader.transfer.began_ms + state.write_timeout_ms:
        leader.transfer = None
        if not state.may_lead:
            state.become_follower(state.term, None)


def resign(state: State, leader: Leader) -> None:
    """Ends the term of a removed or fenced leader: by a transfer, or else by stepping down."""
    begin(state, leader, None)
    if leader.transfer is None:
        state.become_follower(state.term, None)
