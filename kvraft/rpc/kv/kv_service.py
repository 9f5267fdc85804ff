"""KvService's reads and watches. `kvraft.rpc.commands.writes` serves its writes.

A read waits for its consistency level and then reads without an await, so it sees one revision. A long read
continues in a snapshot, in slices between which the node's turns continue. A read snapshot stays valid
even if a Raft snapshot replaces the state.
"""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack

from kvraft.machine import keys, kv
from kvraft.machine.records import KvRecord, value_at
from kvraft.machine.users.core.owned_keys import OwnerRows
from kvraft.node.serving import Serving
from kvraft.rpc.admission.sending import send
from kvraft.rpc.cells.router import Router
from kvraft.rpc.core import page_tokens, rules
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.freshness import check_served, until_fresh
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.kv import kv_requests, kv_responses
from kvraft.rpc.kv.deadlines import Deadlines, advance_time, count_expiring
from kvraft.rpc.kv.key_pages import PAGE_BYTES_MAX, Query, Row, Slices, key_space, stored_key
from kvraft.rpc.kv.key_values import encode_page
from kvraft.rpc.kv.kv_requests import Bounds
from kvraft.rpc.kv.owned_key_pages import OwnedKeyPages
from kvraft.rpc.kv.watch_service import WatchService
from kvraft.storage.interfaces import StateView
from kvraft.v1 import kv_pb2

_DIRECT_SLICES_MAX = 16
"""The slices that Range reads without a snapshot. They hold any page, unless it omits large values or passes
many deleted rows."""


