"""Makes history get packed within a simulated run, and has the known bugs of packing."""

from __future__ import annotations

from dataclasses import replace

import pytest

from kvraft.machine.users.history import entries, entry_blocks, packing
from kvraft.machine.users.history.history_rows import ENTRY, MESSAGE


def pack_eagerly(patch: pytest.MonkeyPatch) -> None:
    """Packs within a second, into small blocks and in small steps."""
    patch.setattr(packing, "DELAY_MS", 700)
    patch.setattr(packing, "BUSY_DELAY_MS", 0)
    patch.setattr(packing, "BUSY_ENTRIES", 3)
    patch.setattr(packing, "ROWS_AT_ONCE", 3)
    patch.setattr(entry_blocks, "ENTRIES_MAX", 4)


def _packed_with(**fields):
    def apply(patch):
        add = entry_blocks.Builder.add
        patch.setattr(
            entry_blocks.Builder, "add", lambda builder, entry: add(builder, replace(entry, **fields))
        )

    return apply


def _only_own_row(state, log, revision):
    row = state.get(log.key(ENTRY, revision))
    return None if row is None else entries.of_row(log, log.key(ENTRY, revision), row)[-1]


def _edits_skip_blocks(patch):
    overwrite = entries.replace

    def only_unpacked(space, log, entry):
        if space.get(log.key(ENTRY, entry.revision)):
            overwrite(space, log, entry)

    patch.setattr(entries, "replace", only_unpacked)


PACKING_MUTANTS = {
    "packing forgets deletions": _packed_with(kind=MESSAGE),
    "packing forgets earlier versions": _packed_with(has_versions=False),
    "only the last entry of a block is found": lambda patch: patch.setattr(entries, "find", _only_own_row),
    "edits skip blocks": _edits_skip_blocks,
    "a replaced packing timer stays": lambda patch: patch.setattr(packing, "cancel", lambda *_: None),
}
