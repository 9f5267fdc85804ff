"""The progress of an erasure on every node."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import ExitStack
from dataclasses import replace
from datetime import UTC, datetime

from kvctl import library
from kvctl.cluster.endpoints import answering
from kvctl.settings import Settings
from kvctl.sharding.cells import connect_cell
from kvctl.sharding.unlisted import query_at

_LONG_AGO = datetime.fromtimestamp(0, UTC)
"""Stands for the time of an erasure that has left the audit log."""


def _of_all_members(
    settings: Settings,
    client: library.SyncClient,
    query: Callable[[library.SyncClient], dict[str, library.Erasure | library.KvraftError]],
) -> dict[str, library.Erasure | library.KvraftError]:
    """Returns the progress or error of the endpoints, and of every other member of their cell.

    An endpoint may be a load balancer, so a member counts only if a response bears its ID."""
    statuses, answers = client.cluster.status_of_all(), query(client)
    if not answering(statuses):  # the members are unknown
        return {at: each for at, each in statuses.items() if isinstance(each, library.KvraftError)}
    newest = max(answering(statuses).values(), key=lambda each: each.applied_index)
    checked = {each.header.member_id for each in answering(answers).values()}
    unchecked = {
        member.client_address: member.id
        for member in newest.members
        if member.id not in checked and member.client_address and (member.incarnation or not member.learner)
    }
    answers |= query_at(settings, [each for each in unchecked if each not in answers], query)
    for address, each in answering(answers).items():
        if unchecked.get(address, each.header.member_id) != each.header.member_id:
            answers[address] = library.Unavailable(
                f"another node responds at {address}", reason="WRONG_MEMBER"
            )
    return answers


class CellErasure(ExitStack):
    """A context manager with a connection to each cell."""

    def __init__(
        self,
        settings: Settings,
        client: library.SyncClient,
        shard_map: library.ShardMap,
        cell_id: int,
        erasure_id: int,
    ) -> None:
        """`cell_id` is the cell that made the erasure, which is 0 in an unsharded cluster. Raises Failure."""
        super().__init__()
        self._settings, self._cell_id, self._erasure_id = settings, cell_id, erasure_id
        self._is_sharded = shard_map.is_sharded
        with ExitStack() as stack:
            self._clients = {
                cell.cell_id: stack.enter_context(connect_cell(settings, cell))
                for cell in shard_map.live_cells
            } or {0: client}
            self.push(stack.pop_all())
        self._rewrite_ids: dict[int, int] = {}
        self._cell_ids: dict[str, int] = {}
        """By endpoint."""

    def progress(self) -> dict[str, library.Erasure | library.KvraftError]:
        """Returns the progress by endpoint. Other cells are asked once the user's has applied the erasure."""
        own = _of_all_members(
            self._settings, self._clients[self._cell_id], lambda each: each.admin.erasure(self._erasure_id)
        )
        applied = [each for each in own.values() if isinstance(each, library.Erasure) and each.applied]
        if not applied or not self._is_sharded:
            return own
        erase_time = applied[0].erase_time or _LONG_AGO
        by_cell = {cell_id: self._remote(cell_id, erase_time) for cell_id in self._clients}
        found = {endpoint: each for cell in by_cell.values() for endpoint, each in cell.items()}
        self._cell_ids = {endpoint: cell_id for cell_id, cell in by_cell.items() for endpoint in cell}
        is_settled = all(isinstance(each, library.Erasure) and each.applied for each in found.values())
        if is_settled and not self._rewrite_ids:
            self._rewrite_ids = {
                cell_id: max(each.rewrite_id for each in cell.values() if isinstance(each, library.Erasure))
                for cell_id, cell in by_cell.items()
            }
        return found | {endpoint: _both(each, found.get(endpoint, each)) for endpoint, each in own.items()}

    def _remote(self, cell_id: int, erase_time: datetime) -> dict[str, library.Erasure | library.KvraftError]:
        rewrite_id = self._rewrite_ids.get(cell_id, 0)
        return _of_all_members(
            self._settings,
            self._clients[cell_id],
            lambda each: each.admin.remote_erasure(erase_time, rewrite_id=rewrite_id),
        )

    def force(self, endpoints: Iterable[str]) -> None:
        """Forces the rewrite in the cells of these endpoints. Raises KvraftError."""
        for cell_id in sorted({self._cell_ids.get(each, self._cell_id) for each in endpoints}):
            self._clients[cell_id].admin.force_rewrite()


def _both(
    own: library.Erasure | library.KvraftError, remote: library.Erasure | library.KvraftError
) -> library.Erasure | library.KvraftError:
    """The user's cell must also have delivered its outbox, whose entries name the user."""
    if not isinstance(own, library.Erasure):
        return own
    if not isinstance(remote, library.Erasure):
        return remote if own.is_clean else own
    if not own.is_clean:
        return replace(
            own, rewrite_id=remote.rewrite_id, rewrite_time=remote.rewrite_time or own.rewrite_time
        )
    return replace(remote, backups_until=own.backups_until, erase_time=own.erase_time)
