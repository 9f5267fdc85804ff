"""Writes one scheduled backup: a file or, in a sharded cluster, a directory with a file for each cell."""

from __future__ import annotations

import secrets
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import AsyncExitStack, aclosing
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import IO

from kvraft.backup import cell_set
from kvraft.backup.directory import BackupDirectory
from kvraft.backup.errors import BackupError
from kvraft.backup.frames import FrameWriter
from kvraft.backup.parts import Backup
from kvraft.backup_writer import blocking
from kvraft.machine.cells import directory
from kvraft.node.cells import holds
from kvraft.node.cells.cells import Cells
from kvraft.process.shared_files import create
from kvraft.process.tasks import gather_or_cancel

HOLD_MS = 10_000
"""The hold expires after this time if the node dies. It normally ends within milliseconds."""

Parts = AsyncGenerator[bytes, None]
"""Encoded `BackupResponse` messages."""


def new_id() -> int:
    """Returns an ID for the hold of a backup, or for a partial backup."""
    return 1 + secrets.randbelow(2**63)


async def save(
    shelf: BackupDirectory, time: datetime, key: bytes | None, parts: Parts
) -> tuple[Path, Backup]:
    """Backs up an unsharded cluster. Raises BackupError, OSError, RequestError, StorageError."""
    path, file = await blocking.call(shelf.begin, time)
    try:
        async with aclosing(parts):
            await _write(file, key, await anext(parts), parts)
        return path, await blocking.call(shelf.keep, path, file, key)
    except BaseException:
        await blocking.clean_up(partial(shelf.discard, path, file))
        raise


async def save_cells(
    shelf: BackupDirectory, time: datetime, key: bytes | None, parts: Parts, cells: Cells
) -> tuple[Path, dict[int, Backup]]:
    """Backs up all cells from a node of cell 0, whose own `parts` have not begun. Raises like `save`."""
    path, unfinished = await blocking.call(shelf.begin_cells, time)
    hold_id, streams = new_id(), dict[int, Parts]()
    try:
        async with AsyncExitStack() as stack:
            shard_map = await holds.hold(cells, hold_id, HOLD_MS)
            try:
                for cell in directory.live_cells(shard_map):
                    stream = cells.links.backup(cell.cell_id) if cell.cell_id else parts
                    streams[cell.cell_id] = await stack.enter_async_context(aclosing(stream))
                firsts = await gather_or_cancel(map(anext, streams.values()))  # each opens its read snapshot
            finally:
                was_held = await holds.release(cells, shard_map, hold_id)
            if not was_held:
                raise BackupError(f"not every cell began its backup within {HOLD_MS // 1_000} s")
            await _write_cells(unfinished, key, firsts, streams)
        return path, await blocking.call(shelf.keep_cells, path, hold_id, list(streams), key)
    except BaseException:
        await blocking.clean_up(partial(shelf.discard_cells, path))
        raise


async def save_partial(
    shelf: BackupDirectory,
    time: datetime,
    key: bytes | None,
    *,
    partial_id: int,
    streams: Mapping[int, Parts],
    missing: Sequence[int],
) -> Path:
    """Backs up the cells of `streams`, which have not begun. Raises like `save`."""
    path, unfinished = await blocking.call(shelf.begin_cells, time, is_partial=True)
    try:
        async with AsyncExitStack() as stack:
            for stream in streams.values():
                await stack.enter_async_context(aclosing(stream))
            await _write_cells(unfinished, key, await gather_or_cancel(map(anext, streams.values())), streams)
        await blocking.call(shelf.keep_cells, path, partial_id, list(streams), key, missing)
    except BaseException:
        await blocking.clean_up(partial(shelf.discard_cells, path))
        raise
    return path


async def _write_cells(
    folder: Path, key: bytes | None, firsts: Sequence[bytes], streams: Mapping[int, Parts]
) -> None:
    async def write(cell_id: int, first: bytes) -> None:
        file = await blocking.call(create, folder / cell_set.file_name(cell_id))
        try:
            await _write(file, key, first, streams[cell_id])
            await blocking.call(file.close)
        except BaseException:
            blocking.close_later([file])
            raise

    await gather_or_cancel(map(write, streams, firsts))


async def _write(file: IO[bytes], key: bytes | None, first: bytes, rest: Parts) -> None:
    writer = FrameWriter(key)

    def write(part: bytes) -> None:
        file.write(writer.frame(part))

    await blocking.call(file.write, writer.head)
    await blocking.call(write, first)
    async for part in rest:
        await blocking.call(write, part)
