"""Known bugs of synchronization, each with the number of cells that shows it."""

from __future__ import annotations

from types import ModuleType

from kvraft.machine.users.accounts import contacts
from kvraft.machine.users.groups import memberships
from kvraft.machine.users.history import (
    conversation_rows,
    eviction,
    history,
    journal,
    reaction_writes,
    retention,
    revisions,
    versions,
)
from kvraft.machine.users.messages import clearing, read_markers
from kvraft.rpc.users.history import sync_reactions, synchronization
from tests.sim.cells.mutants import Mutant, _edit, _mutant


def _without(module: ModuleType, function: str, call: str) -> Mutant:
    name = f"{module.__name__.rpartition('.')[2]}.{function} omits {call}"
    return _mutant(name, _edit(module, function, f"{call}(", "(lambda *_: ())("))


MUTANTS = (
    (1, _without(read_markers, "_store", "journal.add_delivered")),
    (1, _without(read_markers, "_receive", "journal.add_delivered")),
    (1, _without(revisions, "change_entry", "journal.add_entry")),
    (1, _without(versions, "note_edit", "journal.add_entry")),
    (1, _without(history, "note_deletion_in_view", "journal.add_entry")),
    (1, _without(clearing, "clear", "journal.add")),
    (1, _without(conversation_rows, "store", "journal.add")),
    (1, _without(contacts, "_note_muting", "journal.add")),
    (1, _without(memberships, "_note_membership", "journal.add")),
    (1, _without(memberships, "announce", "_announce_silently")),
    (1, _without(retention, "_expire", "threads.note_removal")),
    (1, _without(retention, "_trim_view", "journal.add")),
    (1, _without(eviction, "enforce", "threads.note_removal")),
    (1, _without(reaction_writes, "change", "journal.add")),
    (
        1,
        _mutant(
            "a pass skips what reacts between its pages",
            _edit(synchronization, "read_page", "now = page.cursor.until", "pass"),
        ),
    ),
    (
        3,
        _mutant(
            "reactions are found only by revision",
            _edit(sync_reactions.Log, "_is_new", "self._first_ms is None", "True"),
        ),
    ),
    (
        1,
        _mutant(
            "a cursor outlives its user",
            _edit(
                synchronization, "_floor", "return Position(", "created = created_ms = 0; return Position("
            ),
        ),
    ),
    (1, _mutant("segments are not read", _edit(journal, "after", "header.first - 1", "header.end - 1"))),
    (3, _mutant("a late entry has no record", _edit(journal, "is_late", "return ", "return False and "))),
    (
        3,
        _mutant(
            "entries are found only by revision",
            _edit(synchronization, "_add_changed_entries", "0 if _has_delays(conversation) else ", ""),
        ),
    ),
)
