"""Lease reads (dissertation 6.4.1): a leader skips the heartbeat round while no other can be elected.

With each heartbeat response, a follower *promises* neither to vote nor to campaign for half of its election
timeout. No follower campaigns sooner than that after a broken connection, so failover takes no longer. The
leader holds the lease while the promises of a majority last. It assumes only that its clock runs at least 90%
as fast as theirs. Without the lease, a read falls back to `read_index`, whose round renews the promises.

    other settings, older versions  The response states the duration. A node that states none is not counted.
    restart                         The duration is part of the hard state. A node waits that long after a
                                    start, whatever its settings are by then.
    downgrade                       Older versions refuse such a hard state, so it needs a feature level.
    delay, paused process           The leader counts from the start of the round, and checks the time after
                                    the read has arrived.
    suspended machine               The leader uses the boot clock, which keeps running. A follower's
                                    monotonic clock may stop, which only lengthens its promise.
    membership change               Each read counts the promises in the latest configuration.
    leadership transfer             Its election overrides promises, so TimeoutNow revokes the lease.
"""

from __future__ import annotations

from kvraft.raft.messages import HeartbeatResponse
from kvraft.raft.roles import Leader
from kvraft.raft.state import State

CLOCK_RATE_PERCENT = 90
"""The lowest safe rate of the leader's clock, relative to a follower's."""


def promise(state: State) -> int:
    """Makes a follower's promise for a heartbeat of the current term. Returns its duration, or 0 for none."""
    settings = state.settings
    # After a restart, the commit index can be below the entry that raised the level. Clearing the stored
    # duration then would race with the next promise.
    has_level = (
        state.promise_ms > 0 or state.log.configurations.at(state.commit_index).level >= settings.lease_level
    )
    wanted_ms = settings.election_timeout_ms // 2 if settings.lease_reads and has_level else 0
    # The stored duration must still cover the previous process's promise after a second restart.
    if state.now_ms + wanted_ms >= state.promised_until_ms:
        state.promise_ms = wanted_ms
    duration_ms = min(wanted_ms, state.persisted_hard_state.promise_ms)
    state.promised_until_ms = max(state.promised_until_ms, state.now_ms + duration_ms)
    return duration_ms


def on_promise(leader: Leader, response: HeartbeatResponse) -> None:
    """Records until when the leader may rely on a follower's promise."""
    age = leader.round - response.round
    if age < len(leader.round_starts):
        # The follower's clock is rounded down, which can shorten its promise by 1 ms.
        duration_ms = (response.promise_ms - 1) * CLOCK_RATE_PERCENT // 100
        leader.progress[response.sender].promise_end_ms = leader.round_starts[age] + duration_ms


def is_held(state: State, leader: Leader, boot_ms: int) -> bool:
    """Returns whether the leader's commit index is certainly the cluster's at this time."""
    if leader.has_sent_timeout_now or state.commit_index < leader.term_start:
        return False
    # The leader needs no promise of its own: it steps down before it votes.
    promised = [peer for peer, progress in leader.progress.items() if boot_ms < progress.promise_end_ms]
    promised.append(state.node_id)
    return state.configuration.has_quorum(promised)
