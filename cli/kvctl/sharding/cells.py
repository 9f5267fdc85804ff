"""Access to each cell of a sharded cluster, for commands that must cover all of them."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import AbstractContextManager
from typing import TypeVar

import click

from kvctl import library
from kvctl.cluster.connection import PROBE_S, connect
from kvctl.cluster.endpoints import answering
from kvctl.failure import refuse, unavailable_error
from kvctl.printing.output import warn
from kvctl.settings import Settings
from kvraft.api.limits import PAGE_SIZE_MAX
from kvraft.api.shards import CELL_ID_MAX

PageT = TypeVar("PageT", "library.QueuePage", "library.SessionPage")

CELL_ID = click.IntRange(0, CELL_ID_MAX)
cell_option = click.option(
    "--cell",
    "cell_id",
    type=CELL_ID,
    metavar="CELL",
    help="Cover only this cell of a sharded cluster (default: all).",
)


def known_map(client: library.SyncClient) -> library.ShardMap:
    """Returns an endpoint's copy of the shard map, which needs no leader. It is empty if not sharded."""
    return client.cells.shard_map(linearizable=False)


def map_if_available(
    client: library.SyncClient,
    answers: Mapping[str, library.Status | library.KvraftError],
    *,
    is_required: bool = False,
) -> library.ShardMap:
    """Returns an endpoint's copy of the map, without delaying the status of a cluster that is down."""
    if not answering(answers):
        return library.ShardMap()
    try:
        return (client if is_required else client.with_timeout(PROBE_S)).cells.shard_map(linearizable=False)
    except library.KvraftError as error:
        if is_required:
            raise
        warn(f"cannot read the shard map ({error.reason}); the cluster may have other cells")
        return library.ShardMap()


def sharded_map(client: library.SyncClient) -> library.ShardMap:
    """Returns the current shard map. Raises Failure if the cluster is not sharded."""
    shard_map = client.cells.shard_map()
    if not shard_map.is_sharded:
        refuse("the cluster is not sharded; add a cell with 'kvctl cell add'", "NOT_SHARDED")
    return shard_map


def find_cell(shard_map: library.ShardMap, cell_id: int) -> library.Cell:
    """Returns a cell that has not been removed. Raises Failure."""
    cell = next((each for each in shard_map.live_cells if each.cell_id == cell_id), None)
    if cell is None:
        refuse(f"there is no cell {cell_id}", "CELL_NOT_FOUND")
    return cell


def endpoints_of(cell: library.Cell) -> str:
    """Returns a cell's client addresses. Raises Failure if the map has none, as after a restore."""
    if not cell.endpoints:
        raise unavailable_error(
            f"the shard map has no addresses of cell {cell.cell_id}; record them with 'kvctl cell add'"
        )
    return ",".join(cell.endpoints)


def connect_cell(settings: Settings, cell: library.Cell) -> AbstractContextManager[library.SyncClient]:
    """Connects to the nodes of one cell."""
    return connect(settings, endpoints=endpoints_of(cell))


def selected(shard_map: library.ShardMap, cell_id: int | None) -> list[library.Cell | None]:
    """Returns the given cell, or all cells. None stands for an unsharded cluster, which is cell 0."""
    if not shard_map.is_sharded and not cell_id:
        return [None]
    return list(shard_map.live_cells) if cell_id is None else [find_cell(shard_map, cell_id)]


def each_cell(
    settings: Settings, client: library.SyncClient, cell_id: int | None = None
) -> Iterator[tuple[int | None, library.SyncClient]]:
    """Yields the ID of each selected cell with a client for it, or None and `client` if not sharded."""
    for cell in selected(known_map(client), cell_id):
        if cell is None:
            yield None, client
        else:
            with connect_cell(settings, cell) as own:
                yield cell.cell_id, own


def cells_of(
    answers: Mapping[str, library.Status | library.KvraftError], shard_map: library.ShardMap
) -> dict[str, int | None]:
    """Returns the cell of each endpoint, or None if the map does not show it."""
    by_address = {
        address: cell.cell_id
        for cell in shard_map.live_cells
        for member in cell.members
        for address in (member.client_address, member.peer_address)
    }
    cells = {endpoint: by_address.get(endpoint) for endpoint in answers}
    for endpoint, answer in answering(answers).items():
        known = (by_address[each.peer_address] for each in answer.members if each.peer_address in by_address)
        cells[endpoint] = next(known, cells[endpoint])
    return cells


def without_other_cells(
    answers: Mapping[str, library.Status | library.KvraftError],
    shard_map: library.ShardMap,
    cell_id: int | None,
) -> dict[str, library.Status | library.KvraftError]:
    """Omits the endpoints that belong to another cell than the given one."""
    cells = cells_of(answers, shard_map)
    return {each: answers[each] for each in answers if cell_id is None or cells[each] in (cell_id, None)}


def alarms_of_cells(
    client: library.SyncClient, cell_id: int | None = None
) -> list[tuple[int | None, library.Alarm]]:
    """Returns the alarms that concern the given cell or all cells, with their IDs if those are known. Raises
    KvraftError if the caller may not check the cells."""
    from kvraft.client.cell_health import LIST_S, cell_alarms, unlisted_alarm

    if not known_map(client).is_sharded:
        return []
    started_s = time.monotonic()
    try:
        listed = client.with_timeout(LIST_S).cells.list()
    except library.PermissionDenied:
        raise
    except library.KvraftError as error:
        return [(None, unlisted_alarm(error))]
    statuses = [each for each in listed if cell_id in (None, each.cell.cell_id)]
    return [*cell_alarms(statuses, time.monotonic() - started_s)]


def reachable_pages(read: Callable[..., PageT]) -> tuple[list[PageT], set[int]]:
    """Returns all pages of a list that spans cells, and the unavailable cells that they skip."""
    pages = [read(page_size=PAGE_SIZE_MAX, allow_partial=True)]
    while token := pages[-1].next_page_token:
        pages.append(read(page_size=PAGE_SIZE_MAX, page_token=token, allow_partial=True))
    return pages, {cell_id for page in pages for cell_id in page.unavailable_cell_ids}


def fail_if_incomplete(unavailable: Collection[int]) -> None:
    """Raises Failure if the list that was printed lacks the entries of some cells."""
    if unavailable:
        raise unavailable_error(
            f"the list is incomplete; unavailable cells: {', '.join(map(str, sorted(unavailable)))}"
        )
