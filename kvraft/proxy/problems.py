"""Error mapping for every route.

`problem_of` turns any exception into what a caller may see: a reason (docs/reference/errors.md), whether a
write may have been applied, and a message without node addresses. REST, SSE and WebSocket send it as RFC 9457
JSON; `as_node` converts it for gRPC and Connect.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Mapping
from contextlib import suppress
from math import ceil

import structlog

from kvraft.api.copyable import Copyable
from kvraft.api.errors import RequestError, overloaded, without_operator_advice
from kvraft.api.reasons import Applied, Reason
from kvraft.client.errors import (
    AlreadyExists,
    Compacted,
    DeadlineExceeded,
    DeviceListStaleError,
    FailedPrecondition,
    InvalidArgument,
    KvraftError,
    LeaseExists,
    LeaseNotFound,
    NotFound,
    OutcomeUnknown,
    OutOfRange,
    PermissionDenied,
    RefusedError,
    ResourceExhausted,
    Unauthenticated,
    Unavailable,
)
from kvraft.wire.rate_limit import Pace
from kvraft.wire.status import unexpected

TYPE = "application/problem+json"
HTTP_STATUSES = {
    "INVALID_ARGUMENT": 400,
    "FAILED_PRECONDITION": 400,
    "OUT_OF_RANGE": 400,
    "UNAUTHENTICATED": 401,
    "PERMISSION_DENIED": 403,
    "NOT_FOUND": 404,
    "ALREADY_EXISTS": 409,
    "ABORTED": 409,
    "RESOURCE_EXHAUSTED": 429,
    "UNIMPLEMENTED": 501,
    "UNAVAILABLE": 503,
    "DEADLINE_EXCEEDED": 504,
}
"""By gRPC code, as Connect defines them. All others are 500."""
_STATUSES: Mapping[type[KvraftError], int] = {
    InvalidArgument: 400,
    Unauthenticated: 401,
    PermissionDenied: 403,
    NotFound: 404,
    AlreadyExists: 409,
    LeaseExists: 409,
    LeaseNotFound: 404,
    Compacted: 410,
    OutOfRange: 400,
    ResourceExhausted: 429,
    Unavailable: 503,
    DeadlineExceeded: 504,
    OutcomeUnknown: 504,
    FailedPrecondition: 409,
    RefusedError: 409,
}
_OF_REASONS = {
    "IDEMPOTENCY_KEY_REUSED": 422,
    "NO_SPACE": 507,
    "MESSAGE_TOO_LARGE": 413,
    "UNIMPLEMENTED": 501,
    "MEDIA_TOO_LARGE": 413,
    "MEDIA_LOST": 410,
    # RESOURCE_EXHAUSTED for which waiting does not help. HTTP clients and proxies retry a 429.
    "RANGE_TOO_LARGE": 400,
    **dict.fromkeys(
        (
            "ANSWER_TOO_LARGE",
            "GROUP_FULL",
            "HISTORY_FULL",
            "TOO_MANY_BLOCKED",
            "TOO_MANY_CONTACTS",
            "TOO_MANY_DEVICES",
            "TOO_MANY_GROUPS",
            "TOO_MANY_MEDIA_REFERENCES",
            "TOO_MANY_PREKEYS",
            "TOO_MANY_RIGHTS",
            "TOO_MANY_SETTINGS",
            "TOO_MANY_REACTIONS",
        ),
        409,
    ),
}
_FALLBACK_REASONS = {
    400: Reason.INVALID_ARGUMENT,
    429: Reason.OVERLOADED,
    500: Reason.INTERNAL,
    503: Reason.CONNECT_FAILED,
    504: Reason.DEADLINE_EXCEEDED,
}
"""By HTTP status, for errors whose reason is not in the table."""
_CLUSTER_FAILURES = {
    500: "the request failed with an internal error",
    501: "the cluster does not support this method",
    503: "the cluster is unavailable",
    504: "the cluster's response did not arrive",
    507: "the cluster is out of space",
}
"""By HTTP status. They replace messages that name nodes or quote transport errors."""
_NOT_APPLIED = re.compile(r"; nothing was applied| It was not applied\.")
_OUTCOMES = {"no": "nothing was applied", "unknown": "writes in flight may have been applied"}
_OVERLOADED = str(overloaded("the gateway is overloaded"))
_ENDPOINT = re.compile(r"^\w+ at .+? failed: ")
"""How the client library names the node, and a call that may be the gateway's own, such as Status."""
_DETAIL_LENGTH_MAX = 600
"""Parsers quote their input, and gRPC clients limit the size of trailers."""

_log = structlog.get_logger(__name__)
_log_pace = Pace(1)


class Problem(Copyable):
    """A request that is answered with a failure."""

    def __init__(
        self,
        status: int,
        reason: str,
        detail: str,
        *,
        applied: Applied = "no",
        headers: Mapping[str, str] | None = None,
        fields: Mapping[str, str] | None = None,
        metadata: Mapping[str, str] | None = None,
    ) -> None:
        """`fields`: what is wrong with each field of the request. `metadata`: as in google.rpc.ErrorInfo."""
        if len(detail) > _DETAIL_LENGTH_MAX:
            detail = f"{detail[:_DETAIL_LENGTH_MAX]}..."
        super().__init__(detail)
        self.status = status
        self.reason = reason
        self.applied: Applied = applied
        self.fields = dict(fields or {})
        self.metadata = dict(metadata or {})
        self.headers = {
            **({"Retry-After": "1"} if status == 503 else {}),
            **({"WWW-Authenticate": "Bearer"} if status == 401 else {}),
            **(headers or {}),
        }

    @property
    def body(self) -> bytes:
        """JSON."""
        members = {
            "type": f"urn:kvraft:error:{self.reason}",
            "title": self.reason.replace("_", " ").capitalize(),
            "status": self.status,
            "detail": str(self),
            "reason": self.reason,
            "applied": self.applied,
            **({"violations": self.fields} if self.fields else {}),
            **({"metadata": self.metadata} if self.metadata else {}),
        }
        return json.dumps(members, ensure_ascii=False).encode()


