"""Membership changes that somebody asked this node for, until it is known what became of them.

Only a leader makes changes, and only the log tells their fate: the entry is applied, or another one is in its
place. Until then it does not matter who leads.
"""

from __future__ import annotations

from collections.abc import Callable

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.raft.configuration import Configuration
from kvraft.raft.ready import Ready, Refusal
from kvraft.raft.types import Entry, Index, Term

OnChanged = Callable[[Configuration | Refusal | RequestError], None]
"""Called once: with the members as they are since the change, or with why it was not made, or may not have
been (`RequestError.applied`)."""


class MembershipRequests:
    """Who waits for a membership change."""

    def __init__(self) -> None:
        self._asked: dict[int, OnChanged] = {}
        """By ticket: the algorithm has not decided yet."""
        self._proposed: dict[Index, tuple[Term, OnChanged]] = {}

    def ask(self, ticket: int, on_changed: OnChanged) -> None:
        """Keeps who waits for the algorithm's word on `ticket`."""
        self._asked[ticket] = on_changed

    def report(self, ready: Ready) -> None:
        """Tells those whose changes were refused."""
        if not self._asked:
            return
        for proposed in ready.proposed:
            if (on_changed := self._asked.pop(proposed.ticket, None)) is not None:
                self._proposed[proposed.index] = proposed.term, on_changed
        for refused in ready.refused:
            if (on_changed := self._asked.pop(refused.ticket, None)) is not None:
                on_changed(refused.reason)

    def applied(self, entry: Entry, configuration: Configuration) -> None:
        """Tells who proposed an entry at this index. `configuration` is in force since this one."""
        if (waiting := self._proposed.pop(entry.index, None)) is not None:
            term, on_changed = waiting
            on_changed(configuration if entry.term == term else errors.not_applied())

    def give_up(self, why: str) -> None:
        """Tells everybody that the outcome will not be learnt here."""
        waiting = [*self._asked.values(), *(on_changed for _, on_changed in self._proposed.values())]
        self._asked.clear()
        self._proposed.clear()
        for on_changed in waiting:
            on_changed(errors.outcome_unknown(why))
