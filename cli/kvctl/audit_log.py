"""Reads and exports the audit log of one cell."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from kvctl.files import whole
from kvctl.objects import fields_of, to_object
from kvctl.output import to_document

if TYPE_CHECKING:
    from kvraft.client import AuditEntry, SyncClient


def entries_from(client: SyncClient, revision: int) -> Sequence[AuditEntry]:
    """Returns the entries after a revision and the last one before them, oldest first."""
    entries: list[AuditEntry] = []
    for entry in client.admin.all_audit_entries():
        entries.append(entry)
        if entry.revision <= revision:
            break
    return entries[::-1]


def exported(cell_id: int | None, entry: AuditEntry) -> dict[str, Any]:
    """Returns an entry's fields for JSON, with its cell if the cluster is sharded."""
    return fields_of(entry) if cell_id is None else {"cell_id": cell_id, **fields_of(entry)}


def write_export(file: Path | None, entries: Iterable[tuple[int | None, AuditEntry]], since: int = 0) -> None:
    """Writes the entries after a revision, each with its cell, to a file or stdout in the format of `kvctl
    audit export`. If there are none, it records where the others end."""
    from kvraft.backup.audit_files import nothing_after, numbered

    given = [(each[1].revision, to_object(exported(*each), hexadecimal=False)) for each in entries]
    objects = [fields for revision, fields in given if revision > since]
    if given and not objects:
        objects = [nothing_after(given[-1][1])]
    with whole(file, is_private=True, packs=False) as out:
        for line in numbered(objects):
            out.write(f"{to_document(line)}\n".encode())
