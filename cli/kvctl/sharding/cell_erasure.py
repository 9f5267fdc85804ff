"""The progress of an erasure on every node."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from kvctl.cluster.connection import connect
from kvctl.cluster.endpoints import answering
from kvctl.printing.output import warn
from kvctl.settings import Settings
from kvctl.sharding.cells import connect_cell, find_cell
from kvctl.sharding.unlisted import reports_all_members, statuses_at, unlisted
from kvraft.api import relay

if TYPE_CHECKING:
    from kvraft.client import Erasure, KvraftError, ShardMap, SyncClient

_LONG_AGO = datetime.fromtimestamp(0, UTC)
"""Stands for the time of an erasure that has left the audit log."""


@contextmanager
def unsharded_erasure(
    settings: Settings, client: SyncClient, erasure_id: int
) -> Iterator[Callable[[], dict[str, Erasure | KvraftError]]]:
    """Yields a function that returns the progress of the endpoints, and warns of the other members. The admin
    socket cannot be listed with further endpoints, so with `report_all_members` it covers those that its node
    relays for."""
    answers = client.cluster.status_of_all()
    further, others = unlisted(answers), []
    relays = "unix:" in settings.endpoints and reports_all_members(answers)
    reached = answering(statuses_at(settings, further)) if relays else {}
    if relays and settings.via:  # that query has determined it
        old = [address for address, each in reached.items() if each.feature_level_max < relay.UNSHARDED_LEVEL]
        others = [each for each in further if each not in old]
    if omitted := ", ".join(each for each in further if each not in others):
        warn(f"the erasure is not checked on {omitted}; add them to --endpoints, or run kvctl there")
    with connect(settings, endpoints=",".join(others)) if others else nullcontext() as other:
        clients = [client] if other is None else [client, other]
        yield lambda: {at: each for own in clients for at, each in own.admin.erasure(erasure_id).items()}


class CellErasure(ExitStack):
    """A context manager with a connection to each cell."""

    def __init__(self, settings: Settings, shard_map: ShardMap, cell_id: int, erasure_id: int) -> None:
        """`cell_id`: the cell that made the erasure. Raises Failure."""
        super().__init__()
        self._cell_id, self._erasure_id = find_cell(shard_map, cell_id).cell_id, erasure_id
        with ExitStack() as stack:
            self._clients = {
                cell.cell_id: stack.enter_context(connect_cell(settings, cell))
                for cell in shard_map.live_cells
            }
            self.push(stack.pop_all())
        self._rewrite_ids: dict[int, int] = {}
        self._cell_ids: dict[str, int] = {}
        """By endpoint."""

    def progress(self) -> dict[str, Erasure | KvraftError]:
        """Returns the progress by endpoint. Other cells are asked once the user's has applied the erasure."""
        from kvraft.client import Erasure

        own = self._clients[self._cell_id].admin.erasure(self._erasure_id)
        applied = [each for each in own.values() if isinstance(each, Erasure) and each.applied]
        if not applied:
            return own
        erase_time = applied[0].erase_time or _LONG_AGO
        by_cell = {
            cell_id: client.admin.remote_erasure(erase_time, rewrite_id=self._rewrite_ids.get(cell_id, 0))
            for cell_id, client in self._clients.items()
        }
        found = {endpoint: each for cell in by_cell.values() for endpoint, each in cell.items()}
        self._cell_ids = {endpoint: cell_id for cell_id, cell in by_cell.items() for endpoint in cell}
        is_settled = all(isinstance(each, Erasure) and each.applied for each in found.values())
        if is_settled and not self._rewrite_ids:
            self._rewrite_ids = {
                cell_id: max(each.rewrite_id for each in cell.values() if isinstance(each, Erasure))
                for cell_id, cell in by_cell.items()
            }
        return found | {endpoint: _both(each, found[endpoint]) for endpoint, each in own.items()}

    def force(self, endpoints: Iterable[str]) -> None:
        """Forces the rewrite in the cells of these endpoints. Raises KvraftError."""
        for cell_id in sorted({self._cell_ids.get(each, self._cell_id) for each in endpoints}):
            self._clients[cell_id].admin.force_rewrite()


def _both(own: Erasure | KvraftError, remote: Erasure | KvraftError) -> Erasure | KvraftError:
    """The user's cell must also have delivered its outbox, whose entries name the user."""
    from kvraft.client import Erasure

    if not isinstance(own, Erasure):
        return own
    if not isinstance(remote, Erasure):
        return remote if own.is_clean else own
    if not own.is_clean:
        return replace(
            own, rewrite_id=remote.rewrite_id, rewrite_time=remote.rewrite_time or own.rewrite_time
        )
    return replace(remote, backups_until=own.backups_until, erase_time=own.erase_time)
