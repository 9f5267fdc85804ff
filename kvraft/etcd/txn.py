"""Txn: translates an etcd transaction to a kvraft transaction, and its result back."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Awaitable, Callable, Iterable, Sequence

from google.protobuf.message import Message

from kvraft.api.limits import BOUND_BYTES_MAX, TXN_OPERATIONS_MAX
from kvraft.client.errors import Compacted
from kvraft.etcd import operations, ranges
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.compares import ReadSet, compare
from kvraft.etcd.errors import ErrorKind, EtcdError
from kvraft.etcd.v3 import rpc_pb2
from kvraft.etcd.values import header, key_range
from kvraft.v1 import kv_pb2

_Respond = Callable[[kv_pb2.TxnResponse], rpc_pb2.TxnResponse]
_Branch = Sequence[operations.Translation]
_Translate = Callable[[EtcdCall, Iterable[rpc_pb2.RequestOp], ReadSet], Awaitable[_Branch]]
_STATE_ERRORS = (ErrorKind.KEY_NOT_FOUND.text, ErrorKind.FUTURE_REVISION.text)
"""Errors that depend on the state, which etcd reports only for the branch that runs."""
_AFTER_ALL_KEYS = b"\xff" * BOUND_BYTES_MAX


async def txn(call: EtcdCall, request: rpc_pb2.TxnRequest) -> rpc_pb2.TxnResponse:
    """Serves Txn. Raises KvraftError, EtcdError."""
    _check_size(request)
    _check_writes(request.success)
    _check_writes(request.failure)
    if not request.compare and [op.WhichOneof("request") for op in request.success] == ["request_range"]:
        read = rpc_pb2.RangeResponse.FromString(await ranges.read(call, request.success[0].request_range))
        responses = [rpc_pb2.ResponseOp(response_range=read)]
        return rpc_pb2.TxnResponse(header=read.header, succeeded=True, responses=responses)
    # Optimistic concurrency control: retry if a key that the translation read has changed.
    while True:
        read_set = ReadSet(call)
        query, respond = await _translate(call, request, read_set, _outer_branch)
        if read_set.compares:
            query = kv_pb2.TxnRequest(compares=read_set.compares, success=[kv_pb2.TxnOperation(txn=query)])
        _check_size(query)  # an operation may have become several
        result = await call.invoke(query, kv_pb2.TxnResponse)
        if not read_set.compares:
            return _with_header(respond(result), header(result.header))
        if result.succeeded:
            return _with_header(respond(result.results[0].txn), header(result.header))


async def _branch(call: EtcdCall, ops: Iterable[rpc_pb2.RequestOp], read_set: ReadSet) -> _Branch:
    """Translates the operations of a branch. Raises KvraftError, EtcdError."""
    return [await _operation(call, op, read_set) for op in ops]


async def _outer_branch(call: EtcdCall, ops: Iterable[rpc_pb2.RequestOp], read_set: ReadSet) -> _Branch:
    """Translates a branch of the outermost transaction. Raises KvraftError, EtcdError.

    A state-dependent error must fail the call only if this branch is selected. The branch is therefore
    replaced by an empty one, which raises the error when its result is converted.
    """
    try:
        return await _branch(call, ops, read_set)
    except (Compacted, EtcdError) as error:
        if isinstance(error, EtcdError) and error.text not in _STATE_ERRORS:
            raise
        deferred = error

    def refuse(_: operations.Results) -> rpc_pb2.ResponseOp:
        raise deferred

    return [operations.Translation([], refuse)]


async def _translate(
    call: EtcdCall, request: rpc_pb2.TxnRequest, read_set: ReadSet, branch_of: _Translate = _branch
) -> tuple[kv_pb2.TxnRequest, _Respond]:
    """Returns the request, and a function that converts its response. Raises KvraftError, EtcdError."""
    compares = [await compare(comparison, read_set) for comparison in request.compare]
    success = await branch_of(call, request.success, read_set)
    failure = await branch_of(call, request.failure, read_set)
    query = kv_pb2.TxnRequest(
        compares=[comparison for comparison in compares if comparison is not None],
        success=[op for part in success for op in part.operations],
        failure=[op for part in failure for op in part.operations],
    )

    def respond(result: kv_pb2.TxnResponse) -> rpc_pb2.TxnResponse:
        results = iter(result.results)
        responses = [part.respond(results) for part in (success if result.succeeded else failure)]
        return rpc_pb2.TxnResponse(succeeded=result.succeeded, responses=responses)

    return query, respond


async def _operation(
    call: EtcdCall, operation: rpc_pb2.RequestOp, read_set: ReadSet
) -> operations.Translation:
    match operation.WhichOneof("request"):
        case "request_range":
            return await operations.read(call, operation.request_range, read_set)
        case "request_put":
            return await operations.put(operation.request_put, read_set)
        case "request_delete_range":
            return operations.delete(operation.request_delete_range)
        case "request_txn":
            query, respond = await _translate(call, operation.request_txn, read_set)
            return operations.Translation(
                [kv_pb2.TxnOperation(txn=query)],
                lambda results: rpc_pb2.ResponseOp(response_txn=respond(next(results).txn)),
            )
        case other:
            raise AssertionError(other)


class _Ranges:
    """The union of key ranges."""

    def __init__(self) -> None:
        self._bounds: list[bytes] = []
        """The start and the end of each disjoint range, ascending."""

    def add(self, start: bytes, end: bytes) -> None:
        first, last = bisect_left(self._bounds, start), bisect_right(self._bounds, end)
        # An odd position is within an existing range, whose bound then stays.
        self._bounds[first:last] = [bound for bound, at in ((start, first), (end, last)) if at % 2 == 0]

    def update(self, other: _Ranges) -> None:
        for start, end in zip(other._bounds[::2], other._bounds[1::2], strict=True):
            self.add(start, end)

    def __contains__(self, key: bytes) -> bool:
        return bisect_right(self._bounds, key) % 2 == 1


def _check_writes(ops: Iterable[rpc_pb2.RequestOp]) -> tuple[set[bytes], _Ranges]:
    """Returns the keys that a branch puts, and those that it deletes. Raises EtcdError for an empty
    operation, or if a put overlaps another write: kvraft would apply both, but etcd rejects that."""
    puts, deleted = set[bytes](), _Ranges()

    def add(keys: set[bytes]) -> None:
        if any(key in puts or key in deleted for key in keys):
            raise EtcdError.of(ErrorKind.DUPLICATE_KEY)
        puts.update(keys)

    for op in ops:
        if op.WhichOneof("request") is None:
            raise EtcdError.of(ErrorKind.KEY_NOT_FOUND)
        if op.HasField("request_delete_range") and (
            keys := key_range(op.request_delete_range.key, op.request_delete_range.range_end)
        ):
            deleted.add(keys.start, keys.end or max(keys.start, _AFTER_ALL_KEYS))
    for op in ops:
        if op.HasField("request_txn"):
            success_puts, success_deleted = _check_writes(op.request_txn.success)
            failure_puts, failure_deleted = _check_writes(op.request_txn.failure)
            add(success_puts | failure_puts)  # only one branch runs, so they may overlap
            deleted.update(success_deleted)
            deleted.update(failure_deleted)
    for op in ops:
        if op.HasField("request_put"):
            add({op.request_put.key})
    return puts, deleted


def _check_size(request: rpc_pb2.TxnRequest | kv_pb2.TxnRequest) -> None:
    """Raises EtcdError if a transaction of either API has too many comparisons and operations, including
    nested ones."""
    compares, nested = (
        ("compare", "request_txn") if isinstance(request, rpc_pb2.TxnRequest) else ("compares", "txn")
    )
    pending, count = [request], 0
    while pending:
        part = pending.pop()
        count += len(getattr(part, compares)) + len(part.success) + len(part.failure)
        if count > TXN_OPERATIONS_MAX:
            raise EtcdError.of(ErrorKind.TOO_MANY_OPERATIONS)
        ops: Iterable[Message] = (*part.success, *part.failure)
        pending += [getattr(op, nested) for op in ops if op.HasField(nested)]


def _with_header(response: rpc_pb2.TxnResponse, header: rpc_pb2.ResponseHeader) -> rpc_pb2.TxnResponse:
    """Sets the header, and the revision in each nested response, where clients also read it."""
    response.header.CopyFrom(header)
    for op in response.responses:
        inner = getattr(op, op.WhichOneof("response") or "")
        if isinstance(inner, rpc_pb2.TxnResponse):
            _with_header(inner, rpc_pb2.ResponseHeader(revision=header.revision))
        elif not inner.HasField("header"):
            inner.header.revision = header.revision
    return response
