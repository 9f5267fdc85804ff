"""When a node rewrites its files, so that none of them holds erased data.

Deleted rows remain in the log, in free pages and in the watch history. A node that has applied an erasure
therefore copies its state into new files (`kvraft.storage.state.rewrite`) and truncates its log, as if it had
received a snapshot of itself. One log record makes both take effect; until then the old files stay valid.

That writes the whole state, so erasures share a rewrite. It is due `erasure_delay_ms` after the first one,
in replicated time. Without that setting it also keeps to a time budget, and the members take turns. Before a
rewrite, the leader removes the stored responses about users (`kvraft.machine.erased_answers`).

Each node decides for itself. Its last rewrite is recorded in its files (`Cleaned`), and the pending work in
the replicated state, so a restart loses neither. A snapshot contains no erased data.
"""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.machine import erased_answers
from kvraft.machine.users.auth import audit
from kvraft.machine.users.core import rewrites
from kvraft.node.settings import NodeSettings
from kvraft.storage.interfaces import Cleaned, StateReader, StateStore

DELAY_MS = 1_800_000
"""If `erasure_delay_ms` is not set."""
BUDGET_PERCENT = 5
"""The share of the time that a node may spend on rewrites, unless a deadline requires more."""
STAGGERED_MS_MIN = 10_000
"""Members do not take turns for shorter rewrites."""
_DEADLINE_MS = NodeSettings().erasure_deadline_ms


@dataclass(frozen=True, slots=True, kw_only=True)
class ErasureProgress:
    """A node's progress with one erasure."""

    applied: bool
    """Whether the erasure is applied, so that no read finds the user."""
    log_clean: bool
    """Whether the erased data has left the log's files."""
    state_clean: bool
    """Whether the erased data has left the state's files."""
    clean_ms: int | None
    """Since when both are clean, in Unix milliseconds; None: not yet."""
    rewrite_ms: int | None = None
    """When the rewrite is expected to begin, or began; None: none is pending."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pace:
    """What a node's schedule depends on, apart from the erasures."""

    last: Cleaned
    duration_ms: int
    """The expected duration of the next rewrite."""
    position: int
    """This node's position among the `members`, from 0."""
    members: int

    @property
    def turn_ms(self) -> int:
        """The time between the starts of two members: a rewrite and a margin, so that they do not overlap."""
        return self.duration_ms * 5 // 4 if self.duration_ms >= STAGGERED_MS_MIN else 0


_UNPACED = Pace(last=Cleaned(revision=0, time_ms=0), duration_ms=0, position=0, members=1)


