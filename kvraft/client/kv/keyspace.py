"""The ordered key-value space: one method per RPC of `KvService`."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from typing import TYPE_CHECKING

from google.protobuf.message import Message

from kvraft.api.key_requests import key_owner
from kvraft.client.arguments import checked
from kvraft.client.consistency import LINEARIZABLE, Consistency, consistency_fields
from kvraft.client.errors import InvalidArgument
from kvraft.client.header import Header
from kvraft.client.kv.keys import KeyRange
from kvraft.client.kv.ttl import check_lifetime, ttl_of
from kvraft.client.results import GetResult, KeyValue, PutResult
from kvraft.client.service import Service
from kvraft.client.wire.level import too_low
from kvraft.client.wire.method import rpc
from kvraft.v1 import kv_pb2, pipeline_pb2

if TYPE_CHECKING:
    from kvraft.client.kv.compare import Compare
    from kvraft.client.kv.follow import KeySnapshot
    from kvraft.client.kv.operations import Delete, Put
    from kvraft.client.kv.range_stream import RangeStream
    from kvraft.client.kv.results import (
        BatchWriteResult,
        CompareAndSetResult,
        CountResult,
        DeleteRangeResult,
        DeleteResult,
        IncrementResult,
        RangePage,
        TouchResult,
    )
    from kvraft.client.kv.txn import TxnOperation, TxnResult
    from kvraft.client.kv.watch import EventBatch, EventKind, Watch

_RANGE = rpc(kv_pb2.RangeResponse)

EVERY_KEY = KeyRange()


@checked
class Kv(Service):
    """`client.kv`: the key-value API. Keys are 1 to 480 bytes and sort as unsigned bytes. Values are limited
    to 1 MiB and requests to 4 MiB. Every method can raise KvraftError.

    A successful write is durable on a majority of the nodes. Writes are retried until the timeout and
    deduplicated by request ID; after an error, check its `applied` field. Concurrent calls are batched.

    With `owner`, a call uses that owner's own key space, in the cell of the user with that ID. Such keys are
    at most 400 bytes, and have no leases or watches.
    """

    __slots__ = ()

    async def put(
        self,
        key: bytes,
        value: bytes,
        *,
        return_previous: bool = False,
        lease_id: int = 0,
        ttl_s: float | None = None,
        keep_expiry: bool = False,
        owner: str | None = None,
    ) -> PutResult:
        """Creates or overwrites a key. It is permanent, unless it ends with the lease `lease_id` or expires
        after `ttl_s`. With `keep_expiry`, it keeps its deadline or lease, and must exist. Raises
        LeaseNotFound, NotFound."""
        command = pipeline_pb2.WriteCommand()
        put = command.put
        put.key, put.value = key, value
        if return_previous:
            put.return_previous = True
        if lease_id:
            put.lease_id = lease_id
        if keep_expiry or ttl_s is not None or owner is not None:
            check_lifetime(lease_id, ttl_s, keep_expiry)
            put.MergeFrom(kv_pb2.PutRequest(ttl=ttl_of(ttl_s), keep_expiry=keep_expiry, owner=owner))
            await self._prepare(put)
        header, result = await self._pipeline.write(command, "Put")
        previous = KeyValue.of(result.put.previous) if result.put.HasField("previous") else None
        return PutResult(header, previous)

    async def get(
        self, key: bytes, *, consistency: Consistency = LINEARIZABLE, owner: str | None = None
    ) -> GetResult:
        """Reads one key. The result's `kv` is None if the key does not exist."""
        response: kv_pb2.GetResponse | pipeline_pb2.ReadResult
        fields = consistency_fields(consistency)
        prefers_near = self._failover.near is not None and consistency is not LINEARIZABLE
        if fields["min_revision"] or prefers_near or owner is not None:
            request = kv_pb2.GetRequest(key=key, owner=owner, **fields)
            await self._prepare(request)
            response = await self._failover.call(rpc(kv_pb2.GetResponse), request)
            header = Header.of(response.header)
        else:
            header, response = await self._pipeline.read(key, fields["consistency"])
        kv = KeyValue.of(response.kv) if response.HasField("kv") else None
        return GetResult(header, kv)

    async def touch(self, key: bytes, *, ttl_s: float, owner: str | None = None) -> TouchResult:
        """Makes a key expire `ttl_s` from now, and returns it. The result's `kv` is None if the key does not
        exist. Its revisions stay, and watches see no event. Raises FailedPrecondition if it has a lease."""
        from kvraft.client.kv.results import TouchResult

        command = pipeline_pb2.WriteCommand(
            touch=kv_pb2.TouchRequest(key=key, ttl=ttl_of(ttl_s), owner=owner)
        )
        header, result = await self._write(command, "Touch")
        return TouchResult.of(result.touch, header)

    async def increment(
        self, key: bytes, delta: int = 1, *, ttl_s: float | None = None, owner: str | None = None
    ) -> IncrementResult:
        """Adds to a counter, which is a signed 64-bit number in decimal, and returns the sum. A missing key
        counts as 0, and gets `ttl_s`. Raises FailedPrecondition for another value or an overflow."""
        from kvraft.client.kv.results import IncrementResult

        command = pipeline_pb2.WriteCommand()
        increment = command.increment
        increment.key, increment.delta = key, delta
        if (ttl := ttl_of(ttl_s)) is not None:
            increment.ttl.CopyFrom(ttl)
        if owner is not None:
            increment.owner = owner
        header, result = await self._write(command, "Increment")
        return IncrementResult.of(result.increment, header)

    async def delete(
        self, key: bytes, *, return_previous: bool = False, owner: str | None = None
    ) -> DeleteResult:
        """Deletes one key. Deleting a key that does not exist changes nothing and succeeds."""
        from kvraft.client.kv.results import DeleteResult

        request = kv_pb2.DeleteRequest(key=key, return_previous=return_previous, owner=owner)
        header, result = await self._write(pipeline_pb2.WriteCommand(delete=request), "Delete")
        return DeleteResult.of(result.delete, header)

    async def delete_range(
        self, keys: KeyRange, *, limit: int = 10_000, owner: str | None = None, audit: bool = False
    ) -> DeleteRangeResult:
        """Atomically deletes the first `limit` keys (at most 10,000) of a range. Call again while the result
        has `more` set; between calls, readers see a partially deleted range. `audit` writes an audit entry
        for any caller."""
        from kvraft.client.kv.results import DeleteRangeResult

        request = kv_pb2.DeleteRangeRequest(range=keys.to_message(), limit=limit, owner=owner, audit=audit)
        command = pipeline_pb2.WriteCommand(delete_range=request)
        header, result = await self._write(command, "DeleteRange")
        return DeleteRangeResult.of(result.delete_range, header)

    async def range(
        self,
        keys: KeyRange = EVERY_KEY,
        *,
        page_size: int = 100,
        page_token: str = "",
        reverse: bool = False,
        keys_only: bool = False,
        consistency: Consistency = LINEARIZABLE,
        owner: str | None = None,
    ) -> RangePage:
        """Reads one page of a range: at most `page_size` keys (1 to 1,000) and about 1 MiB. To continue,
        repeat the call with the result's `next_page_token`. Later pages may reflect later revisions. To read
        a whole range, `stream_range` is simpler and faster."""
        from kvraft.client.kv.results import RangePage

        request = kv_pb2.RangeRequest(
            range=keys.to_message(),
            page_size=page_size,
            page_token=page_token,
            reverse=reverse,
            keys_only=keys_only,
            owner=owner,
            **consistency_fields(consistency),
        )
        await self._prepare(request)
        response = await self._failover.call(_RANGE, request)
        return RangePage.of(response)

    async def count(
        self, keys: KeyRange = EVERY_KEY, *, consistency: Consistency = LINEARIZABLE, owner: str | None = None
    ) -> CountResult:
        """Counts the keys of a range."""
        from kvraft.client.kv.results import CountResult

        request = kv_pb2.RangeRequest(
            range=keys.to_message(), count_only=True, owner=owner, **consistency_fields(consistency)
        )
        await self._prepare(request)
        response = await self._failover.call(_RANGE, request)
        return CountResult.of(response)

    def stream_range(
        self,
        keys: KeyRange = EVERY_KEY,
        *,
        limit: int = 0,
        reverse: bool = False,
        keys_only: bool = False,
        consistency: Consistency = LINEARIZABLE,
        owner: str | None = None,
    ) -> RangeStream:
        """Streams the first `limit` keys (0: all) of a range in key order. See `RangeStream` for failover."""
        from kvraft.client.kv.range_stream import RangeStream

        return RangeStream(
            self._failover,
            keys=keys,
            limit=limit,
            reverse=reverse,
            keys_only=keys_only,
            consistency=consistency,
            owner=owner,
            _prepare=self._prepare,
        )

    async def owned_keys(
        self, keys: KeyRange = EVERY_KEY, *, consistency: Consistency = LINEARIZABLE
    ) -> AsyncIterator[tuple[str, KeyValue]]:
        """Yields the keys of a range from every owner, each after its owner. An owner's keys are consecutive.
        This is no snapshot. Once such keys have been used, it needs read access to all users."""
        level = consistency_fields(consistency)["consistency"]
        request = kv_pb2.ListOwnedKeysRequest(range=keys.to_message(), consistency=level)
        while True:
            page = await self._failover.call(rpc(kv_pb2.ListOwnedKeysResponse), request)
            for each in page.keys:
                yield each.owner, KeyValue.of(each.kv)
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token

    def watch(
        self,
        keys: KeyRange | bytes,
        *,
        start_revision: int = 0,
        previous: bool = False,
        exclude: Sequence[EventKind] = (),
    ) -> Watch:
        """Watches a key or range from `start_revision` inclusive (0: from now). With `previous`, events
        include the previous key-value pair. See `Watch` for failover."""
        from kvraft.client.kv.watch import Watch

        return Watch(
            self._failover,
            keys=KeyRange.single(keys) if isinstance(keys, bytes) else keys,
            start_revision=start_revision,
            previous=previous,
            exclude=tuple(exclude),
        )

    def follow(
        self, keys: KeyRange | bytes, *, start_revision: int = 0
    ) -> AsyncGenerator[KeySnapshot | EventBatch, None]:
        """Yields a snapshot of a key or range, and then its changes, indefinitely. If changes have been
        compacted, it yields a new snapshot instead. `start_revision`, the `resume_revision` of an earlier
        item, skips the first snapshot. A batch can delete a key that the snapshot lacks.

        Once it has reached the cluster, it retries through any outage or overload, and logs a warning."""
        from kvraft.client.kv.follow import follow_keys

        watch = self.watch(keys, start_revision=start_revision)
        return follow_keys(self._failover, watch, lambda: self.range(watch.keys, page_size=1, keys_only=True))

    async def compare_and_set(
        self,
        key: bytes,
        value: bytes,
        *,
        expected_revision: int,
        lease_id: int = 0,
        ttl_s: float | None = None,
        keep_expiry: bool = False,
        owner: str | None = None,
    ) -> CompareAndSetResult:
        """Stores a value if the key's `mod_revision` equals `expected_revision` (0: the key must not exist).
        The other arguments are those of `put`. Raises LeaseNotFound, NotFound."""
        check_lifetime(lease_id, ttl_s, keep_expiry)
        request = kv_pb2.CompareAndSetRequest(
            key=key,
            expected_revision=expected_revision,
            value=value,
            lease_id=lease_id,
            ttl=ttl_of(ttl_s),
            keep_expiry=keep_expiry,
            owner=owner,
        )
        return await self._compare_and_set(request)

    async def compare_and_delete(
        self, key: bytes, *, expected_revision: int, owner: str | None = None
    ) -> CompareAndSetResult:
        """Deletes a key if its `mod_revision` is the expected one."""
        request = kv_pb2.CompareAndSetRequest(
            key=key, expected_revision=expected_revision, delete=True, owner=owner
        )
        return await self._compare_and_set(request)

    async def batch_write(
        self, operations: Sequence[Put | Delete], *, owner: str | None = None
    ) -> BatchWriteResult:
        """Applies 1 to 1,000 puts and deletes atomically, in order, as one revision."""
        from kvraft.client.kv.results import BatchWriteResult

        request = kv_pb2.BatchWriteRequest(
            operations=[operation.to_message() for operation in operations], owner=owner
        )
        command = pipeline_pb2.WriteCommand(batch_write=request)
        header, result = await self._write(command, "BatchWrite")
        return BatchWriteResult.of(result.batch_write, header)

    async def txn(
        self,
        *,
        compare: Sequence[Compare] = (),
        success: Sequence[TxnOperation] = (),
        failure: Sequence[TxnOperation] = (),
        owner: str | None = None,
        audit: bool = False,
    ) -> TxnResult:
        """Runs the `success` operations if all comparisons are true, otherwise the `failure` operations.

        Operations run in order and atomically, in one revision, and see the effects of earlier ones. The
        limit is 128 comparisons and operations, including those of nested transactions. With `audit`,
        any caller's deletions get an audit entry. Raises LeaseNotFound.
        """
        from kvraft.client.kv.txn import txn_request, txn_result

        request = txn_request(compare, success, failure)
        request.audit = audit
        if owner is not None:
            request.owner = owner
        header, result = await self._write(pipeline_pb2.WriteCommand(txn=request), "Txn")
        return txn_result(header, result.txn)

    async def _prepare(self, request: Message) -> None:
        """Refuses a request whose fields a node could ignore. For one with an owner, it also keeps the shard
        map fresh."""
        await self._pipeline.level.admit(self._failover, request)
        if self._pipeline.router is not None and key_owner(request):
            self._pipeline.router.refresh(self._failover.binding.check().time())

    async def _write(
        self, command: pipeline_pb2.WriteCommand, name: str
    ) -> tuple[Header, pipeline_pb2.WriteResult]:
        await self._prepare(getattr(command, command.WhichOneof("command") or ""))
        try:
            return await self._pipeline.write(command, name)
        except InvalidArgument as error:
            if name in ("Touch", "Increment") and "set one of its fields" in str(error):  # as 0.9.0 sees them
                raise too_low(name) from None
            raise

    async def _compare_and_set(self, request: kv_pb2.CompareAndSetRequest) -> CompareAndSetResult:
        from kvraft.client.kv.results import CompareAndSetResult

        command = pipeline_pb2.WriteCommand(compare_and_set=request)
        header, result = await self._write(command, "CompareAndSet")
        return CompareAndSetResult.of(result.compare_and_set, header)
