"""The clock that timestamps a leader's batches: the source of replicated time.

It is set once per term and then follows the monotonic clock, so a change of the wall clock (a wrong date, an
NTP step) expires no lease or message under a serving leader. It is never set behind the last timestamp plus
the time since, which every node measures on its monotonic clock from applying that timestamp. So an election
extends no lifetime, even if the new leader's clock is behind and the cluster has been idle.

The leader's own wall clock may be far off, so heartbeat responses carry the other voters' times, and the
median counts. Replicated time is thus right as long as most clocks are. With an even number the lower median
counts, because an early expiry cannot be undone. Until a majority of the voters, this node included, has
reported in the term, the leader timestamps nothing and proposals wait. A single node's clock, like a majority
of clocks, is trusted whatever it says.

When such clocks are corrected, replicated time does not jump. The leader slews it toward them, as NTP would,
and meanwhile records the difference with its batches (`machine.users.core.calendar_time`). It never runs
fast while a lease exists, because that would expire before its holder expects it.
"""

from __future__ import annotations

from collections.abc import Iterable

from kvraft.internal.v1.command_pb2 import ClockCorrection
from kvraft.machine import leases, shards
from kvraft.machine.users.core import calendar_time
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import NodeId, Term
from kvraft.storage.interfaces import StateReader

SKEW_MS_MAX = 5_000
"""A clock that is further than this from the median raises an alarm."""
LEAP_MS = 1_000
"""See `LeaderClock.leaps`."""


