"""A cluster or a cell from the log archive: `replay` produces the state, and the rest is as in `restoring`.

Cells are archived independently, so their states never match exactly. Each therefore rejoins the others,
which repairs the differences, even if all are restored to the same time.
"""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from kvraft.api.shard_ranges import format_ranges
from kvraft.archive import catalog, files
from kvraft.archive.files import Erasure, File, Kind
from kvraft.archive.store import Store
from kvraft.backup.erasures import cells_covered, erased_after, lists_in
from kvraft.backup.errors import BackupError
from kvraft.backup.parts import Backup
from kvraft.config.settings import ServerConfig
from kvraft.machine import shards
from kvraft.machine.cells import directory as shard_maps
from kvraft.rescue import moved_shards, restoring
from kvraft.rescue.replay import Replayed, replay
from kvraft.rescue.restoring import Restored
from kvraft.storage.state import LayeredState, open_received


@dataclass(frozen=True, slots=True)
class _Archive:
    store: Store
    key: bytes
    files: list[File]
    current_key_file: Path | None
    """The erasures are only kept under the current key, which may be newer than `key`."""

    def erasures(self, file: File) -> list[Erasure]:
        data = self.store.read(file.name)
        if self.current_key_file is not None:
            with contextlib.suppress(BackupError, OSError):
                return files.read_erasures(file, data, self.current_key_file.read_bytes())
        return files.read_erasures(file, data, self.key)

    def replay(self, cell_id: int, until_ms: int | None, target: Path) -> Replayed:
        own = [each for each in self.files if each.cell_id == cell_id]
        return replay(self.store, own, self.key, until_ms, target)


def restore(
    store: Store,
    config: ServerConfig,
    *,
    key: bytes,
    until_ms: int | None,
    erasures: Sequence[Path] = (),
    accept_resurrection: bool = False,
    rejoin: bool = False,
    taken: Collection[int] = (),
) -> Restored:
    """Like `restoring.restore`, to a time or, without one, to the end of the archive. `erasures` add to those
    of the archive."""
    archive = _Archive(store, key, catalog.parse(store.listing()), config.backup_key_file)
    if not any(each.cell_id == config.cell for each in archive.files):
        raise BackupError(f"there is no log archive of cell {config.cell} of cluster {config.cluster_name}")
    lists = lists_in(erasures, config.cluster_name)
    with restoring.new_node(config.data_dir) as target:
        replayed = archive.replay(config.cell, until_ms, target)
        backup = replace(replayed.backup, cell=None)
        with contextlib.closing(open_received(target / "state", replayed.generation)) as state:
            cell_ids = {
                config.cell,
                *(each.cell_id for each in shard_maps.live_cells(shard_maps.read(state))),
            }
            _check_rejoin(is_sharded=cell_ids != {0}, rejoin=rejoin)
            oldest = _take_shards(
                archive, state, config.cell, replayed, set(taken), scratch=target / "source"
            )
        erased, covered = _archived_erasures(archive, oldest, accept_resurrection=accept_resurrection)
        for each in lists:
            erased |= erased_after(each, oldest, accept_resurrection=accept_resurrection)
            covered |= cells_covered(each) or {0}
        if not accept_resurrection and (missing := cell_ids - covered):
            raise BackupError(
                f"it lacks the erasures of cell {', '.join(map(str, sorted(missing)))}. Copy the files of "
                "all cells into it, pass their erasure lists as --erasures, or add --accept-resurrection"
            )
        restored = restoring.begin(target, replayed.generation, config, backup, erased, rejoin=rejoin)
    return replace(restored, backup=replace(backup, clock=files.time_of(replayed.time_ms)))


def _check_rejoin(*, is_sharded: bool, rejoin: bool) -> None:
    if is_sharded and not rejoin:
        raise BackupError("the cluster was sharded at that time: add --rejoin, even if you restore all cells")
    if rejoin and not is_sharded:
        raise BackupError("the cluster had only one cell at that time: omit --rejoin")


def _take_shards(
    archive: _Archive, state: LayeredState, cell_id: int, own: Replayed, wanted: set[int], *, scratch: Path
) -> Backup:
    """Imports shards from the states that other cells had at the same time. Returns the oldest state."""
    oldest, problems = own.backup, ""
    if wanted:
        wanted -= _complete_shards(state)
    for other in sorted({each.cell_id for each in archive.files} - {cell_id}):
        if not wanted:
            break
        scratch.mkdir(mode=0o700)
        try:
            source = archive.replay(other, own.time_ms, scratch)
        except BackupError as error:
            problems += f". In cell {other}, {error}"
        else:
            with contextlib.closing(open_received(scratch / "state", source.generation)) as rows:
                if held := wanted & _complete_shards(rows):
                    oldest = min(oldest, source.backup, key=lambda each: each.clock)
                    moved_shards.Importer(state, oldest.clock).take(rows, cell_id, held)
                    wanted -= held
        shutil.rmtree(scratch)
    if wanted:
        raise BackupError(f"no cell held the shards {format_ranges(wanted)} at that time{problems}")
    return oldest


def _complete_shards(state: LayeredState) -> set[int]:
    return {shard for shard, status in enumerate(state.get(shards.TABLE) or b"") if status in shards.COMPLETE}


def _archived_erasures(
    archive: _Archive, backup: Backup, *, accept_resurrection: bool
) -> tuple[set[bytes], set[int]]:
    """Returns the users whom any cell erased after a state, in any history, and the cells that have said so.
    A user who was erased before it and has registered again is not among them."""
    after, erased = (files.milliseconds(backup.clock), backup.revision), set[bytes]()
    listed = catalog.of_kind(archive.files, Kind.ERASURES)
    for file in listed:
        if file.time_ms < after[0]:
            continue
        try:
            found = archive.erasures(file)
        except BackupError as error:
            if accept_resurrection:
                continue
            raise BackupError(
                f"{file.name} is unusable: {error}. Erased users could return: pass the erasure lists as "
                "--erasures, and add --accept-resurrection"
            ) from None
        erased.update(user for time_ms, revision, user in found if (time_ms, revision) > after)
    histories = {(each.cell_id, each.cluster_id) for each in archive.files if each.time_ms >= after[0]}
    incomplete = histories - {(each.cell_id, each.cluster_id) for each in listed}
    return erased, {each.cell_id for each in listed} - {cell_id for cell_id, _ in incomplete}
