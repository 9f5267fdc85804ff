"""Brings a cell that was restored alone back into its cluster, on its leader, and reports what it has lost.

The cell announces its incarnation, takes the rows of which the other cells have newer copies, counts its
loss and resumes (`kvraft.machine.cells.rejoining`). Every step is idempotent, so a new leader starts over.
Cell 0 must hear from every cell to rebuild the map. Any other cell needs only cell 0.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Mapping
from functools import partial
from itertools import islice
from typing import NamedTuple

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import SHARDS, shard_of
from kvraft.internal.v1.cell_pb2 import (
    CellCommand,
    MoveRow,
    RepairProgress,
    RestoreReport,
    RestoreRow,
    StateRow,
)
from kvraft.internal.v1.cell_peer_pb2 import ReadRowsRequest, ReadRowsResponse
from kvraft.internal.v1.row_pb2 import RevocationRow
from kvraft.machine import features, shards
from kvraft.machine.cells import directory, inbox, rejoining, restores
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.changes import subscriptions
from kvraft.machine.users.core import keys, outbox, owned_keys
from kvraft.machine.users.core.rows import users_after
from kvraft.node.cells.cells import Cells
from kvraft.node.cells.host import RoutingHost, apply, read_auth, read_map
from kvraft.node.cells.replicator import REVOCATIONS_MAX
from kvraft.node.cells.retry import Retries
from kvraft.v1.cell_pb2 import CELL_STATE_REMOVED, MOVE_PHASE_FROZEN, MOVE_PHASE_VERIFIED, Cell, ShardMap

USERS_AT_ONCE = 1_000
_RANGES_AT_ONCE, _CHANNEL_ROWS_AT_ONCE = 128, 64

_Range = tuple[bytes, bytes]


class Peer(NamedTuple):
    """The ownership rows of a cell at one revision."""

    revision: int
    is_waiting: bool
    table: bytes
    shard_map: ShardMap
    moves: list[MoveRow]


class Announcement:
    """Announces this cell's incarnation to one cell, which may have missed the rejoin or be newer."""

    def __init__(self, host: RoutingHost, cell_id: int) -> None:
        self._host, self._cell_id = host, cell_id
        self._is_sent = False

    async def send(self) -> bool:
        """Always returns False. Raises RequestError."""
        host = self._host
        if not self._is_sent:
            if (await host.describe(self._cell_id)).feature_level < features.CELL_RESTORE:
                raise _refused(f"cell {self._cell_id} is below feature level {features.CELL_RESTORE}")
            await apply(host, self._cell_id, CellCommand(restored=await _own_cell(host)))
            self._is_sent = True
        return False


def unknown_restores(host: RoutingHost) -> list[Cell]:
    """Returns the cells that were restored and then removed before they could announce it to this one. The
    shards that move here count those restores in their `restores.generation`."""
    removed = (cell for cell in host.shard_map().cells if cell.state == CELL_STATE_REMOVED)
    return [cell for cell in removed if cell.incarnation > restores.incarnation_of(host.state, cell.cell_id)]


async def catch_up(host: RoutingHost) -> bool:
    """Records the `unknown_restores`. Always returns False. Raises RequestError."""
    for cell in unknown_restores(host):
        await apply(host, host.cell_id, CellCommand(restored=cell))
    return False


def _refused(cause: str) -> RequestError:
    return RequestError.of(Reason.CELL_CHANGE_REFUSED, cause)


async def _read(host: RoutingHost, cell_id: int, request: ReadRowsRequest) -> ReadRowsResponse:
    """A rejoin makes many calls, and would never end if each failure made it start over."""
    return await Retries(host).run(partial(host.read_rows, cell_id, request))


async def _apply(host: RoutingHost, command: CellCommand) -> None:
    await Retries(host).run(partial(apply, host, host.cell_id, command))


async def _own_cell(host: RoutingHost) -> Cell:
    cell = (await host.describe(host.cell_id)).cell
    cell.incarnation = restores.incarnation_of(host.state, host.cell_id)
    return cell


