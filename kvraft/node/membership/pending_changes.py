"""Tracks the membership changes requested from this node until their outcome is known.

Only a leader proposes changes, and only the log decides them: the entry is either applied or replaced. Leader
changes in between do not matter.
"""

from __future__ import annotations

from collections.abc import Callable

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.raft.configuration import Configuration
from kvraft.raft.ready import Ready, Refusal
from kvraft.raft.types import Entry, Index, Term

OnChanged = Callable[[Configuration | Refusal | RequestError], None]
"""Called once with the configuration after the change, Raft's refusal, or an error, whose `applied` says
whether the change may have been made."""


class MembershipRequests:
    """The callbacks of the pending membership changes."""

    def __init__(self) -> None:
        self._asked: dict[int, OnChanged] = {}
        """By ticket, the changes that Raft has not yet appended or refused."""
        self._proposed: dict[Index, tuple[Term, OnChanged]] = {}
        """By log index, the appended changes and their terms."""

    def track(self, ticket: int, on_changed: OnChanged) -> None:
        """Registers the callback for the change with this ticket."""
        self._asked[ticket] = on_changed

    def report(self, ready: Ready) -> None:
        """Records where Raft has appended changes, and notifies the callers of the refused ones."""
        if not self._asked:
            return
        for proposed in ready.proposed:
            if (on_changed := self._asked.pop(proposed.ticket, None)) is not None:
                self._proposed[proposed.index] = proposed.term, on_changed
        for refused in ready.refused:
            if (on_changed := self._asked.pop(refused.ticket, None)) is not None:
                on_changed(refused.reason)

    def applied(self, entry: Entry, configuration: Configuration) -> None:
        """Completes the change that was appended at this index. An entry of another term has overwritten it.
        `configuration` is in force as of this entry."""
        if (waiting := self._proposed.pop(entry.index, None)) is not None:
            term, on_changed = waiting
            on_changed(configuration if entry.term == term else errors.not_applied())

    def give_up(self, why: str) -> None:
        """Fails all waiting changes with an unknown outcome."""
        waiting = [*self._asked.values(), *(on_changed for _, on_changed in self._proposed.values())]
        self._asked.clear()
        self._proposed.clear()
        for on_changed in waiting:
            on_changed(errors.outcome_unknown(why))