class LeaderClock:
    """Replicated time: followed on every node, and stamped while this one leads."""

    __slots__ = (
        "_ahead_ms",
        "_lead_ms",
        "_node_id",
        "_others",
        "_replicated_ahead_ms",
        "_replicated_ms",
        "_slewed_ms",
        "_term",
        "is_reviewed",
        "pending",
    )

    def __init__(self, node_id: NodeId, *, replicated_ms: int, now_ms: int) -> None:
        self._node_id = node_id
        self._term: Term | None = None
        """The term for which the clock has been set."""
        self._others: dict[NodeId, int] = {}
        """How far the other nodes' clocks are ahead of this node's monotonic clock."""
        self._ahead_ms = 0
        """How far the leader's timestamps are ahead of its monotonic clock."""
        self._lead_ms = 0
        """The difference from the voters' clocks that is still to be slewed away."""
        self._slewed_ms = now_ms
        """The monotonic time up to which slewing has been applied."""
        self._replicated_ms = replicated_ms
        self._replicated_ahead_ms = replicated_ms - now_ms
        """How far the last applied timestamp was ahead of the monotonic clock when it was applied."""
        self.pending: ClockCorrection | None = None
        """The `correction` that the batches carry."""
        self.is_reviewed = False
        """Whether `pending` is current. A new term, a jump and each expiry check reset it."""

    def follow(self, replicated_ms: int, now_ms: int) -> None:
        """Records the highest applied timestamp. The offset comes from the newest timestamp and is not a
        maximum, so that the drift of this node's monotonic clock does not accumulate."""
        if replicated_ms > self._replicated_ms:
            self._replicated_ms = replicated_ms
            self._replicated_ahead_ms = replicated_ms - now_ms

    def note_clock(self, peer: NodeId, wall_ms: int, now_ms: int) -> None:
        """Records a peer's wall clock, as an offset that stays valid while time passes."""
        self._others[peer] = wall_ms - now_ms

    def forget_others(self) -> None:
        """Discards the other voters' clocks, which are from an earlier term: this node does not lead."""
        self._others.clear()

    def read(self, term: Term, configuration: Configuration, now_ms: int, wall_ms: int) -> int | None:
        """Returns milliseconds since the Unix epoch for the leader of `term`, whose wall clock is `wall_ms`,
        or None if too few voters have reported their clocks."""
        if term != self._term:
            voters = self._voters_ahead_ms(configuration, wall_ms - now_ms)
            if not configuration.has_quorum(voters):
                return None
            self._term, self.pending, self.is_reviewed = term, None, False
            self._ahead_ms, self._lead_ms = _middle(voters.values()), 0
        if self._lead_ms:
            self._slew(now_ms)
        # Checked on every read, because an earlier leader's timestamps may be applied after the election.
        if self._replicated_ahead_ms > self._ahead_ms:
            self._ahead_ms, self.is_reviewed = self._replicated_ahead_ms, False
        return now_ms + self._ahead_ms

    def _slew(self, now_ms: int) -> None:
        """Removes up to 1 ms of the lead for each `SLEW_PERIOD_MS` that has passed, so time never runs
        backward."""
        most_ms = (now_ms - self._slewed_ms) // calendar_time.SLEW_PERIOD_MS
        change_ms = max(-most_ms, min(most_ms, self._lead_ms))
        self._slewed_ms += most_ms * calendar_time.SLEW_PERIOD_MS
        self._lead_ms -= change_ms
        self._ahead_ms -= change_ms
        # Otherwise `read` would undo the change.
        self._replicated_ahead_ms -= change_ms

    def running_ms(self, term: Term, now_ms: int) -> int:
        """Returns the current replicated time: the next timestamp on the leader of `term`, and on other nodes
        the last applied timestamp plus the time since."""
        if term == self._term:
            return now_ms + max(self._ahead_ms, self._replicated_ahead_ms)
        return now_ms + self._replicated_ahead_ms

    @property
    def leaps(self) -> bool:
        """Whether this leader's next timestamp is well ahead of the time that the other nodes assume, as
        after an outage of the whole cluster, during which no node counted time."""
        return self._replicated_ms > 0 and self._ahead_ms - self._replicated_ahead_ms > LEAP_MS

    def skews(self, configuration: Configuration, *, now_ms: int, wall_ms: int) -> dict[NodeId, int]:
        """On the leader, returns the offset from the median of each voter's clock that exceeds
        `SKEW_MS_MAX`."""
        voters = self._voters_ahead_ms(configuration, wall_ms - now_ms)
        middle_ms = _middle(voters.values())
        return {
            voter: ahead_ms - middle_ms
            for voter, ahead_ms in sorted(voters.items())
            if abs(ahead_ms - middle_ms) > SKEW_MS_MAX
        }

    def replicated_ahead_ms(self, configuration: Configuration, *, now_ms: int, wall_ms: int) -> int:
        """On the leader, returns how far replicated time is ahead of the median clock."""
        return self._ahead_ms - _middle(self._voters_ahead_ms(configuration, wall_ms - now_ms).values())

    def correction(
        self, configuration: Configuration, state: StateReader, *, now_ms: int, wall_ms: int
    ) -> ClockCorrection | None:
        """Returns what the batches must record for calendar time to be right, if anything, and sets the
        target of slewing. Call it after a successful `read`."""
        # The clocks are offsets from the monotonic clock. `recorded_ms` is calendar time as the state has it.
        calendar, own_ms = calendar_time.read(state), wall_ms - now_ms
        recorded_ms = self._ahead_ms - calendar.lead_ms
        voters_ms = self._voters_ahead_ms(configuration, own_ms).values()
        agreed_ms = _agreed(sorted(voters_ms), configuration.quorum, recorded_ms)
        # A late answer makes a clock seem slow, so the own clock must confirm a small difference.
        low_ms, high_ms = sorted((agreed_ms, own_ms if abs(own_ms - agreed_ms) <= SKEW_MS_MAX else agreed_ms))
        right_ms = max(low_ms, min(high_ms, recorded_ms))
        is_exact = calendar.lead_ms or state.get(shards.TABLE) is not None  # moves need close agreement
        is_wrong = abs(right_ms - recorded_ms) > (calendar_time.TOLERANCE_MS if is_exact else SKEW_MS_MAX)
        if not self._lead_ms:
            self._slewed_ms = now_ms
        lead_ms = self._ahead_ms - right_ms if is_wrong or calendar.lead_ms else 0
        # Catching up would make time run fast, and expire leases before their holders expect it.
        self._lead_ms = 0 if lead_ms < 0 and any(leases.scan(state, 0)) else lead_ms
        leap_ms = self._ahead_ms - self._replicated_ahead_ms if self.leaps else 0
        restored_in_ms = calendar_time.restore_time_ms(state, calendar) - (now_ms + recorded_ms)
        # Without a wrong lead, only a leap or a restore time in the future needs recording, if it is large.
        if not is_wrong and max(leap_ms, restored_in_ms) <= calendar_time.STEP_MS:
            return None
        return ClockCorrection(lead_ms=lead_ms if is_wrong else calendar.lead_ms, leap_ms=leap_ms)

    def _voters_ahead_ms(self, configuration: Configuration, own_ahead_ms: int) -> dict[NodeId, int]:
        """Returns the offset from the monotonic clock of each voter's clock that is known."""
        everyone = {**self._others, self._node_id: own_ahead_ms}
        return {voter: everyone[voter] for voter in configuration.voters if voter in everyone}


def _agreed(sorted_ms: list[int], quorum: int, recorded_ms: int) -> int:
    """Returns the time nearest to `recorded_ms` that no majority of all voters, not just of those that have
    reported, places too early or too late. A minority of wrong clocks therefore changes nothing."""
    if len(sorted_ms) < quorum:
        return recorded_ms
    return max(sorted_ms[-quorum], min(sorted_ms[quorum - 1], recorded_ms))


def _middle(ahead_ms: Iterable[int]) -> int:
    """Returns the median, or the lower of two, because an early expiry cannot be undone."""
    ordered = sorted(ahead_ms)
    return ordered[(len(ordered) - 1) // 2] if ordered else 0
