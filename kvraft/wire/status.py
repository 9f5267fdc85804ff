"""From a failed request to a gRPC status.

Each of the node's own errors carries `google.rpc.ErrorInfo` with the reason and whether the request was
applied, so that a client need not parse text. An unexpected exception is logged here and returned as
INTERNAL. Its text may hold keys or values, so neither the client nor the log sees it.
"""

from __future__ import annotations

import traceback
from functools import lru_cache
from typing import cast

import grpc
import structlog
from google.protobuf import any_pb2, duration_pb2
from google.protobuf.message import Message
from google.rpc import error_details_pb2, status_pb2
from grpc_status import rpc_status

from kvraft.api.errors import RequestError
from kvraft.api.reasons import DOMAIN, Applied, Reason
from kvraft.v1.message_pb2 import SendError
from kvraft.v1.pipeline_pb2 import PipelineError

DETAILS_TRAILER = "grpc-status-details-bin"
"""Holds the whole status, a `google.rpc.Status`."""
_MESSAGE_BYTES_MAX, _FIELD_BYTES_MAX = 1_024, 256
"""Clients accept trailers of 8 KiB, which hold the message three times, in encodings that enlarge it."""

_log = structlog.get_logger(__name__)


def code_number(reason: Reason) -> int:
    """Returns the number of a reason's gRPC code."""
    return int(grpc.StatusCode[reason.code].value[0])


def fill_error(message: PipelineError | SendError, error: RequestError) -> None:
    """Reports an error within a response, with the details that its status would have."""
    message.code, message.reason, message.message = code_number(error.reason), error.reason.name, str(error)
    message.metadata.clear()
    message.metadata.update(error.metadata)
    if isinstance(message, PipelineError):
        message.maybe_applied = error.applied == "unknown"
        message.retry_after_ms = error.retry_after_ms or 0
        message.field = error.field or ""
    elif error.applied == "unknown":
        message.metadata["applied"] = "unknown"


def unexpected(error: Exception, operation: str) -> RequestError:
    """Logs a bug that an operation met, and returns what its caller may know of it."""
    frames = [f"{f.filename}:{f.lineno} {f.name}" for f in traceback.extract_tb(error.__traceback__)]
    _log.error("request failed unexpectedly", method=operation, error=type(error).__name__, frames=frames)
    return RequestError.of(Reason.INTERNAL, "unexpected error; see the server log for details")


def from_status(encoded: bytes) -> RequestError:
    """Returns the error for which `to_status` made this value of `DETAILS_TRAILER`."""
    status = status_pb2.Status.FromString(encoded)
    info, retry = error_details_pb2.ErrorInfo(), error_details_pb2.RetryInfo()
    bad_request = error_details_pb2.BadRequest()
    for box in status.details:
        _ = box.Unpack(info) or box.Unpack(retry) or box.Unpack(bad_request)
    metadata = dict(info.metadata)
    is_unapplied = metadata.pop("applied", "") == "no"
    return RequestError(
        Reason.__members__.get(info.reason, Reason.INTERNAL),
        status.message,
        field=next((violation.field for violation in bad_request.field_violations), None),
        metadata=metadata,
        applied="no" if is_unapplied else "unknown",
        retry_after_ms=retry.retry_delay.ToMilliseconds(),
    )


def _shortened(text: str, bytes_max: int) -> str:
    """Cuts out the middle of a long text. A message begins with the cause, and ends with the outcome."""
    if len(encoded := text.encode()) <= bytes_max:
        return text
    return (encoded[: bytes_max // 2] + b"..." + encoded[-bytes_max // 2 :]).decode(errors="ignore")


def _status_of(error: RequestError) -> status_pb2.Status:
    message = _shortened(str(error), _MESSAGE_BYTES_MAX)
    details: list[Message] = [
        error_details_pb2.ErrorInfo(
            reason=error.reason.name, domain=DOMAIN, metadata={**error.metadata, "applied": error.applied}
        )
    ]
    if error.retry_after_ms:
        delay = duration_pb2.Duration()
        delay.FromMilliseconds(error.retry_after_ms)
        details.append(error_details_pb2.RetryInfo(retry_delay=delay))
    if error.field is not None:
        field = _shortened(error.field, _FIELD_BYTES_MAX)
        violation = error_details_pb2.BadRequest.FieldViolation(field=field, description=message)
        details.append(error_details_pb2.BadRequest(field_violations=[violation]))
    packed = [any_pb2.Any() for _ in details]
    for box, detail in zip(packed, details, strict=True):
        box.Pack(detail)
    return status_pb2.Status(code=code_number(error.reason), message=message, details=packed)


def encode_status(error: RequestError) -> bytes:
    """Returns the value of `DETAILS_TRAILER` for a failed request."""
    return cast(bytes, dict(to_status(error).trailing_metadata)[DETAILS_TRAILER])


def to_status(error: RequestError) -> grpc.Status:
    """Returns the gRPC status of a failed request, with its details."""
    if error.reason is Reason.OVERLOADED and not error.metadata and error.field is None:
        return _overloaded(str(error), error.applied, error.retry_after_ms)
    return _to_status(error)


@lru_cache(maxsize=128)  # building a status costs as much as serving a small write
def _overloaded(message: str, applied: Applied, retry_after_ms: int | None) -> grpc.Status:
    return _to_status(
        RequestError(Reason.OVERLOADED, message, applied=applied, retry_after_ms=retry_after_ms)
    )


def _to_status(error: RequestError) -> grpc.Status:
    status = rpc_status.to_status(_status_of(error))
    if error.retry_after_ms:
        # gRPC's own retries do not read RetryInfo, but this.
        pause = ("grpc-retry-pushback-ms", str(error.retry_after_ms))
        status = status._replace(trailing_metadata=(*status.trailing_metadata, pause))
    return cast(grpc.Status, status)
