"""When a node makes its files anew, so that what was erased is in none of them.

Deleting rows leaves their bytes in the log, in free pages of the state and in the history of changes. So a
node that has applied an erasure copies its state into new files (`kvraft.storage.state.rewrite`) and lets the
log begin anew after it, as if it had been sent a snapshot of itself. The moment at which both become true is
one record of the log; until then, whatever happens, the node has its old files and begins again.

That writes the whole state once, so the erasures of a while share it: it begins `erasure_delay_ms` after the
first of them, by replicated time. Before it, the leader has what was answered about users taken out of the
state (`kvraft.machine.erased_answers`), where such answers are kept for those who ask again.

Each node does this for itself. What it has done is in its files (`Cleaned`), and what is to be done is in the
audit entries of the state, so nothing of it is lost or repeated when the node stops; a node that was sent a
snapshot has only ever received what was not erased.
"""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.machine import erased_answers
from kvraft.machine.users.auth import audit
from kvraft.machine.users.core import rewrites
from kvraft.storage.interfaces import StateReader, StateStore


@dataclass(frozen=True, slots=True, kw_only=True)
class ErasureProgress:
    """How far a node has come with an erasure."""

    applied: bool
    """Whether no read finds the user any more."""
    log_clean: bool
    """Whether no file of the log holds it."""
    state_clean: bool
    """Whether no file of the state holds it."""
    clean_ms: int | None
    """Since when, in milliseconds since the Unix epoch; None: not yet."""


class Erasures:
    """What was erased and is still in the files of one node."""

    __slots__ = ("_delay_ms", "_first_ms", "_first_revision", "_last_revision")

    def __init__(self, delay_ms: int) -> None:
        self._delay_ms = delay_ms
        self._first_ms: int | None = None
        """When the first one was applied that is still there, by replicated time; None: there is none."""
        self._first_revision = self._last_revision = 0

    def begin(self, state: StateStore) -> None:
        """Begins with a state as it is, and what is known of its files."""
        self._first_ms, last_revision = None, state.cleaned.revision
        for entry in audit.erasures_after(state, last_revision):
            self.applied(entry.revision, entry.time.ToMilliseconds())
            last_revision = entry.revision
        revision, clock_ms = rewrites.latest(state)
        if revision > last_revision:
            self.applied(revision, clock_ms)

    def applied(self, revision: int, clock_ms: int) -> None:
        """Notes that a user was erased."""
        if self._first_ms is None:
            self._first_ms, self._first_revision = clock_ms, revision
        self._last_revision = revision

    def unanswered(self, state: StateReader, time_ms: int) -> int:
        """Returns the revision before which answers about users are to be taken out now; 0: they need not be.
        `time_ms`: replicated time."""
        if self._first_ms is None or time_ms < self._first_ms + self._delay_ms:
            return 0
        is_done = erased_answers.erased_before(state) >= self._last_revision
        return 0 if is_done or erased_answers.is_paused(state) else self._last_revision

    def are_due(self, state: StateReader, time_ms: int) -> bool:
        """Returns whether to begin now."""
        if self._first_ms is None or time_ms < self._first_ms + self._delay_ms:
            return False
        return erased_answers.erased_before(state) >= self._first_revision


def cleanable_revision(state: StateReader, revision: int) -> int:
    """Returns the revision up to which a copy of the state, which is at `revision`, holds nothing of what was
    erased: answers from before a later erasure may tell of what it erased."""
    erased_before = erased_answers.erased_before(state)
    has_later = next(audit.erasures_after(state, erased_before), None) is not None
    return erased_before if has_later or rewrites.latest(state)[0] > erased_before else revision
