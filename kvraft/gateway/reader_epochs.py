"""Acknowledgements, on any protocol, of a device that reads over SSE.

Such a reader does not know the epoch of its session, so the gateway substitutes it for epoch 0. Any gateway
recognizes the session by its `READER_ADDRESS`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from typing import Any

from google.protobuf.message import Message

from kvraft.api.addresses import READER_ADDRESS
from kvraft.api.reasons import Reason
from kvraft.client.errors import KvraftError, PermissionDenied
from kvraft.client.wire.status import in_doubt
from kvraft.proxy.backend import Caller
from kvraft.v1 import message_pb2, session_pb2

_ACKNOWLEDGE_ATTEMPTS = 3


async def acknowledge(
    caller: Caller, request: message_pb2.AcknowledgeMessagesRequest, left_s: Callable[[], float]
) -> Message:
    """Acknowledges with epoch 0 or, if the device has a reader's session, with its epoch. Raises
    KvraftError."""
    attempt, maybe_applied = request, False
    try:
        for _ in range(_ACKNOWLEDGE_ATTEMPTS - 1):  # the session may change between two calls
            try:
                return await caller.call(attempt, left_s())
            except KvraftError as error:
                if error.reason != Reason.SESSION_SUPERSEDED.name:
                    raise
                maybe_applied |= error.applied == "unknown"
                epoch = await _reader_epoch(caller, request, left_s)
                if epoch is None:
                    raise
                attempt = _with_epoch(request, epoch)
        return await caller.call(attempt, left_s())
    except KvraftError as final:
        raise in_doubt(final, maybe_applied=maybe_applied) from None


async def _reader_epoch(
    caller: Caller, request: message_pb2.AcknowledgeMessagesRequest, left_s: Callable[[], float]
) -> int | None:
    """Returns the epoch of the device's reader session, 0 if it has no session, and None if it has another
    kind or the caller may not look."""
    lookup = session_pb2.GetSessionRequest(user_id=request.user_id, device_id=request.device_id)
    try:
        found: Any = await caller.call(lookup, left_s())
    except PermissionDenied:
        return None
    except KvraftError as error:
        if error.reason != Reason.SESSION_NOT_FOUND.name:
            raise
        return 0
    return found.session.epoch if found.session.gateway_address == READER_ADDRESS else None


def _with_epoch(
    request: message_pb2.AcknowledgeMessagesRequest, epoch: int
) -> message_pb2.AcknowledgeMessagesRequest:
    """The cluster remembers the refusal under the request's ID, so the new request gets a derived key."""
    changed = message_pb2.AcknowledgeMessagesRequest()
    changed.CopyFrom(request)
    changed.epoch = epoch
    changed.ClearField("request_id")
    if key := request.request_id.idempotency_key:
        changed.request_id.idempotency_key = hashlib.sha256(b"%d:%s" % (epoch, key)).hexdigest().encode()
    return changed
