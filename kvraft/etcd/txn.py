"""Txn: from etcd's transactions to those of kvraft, and back."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence

from kvraft.api.limits import TXN_OPERATIONS_MAX
from kvraft.client.errors import Compacted
from kvraft.etcd import operations, ranges
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.compares import ReadSet, compare
from kvraft.etcd.errors import EtcdError, Refusal
from kvraft.etcd.v3 import rpc_pb2
from kvraft.etcd.values import header, key_range
from kvraft.v1 import kv_pb2

_Answer = Callable[[kv_pb2.TxnResponse], rpc_pb2.TxnResponse]
_Parts = Sequence[operations.Part]
_Translate = Callable[[EtcdCall, Iterable[rpc_pb2.RequestOp], ReadSet], Awaitable[_Parts]]
_AS_THINGS_ARE = (Refusal.KEY_NOT_FOUND.text, Refusal.FUTURE_REVISION.text)
"""What is wrong with an operation only where it is done."""


async def txn(call: EtcdCall, request: rpc_pb2.TxnRequest) -> rpc_pb2.TxnResponse:
    """Answers Txn. Raises KvraftError, EtcdError."""
    _written(request.success)
    _written(request.failure)
    if not request.compare and [each.WhichOneof("request") for each in request.success] == ["request_range"]:
        read = await ranges.read(call, request.success[0].request_range)
        answers = [rpc_pb2.ResponseOp(response_range=read)]
        return rpc_pb2.TxnResponse(header=read.header, succeeded=True, responses=answers)
    while True:
        seen = ReadSet(call)
        question, answer = await _translated(call, request, seen, _branch)
        if _size(question) + len(seen.compares) > TXN_OPERATIONS_MAX:
            raise EtcdError.of(Refusal.TOO_MANY_OPERATIONS)
        if not seen.compares:
            told = await call.ask(question, kv_pb2.TxnResponse)
            return _headed(answer(told), header(told.header))
        outer = kv_pb2.TxnRequest(compares=seen.compares, success=[kv_pb2.TxnOperation(txn=question)])
        told = await call.ask(outer, kv_pb2.TxnResponse)
        if told.succeeded:
            return _headed(answer(told.results[0].txn), header(told.header))


async def _parts(call: EtcdCall, done: Iterable[rpc_pb2.RequestOp], seen: ReadSet) -> _Parts:
    """Returns the operations of a branch. Raises KvraftError, EtcdError."""
    return [await _part(call, each, seen) for each in done]


async def _branch(call: EtcdCall, done: Iterable[rpc_pb2.RequestOp], seen: ReadSet) -> _Parts:
    """Returns the operations of a branch of the outermost transaction. If one cannot be done as things are,
    nothing is done instead of all of them, and the answer is why: should it be this branch. Raises
    KvraftError, EtcdError."""
    try:
        return await _parts(call, done, seen)
    except (Compacted, EtcdError) as error:
        if isinstance(error, EtcdError) and error.text not in _AS_THINGS_ARE:
            raise
        why = error

    def refuse(_: operations.Results) -> rpc_pb2.ResponseOp:
        raise why

    return [operations.Part([], refuse)]


async def _translated(
    call: EtcdCall, request: rpc_pb2.TxnRequest, seen: ReadSet, parts: _Translate = _parts
) -> tuple[kv_pb2.TxnRequest, _Answer]:
    """Returns the request, and a function that converts its response. Raises KvraftError, EtcdError."""
    compares = [await compare(each, seen) for each in request.compare]
    success = await parts(call, request.success, seen)
    failure = await parts(call, request.failure, seen)
    question = kv_pb2.TxnRequest(
        compares=[each for each in compares if each is not None],
        success=[each for part in success for each in part.operations],
        failure=[each for part in failure for each in part.operations],
    )

    def answer(told: kv_pb2.TxnResponse) -> rpc_pb2.TxnResponse:
        results = iter(told.results)
        answers = [part.answer(results) for part in (success if told.succeeded else failure)]
        return rpc_pb2.TxnResponse(succeeded=told.succeeded, responses=answers)

    return question, answer


async def _part(call: EtcdCall, operation: rpc_pb2.RequestOp, seen: ReadSet) -> operations.Part:
    match operation.WhichOneof("request"):
        case "request_range":
            return await operations.read(call, operation.request_range)
        case "request_put":
            return await operations.put(operation.request_put, seen)
        case "request_delete_range":
            return operations.delete(operation.request_delete_range)
        case "request_txn":
            question, answer = await _translated(call, operation.request_txn, seen)
            return operations.Part(
                [kv_pb2.TxnOperation(txn=question)],
                lambda results: rpc_pb2.ResponseOp(response_txn=answer(next(results).txn)),
            )
        case other:
            raise AssertionError(other)


def _written(done: Iterable[rpc_pb2.RequestOp]) -> tuple[set[bytes], list[rpc_pb2.DeleteRangeRequest]]:
    """Returns the keys that operations put, and what they delete. Raises EtcdError where that is the same key
    twice: kvraft would do both, but etcd does not take it; and where an operation is none."""
    puts: set[bytes] = set()
    deletions = [each.request_delete_range for each in done if each.HasField("request_delete_range")]

    def add(keys: set[bytes]) -> None:
        if keys & puts or any(_deletes(each, key) for each in deletions for key in keys):
            raise EtcdError.of(Refusal.DUPLICATE_KEY)
        puts.update(keys)

    for each in done:
        if each.WhichOneof("request") is None:
            raise EtcdError.of(Refusal.KEY_NOT_FOUND)
        if each.HasField("request_txn"):
            branches = (_written(each.request_txn.success), _written(each.request_txn.failure))
            add(branches[0][0] | branches[1][0])
            deletions += [deletion for _, deleted in branches for deletion in deleted]
    for each in done:
        if each.HasField("request_put"):
            add({each.request_put.key})
    return puts, deletions


def _deletes(deletion: rpc_pb2.DeleteRangeRequest, key: bytes) -> bool:
    keys = key_range(deletion.key, deletion.range_end)
    return keys is not None and keys.start <= key and (not keys.end or key < keys.end)


def _size(question: kv_pb2.TxnRequest) -> int:
    """Returns how many comparisons and operations kvraft counts."""
    done = (*question.success, *question.failure)
    inner = sum(_size(each.txn) for each in done if each.HasField("txn"))
    return len(question.compares) + len(done) + inner


def _headed(response: rpc_pb2.TxnResponse, header: rpc_pb2.ResponseHeader) -> rpc_pb2.TxnResponse:
    """Returns a response with its header. Clients look for the revision in its answers too."""
    response.header.CopyFrom(header)
    for each in response.responses:
        answer = getattr(each, each.WhichOneof("response") or "")
        if isinstance(answer, rpc_pb2.TxnResponse):
            _headed(answer, rpc_pb2.ResponseHeader(revision=header.revision))
        elif not answer.HasField("header"):
            answer.header.revision = header.revision
    return response
