"""Converts the status of a failed attempt to an error, and decides whether it is certain that nothing was
applied, which makes a retry safe.

A kvraft node attaches `google.rpc.ErrorInfo` of the domain "kvraft" to each error it means, with
the reason and, for writes, whether it was applied; `RetryInfo` and `BadRequest` where they help. A
status without it comes from gRPC itself: a write is then of unknown outcome, unless the status
says that the request never left this process or never reached the service.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from copy import copy
from dataclasses import dataclass

import grpc
from google.protobuf.message import DecodeError, Message

from kvraft.api.errors import without_operator_advice
from kvraft.api.reasons import DOMAIN, LAST_TAG, UNREAD, Applied, Reason
from kvraft.client.errors import (
    EARLIER_ATTEMPT,
    Aborted,
    AlreadyExists,
    Compacted,
    DeadlineExceeded,
    DeviceListStaleError,
    FailedPrecondition,
    FieldViolation,
    InternalError,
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
from kvraft.client.wire.method import Method, ResponseT
from kvraft.v1 import message_pb2, pipeline_pb2

UNIMPLEMENTED = Reason.UNIMPLEMENTED.name
NOT_SENT = frozenset({Reason.CONNECT_FAILED.name, UNIMPLEMENTED})
"""Reasons for which no request of a stream can have reached a service."""
ANSWER_GONE = frozenset({Reason.ANSWER_ERASED.name, Reason.ANSWER_TOO_LARGE.name})
"""Reasons for which the response to a request ID is lost for good, so that a retry cannot help."""

FAILED_WRITE = "Internal error from Core"
"""gRPC's text for a stream that ended during a write. It replaces the node's status (grpc/grpc#36066)."""

# The second is what gRPC says where a proxy has lost the node behind it.
_BROKEN = (FAILED_WRITE, "Received RST_STREAM")
_HANDSHAKES = {
    "WRONG_VERSION_NUMBER": "the server does not use TLS: connect without certificates",
    "certificate has expired": "the server certificate or its CA has expired",
    "CERTIFICATE_VERIFY_FAILED": (
        "the server certificate is not trusted: this may be a node's peer port instead of its client port, "
        "or the CA file may be another cluster's"
    ),
    "is not in peer certificate": "the server certificate is for another host",
    "Unwrap failed": (
        "the server sent a TLS alert; it may require mTLS and a client certificate from its CA "
        "(--cert-file, --key-file)"
    ),
    "Socket closed": (
        "the server closed the connection; it may require TLS (tls, --ca-file) and a client certificate"
    ),
}
"""The causes of a failed connection attempt, by a part of gRPC's message."""
# gRPC says so when no connection could be made, or no address be found, to send the call over.
_CONNECT_FAILED = ("failed to connect to all addresses", "errors resolving")
# The request was refused by gRPC's own size limit, on this side or on the other, before any service
# saw it. (A response refused by size says "CLIENT: Received".)
_REQUEST_TOO_LARGE = ("CLIENT: Sent message larger than max", "SERVER: Received message larger than max")

_IN_DOUBT = {
    True: "It may have been applied: read before writing again.",
    False: "It may have been applied: it is safe to retry the same call.",
}
"""By whether a retry could do harm."""


_SAID = "nothing was applied"
"""A phrase that nodes may already have put in their message."""


@dataclass(frozen=True, slots=True)
class _Details:
    """What the server attached; all absent for a status of gRPC's own."""

    reason: str | None = None
    applied: Applied = "unknown"
    retry_after_s: float | None = None
    violations: tuple[FieldViolation, ...] = ()
    oldest_revision: int = 0
    """Of COMPACTED."""
    is_unread: bool = False
    """Whether a node refused a stream before it had read anything of it."""
    metadata: Mapping[str, str] | None = None
    """Of the ErrorInfo."""


def never_arrived(status: grpc.aio.AioRpcError, reason: str) -> bool:
    """Returns whether no service has read a stream that ended with this status and reason."""
    return reason in NOT_SENT or _details_of(status).is_unread


def last_started_tag(status: grpc.aio.AioRpcError) -> int | None:
    """Returns the tag of the last request that a failed Pipeline had started, if its status has it."""
    tag = (_details_of(status).metadata or {}).get(LAST_TAG, "")
    return int(tag) if tag.isdecimal() else None


def error_of_attempt(status: grpc.aio.AioRpcError, method: Method[ResponseT], endpoint: str) -> KvraftError:
    """Returns the error for an attempt of `method` at `endpoint` that ended with `status`."""
    return error_from_status(
        status,
        call=method.name,
        writes=method.changes_state,
        endpoint=endpoint,
        read_first=not method.is_repeatable,
    )


def error_from_status(
    status: grpc.aio.AioRpcError, *, call: str, writes: bool, endpoint: str, read_first: bool = True
) -> KvraftError:
    """Returns the error for an attempt of `call` at `endpoint` that ended with `status`. `read_first`: the
    advice where the outcome is unknown; otherwise the call can simply be made again."""
    code = status.code()
    text = status.details() or ""
    details = _details_of(status)
    if details.reason is None:
        if code is grpc.StatusCode.INTERNAL and any(sign in text for sign in _BROKEN):
            code = grpc.StatusCode.UNAVAILABLE
        details = _of_transport(code, text)
        if details.reason == Reason.CONNECT_FAILED.name:
            text = cause_of_connect_failure(text, endpoint)
    return _error(code, text, details, call=call, writes=writes, endpoint=endpoint, read_first=read_first)


def cause_of_connect_failure(text: str, endpoint: str) -> str:
    """Explains gRPC's message about a failed connection attempt."""
    for sign, meaning in _HANDSHAKES.items():
        if sign in text:
            return meaning
    # gRPC reports one error for all addresses of a name, such as ::1 for a node on 127.0.0.1.
    if "ipv6:" in text and not endpoint.startswith("["):
        return f"{text}; this can hide a TLS error at the host's IPv4 address, so try that as the endpoint"
    return text


def in_doubt(error: KvraftError, *, maybe_applied: bool) -> KvraftError:
    """Returns the error of a call that was attempted before: where an earlier attempt may have been applied,
    the failure of the last one does not make it certain that it was not."""
    if not maybe_applied or error.applied == "unknown":
        return error
    text = f"{without_outcome(str(error))} {EARLIER_ATTEMPT}"
    if isinstance(error, Unavailable | DeadlineExceeded | ResourceExhausted):
        return OutcomeUnknown(text, reason=error.reason)
    # The class stays, because the earlier attempt may be the cause: a removal makes its own retry fail.
    doubted = copy(error)
    doubted.args, doubted.applied = (text,), "unknown"
    return doubted


def is_stored(error: pipeline_pb2.PipelineError) -> bool:
    """Returns whether a command's error is the result of every attempt."""
    return error.stored


def doubt_results(response: Message) -> None:
    """Like `in_doubt`, for the errors within the response to a retry. Only BatchSendMessages has any."""
    if isinstance(response, message_pb2.BatchSendMessagesResponse):
        for result in response.results:
            if result.HasField("error"):
                result.error.message = without_outcome(result.error.message)
                result.error.metadata["applied"] = "unknown"


def without_outcome(message: str) -> str:
    """Removes the claim that nothing was applied."""
    return message.replace(f"; {_SAID}", "").replace(" It was not applied.", "")


def error_of_batch(
    error: pipeline_pb2.PipelineError, *, call: str, writes: bool, endpoint: str
) -> KvraftError:
    """Returns the error for `call`, one of a batch that failed, or the one that failed alone in its batch."""
    field = (error.field.partition("].")[2] or error.field).removeprefix("user_data.")
    field = "key" if field.startswith("reads.keys[") else field.removeprefix(f"{_snake(call)}.")
    # Paths are relative to the caller's own request, not to the batch.
    problem = error.message.removeprefix(error.field).lstrip() if error.field else error.message
    text = f"{field} {problem}" if field else problem
    details = _Details(
        reason=error.reason,
        applied="unknown" if error.maybe_applied else "no",
        retry_after_s=error.retry_after_ms / 1000 if error.retry_after_ms else None,
        violations=(FieldViolation(field, problem),) if field else (),
        metadata=error.metadata,
    )
    return _error(
        CODES.get(error.code, grpc.StatusCode.UNKNOWN),
        text,
        details,
        call=call,
        writes=writes,
        endpoint=endpoint,
    )


def _error(
    code: grpc.StatusCode,
    text: str,
    details: _Details,
    *,
    call: str,
    writes: bool,
    endpoint: str,
    read_first: bool = True,
) -> KvraftError:
    reason = details.reason or code.name
    applied: Applied = details.applied if writes else "no"

    outcome = ""
    if applied == "unknown" and "may have been applied" in text:
        outcome = "" if read_first else " It is safe to retry the same call."
    elif writes and not (applied == "no" and _SAID in text):
        outcome = " It was not applied." if applied == "no" else f" {_IN_DOUBT[read_first]}"
    known = Reason.__members__.get(reason)
    message = f"{call} at {endpoint} failed: {text.rstrip('.') or code.name} [{reason}].{outcome}"
    if known is not None and known.applied == "no" and known.advice and known.advice not in text:
        # A node includes advice for operators itself, unless the caller is an end user.
        message += without_operator_advice(f" {known.advice[0].upper()}{known.advice[1:]}.")

    if applied == "unknown" and known is not None and known.applied == "no":
        return OutcomeUnknown(message, reason=reason)  # a refusal that ended a stream with writes in flight
    if code is grpc.StatusCode.INVALID_ARGUMENT:
        return InvalidArgument(
            _with_violations(message, details.violations), reason=reason, violations=details.violations
        )
    match known:  # those with a class of their own; of all others the code decides
        case Reason.LEASE_NOT_FOUND:
            return LeaseNotFound(message)
        case Reason.LEASE_EXISTS:
            return LeaseExists(message)
        case Reason.COMPACTED:
            return Compacted(message, oldest_revision=details.oldest_revision)
        case Reason.DEVICE_LIST_STALE:
            missing, extra = (_devices(details, name) for name in ("missing_devices", "extra_devices"))
            return DeviceListStaleError(message, missing=missing, extra=extra)
        case Reason.ANSWER_ERASED:
            return OutcomeUnknown(message, reason=reason)
    if code in _REFUSALS and applied == "no" and details.reason is not None:
        return _REFUSALS[code](message, reason=reason)
    if code in _OUTCOME_CODES:
        if applied == "unknown":
            return OutcomeUnknown(message, reason=reason)
        if code is grpc.StatusCode.RESOURCE_EXHAUSTED:
            return ResourceExhausted(message, reason=reason, retry_after_s=details.retry_after_s)
        if code is grpc.StatusCode.DEADLINE_EXCEEDED:
            return DeadlineExceeded(message, reason=reason)
        return Unavailable(message, reason=reason)
    return InternalError(message, reason=reason, applied=applied)


_REFUSALS: dict[grpc.StatusCode, type[RefusedError]] = {
    grpc.StatusCode.NOT_FOUND: NotFound,
    grpc.StatusCode.ALREADY_EXISTS: AlreadyExists,
    grpc.StatusCode.FAILED_PRECONDITION: FailedPrecondition,
    grpc.StatusCode.PERMISSION_DENIED: PermissionDenied,
    grpc.StatusCode.ABORTED: Aborted,
    grpc.StatusCode.OUT_OF_RANGE: OutOfRange,
    grpc.StatusCode.UNAUTHENTICATED: Unauthenticated,
}
CODES: dict[int, grpc.StatusCode] = {code.value[0]: code for code in grpc.StatusCode}

_OUTCOME_CODES = frozenset(
    {
        grpc.StatusCode.UNAVAILABLE,
        grpc.StatusCode.CANCELLED,
        grpc.StatusCode.DEADLINE_EXCEEDED,
        grpc.StatusCode.RESOURCE_EXHAUSTED,
        grpc.StatusCode.UNIMPLEMENTED,
    }
)
"""Codes after which `applied` alone decides between OutcomeUnknown and the class of the code."""


def _devices(details: _Details, name: str) -> list[tuple[str, str]]:
    """Parses a JSON list of devices in the error's metadata; empty if it is absent or malformed."""
    try:
        return [(each["user_id"], each["device_id"]) for each in json.loads((details.metadata or {})[name])]
    except (KeyError, TypeError, ValueError):
        return []


def _with_violations(message: str, violations: tuple[FieldViolation, ...]) -> str:
    more = [violation for violation in violations if violation.description not in message]
    return "\n".join([message, *(f"  {violation.field}: {violation.description}" for violation in more)])


def _of_transport(code: grpc.StatusCode, text: str) -> _Details:
    if code is grpc.StatusCode.UNAVAILABLE:
        if text.startswith(_CONNECT_FAILED):
            return _Details(reason=Reason.CONNECT_FAILED.name, applied="no")
        return _Details(reason=Reason.CONNECTION_LOST.name)
    if code is grpc.StatusCode.RESOURCE_EXHAUSTED and text.startswith(_REQUEST_TOO_LARGE):
        return _Details(reason=Reason.MESSAGE_TOO_LARGE.name, applied="no")
    if code is grpc.StatusCode.UNIMPLEMENTED:
        return _Details(reason=UNIMPLEMENTED, applied="no")
    if code is grpc.StatusCode.INVALID_ARGUMENT:
        return _Details(applied="no")
    return _Details()


def _details_of(status: grpc.aio.AioRpcError) -> _Details:
    # Most programs that end soon never need them.
    from google.rpc import error_details_pb2
    from grpc_status import rpc_status

    try:
        rich = rpc_status.from_call(status)
    except (ValueError, DecodeError):
        # The details contradict the status, or are not what they should be: believe neither.
        return _Details()
    if rich is None:
        return _Details()

    reason: str | None = None
    applied: Applied = "unknown"
    retry_after_s: float | None = None
    violations: tuple[FieldViolation, ...] = ()
    oldest_revision = 0
    is_unread = False
    metadata: Mapping[str, str] | None = None
    for packed in rich.details:
        info = error_details_pb2.ErrorInfo()
        retry = error_details_pb2.RetryInfo()
        bad = error_details_pb2.BadRequest()
        try:
            if packed.Unpack(info) and info.domain == DOMAIN:
                reason = info.reason
                applied = "no" if info.metadata.get("applied") == "no" else "unknown"
                oldest = info.metadata.get("oldest_revision", "")
                oldest_revision = int(oldest) if oldest.isdecimal() else 0
                is_unread = UNREAD in info.metadata
                metadata = info.metadata
            elif packed.Unpack(retry):
                retry_after_s = retry.retry_delay.ToNanoseconds() / 1e9
            elif packed.Unpack(bad):
                violations = tuple(FieldViolation(v.field, v.description) for v in bad.field_violations)
        except DecodeError:
            return _Details()
    if reason is None:
        return _Details()
    return _Details(reason, applied, retry_after_s, violations, oldest_revision, is_unread, metadata)


def _snake(name: str) -> str:
    """compare_and_set of CompareAndSet."""
    return "".join(f"_{letter.lower()}" if letter.isupper() else letter for letter in name).lstrip("_")