async def rejoin(cells: Cells) -> bool:
    """Makes one attempt to resume a waiting cell. Always returns False. Raises RequestError."""
    if not restores.is_waiting(cells.state):
        return False
    own, shard_map = await _own_cell(cells), cells.shard_map()
    if cells.cell_id:
        # Cell 0 goes first: it aborts this cell's uncommitted moves, which settles the map.
        await Announcement(cells, 0).send()
        shard_map = await read_map(cells)
        if (directory.find_cell(shard_map, own.cell_id) or Cell()).incarnation != own.incarnation:
            raise _refused(f"the shard map does not have this incarnation of cell {own.cell_id}")
        cells.learn(shard_map)
    peers = await _visit_peers(cells)
    if cells.feature_level < features.LATEST:  # the cluster may have been finalized since the backup
        await cells.raise_to(max([(await cells.describe(each)).feature_level for each in peers], default=0))
    if not cells.cell_id:
        shard_map = rebuild_map(own, peers | {0: await _read_peer(cells, 0)})
    # Before the cell resumes, so that it never serves data that was erased after its backup.
    await _erase_again(cells, shard_map)
    await _erase_events(cells)
    losses = [
        await _count_loss(cells, shard_map, cell.cell_id, peers.get(cell.cell_id))
        for cell in directory.live_cells(shard_map)
        if cell.cell_id != cells.cell_id
    ]
    revision = max((peer.revision for peer in peers.values()), default=0)
    resume = CellCommand(resume={"shard_map": shard_map, "losses": losses, "revision": revision})
    await apply(cells, cells.cell_id, resume)
    return False


async def _visit_peers(cells: Cells) -> dict[int, Peer]:
    """Announces the incarnation to the other cells and copies their rows. Returns those that responded."""
    peers, failures = dict[int, Peer](), dict[int, RequestError]()

    async def visit(cell_id: int) -> None:
        try:
            await Announcement(cells, cell_id).send()
            peer = await _read_peer(cells, cell_id)
            cells.learn(peer.shard_map)
            await _copy_rows(cells, cell_id)
            peers[cell_id] = peer
        except RequestError as error:
            failures[cell_id] = error

    def others() -> set[int]:
        return {cell.cell_id for cell in directory.live_cells(cells.shard_map())} - {cells.cell_id}

    while unvisited := sorted(others().difference(peers, failures)):  # a newer map may list more
        await asyncio.gather(*map(visit, unvisited))
    for cell_id in sorted(others().intersection(failures)):
        # Cell 0 needs every cell to rebuild the map. Any other cell needs only cell 0.
        if 0 in (cell_id, cells.cell_id):
            raise failures[cell_id]
    return {cell_id: peers[cell_id] for cell_id in sorted(others().intersection(peers))}


async def _read_peer(host: RoutingHost, cell_id: int) -> Peer:
    """Reads a cell's ownership rows in one call, so that they are of one revision."""
    every_move = {"start": shards.MOVES, "end": prefix_end(shards.MOVES), "limit": shards.HOME}
    request = ReadRowsRequest(keys=[restores.OWN, shards.TABLE, shards.MAP], ranges=[every_move])
    response = await _read(host, cell_id, request)
    restore, table, shard_map = (row.value for row in response.rows)
    moves = [MoveRow.FromString(row.value) for row in response.pages[0].rows]
    is_waiting = RestoreRow.FromString(restore).is_waiting
    return Peer(response.revision, is_waiting, table, ShardMap.FromString(shard_map), moves)


async def _pages(host: RoutingHost, cell_id: int, rows: _Range, limit: int) -> AsyncIterator[list[StateRow]]:
    """Yields the rows of a range in a cell, page by page."""
    start, end = rows
    while True:
        request = ReadRowsRequest(ranges=[{"start": start, "end": end, "limit": limit}])
        (page,) = (await _read(host, cell_id, request)).pages
        if page.rows:
            yield list(page.rows)
        if not page.more:
            return
        start = page.rows[-1].key + b"\0"


async def _copy_rows(host: RoutingHost, cell_id: int) -> None:
    """Copies a cell's auth rows, incarnations and revocations, as far as they are newer."""
    compared = [keys.AUTH, keys.POLICY]
    theirs = (await _read(host, cell_id, ReadRowsRequest(keys=compared))).rows
    if [row.value for row in theirs] != [host.state.get(each) or b"" for each in compared]:
        await _apply(host, await read_auth(partial(_read, host, cell_id)))
    async for page in _pages(host, cell_id, restores.INCARNATIONS, REVOCATIONS_MAX):
        for restored_id, incarnation in (restores.decode_incarnation(row.key, row.value) for row in page):
            if restored_id != host.cell_id and incarnation > restores.incarnation_of(host.state, restored_id):
                await _apply(host, CellCommand(restored={"cell_id": restored_id, "incarnation": incarnation}))
    async for page in _pages(host, cell_id, (keys.REVOCATION, prefix_end(keys.REVOCATION)), REVOCATIONS_MAX):
        rows = [StateRow(key=row.key.removeprefix(keys.REVOCATION), value=row.value) for row in page]
        await _apply(host, CellCommand(merge_revocations={"rows": rows}))


