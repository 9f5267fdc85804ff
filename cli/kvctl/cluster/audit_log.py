"""Reads and exports the audit log of one cell."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from kvctl import library
from kvctl.printing.objects import fields_of, to_object
from kvctl.printing.output import to_document
from kvctl.process.files import open_output


def entries_from(client: library.SyncClient, revision: int) -> Sequence[library.AuditEntry]:
    """Returns the entries from the main chain's last one at or before a revision, oldest first."""
    entries: list[library.AuditEntry] = []
    for entry in client.admin.all_audit_entries():
        entries.append(entry)
        if entry.revision <= revision and entry.action != "delete":
            break
    return entries[::-1]


def exported(cell_id: int | None, entry: library.AuditEntry) -> dict[str, Any]:
    """Returns an entry's fields for JSON, with its cell if the cluster is sharded."""
    return fields_of(entry) if cell_id is None else {"cell_id": cell_id, **fields_of(entry)}


def write_export(
    file: Path | None, entries: Iterable[tuple[int | None, library.AuditEntry]], since: int = 0
) -> None:
    """Writes the entries after a revision, each with its cell, to a file or stdout in the format of `kvctl
    audit export`. If the main chain has none, it records where that ends."""
    from kvraft.backup.audit_files import nothing_after, numbered

    objects, last = [], None
    for cell_id, entry in entries:
        fields = to_object(exported(cell_id, entry), hexadecimal=False)
        if entry.action != "delete":
            last = fields if entry.revision <= since else None
        if entry.revision > since:
            objects.append(fields)
    if last is not None:  # the file still links to the main chain, so that a restore notices a gap
        objects.append(nothing_after(last))
    with open_output(file, is_private=True, may_compress=False) as out:
        for line in numbered(objects):
            out.write(f"{to_document(line)}\n".encode())
