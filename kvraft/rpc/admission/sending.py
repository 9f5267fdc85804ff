"""Writes to a response stream whose client may be slow or gone."""

from __future__ import annotations

import asyncio

import grpc
from google.protobuf.message import Message

from kvraft.api import errors
from kvraft.rpc.admission.calls import CALL, SMALL_RESPONSE_BYTES
from kvraft.rpc.admission.redaction import redact
from kvraft.rpc.core.context import Context
from kvraft.v1 import message_pb2

READER_TIMEOUT_S = 30.0
"""How long a response waits for a client that does not read. A stream may pin a read snapshot meanwhile."""


async def send(context: Context, message: Message | bytes, timeout_s: float | None = None) -> None:
    """Redacts, charges and sends a response. An encoded one must need no redaction. Raises RequestError:
    SLOW_READER as `write` does, OVERLOADED if the connection has too many unread bytes, or
    RIGHTS_CHANGED if the credentials have lapsed. Raises CancelledError if the call has ended."""
    call = CALL.get()
    # The reasons why attachments were closed disclose no data, so they are still sent.
    if call.is_lapsed() and not _only_closes(message):
        raise call.lapse_error()
    if call.is_end_user and not isinstance(message, bytes):
        redact(message, context)
    encoded = message if isinstance(message, bytes) else message.SerializeToString()
    if not call.hold(len(encoded)):
        raise errors.overloaded(call.refusal())
    await send_held(context, encoded, timeout_s)


def try_send(context: Context, encoded: bytes) -> bool:
    """Sends a small response without a timer, unless that needs `send`: under backpressure or on grpcio."""
    try_queue = getattr(context, "try_queue", None)
    is_plain = len(encoded) <= SMALL_RESPONSE_BYTES and not CALL.get().is_lapsed()
    return is_plain and try_queue is not None and try_queue(encoded)


def _only_closes(message: Message | bytes) -> bool:
    """Returns whether a frame carries nothing but the reasons why attachments were closed."""
    return isinstance(message, message_pb2.ReceiveMessagesResponse) and all(
        event.HasField("closed") for event in message.events
    )


async def send_held(context: Context, encoded: bytes, timeout_s: float | None = None) -> None:
    """Sends a response that `Call.hold` has charged, and then releases its bytes."""
    await write(context, encoded, timeout_s)
    CALL.get().release(len(encoded))


async def write(context: Context, encoded: bytes, timeout_s: float | None = None) -> None:
    """Sends a response without charging it. Raises CancelledError, or RequestError (SLOW_READER) after
    `timeout_s`, by default `READER_TIMEOUT_S`."""
    timeout_s = timeout_s or READER_TIMEOUT_S
    try:
        async with asyncio.timeout(timeout_s):
            await context.write(encoded)
    except TimeoutError:
        # gRPC keeps the response until the call ends, so its bytes stay charged.
        raise errors.slow_reader(timeout_s) from None
    except grpc.aio.InternalError:
        # The call broke before gRPC could cancel this handler.
        raise asyncio.CancelledError from None
