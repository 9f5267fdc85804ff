"""Errors as devices see them. `kvraft.proxy.problems` decides their content, as for every route."""

from __future__ import annotations

import random

from google.rpc import status_pb2

from kvraft.api.errors import RequestError, overloaded
from kvraft.client.errors import KvraftError
from kvraft.client.wire.endpoint import failed
from kvraft.client.wire.status import CODES, error_from_status
from kvraft.proxy.problems import as_node
from kvraft.v1.device_pb2 import DeviceError
from kvraft.wire.status import DETAILS_TRAILER, code_number

_TRANSIENT_RETRY_MS = (500, 2_000)
_LATE_RETRY_MS = 1_000


def from_node(encoded_status: bytes, method: str, *, writes: bool) -> KvraftError:
    """Returns the error that a node has reported."""
    status = status_pb2.Status.FromString(encoded_status)
    error = failed(CODES[status.code], status.message, (DETAILS_TRAILER, encoded_status))
    return error_from_status(error, call=method, writes=writes, endpoint="a node")


def waited_too_long() -> RequestError:
    """Returns the refusal of a call whose turn has not come in time."""
    return overloaded("the call waited too long at the gateway", _LATE_RETRY_MS)


def device_error(error: Exception, *, is_in_doubt: bool = False) -> DeviceError:
    """`is_in_doubt`: a write may have been applied, whatever the error says."""
    public = as_node(error, in_flight=is_in_doubt)
    retry_after_ms = public.retry_after_ms or 0
    if public.reason.code == "UNAVAILABLE":  # many devices fail together, and must not return together
        retry_after_ms = random.randint(*_TRANSIENT_RETRY_MS)
    return DeviceError(
        code=code_number(public.reason),
        reason=public.reason.name,
        message=str(public),
        applied=public.applied,
        retry_after_ms=retry_after_ms,
        field=public.field,
        metadata=public.metadata,
    )
