"""ListOwnedKeys: the keys of all owners, by shard.

A page is read in one cell, and ends at the latest before a shard that the cell does not serve. Its token
holds the next row key, so it stays valid across moves.

A cell that has had such keys requires access to all users. That does not depend on the requested range, which
would let a caller search for the names of keys.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from kvraft.api.limits import PAGE_SIZE_MAX
from kvraft.api.operations import of_rpc
from kvraft.api.shards import SHARDS
from kvraft.machine import shards
from kvraft.machine.records import KvRecord, has_expired
from kvraft.machine.users.core import keys, owned_keys
from kvraft.node.serving import Serving
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.cells.router import Router
from kvraft.rpc.core import page_tokens
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.freshness import check_served, until_fresh
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.kv import kv_requests
from kvraft.rpc.kv.key_pages import PAGE_BYTES_MAX, Query
from kvraft.rpc.kv.key_values import key_value
from kvraft.v1 import kv_pb2, message_pb2

_METHOD = kv_pb2.DESCRIPTOR.services_by_name["KvService"].methods_by_name["ListOwnedKeys"]
_POSITION_BYTES_MAX = 511
"""The longest row key."""


class OwnedKeyPages:
    """Serves the pages of one node."""

    def __init__(self, node: Serving, headers: ResponseHeaders, router: Router) -> None:
        self._node = node
        self._headers = headers
        self._router = router

    async def serve(
        self, request: kv_pb2.ListOwnedKeysRequest, context: Context
    ) -> kv_pb2.ListOwnedKeysResponse:
        """Returns a page from the cell in which it begins. Raises RequestError."""
        query = Query(kv_requests.check_range(request.range), reverse=False, keys_only=False)
        kv_requests.check_owned_range(request.range)
        position = page_tokens.decode(query.encoded, request.page_token).after or keys.OWNED[0]
        shard = shards.of_row(position)
        if shard is None or not position.startswith(keys.OWNED[0]) or len(position) > _POSITION_BYTES_MAX:
            raise page_tokens.unknown_token()
        read = partial(self._read, query, shard, position)
        response: kv_pb2.ListOwnedKeysResponse = await self._router.run(
            _METHOD, shard, read, request, context
        )
        return response

    async def _read(
        self, query: Query, shard: int, start: bytes, request: kv_pb2.ListOwnedKeysRequest, _context: Context
    ) -> kv_pb2.ListOwnedKeysResponse:
        node = self._node
        await until_fresh(node, request.consistency, 0)
        await node.cells.read_turns.take()
        check_served(node)
        unserved = next((each for each in range(shard, SHARDS) if not node.cells.serves_shard(each)), SHARDS)
        end = shards.range_of(shards.OWNERS, range(shard, unserved))[1]
        response = kv_pb2.ListOwnedKeysResponse(header=self._headers.at(node.revision))
        clock_ms, size_bytes, following = max(node.clock_ms, node.time_ms()), 0, end
        rows: Iterable[tuple[bytes, bytes | None]] = ()
        if owned_keys.were_used(node.state):
            _check_reads_all_users()
            rows = owned_keys.scan_all(node.state, (start, end), *query.bounds)
        for count, (row_key, row) in enumerate(rows):
            if count == PAGE_SIZE_MAX or size_bytes >= PAGE_BYTES_MAX:
                following = row_key
                break
            size_bytes += len(row or b"")
            if row is not None and not has_expired(row, clock_ms):
                kv = key_value(owned_keys.key_of_row(row_key), KvRecord.decode(row))
                response.keys.add(owner=keys.owner_of_row(row_key), kv=kv)
        if following < keys.OWNED[1]:
            response.next_page_token = page_tokens.encode(query.encoded, node.revision, following)
        return response


def _check_reads_all_users() -> None:
    """Raises RequestError unless the caller has the permission to list the queues of all users."""
    if (permissions := CALL.get().permissions) is not None:
        permissions.check(of_rpc("/kvraft.v1.MessageService/ListQueues"), message_pb2.ListQueuesRequest())
