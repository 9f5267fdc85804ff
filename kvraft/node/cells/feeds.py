"""Routes the commands of push and change feed workers. Each cell has its own part of either feed, and stores
the results itself."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.limits import REMEMBERED_MS
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_peer_pb2 import ReadRowsRequest, ReadRowsResponse
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import keys
from kvraft.machine.results import Answer, UserDataResult
from kvraft.machine.users.changes import change_rows, subscriptions
from kvraft.machine.users.queues import push_feed
from kvraft.node.cells.host import RoutingHost

Range = tuple[bytes, bytes]
Propose = Callable[[int], Awaitable[Answer]]
"""Applies the command in a cell, with retries. Raises RequestError."""


async def apply(host: RoutingHost, command: Command, propose: Propose) -> Answer:
    """Returns the combined result of a lease or an acknowledgement. Raises RequestError."""
    data = command.user_data
    match data.WhichOneof("command"):
        case "lease_push_entries":
            return await _lease(host, push_feed.READY, command.shard_key, propose)
        case "lease_changes":
            if (subscription := subscriptions.find(host.state, data.lease_changes.subscription)) is None:
                raise RequestError.of(Reason.SUBSCRIPTION_NOT_FOUND)
            ready = change_rows.pending_range(subscription.id, is_leased=False)
            return await _lease(host, ready, command.shard_key, propose)
        case "acknowledge_changes":
            return await _acknowledge(
                host, [each.partition for each in data.acknowledge_changes.results], propose
            )
        case _:
            results = data.acknowledge_push_entries.results
            return await _acknowledge(host, [shard_of(each.user_id) for each in results], propose)


async def _lease(host: RoutingHost, index: Range, shard_key: bytes, propose: Propose) -> Answer:
    """Leases from one cell that has a row in `index`. A retry goes to the cell that has stored a result, so
    that it returns the same entries instead of leasing more."""
    feeds = await _read_feeds(host, index, shard_key)
    stored = [cell_id for cell_id, feed in feeds if any(row.HasField("value") for row in feed.rows)]
    ready = [cell_id for cell_id, feed in feeds if any(page.rows for page in feed.pages)]
    # If no cell has entries, the own one produces the empty response.
    *others, last = stored or ready or [host.cell_id]
    for cell_id in others:
        answer = await propose(cell_id)
        # An empty response means that this cell had nothing to lease after all, so the next one is tried.
        if not isinstance(answer.result, UserDataResult) or answer.result.response.ByteSize():
            return answer
    return await propose(last)


async def _read_feeds(
    host: RoutingHost, index: Range, shard_key: bytes
) -> list[tuple[int, ReadRowsResponse]]:
    """Asks every cell for its first row in `index` and for a stored result of `shard_key`. Unavailable cells
    are omitted, so that they do not stop the other cells' feeds."""
    cell_ids = sorted({host.cell_id, *host.shard_map().owners})
    # The start varies between requests, so no cell's feed starves, but a retry gets the same order.
    first = (shard_key or host.random_key())[0] % len(cell_ids)
    cell_ids = cell_ids[first:] + cell_ids[:first]
    # A cell stores a result under the day of its own clock, and looks for it under that day and the previous
    # one. That clock may be on either side of midnight from ours. Each call of `keyed_answer_keys` covers
    # a day and the previous one, so tomorrow and yesterday cover all 4 days from `today - 2` to `today + 1`.
    today = host.time_ms() // REMEMBERED_MS
    rows = [row for day in (today + 1, today - 1) for row in keys.keyed_answer_keys(day, "", shard_key)]
    start, end = index

    async def read(cell_id: int) -> ReadRowsResponse | None:
        request = ReadRowsRequest(
            keys=rows if shard_key else (), ranges=[{"start": start, "end": end, "limit": 1}]
        )
        return await host.optional(cell_id, lambda: host.read_rows(cell_id, request))

    feeds = zip(cell_ids, await asyncio.gather(*map(read, cell_ids)), strict=True)
    return [(cell_id, feed) for cell_id, feed in feeds if feed is not None]


async def _acknowledge(host: RoutingHost, shards: list[int], propose: Propose) -> Answer:
    """Applies an acknowledgement in the cells of these shards, and adds up their counts. Each gets the whole
    request, and skips the results for shards that it does not serve."""

    async def in_cell(cell_id: int) -> Answer | RequestError:
        try:
            return await propose(cell_id)
        except RequestError as error:
            return error

    owners = host.shard_map().owners
    cell_ids = sorted({owners[each] for each in shards}) or [host.cell_id]
    outcomes = await asyncio.gather(*map(in_cell, cell_ids))
    answers = [each for each in outcomes if isinstance(each, Answer)]
    if failures := [each for each in outcomes if isinstance(each, RequestError)]:
        if answers:
            raise errors.outcome_unknown(f"only some cells applied the results ({failures[0].reason.name})")
        # Prefers an unknown outcome, because "not applied" must hold for every cell.
        raise max(failures, key=lambda error: error.applied == "unknown")
    results = [each.result for each in answers if isinstance(each.result, UserDataResult)]
    if not results:
        return answers[0]
    if len(results) < len(answers):
        raise errors.outcome_unknown("only some cells applied the results")
    responses: list[Any] = [each.response for each in results]
    total = type(responses[0])(acknowledged=sum(each.acknowledged for each in responses))
    return Answer(max(each.revision for each in answers), UserDataResult(results[0].kind, total))
