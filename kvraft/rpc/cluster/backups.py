"""Streams a backup: a manifest, the rows of one read snapshot, and a summary for verification."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator
from contextlib import aclosing, closing

from kvraft.backup.origin import Origin
from kvraft.machine import shards
from kvraft.machine.cells import commands, directory
from kvraft.machine.keys import KV
from kvraft.machine.machine import read_memory
from kvraft.node.serving import Serving
from kvraft.rpc.core.rules import cell_error
from kvraft.storage.chunks import chunks
from kvraft.storage.data_directory import FORMAT_VERSION
from kvraft.storage.interfaces import Identity, StateView
from kvraft.v1 import backup_pb2
from kvraft.version import __version__


async def parts_of(
    node: Serving, identity: Identity, partial_id: int = 0
) -> AsyncGenerator[backup_pb2.BackupResponse, None]:
    """Yields the parts of a backup, which includes every write that was acknowledged before the iteration
    began. Raises RequestError, StorageError."""
    node.check_no_mismatch()
    await node.fresh()
    # The snapshot lies between two log entries, so that it matches the manifest's index and digest.
    with node.views.admit(), closing(await node.moment()) as view:
        yield backup_pb2.BackupResponse(manifest=_manifest(node, identity, view, partial_id))
        read = chunks(view.consume())
        row_count = key_count = 0
        while chunk := await asyncio.to_thread(next, read, None):
            keys, values = zip(*chunk, strict=True)
            row_count += len(keys)
            key_count += sum(key.startswith(KV) for key in keys)
            yield backup_pb2.BackupResponse(rows=backup_pb2.BackupRows(keys=keys, values=values))
        if node.refusal is not None:  # the other nodes have outvoted this state meanwhile
            raise node.refusal
        summary = backup_pb2.BackupSummary(
            row_count=row_count, key_count=key_count, state_digest=view.applied.digest
        )
        yield backup_pb2.BackupResponse(summary=summary)


async def encoded_parts(
    node: Serving, identity: Identity, partial_id: int = 0
) -> AsyncGenerator[bytes, None]:
    """Like `parts_of`, serialized."""
    async with aclosing(parts_of(node, identity, partial_id)) as parts:
        async for part in parts:
            yield await asyncio.to_thread(part.SerializeToString)


def _manifest(
    node: Serving, identity: Identity, view: StateView, partial_id: int
) -> backup_pb2.BackupManifest:
    """Describes a backup. Its position comes from the same read snapshot as its rows."""
    applied = view.applied
    revision, clock_ms = read_memory(view)
    origin = Origin.of(applied.configuration.origin, 0)
    addresses_of = node.cells.endpoint.address_book.addresses_of
    manifest = backup_pb2.BackupManifest(
        data_format=FORMAT_VERSION,
        version=__version__,
        cluster_id=identity.cluster_id,
        cluster_name=identity.cluster_name,
        member_id=identity.node_id,
        feature_level=applied.configuration.level,
        revision=revision,
        index=applied.index,
        term=applied.term,
        state_bytes=node.status().state_bytes,
        cell=_cell(view, clock_ms, partial_id),
        history_id=origin.history_id,
        deployment_id=0 if node.cells.cell_id else origin.deployment_id,
        peer_addresses=[addresses_of(each).peer_address for each in applied.configuration.records],
    )
    manifest.clock.FromMilliseconds(clock_ms)
    manifest.create_time.FromMilliseconds(time.time_ns() // 1_000_000)
    return manifest


def _cell(view: StateView, clock_ms: int, partial_id: int) -> backup_pb2.BackupCell | None:
    """Describes the cell of a sharded backup; None without sharding. Raises RequestError for a complete
    backup of a cell that is not held, because it would not be consistent with those of the other cells."""
    cell = shards.cell(view)
    if cell is None:
        return None
    hold_id = partial_id or commands.hold_id_at(view, clock_ms)
    if not hold_id:
        raise cell_error(
            f"this is only cell {cell.cell_id} of a sharded cluster; back up all cells with a current "
            "`kvctl backup create`",
        )
    cell_ids = [each.cell_id for each in directory.live_cells(directory.read(view))]
    return backup_pb2.BackupCell(
        cell_id=cell.cell_id, hold_id=hold_id, cell_ids=cell_ids, partial=bool(partial_id)
    )