class Erasures:
    """The erased data that is still in the files of one node."""

    __slots__ = (
        "_deadline_ms",
        "_delay_ms",
        "_first_ms",
        "_first_revision",
        "_is_budgeted",
        "_last_revision",
        "_swept",
    )

    def __init__(self, delay_ms: int | None, deadline_ms: int = _DEADLINE_MS) -> None:
        self._is_budgeted = delay_ms is None
        self._delay_ms = min(DELAY_MS, deadline_ms // 2) if delay_ms is None else delay_ms
        self._deadline_ms = deadline_ms + (delay_ms or 0)
        self._first_ms: int | None = None
        """The replicated time of the oldest pending erasure; None: there is none."""
        self._first_revision = self._last_revision = 0
        self._swept: rewrites.Stamp | None = None
        """The last `erased_answers.erased_before` that this node has seen, and since when."""

    def begin(self, state: StateStore) -> None:
        """Finds the erasures and other deletions (`rewrites`) that have followed the last rewrite of the
        files."""
        cleaned = state.cleaned.revision
        own = ((row.revision, row.time.ToMilliseconds()) for row in audit.erasures_after(state, cleaned))
        self._first_ms = None
        for revision, clock_ms in sorted((*own, *rewrites.after(state, cleaned))):
            self.applied(revision, clock_ms)

    def applied(self, revision: int, clock_ms: int) -> None:
        """Records an applied erasure. The oldest pending one determines when the rewrite is due."""
        if self._first_ms is None:
            self._first_ms, self._first_revision = clock_ms, revision
        self._last_revision = revision

    def sweep_revision(self, state: StateReader, time_ms: int) -> int:
        """Returns the revision before which the stored responses about users must be removed now, or 0."""
        swept, wanted = erased_answers.erased_before(state), rewrites.forced(state).revision
        if self._swept is None or self._swept.revision != swept:
            # The time of a sweep from before this process began is unknown, and must not delay the next.
            self._swept = rewrites.Stamp(swept, 0 if self._swept is None else time_ms)
        if self._first_ms is not None and time_ms >= self._sweep_ms(self._first_ms):
            wanted = max(wanted, self._last_revision)
        return 0 if swept >= wanted or erased_answers.is_paused(state) else wanted

    def _sweep_ms(self, first_ms: int) -> int:
        """Returns when the stored responses are next removed: once in each delay while a rewrite is
        postponed. The leader cannot wait for the rewrite, because each member has its own schedule."""
        swept_ms = self._swept.time_ms if self._swept is not None and self._is_budgeted else 0
        return max(first_ms, swept_ms) + self._delay_ms

    def are_due(self, state: StateReader, time_ms: int, pace: Pace = _UNPACED) -> bool:
        """Returns whether to begin a rewrite now."""
        if self._first_ms is None or time_ms < self._start_ms(state, self._first_ms, pace):
            return False
        # The stored responses must be removed first, or the copy would still contain erased data.
        needed = max(self._first_revision, rewrites.forced(state).revision)
        return erased_answers.erased_before(state) >= needed

    def _start_ms(self, state: StateReader, first_ms: int, pace: Pace) -> int:
        """Returns the planned start of the next rewrite, or an earlier one if a pending erasure was
        forced."""
        forced, forced_ms = rewrites.forced(state)
        planned_ms = self._planned_ms(first_ms, pace.last.time_ms, pace.last.duration_ms, pace)
        if forced < self._first_revision:
            return planned_ms
        return min(planned_ms, forced_ms + pace.position * pace.turn_ms)

    def _planned_ms(self, first_ms: int, end_ms: int, duration_ms: int, pace: Pace) -> int:
        """Returns the start of the rewrite for an erasure, given the end and duration of the previous one."""
        if not self._is_budgeted:
            return first_ms + self._delay_ms
        earliest_ms = first_ms + self._delay_ms
        # A pause of 19 times the last rewrite's duration keeps to a budget of 5%.
        rested_ms = end_ms + duration_ms * (100 - BUDGET_PERCENT) // BUDGET_PERCENT
        # The last member ends one turn before the deadline.
        turns_ms = (pace.members - pace.position) * pace.turn_ms + max(pace.turn_ms, STAGGERED_MS_MIN)
        wanted_ms = max(earliest_ms + pace.position * pace.turn_ms, rested_ms)
        return max(earliest_ms, min(wanted_ms, first_ms + self._deadline_ms - turns_ms))

    def expected_ms(
        self, state: StateReader, revision: int, pace: Pace, running: Cleaned | None
    ) -> int | None:
        """Returns when the rewrite that covers a revision is expected to begin, or None if none is pending.
        `running`: the revision and start of the rewrite in progress."""
        if running is not None and running.revision >= revision:
            return running.time_ms
        if self._first_ms is None:
            return None
        forced, forced_ms = rewrites.forced(state)
        if running is None:
            start_ms = self._start_ms(state, self._first_ms, pace)
            is_swept = max(erased_answers.erased_before(state), forced) >= revision
            if is_swept or self._sweep_ms(self._first_ms) <= start_ms:
                return start_ms
        else:
            start_ms = running.time_ms
        # The running or next rewrite does not cover this revision, so the one after it does.
        end_ms = start_ms + pace.duration_ms
        if forced >= revision:
            return max(end_ms, forced_ms + pace.position * pace.turn_ms)
        return max(end_ms, self._planned_ms(start_ms, end_ms, pace.duration_ms, pace))

    @property
    def deadline_ms(self) -> int | None:
        """By when the oldest pending erasure must have left the files."""
        return None if self._first_ms is None else self._first_ms + self._deadline_ms

    def overdue_ms(self, time_ms: int) -> int:
        """Returns by how much the oldest pending erasure has missed its deadline, or 0."""
        return 0 if self.deadline_ms is None else max(0, time_ms - self.deadline_ms)


def cleanable_revision(state: StateReader, revision: int) -> int:
    """Returns the revision up to which a copy of the state at `revision` is free of erased data. Stored
    responses from before a later erasure may still contain what it erased."""
    erased_before = erased_answers.erased_before(state)
    has_later = next(audit.erasures_after(state, erased_before), None) is not None
    return erased_before if has_later or rewrites.latest(state).revision > erased_before else revision
