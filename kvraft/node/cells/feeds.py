"""Routes the commands of push workers. Each cell has its own push feed, and stores their results itself."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.limits import REMEMBERED_MS
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_peer_pb2 import ReadRowsRequest, ReadRowsResponse
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import keys
from kvraft.machine.results import Answer, UserDataResult
from kvraft.machine.users.queues import push_feed
from kvraft.node.cells.host import RoutingHost
from kvraft.v1 import push_pb2

Propose = Callable[[int], Awaitable[Answer]]
"""Applies the command in a cell, with retries. Raises RequestError."""


async def apply(host: RoutingHost, command: Command, propose: Propose) -> Answer:
    """Returns the combined result of a lease or an acknowledgement. Raises RequestError."""
    if command.user_data.HasField("lease_push_entries"):
        return await _lease(host, command.shard_key, propose)
    return await _acknowledge(host, command.user_data.acknowledge_push_entries, propose)


async def _lease(host: RoutingHost, shard_key: bytes, propose: Propose) -> Answer:
    """Leases from one cell. A retry goes to the cell that has stored a result."""
    feeds = await _read_feeds(host, shard_key)
    stored = [cell_id for cell_id, feed in feeds if any(row.HasField("value") for row in feed.rows)]
    ready = [cell_id for cell_id, feed in feeds if any(page.rows for page in feed.pages)]
    *others, last = stored or ready or [host.cell_id]
    for cell_id in others:
        answer = await propose(cell_id)
        response = answer.result.response if isinstance(answer.result, UserDataResult) else None
        if not isinstance(response, push_pb2.LeasePushEntriesResponse) or response.entries:
            return answer
    return await propose(last)


async def _read_feeds(host: RoutingHost, shard_key: bytes) -> list[tuple[int, ReadRowsResponse]]:
    """Returns each available cell's first entry and stored result, in an order that the key determines."""
    cell_ids = sorted({host.cell_id, *host.shard_map().owners})
    first = (shard_key or host.random_key())[0] % len(cell_ids)
    cell_ids = cell_ids[first:] + cell_ids[:first]
    today = host.time_ms() // REMEMBERED_MS  # the clock of another cell may be past midnight
    rows = [row for day in (today + 1, today - 1) for row in keys.keyed_answer_keys(day, "", shard_key)]
    start, end = push_feed.READY

    async def read(cell_id: int) -> ReadRowsResponse | None:
        request = ReadRowsRequest(
            keys=rows if shard_key else (), ranges=[{"start": start, "end": end, "limit": 1}]
        )
        return await host.optional(cell_id, lambda: host.read_rows(cell_id, request))

    feeds = zip(cell_ids, await asyncio.gather(*map(read, cell_ids)), strict=True)
    return [(cell_id, feed) for cell_id, feed in feeds if feed is not None]


async def _acknowledge(
    host: RoutingHost, request: push_pb2.AcknowledgePushEntriesRequest, propose: Propose
) -> Answer:
    """Every cell gets the whole request, and skips the results for users whom it does not serve."""

    async def in_cell(cell_id: int) -> Answer | RequestError:
        try:
            return await propose(cell_id)
        except RequestError as error:
            return error

    owners = host.shard_map().owners
    cell_ids = sorted({owners[shard_of(each.user_id)] for each in request.results})
    outcomes = await asyncio.gather(*map(in_cell, cell_ids))
    answers = [each for each in outcomes if isinstance(each, Answer)]
    if failures := [each for each in outcomes if isinstance(each, RequestError)]:
        if answers:
            raise errors.outcome_unknown(f"only some cells applied the results ({failures[0].reason.name})")
        raise max(failures, key=lambda error: error.applied == "unknown")
    total = push_pb2.AcknowledgePushEntriesResponse()
    for answer in answers:
        response = answer.result.response if isinstance(answer.result, UserDataResult) else None
        if not isinstance(response, push_pb2.AcknowledgePushEntriesResponse):
            return answer
        total.acknowledged += response.acknowledged
    return Answer(max(each.revision for each in answers), UserDataResult("acknowledge_push_entries", total))
