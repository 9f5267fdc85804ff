"""KvService's reads and watches. `kvraft.rpc.commands.writes` serves its writes.

A read waits for its consistency level and then reads without an await, so it sees one revision. Counts and
streams can be long, so they read a snapshot in slices, between which the node's turns continue. A read
snapshot stays valid even if a Raft snapshot replaces the state.
"""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Iterator
from itertools import islice

from kvraft.machine import kv
from kvraft.node.serving import Serving
from kvraft.rpc.admission.sending import send
from kvraft.rpc.core import page_tokens, rules
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.freshness import until_fresh
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.kv import kv_requests, kv_responses
from kvraft.rpc.kv.key_pages import Query, Row, count_rows, take_page
from kvraft.rpc.kv.watch_service import WatchService
from kvraft.v1 import kv_pb2

PAGE_BYTES_MAX = 1 << 20
"""A page of Range ends when its keys and values reach this size, so its last value may exceed it."""
SLICE_ROWS_MAX = 100
SLICE_BYTES_MAX = 256 << 10
"""The slice that a long read takes between yields to the event loop, and a page of StreamRange. Slices of 500
rows make streams about a third faster, but triple the latency of concurrent puts."""


class KvServicer:
    """Serves the key-value space of one node."""

    def __init__(self, node: Serving, headers: ResponseHeaders, *, reader_timeout_s: float) -> None:
        self._node = node
        self._headers = headers
        self._reader_timeout_s = reader_timeout_s
        self._watches = WatchService(node, headers, reader_timeout_s=reader_timeout_s)

    async def Get(self, request: kv_pb2.GetRequest, _context: Context) -> kv_pb2.GetResponse:
        key = request.key
        kv_requests.check_key("key", key)
        await until_fresh(self._node, request.consistency, request.min_revision)
        node = self._node
        return kv_pb2.GetResponse(
            header=self._headers.at(node.revision),
            kv=kv_responses.found(key, kv.get(node.state, key)),
        )

    async def Range(self, request: kv_pb2.RangeRequest, _context: Context) -> kv_pb2.RangeResponse:
        query = Query(kv_requests.check_range(request.range), request.reverse, request.keys_only)
        page_size = rules.check_page_size(request.page_size)
        if request.count_only:
            return await self._count(query, request)
        last_key, page_revision = page_tokens.decode(query.encoded, request.page_token)
        start, end = query.after(last_key) if last_key else query.bounds
        await until_fresh(self._node, request.consistency, request.min_revision, page_revision)
        node = self._node
        revision = node.revision
        rows = kv.scan(node.state, start, end, reverse=query.reverse)
        page = take_page(rows, rows_max=page_size, bytes_max=PAGE_BYTES_MAX, keys_only=query.keys_only)
        more = next(rows, None) is not None
        return kv_pb2.RangeResponse(
            header=self._headers.at(revision),
            kvs=page,
            next_page_token=page_tokens.encode(query.encoded, revision, page[-1].key) if more else "",
        )

    async def _count(self, query: Query, request: kv_pb2.RangeRequest) -> kv_pb2.RangeResponse:
        """Counts the keys of a range in a read snapshot, in slices."""
        if request.page_token:
            raise rules.invalid("page_token", "must not be set together with `count_only`")
        await until_fresh(self._node, request.consistency, request.min_revision)
        revision = self._node.revision
        count = 0
        with self._node.views.open() as view:
            rows = kv.scan(view, *query.bounds)
            while counted := count_rows(rows, rows_max=SLICE_ROWS_MAX, bytes_max=SLICE_BYTES_MAX):
                count += counted
                await asyncio.sleep(0)
        return kv_pb2.RangeResponse(header=self._headers.at(revision), count=count)

    async def StreamRange(self, request: kv_pb2.StreamRangeRequest, context: Context) -> None:
        bounds = kv_requests.check_range(request.range)
        await until_fresh(self._node, request.consistency, request.min_revision)
        header, compacted = self._headers.at(self._node.revision), kv.compact_revision(self._node.state)
        limit = min(request.limit, sys.maxsize) if request.limit else None
        with self._node.views.open() as view:
            view.verifies_pages = not request.limit  # as for an export
            rows = islice(kv.scan(view, *bounds, reverse=request.reverse), limit)
            is_first = True
            while (page := _next_slice(rows, keys_only=request.keys_only)) or is_first:
                is_first = False  # sent even if it is empty, for the revision in its header
                response = kv_pb2.StreamRangeResponse(header=header, kvs=page, compact_revision=compacted)
                await send(context, response, self._reader_timeout_s)

    async def Watch(self, requests: AsyncIterator[kv_pb2.WatchRequest], context: Context) -> None:
        await self._watches.serve(requests, context)


def _next_slice(rows: Iterator[Row], *, keys_only: bool) -> list[kv_pb2.KeyValue]:
    return take_page(rows, rows_max=SLICE_ROWS_MAX, bytes_max=SLICE_BYTES_MAX, keys_only=keys_only)
