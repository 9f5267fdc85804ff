"""Linearizable reads without writing the log: the read index of dissertation 6.4."""

from __future__ import annotations

from kvraft.raft import lease
from kvraft.raft.ready import ConfirmedRead
from kvraft.raft.roles import Leader, PendingRound
from kvraft.raft.state import State


def on_request_read(state: State, ticket: int) -> None:
    """Confirms a read under the lease, queues it for the next round, or fails it."""
    leader = state.role
    if not isinstance(leader, Leader) or len(leader.new_reads) >= state.settings.pending_reads_max:
        state.outbox.failed_reads.append(ticket)
    elif state.settings.lease_reads and lease.is_held(state, leader, state.boot_ms):
        state.outbox.confirmed_reads.append(ConfirmedRead(ticket=ticket, index=state.commit_index))
    else:
        leader.new_reads.append(ticket)


def start_pending_round(state: State, leader: Leader) -> None:
    """Starts a heartbeat round for the reads that have arrived since the last one.

    "If the leader has not yet marked an entry from its current term committed, it waits until it has done
    so", because only then does its commit index cover every acknowledged write. A read cannot join the round
    in flight: another leader may have committed a write between that round's responses and the read.
    """
    if not leader.new_reads or leader.pending_rounds or state.commit_index < leader.term_start:
        return
    _start_round(state, leader)
    leader.pending_rounds.append(
        PendingRound(round=leader.round, index=state.commit_index, tickets=leader.new_reads)
    )
    leader.new_reads = []
    confirm_rounds(state, leader)


def _start_round(state: State, leader: Leader) -> None:
    """Starts a round. If it skips followers, a full round follows soon, whose responses also count."""
    thrift = leader.rounds_thrift
    thrift.choose_deferred(leader.round + 1, state.now_ms)
    targets = [peer for peer in leader.progress if not thrift.defers(peer)]
    if len(targets) == len(leader.progress):
        state.start_round(leader)
        return
    state.advance_round(leader)
    leader.heartbeat_due_ms = min(leader.heartbeat_due_ms, thrift.due_ms)
    for peer in targets:
        state.send_heartbeat(leader, peer, leader.progress[peer])


def confirm_rounds(state: State, leader: Leader) -> None:
    """Confirms the reads of every round that a majority has acknowledged, including the leader."""
    if not leader.pending_rounds:
        return
    rounds = {peer: progress.acknowledged_round for peer, progress in leader.progress.items()}
    rounds[state.node_id] = leader.round
    confirmed = state.configuration.quorum_value(rounds)
    while leader.pending_rounds and leader.pending_rounds[0].round <= confirmed:
        done = leader.pending_rounds.popleft()
        leader.rounds_thrift.acknowledged(done.round, rounds)
        for ticket in done.tickets:
            state.outbox.confirmed_reads.append(ConfirmedRead(ticket=ticket, index=done.index))
