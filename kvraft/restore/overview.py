"""The cells that a log archive would restore, for laying out a new deployment."""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from kvraft.backup.archive import catalog
from kvraft.backup.archive.lineage import Choice, describe
from kvraft.backup.archive.store import Store
from kvraft.backup.errors import AmbiguousError
from kvraft.machine.cells import directory
from kvraft.restore.common_point import APART_MS_MAX, end_of
from kvraft.restore.replay import no_base, replay
from kvraft.restore.source import Source
from kvraft.storage.state import open_received


@dataclass(frozen=True, slots=True)
class Overview:
    """The cells at one time."""

    ends_ms: dict[int, int]
    """The calendar time at which the archive of each ends."""
    peer_addresses: list[str]
    """Of all their nodes, as far as the archive has recorded them."""
    all_peer_addresses: set[str]
    """Of every cluster that has written to the archive."""


def of(store: Store, key: bytes, until_ms: int | None, history_ids: Collection[int]) -> Overview:
    """Returns the cells at a time, or at the end. Raises BackupError, StorageError, OSError."""
    source = Source(store, [key])
    choice = Choice(source.histories, 0, chosen_ids=history_ids)
    serving = {n: history for n in choice.cell_ids if (history := choice.serving_at(n, until_ms)) is not None}
    if 0 not in serving:
        raise no_base(choice.possible(0), until_ms)
    ends_ms = {cell_id: end_of(history).calendar_ms for cell_id, history in serving.items()}
    is_behind = min(ends_ms.values()) < (until_ms or max(ends_ms.values()) - APART_MS_MAX)
    if is_behind or not serving.keys() >= set(serving[0].record.cell_ids):
        # Only the shard map tells a cell that was removed, or added later, from one whose files are missing.
        point = None if until_ms is None else catalog.point_at(serving[0].files, until_ms)
        with tempfile.TemporaryDirectory() as scratch, source.downloading(Path(scratch, "downloads")):
            generation = replay(source, serving[0], key, point, Path(scratch)).generation
            with contextlib.closing(open_received(Path(scratch, "state"), generation)) as state:
                live = {0, *(each.cell_id for each in directory.live_cells(directory.read(state)))}
        if missing := live - ends_ms.keys():
            raise AmbiguousError(
                f"it lacks cell {min(missing)}. Copy its folder, or name its history with --history ID",
                describe(source.histories),
            )
        ends_ms = {cell_id: ends_ms[cell_id] for cell_id in live}
    addresses = [address for each in ends_ms for address in serving[each].record.peer_addresses]
    every = {address for each in source.histories for address in each.record.peer_addresses}
    return Overview(ends_ms, addresses, every)
