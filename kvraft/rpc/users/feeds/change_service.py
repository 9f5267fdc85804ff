"""ChangeService: subscriptions, and long polling of the change feed, on any node."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

import asyncio
from typing import Any

from google.protobuf.message import Message

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import SHARDS
from kvraft.internal.v1.cell_peer_pb2 import ReadRowsRequest, ReadRowsResponse
from kvraft.internal.v1.command_pb2 import Command
from kvraft.internal.v1.row_pb2 import SubscriptionsRow
from kvraft.machine.results import UserDataResult
from kvraft.machine.shards import HOME
from kvraft.machine.users.changes import backlog, change_rows, subscriptions
from kvraft.machine.users.core import keys
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.meters import idle
from kvraft.rpc.users.feeds import feed_polling
from kvraft.rpc.users.feeds.change_requests import check_delete, check_lease, check_update
from kvraft.rpc.users.user_service import UserService
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import change_pb2, message_pb2
from kvraft.v1.common_pb2 import CONSISTENCY_LINEARIZABLE, ResponseHeader

COPY_WAIT_S = 3.0
"""How long a change of subscriptions waits for the other cells to copy it."""


class ChangeServicer(UserService):
    """Serves the change feed of one node."""

    async def UpdateSubscription(
        self, request: change_pb2.UpdateSubscriptionRequest, _context: Context
    ) -> change_pb2.UpdateSubscriptionResponse:
        """Stores a subscription, and succeeds only once every cell records events for it."""
        command = message_pb2.UpdateSubscriptionCommand(subscription=request.subscription)
        if request.HasField("expected"):
            command.expected.CopyFrom(request.expected)
        command.DiscardUnknownFields()
        check_update(command)
        header, result = await self._write("update_subscription", command)
        if lagging := await self._await_copies():
            raise errors.outcome_unknown(f"cells {lagging} do not record for the subscription yet")
        return change_pb2.UpdateSubscriptionResponse(header=header, subscription=result.subscription)

    async def DeleteSubscription(
        self, request: change_pb2.DeleteSubscriptionRequest, _context: Context
    ) -> change_pb2.DeleteSubscriptionResponse:
        command = message_pb2.DeleteSubscriptionCommand(subscription=request.subscription)
        check_delete(command)
        header, result = await self._write("delete_subscription", command)
        await self._await_copies()  # an unavailable cell learns of it when it returns
        return change_pb2.DeleteSubscriptionResponse(header=header, deleted=result.deleted)

    async def ListSubscriptions(
        self, _request: change_pb2.ListSubscriptionsRequest, _context: Context
    ) -> change_pb2.ListSubscriptionsResponse:
        """Lists the subscriptions, with backlogs summed over the available cells."""
        state, cells = await self._fresh(CONSISTENCY_LINEARIZABLE, 0), self._node.cells
        items, response = subscriptions.stored(state).items, change_pb2.ListSubscriptionsResponse()
        rows = [backlog.first_rows(state, item.id) for item in items]
        if cells.is_sharded and items:
            ranges = [(at, each) for at, item in enumerate(items) for each in backlog.ranges(item.id)]
            request = ReadRowsRequest(
                ranges=[{"start": a, "end": b, "limit": SHARDS} for _, (a, b) in ranges]
            )
            others = sorted(set(cells.shard_map().owners) - {cells.cell_id})
            for cell_id, read in zip(others, await self._read_cells(others, request), strict=True):
                if read is None:
                    response.unavailable_cell_ids.append(cell_id)
                    continue
                for (at, _), page in zip(ranges, read.pages, strict=True):
                    rows[at] += [(row.key, row.value) for row in page.rows]
        for item, found in zip(items, map(backlog.of, rows), strict=True):
            status = response.subscriptions.add(
                subscription=item.subscription,
                backlog_events=found.events,
                backlog_bytes=found.size_bytes,
                dropped_events=found.dropped,
            )
            status.lag.FromMilliseconds(found.lag_ms(self._node.time_ms()))
        response.header.CopyFrom(self._header())
        return response

    async def LeaseChanges(
        self, request: change_pb2.LeaseChangesRequest, _context: Context
    ) -> change_pb2.LeaseChangesResponse:
        """Waits for events and leases them. A lease is a write, so it is proposed only when a read finds
        events."""
        check_lease(request)
        leasing = message_pb2.LeaseChangesCommand(
            subscription=request.subscription,
            max_events=request.max_events,
            lease_ms=request.lease_duration.ToMilliseconds(),
        )

        def ready(state: StateReader) -> feed_polling.Range:
            if (subscription := subscriptions.find(state, request.subscription)) is None:
                raise RequestError.of(Reason.SUBSCRIPTION_NOT_FOUND)
            return change_rows.pending_range(subscription.id, is_leased=False)

        async def lease() -> change_pb2.LeaseChangesResponse | None:
            header, result = await self._write("lease_changes", leasing)
            batches = result.batches
            return change_pb2.LeaseChangesResponse(header=header, batches=batches) if batches else None

        leased = await feed_polling.poll(
            self._node, ready, lease, wait_s=request.wait.ToMilliseconds() / 1_000
        )
        return leased or change_pb2.LeaseChangesResponse(header=self._header())

    async def _write(self, kind: str, command: Message) -> tuple[ResponseHeader, Any]:
        """Proposes an internal command, and returns its result. Raises RequestError."""
        answer = await self._node.write(
            Command(user_data={kind: command}).SerializeToString(), grows_state=False
        )
        assert isinstance(answer.result, UserDataResult), answer
        return self._headers.at(answer.revision), answer.result.response

    async def _await_copies(self) -> list[int]:
        """Waits until all cells have the subscriptions of cell 0. Returns the cells that still do not."""
        cells, loop = self._node.cells, asyncio.get_running_loop()
        if not cells.is_sharded:
            return []
        ends_at_s = loop.time() + COPY_WAIT_S
        revision = _revision(await cells.read_shard(HOME, [keys.SUBSCRIPTIONS]))
        shard_map = cells.shard_map()
        # The destination of a move may own no shard yet, but will have to record events.
        lagging = sorted({cells.cell_id, *shard_map.owners, *(each.destination for each in shard_map.moves)})
        while True:
            reads = await self._read_cells(lagging, ReadRowsRequest(keys=[keys.SUBSCRIPTIONS]))
            pairs = zip(lagging, reads, strict=True)
            lagging = [cell_id for cell_id, read in pairs if read is None or _revision(read) < revision]
            if not lagging or loop.time() >= ends_at_s:
                return lagging
            with idle():
                await asyncio.sleep(feed_polling.POLL_S)

    async def _read_cells(
        self, cell_ids: list[int], request: ReadRowsRequest
    ) -> list[ReadRowsResponse | None]:
        """Returns the response of each cell, or None if it is unavailable."""
        cells = self._node.cells

        async def read(cell_id: int) -> ReadRowsResponse | None:
            return await cells.optional(cell_id, lambda: cells.read_rows(cell_id, request))

        return await asyncio.gather(*map(read, cell_ids))


def _revision(response: ReadRowsResponse) -> int:
    return SubscriptionsRow.FromString(response.rows[0].value).revision
