"""The stored form of responses, which are kept for retries. A disk format: every node must write the same
bytes.

Consecutive plain puts, the most common list, are run-length encoded (`StoredAnswer.repeated`).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import assert_never

from kvraft.api.protowire import Writer
from kvraft.api.reasons import stored_reason
from kvraft.internal.v1.command_pb2 import StoredAnswer
from kvraft.machine import fields
from kvraft.machine.records import KvRecord
from kvraft.machine.results import (
    Answer,
    BatchWriteResult,
    CompareAndSetResult,
    DeleteRangeResult,
    DeleteResult,
    DoneResult,
    Failed,
    GetResult,
    GrantLeaseResult,
    IncrementResult,
    ListResult,
    PutResult,
    RangeResult,
    RegisterClientResult,
    RenewLeasesResult,
    Result,
    RevokeLeaseResult,
    TouchResult,
    TxnOperationResult,
    TxnResult,
    UserDataResult,
)
from kvraft.machine.send_result import SendResult
from kvraft.v1 import user_data_pb2

_WithRecord = StoredAnswer.Put | StoredAnswer.Delete | StoredAnswer.Compared | StoredAnswer.Get
_RESPONSES = {field.name: field.number for field in user_data_pb2.UserDataResponse.DESCRIPTOR.fields}
UNSTORED = "set_reaction"
"""The command whose response is stored empty. The values of reactions must end with their message."""
OF_OWNER = StoredAnswer(is_of_owner=True).SerializeToString()
"""Appended to a response that may hold an owner's keys. It then counts as user data."""


def encode_answer(answer: Answer) -> bytes:
    """Encodes a response deterministically, because the row is part of the state digest."""
    result = answer.result
    if isinstance(result, (SendResult, UserDataResult)):
        return _encode_user_data(answer.revision, result)
    stored = StoredAnswer()
    _fill(stored, answer)
    return stored.SerializeToString(deterministic=True)


def _encode_user_data(revision: int, result: SendResult | UserDataResult) -> bytes:
    """Encodes the response to an end user's write without building a `StoredAnswer`."""
    writer = Writer()
    writer.integer(fields.StoredAnswer_revision, revision)
    if isinstance(result, SendResult):
        writer.data(fields.StoredAnswer_send, result.packed)
    else:
        response = b"" if result.kind == UNSTORED else result.encoded()
        start = writer.begin(fields.StoredAnswer_user_data)
        writer.header(_RESPONSES[result.kind], len(response))
        writer.fields(response)
        writer.end(start)
    return writer.take()


def decode_answer(data: bytes) -> Answer:
    """Reverses `encode_answer`. A `Failed` has lost its `name` and `metadata`."""
    return _answer(StoredAnswer.FromString(data))


def user_data_revision(data: bytes, before: int) -> int | None:
    """Returns the revision of a stored response if it has user data from before the revision `before`, which
    may name an erased user, and otherwise None. A list has the revision of its last command."""
    stored = StoredAnswer.FromString(data)
    responses = stored.list.answers if stored.HasField("list") else (stored,)
    has_user_data = any(
        (stored.is_of_owner or each.WhichOneof("result") in ("send", "user_data")) and each.revision < before
        for each in responses
    )
    return stored.revision if has_user_data else None


def _fill(stored: StoredAnswer, answer: Answer) -> None:
    stored.revision = answer.revision
    match answer.result:
        case PutResult(previous=previous):
            stored.put.SetInParent()
            _fill_record(stored.put, previous)
        case IncrementResult(value=value, expire_ms=expire_ms):
            increment = stored.increment
            increment.value, increment.expire_ms = value, expire_ms
        case TouchResult(record=record):
            stored.touch.SetInParent()
            _fill_record(stored.touch, record)
        case SendResult(packed=packed):
            stored.send = packed
        case UserDataResult(kind=kind, response=response):
            getattr(stored.user_data, kind).CopyFrom(type(response)() if kind == UNSTORED else response)
        case DeleteResult(deleted=deleted, previous=previous):
            stored.delete.deleted = deleted
            _fill_record(stored.delete, previous)
        case DeleteRangeResult(deleted=count, more=more):
            stored.delete_range.deleted = count
            stored.delete_range.more = more
        case CompareAndSetResult(succeeded=succeeded, current=current):
            stored.compare_and_set.succeeded = succeeded
            _fill_record(stored.compare_and_set, current)
        case BatchWriteResult(existed=existed):
            stored.batch_write.existed.extend(existed)
        case TxnResult() as txn:
            _fill_txn(stored.txn, txn)
        case ListResult(answers=answers):
            _fill_list(stored.list, answers)
        case RegisterClientResult(client_id=client_id):
            stored.register_client.client_id = client_id
        case GrantLeaseResult(lease_id=lease_id, ttl_ms=ttl_ms):
            stored.grant_lease.lease_id = lease_id
            stored.grant_lease.ttl_ms = ttl_ms
        case RevokeLeaseResult(deleted=count):
            stored.revoke_lease.deleted = count
        case DoneResult() | RenewLeasesResult():
            stored.done.SetInParent()  # renewals have no request ID, and are safe to repeat
        case Failed(reason=reason, subject=subject):
            assert reason.number, f"no command is refused for {reason.name}"
            stored.failed.reason = reason.number
            stored.failed.subject = subject
        case _:
            assert_never(answer.result)