class KvServicer:
    """Serves the key-value space of one node."""

    def __init__(self, node: Serving, headers: ResponseHeaders, router: Router) -> None:
        self._node = node
        self._headers = headers
        self._watches = WatchService(node, headers)
        self._owned = OwnedKeyPages(node, headers, router)

    async def Get(self, request: kv_pb2.GetRequest, _context: Context) -> kv_pb2.GetResponse:
        key = request.key
        kv_requests.check_key("key", key)
        owner_id = kv_requests.check_owner(request)
        await until_fresh(self._node, request.consistency, request.min_revision)
        node = self._node
        await self._take_turn()  # a BatchCall can have 128 of the largest value
        deadlines = Deadlines(node, request.consistency, node.clock_ms)
        row = deadlines.visible(node.state.get(stored_key(owner_id, key)))
        record = None if row is None else KvRecord.decode(row)
        if deadlines.is_in_doubt:
            least_ms = await advance_time(node, owner_id)
            check_served(node)
            record = kv.get(key_space(node.state, owner_id), key, max(least_ms, node.clock_ms))
        return kv_pb2.GetResponse(header=self._headers.at(node.revision), kv=kv_responses.found(key, record))

    async def _take_turn(self) -> None:
        """Waits for a turn to read. Raises RequestError if the keys have moved to another cell meanwhile."""
        await self._node.cells.read_turns.take()
        check_served(self._node)

    async def _begin_range(self, owner_id: str, bounds: Bounds, consistency: int) -> int:
        """Waits for a turn to read a range of the fresh state. Returns the time at which keys expire in it.
        The caller must read the state before its next await."""
        node, least_ms = self._node, 0
        rows = self._stored_range(owner_id, *keys.kv_range(*bounds))
        if Deadlines(node, consistency, node.clock_ms).doubts_range(*rows):
            least_ms = await advance_time(node, owner_id)
        await self._take_turn()
        return Deadlines(node, consistency, max(least_ms, node.clock_ms)).clock_ms

    def _stored_range(self, owner_id: str, start: bytes, end: bytes) -> tuple[bytes, bytes]:
        return OwnerRows(self._node.state, owner_id).stored_range(start, end) if owner_id else (start, end)

    async def Range(self, request: kv_pb2.RangeRequest, _context: Context) -> bytes:
        bounds, owner_id = kv_requests.check_range(request.range), kv_requests.check_owner(request)
        query = Query(bounds, request.reverse, request.keys_only, owner_id)
        page_size = rules.check_page_size(request.page_size)
        if request.count_only:
            return (await self._count(query, request)).SerializeToString()
        last_key, page_revision = page_tokens.decode(query.encoded, request.page_token)
        bounds = query.after(last_key) if last_key else query.bounds
        await until_fresh(self._node, request.consistency, request.min_revision, page_revision)
        clock_ms = await self._begin_range(owner_id, bounds, request.consistency)
        revision = self._node.revision
        slices = Slices(self._node.stored, bounds, clock_ms, owner_id, reverse=query.reverse)
        page, more = await self._page(query, slices, page_size)
        token = page_tokens.encode(query.encoded, revision, keys.kv_user_key(page[-1][0])) if more else ""
        head = kv_pb2.RangeResponse(header=self._headers.at(revision), next_page_token=token)
        return encode_page(head.SerializeToString(), page, not query.keys_only)

    async def ListOwnedKeys(
        self, request: kv_pb2.ListOwnedKeysRequest, context: Context
    ) -> kv_pb2.ListOwnedKeysResponse:
        return await self._owned.serve(request, context)

    async def _page(self, query: Query, slices: Slices, page_size: int) -> tuple[list[Row], bool]:
        """Returns a page of the current revision, and whether more keys follow."""
        page, size_bytes, taken = list[Row](), 0, 0
        with ExitStack() as stack:
            while not slices.has_ended:
                if taken == _DIRECT_SLICES_MAX:
                    slices.continue_in(stack.enter_context(self._node.views.open()))
                if taken >= _DIRECT_SLICES_MAX:
                    await self._pause()
                taken += 1
                for row in slices.take(page_size + 1 - len(page)):
                    if len(page) == page_size or size_bytes >= PAGE_BYTES_MAX:
                        return page, True
                    page.append(_without_value(row) if query.keys_only else row)
                    size_bytes += len(row[0]) - 1 + len(page[-1][1]) - value_at(row[1])
        return page, False

    async def _count(self, query: Query, request: kv_pb2.RangeRequest) -> kv_pb2.RangeResponse:
        """Counts the keys of a range in a read snapshot, in slices."""
        if request.page_token:
            raise rules.invalid("page_token", "must not be set together with `count_only`")
        await until_fresh(self._node, request.consistency, request.min_revision)
        clock_ms = await self._begin_range(query.owner_id, query.bounds, request.consistency)
        revision = self._node.revision
        with self._node.views.open() as view:
            slices = Slices(view, query.bounds, clock_ms, query.owner_id)
            count = 0
            for part in self._counts(view, slices, query.owner_id, clock_ms):
                count += part
                if not slices.has_ended:
                    await self._pause()
        return kv_pb2.RangeResponse(header=self._headers.at(revision), count=count)

    def _counts(self, view: StateView, slices: Slices, owner_id: str, clock_ms: int) -> Iterator[int]:
        """Yields numbers that add up to a count. After one slice it reads only keys, and subtracts the
        expired ones, which it finds by their timers. If too many timers are due, it reads the rows instead.
        The view must be current until the first number."""
        count = len(slices.take())
        if not slices.has_ended:
            rest = self._stored_range(owner_id, *slices.rest())
            expired = count_expiring(self._node.stored, *rest, -1, clock_ms)
            if expired is not None:
                yield count - expired
                yield from view.count(*rest)
                return
        yield count
        while not slices.has_ended:
            yield len(slices.take())

    async def StreamRange(self, request: kv_pb2.StreamRangeRequest, context: Context) -> None:
        bounds, owner_id = kv_requests.check_range(request.range), kv_requests.check_owner(request)
        await until_fresh(self._node, request.consistency, request.min_revision)
        clock_ms = await self._begin_range(owner_id, bounds, request.consistency)
        header, compacted = self._headers.at(self._node.revision), kv.compact_revision(self._node.state)
        head = kv_pb2.StreamRangeResponse(header=header, compact_revision=compacted).SerializeToString()
        left = min(request.limit or sys.maxsize, sys.maxsize)
        with self._node.views.open() as view:
            view.verifies_pages = not request.limit  # as for an export
            slices, is_first = Slices(view, bounds, clock_ms, owner_id, reverse=request.reverse), True
            while True:
                page = slices.take(left)
                left -= len(page)
                is_last = slices.has_ended or not left
                if page or (is_first and is_last):  # an empty one has the revision in its header
                    response = encode_page(head, page, not request.keys_only)
                    page.clear()  # the client may be slow to read
                    await send(context, response)
                    is_first = False
                if is_last:
                    return
                await self._pause()

    async def _pause(self) -> None:
        """Lets the event loop run between two slices, however many reads are in flight."""
        await asyncio.sleep(0)
        await self._node.cells.read_turns.take()

    async def Watch(self, requests: AsyncIterator[kv_pb2.WatchRequest], context: Context) -> None:
        await self._watches.serve(requests, context)


def _without_value(row: Row) -> Row:
    return row[0], row[1][: value_at(row[1])]