class Overloaded(Problem):
    """A refusal by admission control. The metadata has the delay too, because a WebSocket has no headers."""

    def __init__(self, retry_after_ms: int) -> None:
        super().__init__(
            429,
            Reason.OVERLOADED.name,
            _OVERLOADED,
            headers={"Retry-After": str(math.ceil(retry_after_ms / 1_000))},
            metadata={"retry_after_ms": str(retry_after_ms)},
        )
        self.retry_after_ms = retry_after_ms


def problem_of(error: Exception, *, in_flight: bool = False) -> Problem:
    """Returns the public form of an error, and logs an unexpected one.

    `in_flight`: the error ends a stream with unanswered writes, so it cannot say that nothing was applied.
    """
    if isinstance(error, Problem):
        problem = error
    elif isinstance(error, KvraftError):
        problem = _of_client_error(error)
    else:
        problem = _of_own_error(error if isinstance(error, RequestError) else unexpected(error, "gateway"))
    if in_flight and problem.applied == "no":
        detail = f"{_NOT_APPLIED.sub('', str(problem)).rstrip('.')}; {_OUTCOMES['unknown']}"
        return Problem(problem.status, problem.reason, detail, applied="unknown", fields=problem.fields)
    return problem


def as_node(error: Exception, *, in_flight: bool = False) -> RequestError:
    """Returns `problem_of(error)` as a node would report it."""
    problem = problem_of(error)
    reason = Reason.__members__.get(problem.reason) or _FALLBACK_REASONS.get(problem.status)
    if reason is None or (reason.applied, problem.applied) == ("no", "unknown"):
        reason = Reason.OUTCOME_UNKNOWN  # an attempt before the last may have been applied
    if in_flight and reason is Reason.UNIMPLEMENTED:
        reason = Reason.INVALID_ARGUMENT  # clients take UNIMPLEMENTED to mean that nothing was read
    metadata = problem.metadata
    problem = problem_of(problem, in_flight=in_flight)
    field = next(iter(problem.fields), None)
    retry_after_ms = error.retry_after_ms if isinstance(error, Overloaded | RequestError) else None
    if isinstance(error, ResourceExhausted) and error.retry_after_s:
        retry_after_ms = round(error.retry_after_s * 1_000)
    return RequestError(
        reason,
        str(problem),
        field=field,
        metadata=metadata,
        applied=problem.applied,
        retry_after_ms=retry_after_ms,
    )


def method_not_allowed(path: str, allowed: str) -> Problem:
    """Returns the error for an HTTP method that a path does not support. `allowed` lists the others."""
    detail = f"method not allowed; {path} supports {allowed}"
    return Problem(405, "METHOD_NOT_ALLOWED", detail, headers={"Allow": allowed})


def stopping() -> Problem:
    """Returns the error of a gateway that is shutting down."""
    return Problem(
        503, "SHUTTING_DOWN", "the gateway is stopping; reconnect", headers={"Connection": "close"}
    )


def _of_client_error(error: KvraftError) -> Problem:
    status = next((code for kind, code in _STATUSES.items() if isinstance(error, kind)), 500)
    status = _OF_REASONS.get(error.reason, status)
    if status in _CLUSTER_FAILURES:
        detail = f"{_CLUSTER_FAILURES[status]} [{error.reason}]; {_OUTCOMES[error.applied]}"
    else:
        detail = without_operator_advice(_ENDPOINT.sub("", str(error)))
    if error.reason in (Reason.CONNECT_FAILED.name, Reason.UNIMPLEMENTED.name):
        with suppress(RequestError):
            _log_pace.take(10)  # one line in 10 s
            _log.warning("cannot reach the cluster", error=str(error))
    headers = _retry_after(error.retry_after_s if isinstance(error, ResourceExhausted) else None)
    fields = {each.field: each.description for each in getattr(error, "violations", ())}
    metadata = _metadata_of(error)
    return Problem(
        status, error.reason, detail, applied=error.applied, headers=headers, fields=fields, metadata=metadata
    )


def _metadata_of(error: Exception) -> dict[str, str]:
    """Returns the part of a node's error metadata that callers need in order to recover."""
    if isinstance(error, Compacted):
        return {"oldest_revision": str(error.oldest_revision)}
    if isinstance(error, DeviceListStaleError):
        lists = {"missing_devices": error.missing, "extra_devices": error.extra}
        return {
            name: json.dumps(
                [{"user_id": user, "device_id": id_} for user, id_ in devices],
                ensure_ascii=False,
                separators=(",", ":"),
            )
            for name, devices in lists.items()
        }
    return {}


def _of_own_error(error: RequestError) -> Problem:
    reason = error.reason
    status = _OF_REASONS.get(reason.name) or HTTP_STATUSES.get(reason.code, 500)
    headers = _retry_after((error.retry_after_ms or 0) / 1_000)
    detail = without_operator_advice(str(error))
    return Problem(status, reason.name, detail, applied=error.applied, headers=headers)


def _retry_after(seconds: float | None) -> dict[str, str]:
    return {"Retry-After": str(ceil(seconds))} if seconds else {}
