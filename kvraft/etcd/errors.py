"""etcd's errors. Their text must match exactly, because etcd's clients identify an error by it."""

from __future__ import annotations

from enum import Enum

import grpc

from kvraft.api.copyable import Copyable
from kvraft.api.reasons import Reason
from kvraft.client.errors import DeadlineExceeded, InternalError, InvalidArgument, KvraftError
from kvraft.proxy.problems import problem_of

_Code = grpc.StatusCode


class ErrorKind(Enum):
    """The gRPC status code and message of an etcd error."""

    EMPTY_KEY = (_Code.INVALID_ARGUMENT, "key is not provided")
    KEY_NOT_FOUND = (_Code.INVALID_ARGUMENT, "key not found")
    VALUE_PROVIDED = (_Code.INVALID_ARGUMENT, "value is provided")
    LEASE_PROVIDED = (_Code.INVALID_ARGUMENT, "lease is provided")
    INVALID_SORT_OPTION = (_Code.INVALID_ARGUMENT, "invalid sort option")
    TOO_MANY_OPERATIONS = (_Code.INVALID_ARGUMENT, "too many operations in txn request")
    DUPLICATE_KEY = (_Code.INVALID_ARGUMENT, "duplicate key given in txn request")
    TOO_LARGE = (_Code.INVALID_ARGUMENT, "request is too large")
    COMPACTED = (_Code.OUT_OF_RANGE, "mvcc: required revision has been compacted")
    FUTURE_REVISION = (_Code.OUT_OF_RANGE, "mvcc: required revision is a future revision")
    NO_SPACE = (_Code.RESOURCE_EXHAUSTED, "mvcc: database space exceeded")
    TOO_MANY_REQUESTS = (_Code.RESOURCE_EXHAUSTED, "too many requests")
    LEASE_NOT_FOUND = (_Code.NOT_FOUND, "requested lease not found")
    LEASE_EXISTS = (_Code.FAILED_PRECONDITION, "lease already exists")
    LEASE_TTL_TOO_LARGE = (_Code.OUT_OF_RANGE, "too large lease TTL")
    USER_EMPTY = (_Code.INVALID_ARGUMENT, "user name is empty")
    AUTH_FAILED = (_Code.INVALID_ARGUMENT, "authentication failed, invalid user ID or password")
    AUTH_NOT_ENABLED = (_Code.FAILED_PRECONDITION, "authentication is not enabled")
    INVALID_TOKEN = (_Code.UNAUTHENTICATED, "invalid auth token")
    PERMISSION_DENIED = (_Code.PERMISSION_DENIED, "permission denied")
    NO_LEADER = (_Code.UNAVAILABLE, "no leader")
    LEADER_CHANGED = (_Code.UNAVAILABLE, "leader changed")
    TIMEOUT = (_Code.UNAVAILABLE, "request timed out")
    CONNECTION_LOST = (_Code.UNAVAILABLE, "request timed out, possibly due to connection lost")
    """The outcome of a write is unknown."""

    @property
    def code(self) -> grpc.StatusCode:
        return self.value[0]

    @property
    def text(self) -> str:
        return f"etcdserver: {self.value[1]}"


class EtcdError(Copyable):
    """Ends a call with a gRPC status."""

    def __init__(self, code: grpc.StatusCode, text: str) -> None:
        super().__init__(code, text)
        self.code = code
        self.text = text

    @classmethod
    def of(cls, kind: ErrorKind) -> EtcdError:
        return cls(kind.code, kind.text)


_BY_REASON = {
    Reason.NO_LEADER: ErrorKind.NO_LEADER,
    Reason.NOT_APPLIED: ErrorKind.LEADER_CHANGED,
    Reason.COMPACTED: ErrorKind.COMPACTED,
    Reason.LEASE_NOT_FOUND: ErrorKind.LEASE_NOT_FOUND,
    Reason.LEASE_EXISTS: ErrorKind.LEASE_EXISTS,
    Reason.NO_SPACE: ErrorKind.NO_SPACE,
    Reason.OVERLOADED: ErrorKind.TOO_MANY_REQUESTS,
    Reason.RATE_LIMITED: ErrorKind.TOO_MANY_REQUESTS,
    Reason.RANGE_TOO_LARGE: ErrorKind.TOO_LARGE,
    Reason.MESSAGE_TOO_LARGE: ErrorKind.TOO_LARGE,
    Reason.CREDENTIALS_MISSING: ErrorKind.USER_EMPTY,
    Reason.CREDENTIALS_INVALID: ErrorKind.INVALID_TOKEN,
    Reason.FORBIDDEN: ErrorKind.PERMISSION_DENIED,
}


def etcd_error_of(error: KvraftError) -> EtcdError:
    """Converts an error to etcd's equivalent, or keeps kvraft's text if there is none."""
    reason = Reason.__members__.get(error.reason)
    # Checked first: the other errors would suggest that the write was not applied.
    if error.applied == "unknown" and not isinstance(error, InternalError):
        return EtcdError.of(ErrorKind.CONNECTION_LOST)
    if reason in _BY_REASON:
        return EtcdError.of(_BY_REASON[reason])
    if isinstance(error, DeadlineExceeded):
        return EtcdError.of(ErrorKind.TIMEOUT)
    if isinstance(error, InvalidArgument) and any(
        violation.field.endswith("value") for violation in error.violations
    ):
        return EtcdError.of(ErrorKind.TOO_LARGE)
    name = error.reason if reason is None else reason.code
    return EtcdError(_Code.__members__.get(name, _Code.UNKNOWN), str(problem_of(error)))