def rebuild_map(own: Cell, peers: Mapping[int, Peer]) -> ShardMap:
    """Returns the map for a restored cell 0: the newest copy, with the owners that the cells' own rows imply.
    It keeps only the moves whose destination is now the owner."""
    rebuilt = ShardMap()
    rebuilt.CopyFrom(max((peer.shard_map for peer in peers.values()), key=lambda each: each.version))
    rejoining.replace_incarnation(rebuilt.cells[0], own)
    rebuilt.owners[:] = [_owner(shard, owner, peers) for shard, owner in enumerate(rebuilt.owners)]
    del rebuilt.moves[:]
    for row in (row for peer in peers.values() for row in peer.moves):
        move, is_open = row.move, row.phase in (MOVE_PHASE_FROZEN, MOVE_PHASE_VERIFIED)
        is_committed = rebuilt.owners[move.first_shard] == move.destination
        if is_open and is_committed and directory.find_move(rebuilt, move.move_id) is None:
            rebuilt.moves.append(move)
            rebuilt.moves[-1].committed = True
    return rebuilt


def _owner(shard: int, listed: int, peers: Mapping[int, Peer]) -> int:
    """Returns the cell with the newest complete copy of a shard. `listed` is its owner in the newest map."""
    # A cell that was not restored and serves the shard, or has frozen it for a move, has the newest copy.
    for statuses in (shards.SERVED, (shards.FROZEN,)):
        for cell_id, peer in peers.items():
            if not peer.is_waiting and peer.table[shard] in statuses:
                return cell_id
    for cell_id, peer in peers.items():
        for row in peer.moves:
            if row.phase == MOVE_PHASE_VERIFIED and shard in directory.shards_of(row.move):
                source = peers.get(row.move.source)
                if listed == cell_id or source is None or not source.is_waiting:  # it was committed
                    return cell_id
    # Only restored cells have a copy. Without any, the shard opens empty in its listed owner or cell 0.
    holders = [
        cell_id for cell_id, peer in peers.items() if peer.is_waiting and peer.table[shard] == shards.FROZEN
    ]
    is_listed_waiting = listed in peers and peers[listed].is_waiting
    return listed if listed in holders or (is_listed_waiting and not holders) else min(holders, default=0)


async def _erase_again(host: RoutingHost, shard_map: ShardMap) -> None:
    """Repeats the erasures and logouts that this cell has lost, from the revocations that the other cells
    kept. It covers the users of the shards that this cell is about to serve."""

    def is_outdated(user_id: str) -> bool:
        state = host.state
        return rejoining.is_erased(state, user_id) or bool(rejoining.logged_out_devices(state, user_id))

    def batches() -> Iterator[list[str]]:
        """Yields the users, and then the owners of keys. The state may change between two lists."""
        last = ""
        while user_ids := list(islice(users_after(host.state, last), USERS_AT_ONCE)):
            last = user_ids[-1]
            yield user_ids
        for shard in range(SHARDS):
            yield list(owned_keys.owners(host.state, range(shard, shard + 1)))

    if next(host.state.scan(keys.REVOCATION, prefix_end(keys.REVOCATION)), None) is None:
        return
    for user_ids in batches():
        table = host.state.get(shards.TABLE) or b""
        for user_id in [each for each in user_ids if is_outdated(each)]:
            if (
                shard_map.owners[shard_of(user_id)] == host.cell_id
                and table[shard_of(user_id)] == shards.FROZEN
            ):
                await _apply(host, CellCommand(erase_again={"user_ids": [user_id]}))
        await asyncio.sleep(0)


async def _erase_events(host: RoutingHost) -> None:
    """Removes the users who were erased in the lost time from the change feed."""
    restore, records = restores.own(host.state), (keys.REVOCATION, prefix_end(keys.REVOCATION))
    if not subscriptions.of(host.state):
        return
    async for page in _pages(host, host.cell_id, records, USERS_AT_ONCE):
        for row in page:
            if rejoining.may_have_lost(RevocationRow.FromString(row.value), restore):
                await _apply(
                    host, CellCommand(erase_again={"digests": [row.key.removeprefix(keys.REVOCATION)]})
                )


