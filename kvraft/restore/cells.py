"""The restore of one cell of a sharded cluster.

The cells of one backup derive the same new secret. They therefore refuse the cells of the original cluster,
and of any other backup, whose outboxes do not match theirs. The map loses its addresses, so that a restored
cluster contacts no node until `kvctl cell add` names it.

A cell that is restored alone keeps both, and waits for `kvctl cell rejoin` instead. So do the cells from the
log archive, unless they begin a new deployment.
"""

from __future__ import annotations

import hmac
from collections.abc import Sequence
from pathlib import Path

from kvraft.backup.cell_set import CellSet
from kvraft.backup.erasures import cells_covered, is_copy
from kvraft.backup.errors import BackupError
from kvraft.backup.parts import Backup, verify
from kvraft.machine import shards
from kvraft.machine.cells import directory
from kvraft.machine.users.core import keys
from kvraft.storage.interfaces import StateTransaction
from kvraft.v1.cell_pb2 import Cell


def find_backup(path: Path, cell_id: int, key: bytes | None, *, rejoin: bool = False) -> tuple[Path, Backup]:
    """Returns the verified file that a cell is restored from; with `rejoin`, alone. Raises BackupError,
    OSError."""
    cell_set = CellSet.read(path) if path.is_dir() else None
    if cell_set is not None and cell_set.missing and not rejoin:
        raise BackupError(
            f"the backup is partial (missing cells: {', '.join(map(str, cell_set.missing))}), so its files "
            "are not consistent with each other. Restore all cells from a complete backup, or this one "
            "alone with --rejoin"
        )
    file = path if cell_set is None else cell_set.file(cell_id)
    with file.open("rb") as opened:
        backup = verify(opened, key)
    if cell_set is not None:
        cell_set.check(cell_id, backup)
    elif backup.cell is not None:
        raise BackupError(
            f"the file holds only cell {backup.cell.cell_id} of a sharded cluster: restore from "
            "the directory that `kvctl backup create` wrote"
        )
    elif rejoin:
        raise BackupError("the backup is of an unsharded cluster; --rejoin needs that of a sharded one")
    elif cell_id:
        raise BackupError(f"the backup is of an unsharded cluster, which is cell 0, but `cell` is {cell_id}")
    return file, backup


def check_covered(backup: Backup, erasures: Sequence[Path]) -> None:
    """Raises BackupError unless the lists cover every cell of a backup: its users may have moved to any."""
    if erasures and all(map(is_copy, erasures)):
        raise BackupError(
            "--erasures names no erasure list, only copies that may lack later erasures. Also pass the list, "
            "or add --accept-resurrection"
        )
    if backup.cell is not None and (
        missing := set(backup.cell.cell_ids).difference(*map(cells_covered, erasures))
    ):
        raise BackupError(
            f"--erasures does not cover cell {', '.join(map(str, sorted(missing)))}. Pass the erasure lists "
            "of all cells or a complete `kvctl audit export`, or add --accept-resurrection"
        )


def disconnect(state: StateTransaction, seed: bytes, members: Sequence[Cell] = ()) -> None:
    """Separates a restored cell from its original cluster, and ends the hold of a backup. The cells with the
    same `seed` accept each other. `members` replace the original's addresses."""
    cell, shard_map = shards.cell(state), directory.read(state)
    assert cell is not None
    cell.secret = hmac.digest(cell.secret, seed, "sha256")
    for each in shard_map.cells:
        del each.members[:]
        each.members.extend(
            member for new in members if new.cell_id == each.cell_id for member in new.members
        )
    for row_key, message in ((shards.CELL, cell), (shards.MAP, shard_map)):
        if (previous := state.get(row_key)) is not None:
            state.put(row_key, message.SerializeToString(deterministic=True), previous)
    if (hold := state.get(shards.HOLD)) is not None:
        state.delete(shards.HOLD, hold)
    # Only cell 0 applies the commands that revoke tokens, and it cannot reach this cell yet.
    for row_key, row in list(state.scan(*keys.TOKENS)) if cell.cell_id else ():
        state.delete(row_key, row)