def _fill_list(stored: StoredAnswer.List, answers: Sequence[Answer]) -> None:
    """Stores a run of plain puts with consecutive revisions as one item with a repeat count."""
    stored.SetInParent()
    add = stored.answers.add
    run: StoredAnswer | None = None
    first = last = 0  # the revisions of the run
    for answer in answers:
        result, revision = answer.result, answer.revision
        is_plain = isinstance(result, PutResult) and result.previous is None
        if is_plain and run is not None and revision == last + 1:
            run.repeated, last = revision - first, revision
        elif isinstance(result, SendResult):
            added = add()
            added.revision, added.send = revision, result.packed
            run = None
        else:
            added = add()
            _fill(added, answer)
            run, first, last = added if is_plain else None, revision, revision


def _fill_txn(stored: StoredAnswer.Txn, txn: TxnResult) -> None:
    stored.succeeded = txn.succeeded
    for result in txn.results:
        added = stored.results.add()
        match result:
            case GetResult(record=record):
                added.get.SetInParent()
                _fill_record(added.get, record)
            case RangeResult(rows=rows, count=count):
                added.range.count = count
                add_row = added.range.rows.add
                for key, record in rows:
                    _fill_record(add_row(key=key), record)
            case _:
                # Operations share the transaction's revision, so theirs is not stored.
                _fill(added, Answer(0, result))


def _fill_record(stored: _WithRecord | StoredAnswer.Row, record: KvRecord | None) -> None:
    if record is not None:
        into = stored.record
        into.value, into.create_revision, into.mod_revision, into.version, into.lease_id, into.expire_ms = (
            record
        )


def _answer(stored: StoredAnswer) -> Answer:
    return Answer(stored.revision, _result(stored))


def _result(stored: StoredAnswer) -> Result:
    match stored.WhichOneof("result"):
        case "put":
            return PutResult(_record(stored.put))
        case "delete":
            return DeleteResult(stored.delete.deleted, _record(stored.delete))
        case "delete_range":
            return DeleteRangeResult(stored.delete_range.deleted, stored.delete_range.more)
        case "compare_and_set":
            return CompareAndSetResult(stored.compare_and_set.succeeded, _record(stored.compare_and_set))
        case "touch":
            return TouchResult(_record(stored.touch))
        case "increment":
            return IncrementResult(stored.increment.value, stored.increment.expire_ms)
        case "batch_write":
            return BatchWriteResult(tuple(stored.batch_write.existed))
        case "txn":
            return TxnResult(stored.txn.succeeded, tuple(map(_operation_result, stored.txn.results)))
        case "list":
            return ListResult(tuple(_answers(stored.list.answers)))
        case "register_client":
            return RegisterClientResult(stored.register_client.client_id)
        case "grant_lease":
            return GrantLeaseResult(stored.grant_lease.lease_id, stored.grant_lease.ttl_ms)
        case "revoke_lease":
            return RevokeLeaseResult(stored.revoke_lease.deleted)
        case "done":
            return DoneResult()
        case "send":
            return SendResult(stored.send)
        case "user_data":
            name = stored.user_data.WhichOneof("response")
            assert name is not None, "an answer without a response was stored"
            return UserDataResult(name, getattr(stored.user_data, name))
        case "failed":
            return Failed(stored_reason(stored.failed.reason), stored.failed.subject)
        case unknown:
            raise AssertionError(f"an answer of kind {unknown} was stored")


def _operation_result(stored: StoredAnswer) -> TxnOperationResult:
    """Like `_result`, including the reads that only a transaction can contain."""
    match stored.WhichOneof("result"):
        case "get":
            return GetResult(_record(stored.get))
        case "range":
            rows = tuple([(row.key, _kv_record(row.record)) for row in stored.range.rows])
            return RangeResult(rows, stored.range.count)
        case _:
            result = _result(stored)
            assert isinstance(result, PutResult | DeleteResult | DeleteRangeResult | TxnResult), result
            return result


def _answers(stored: Sequence[StoredAnswer]) -> Iterator[Answer]:
    """Yields the responses of a list, expanding the runs of `_fill_list`."""
    for each in stored:
        answer = _answer(each)
        yield answer
        for further in range(1, each.repeated + 1):
            yield Answer(answer.revision + further, answer.result)


def _record(stored: _WithRecord) -> KvRecord | None:
    return _kv_record(stored.record) if stored.HasField("record") else None


def _kv_record(record: StoredAnswer.Record) -> KvRecord:
    return KvRecord(
        record.value,
        record.create_revision,
        record.mod_revision,
        record.version,
        record.lease_id,
        record.expire_ms,
    )
