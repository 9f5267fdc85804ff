"""The results of commands. A failure that a request can cause is a result too, because an exception stops the
node."""

from __future__ import annotations

from dataclasses import dataclass, field

from google.protobuf.message import Message

from kvraft.api.reasons import Reason
from kvraft.machine.records import KvRecord
from kvraft.machine.send_result import SendResult
from kvraft.v1.user_data_pb2 import UserDataResponse


@dataclass(frozen=True, slots=True)
class PutResult:
    previous: KvRecord | None
    """The previous record, if it was requested and existed."""


PLAIN_PUT = PutResult(None)
"""The result of a put that returns no previous value."""


@dataclass(frozen=True, slots=True)
class DeleteResult:
    deleted: bool
    previous: KvRecord | None
    """The previous record, if it was requested and existed."""


@dataclass(frozen=True, slots=True)
class DeleteRangeResult:
    deleted: int
    more: bool
    """Whether keys of the range are left because of the limit."""


@dataclass(frozen=True, slots=True)
class CompareAndSetResult:
    succeeded: bool
    current: KvRecord | None
    """The key's record, if the comparison failed."""


@dataclass(frozen=True, slots=True)
class TouchResult:
    record: KvRecord | None
    """The key's record with its new deadline; None if the key does not exist."""


@dataclass(slots=True)  # a frozen one takes four times as long to create
class IncrementResult:
    value: int
    expire_ms: int
    """The counter's deadline; 0: none."""


@dataclass(frozen=True, slots=True)
class BatchWriteResult:
    existed: tuple[bool, ...]
    """For each operation, whether its key existed just before it."""


@dataclass(frozen=True, slots=True)
class GetResult:
    """The result of a read inside a transaction."""

    record: KvRecord | None
    """None if the key does not exist."""


@dataclass(frozen=True, slots=True)
class RangeResult:
    """The result of a range read inside a transaction."""

    rows: tuple[tuple[bytes, KvRecord], ...]
    """Keys and records in the requested order. With `keys_only`, the values are empty."""
    count: int
    """The number of keys, up to the limit plus 1, which shows that more remain."""


@dataclass(frozen=True, slots=True)
class TxnResult:
    succeeded: bool
    """Whether all comparisons held."""
    results: tuple[TxnOperationResult, ...]
    """One for each executed operation, in order."""


TxnOperationResult = PutResult | DeleteResult | DeleteRangeResult | GetResult | RangeResult | TxnResult


@dataclass(frozen=True, slots=True)
class ListResult:
    """The result of a list of commands."""

    answers: tuple[Answer, ...]
    """One for each, in order."""


@dataclass(frozen=True, slots=True)
class RegisterClientResult:
    client_id: int


@dataclass(frozen=True, slots=True)
class GrantLeaseResult:
    lease_id: int
    ttl_ms: int


@dataclass(frozen=True, slots=True)
class RenewLeasesResult:
    ttls_ms: tuple[int, ...]
    """The TTL of each requested lease, in order; 0 if it does not exist."""


@dataclass(frozen=True, slots=True)
class RevokeLeaseResult:
    deleted: int
    """How many keys were deleted with it."""


@dataclass(frozen=True, slots=True)
class DoneResult:
    """The result of a command that returns nothing."""


DONE = DoneResult()


class UserDataResult:  # noqa: PLW1641 - its response is mutable
    """The result of a user data command. `kind` is its name in `UserDataCommand` and `UserDataResponse`.

    The response may be given in encoded form, so that only the node that responds builds the message."""

    __slots__ = ("_response", "kind")
    __match_args__ = ("kind", "response")

    def __init__(self, kind: str, response: Message | bytes) -> None:
        self.kind, self._response = kind, response

    @property
    def response(self) -> Message:
        """The response of its RPC, without a header."""
        if isinstance(self._response, bytes):
            self._response = _RESPONSE_TYPES[self.kind].FromString(self._response)
        return self._response

    def encoded(self) -> bytes:
        """Returns the encoding of the response."""
        response = self._response
        return response if isinstance(response, bytes) else response.SerializeToString(deterministic=True)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, UserDataResult) and (self.kind, self.response) == (
            other.kind,
            other.response,
        )

    def __repr__(self) -> str:
        return f"UserDataResult({self.kind!r}, {self.response!r})"


_RESPONSE_TYPES: dict[str, type[Message]] = {
    field.name: type(getattr(UserDataResponse(), field.name))
    for field in UserDataResponse.DESCRIPTOR.fields
    if field.message_type is not None
}


@dataclass(frozen=True, slots=True)
class Failed:
    """The result of a refused command, which has changed nothing."""

    reason: Reason
    subject: int = 0
    """The number that the error message names, such as a client ID, a lease ID or a limit."""
    name: str = field(default="", compare=False)
    """The ID that the error message names, if a request has several. It is not stored for retries."""
    metadata: tuple[tuple[str, str], ...] = field(default=(), compare=False)
    """Machine-readable details. Like `name`, they are not stored for retries."""


Result = (
    PutResult
    | DeleteResult
    | DeleteRangeResult
    | CompareAndSetResult
    | TouchResult
    | IncrementResult
    | BatchWriteResult
    | TxnResult
    | ListResult
    | RegisterClientResult
    | GrantLeaseResult
    | RenewLeasesResult
    | RevokeLeaseResult
    | DoneResult
    | SendResult
    | UserDataResult
    | Failed
)


def returned_bytes(result: Result | TxnOperationResult) -> int:
    """Returns the size of the stored data in a result, which limits the responses of a list."""
    if isinstance(result, SendResult):  # the most frequent
        return len(result.packed)
    if isinstance(result, UserDataResult):
        return len(result.encoded())
    if isinstance(result, (DoneResult, IncrementResult)):
        return 0
    match result:
        case PutResult(previous=record) | DeleteResult(previous=record):
            return 0 if record is None else len(record.value)
        case CompareAndSetResult(current=record) | GetResult(record=record) | TouchResult(record=record):
            return 0 if record is None else len(record.value)
        case TxnResult(results=results):
            return sum(map(returned_bytes, results))
        case RangeResult(rows=rows):
            return sum([len(key) + len(record.value) for key, record in rows])
        case _:
            return 0


@dataclass
class Answer:
    """A command's result, and the state's revision after it. It is not frozen, because that makes
    construction four times as slow and every command needs one."""

    revision: int
    result: Result


def has_failed(answer: Answer, *reasons: Reason) -> bool:
    """Tests for refusals that are not stored, because a retry with the same ID can succeed."""
    return isinstance(answer.result, Failed) and answer.result.reason in reasons
