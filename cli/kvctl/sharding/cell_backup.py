"""A consistent backup of all cells: their backup streams begin while the cluster is held.

A partial backup covers only the available cells, and needs no hold.
"""

from __future__ import annotations

import os
import secrets
import tempfile
import time
from collections.abc import AsyncGenerator, Iterator, Sequence
from contextlib import AsyncExitStack, aclosing, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from kvctl import library
from kvctl.cluster.connection import connect_async
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure, refuse
from kvctl.printing.progress import Tell
from kvctl.process.files import open_output
from kvctl.settings import Settings
from kvctl.sharding.cells import endpoints_of
from kvraft.process.directories import fsync_directory
from kvraft.process.tasks import gather_or_cancel

if TYPE_CHECKING:
    _Pages = AsyncGenerator[tuple[library.BackupChunk], None]

HOLD_S = 10.0
"""The hold expires after this time if kvctl dies. It normally ends within milliseconds."""
OUTAGE_S = 2.0
"""Longer than an election, for which no cell is left out of a backup."""


@contextmanager
def whole_directory(path: Path) -> Iterator[Path]:
    """Yields a private directory that is renamed to `path` if the block succeeds, and otherwise deleted."""
    if path.exists() or path.is_symlink():
        raise Failure(
            f"{path} exists: the backup of a sharded cluster is a new directory",
            exit_code=ExitCode.USAGE,
            reason="FILE_ERROR",
        )
    with tempfile.TemporaryDirectory(prefix=f"{path.name}.", suffix=".part", dir=path.parent) as name:
        yield Path(name)
        _sync(Path(name))
        Path(name).rename(path)
        _sync(path.parent)


def _sync(directory: Path) -> None:
    if os.name == "posix":
        fsync_directory(directory)


def availability(client: library.SyncClient) -> tuple[list[library.Cell], list[int]]:
    """Returns the available cells, and the IDs of those that are still unavailable after `OUTAGE_S`."""
    deadline_s = time.monotonic() + OUTAGE_S
    while True:
        statuses = client.cells.list()
        missing = [each.cell.cell_id for each in statuses if each.error]
        if not missing or time.monotonic() >= deadline_s:
            return [each.cell for each in statuses if not each.error], missing
        time.sleep(OUTAGE_S / 10)


async def save_cells(
    settings: Settings, directory: Path, key: bytes | None, tell: Tell, only: Sequence[library.Cell] = ()
) -> tuple[int, list[int]]:
    """Writes one file for each cell, and returns the ID of the hold and the cells. With `only`, the backup is
    partial. Raises Failure."""
    from kvraft.backup.cell_set import file_name

    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(connect_async(settings))
        streams: dict[int, _Pages] = {}
        hold_id = 1 + secrets.randbelow(2**63)
        for cell in only or (await client.cells.shard_map()).live_cells:
            own = await stack.enter_async_context(connect_async(settings, endpoints=endpoints_of(cell)))
            await own.cells.shard_map(linearizable=False)  # connect before the hold, to keep it short
            pages = own.cluster.backup(key=key, partial_id=hold_id if only else 0).pages()
            streams[cell.cell_id] = await stack.enter_async_context(aclosing(pages))
        firsts = await (_firsts(streams) if only else _begin(client, hold_id, streams))
        progress = dict.fromkeys(streams, 0.0)

        async def save(cell_id: int, first: library.BackupChunk) -> None:
            with open_output(directory / file_name(cell_id), is_private=True, may_compress=False) as out:
                out.write(first.data)
                async for (chunk,) in streams[cell_id]:
                    out.write(chunk.data)
                    progress[cell_id] = chunk.progress
                    tell(sum(progress.values()) / len(progress), f"{len(progress)} cells")

        await gather_or_cancel(map(save, streams, firsts))
    return hold_id, list(streams)


async def _firsts(streams: dict[int, _Pages]) -> list[library.BackupChunk]:
    """Reads the first chunk of each stream, which opens its read snapshot."""
    return [page[0] for page in await gather_or_cancel(map(anext, streams.values()))]


async def _begin(
    client: library.Client, hold_id: int, streams: dict[int, _Pages]
) -> list[library.BackupChunk]:
    """Reads the first chunk of each stream during a hold."""
    try:
        held = await client.cells.hold(hold_id, HOLD_S)
        if [cell.cell_id for cell in held.shard_map.live_cells] != list(streams):
            refuse("a cell was added or removed during the backup; run it again", "BACKUP_INCONSISTENT")
        firsts = await _firsts(streams)
    except BaseException:
        with suppress(library.KvraftError):
            await client.cells.hold(hold_id, 0)
        raise
    if not (await client.cells.hold(hold_id, 0)).held:
        refuse(f"not every cell began its backup within {HOLD_S:g} s; run it again", "BACKUP_INCONSISTENT")
    return firsts