async def _count_loss(
    host: RoutingHost, shard_map: ShardMap, cell_id: int, peer: Peer | None
) -> RestoreRow.Loss:
    """Compares the ends of the channels to and from a cell, which stand still while this cell waits."""
    loss = RestoreRow.Loss(cell_id=cell_id, is_counted=peer is not None and not peer.is_waiting)
    own = {shard for shard, owner in enumerate([*shard_map.owners, 0]) if owner == host.cell_id}
    if peer is not None and not peer.is_waiting and own:
        try:
            await _add_channels(host, loss, peer, own)
        except RequestError:
            if 0 in (cell_id, host.cell_id):
                raise
            return RestoreRow.Loss(cell_id=cell_id)
    return loss


async def _add_channels(host: RoutingHost, loss: RestoreRow.Loss, peer: Peer, own: set[int]) -> None:
    """Adds the lost effects to `loss`: those that the peer saw confirmed but this cell has not applied, and
    those that the peer has applied but this cell no longer knows that it sent."""
    cell_id = loss.cell_id
    served = [shard for shard in range(shards.HOME + 1) if peer.table[shard] in shards.SERVED]
    span = range(min(own), max(own) + 1)
    outboxes = {outbox.channel_range(each, span): each for each in served if each != shards.HOME}
    async for source, destination, row in _channel_rows(host, cell_id, outboxes):
        if destination in own:
            applied = inbox.position(host.state, source, destination).applied
            loss.received_effects += outbox.count_between(applied, outbox.confirmed_of(row))
    inboxes = {
        (outbox.inbox_key(span.start, each), outbox.inbox_key(span.stop, each)): each for each in served
    }
    async for destination, source, row in _channel_rows(host, cell_id, inboxes):
        if source in own:
            last = outbox.find(host.state, source, destination).restored_last()
            loss.sent_effects += outbox.count_between(last, int.from_bytes(row[: outbox.APPLIED_BYTES]))


async def _channel_rows(
    host: RoutingHost, cell_id: int, ranges: dict[_Range, int]
) -> AsyncIterator[tuple[int, int, bytes]]:
    """Yields the channel ends in some ranges of a cell's shards: the shard, the other shard and the row."""
    while ranges:
        wanted = list(islice(ranges, _RANGES_AT_ONCE))
        request = ReadRowsRequest(
            ranges=[{"start": start, "end": end, "limit": _CHANNEL_ROWS_AT_ONCE} for start, end in wanted]
        )
        response = await _read(host, cell_id, request)
        for (start, end), page in zip(wanted, response.pages, strict=False):
            shard = ranges.pop((start, end))
            for row in page.rows:
                if len(row.key) == len(start):  # not an entry
                    yield shard, int.from_bytes(row.key[-2:]), row.value
            if page.more:
                # Continues after the last channel, which skips its remaining entries.
                ranges[prefix_end(page.rows[-1].key[: len(start)]) if page.rows else start, end] = shard


async def report(cells: Cells, cell_id: int) -> RestoreReport | None:
    """Returns the outcome of a cell's last restore so far, or None if it was never restored alone. Raises
    RequestError if that cell is unavailable."""
    own = await _read(cells, cell_id, ReadRowsRequest(keys=[restores.OWN]))
    if not own.rows[0].HasField("value"):
        return None
    result, counts = RestoreReport(restore=RestoreRow.FromString(own.rows[0].value)), Counter[str]()
    every = {"start": restores.INCARNATIONS[0], "end": restores.INCARNATIONS[1], "limit": 1 << 20}
    request = ReadRowsRequest(keys=[restores.PROGRESS], ranges=[every])
    cell_ids = [cell.cell_id for cell in directory.live_cells(cells.shard_map())]
    reads = (cells.optional(each, partial(cells.read_rows, each, request)) for each in cell_ids)
    for each, response in zip(cell_ids, await asyncio.gather(*reads), strict=True):
        progress = RepairProgress()
        if response is not None:
            known = dict(restores.decode_incarnation(row.key, row.value) for row in response.pages[0].rows)
            stored = RepairProgress.FromString(response.rows[0].value)
            # Progress counts only if that cell knows of this restore and has recorded it for its latest
            # generation.
            if known.get(cell_id) == result.restore.incarnation and stored.generation == sum(known.values()):
                progress = stored
        counts.update({repair.kind: repair.count for repair in progress.repairs})
        if not progress.is_done:
            result.repairing_cells.append(each)
    for kind, count in sorted(counts.items()):
        result.repairs.add(kind=kind, count=count)
    return result
