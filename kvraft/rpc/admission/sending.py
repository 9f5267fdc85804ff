"""Writing to a stream whose reader may be slow, or gone."""

from __future__ import annotations

import asyncio

import grpc
from google.protobuf.message import Message

from kvraft.api import errors
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.admission.redaction import redact
from kvraft.rpc.core.context import Context
from kvraft.v1 import message_pb2

READER_TIMEOUT_S = 30.0
"""How long an answer waits for a caller that does not read. Streams pin pages of the state meanwhile."""


async def send(context: Context, message: Message, reader_timeout_s: float) -> None:
    """Waits until the message is taken. Raises RequestError: SLOW_READER after `reader_timeout_s`, OVERLOADED
    if there is no room to keep it until then, RIGHTS_CHANGED if the credentials have lapsed; CancelledError
    if there is nobody to answer any more."""
    call = CALL.get()
    if call.is_lapsed() and not _only_closes(message):
        raise call.lapse_error()
    if call.is_end_user:
        redact(message, context)
    answer = message.SerializeToString()
    if not call.hold(len(answer)):
        raise errors.overloaded(call.refusal())
    await send_held(context, answer, reader_timeout_s)


def _only_closes(message: Message) -> bool:
    """Returns whether a frame carries nothing but the reasons why attachments were closed."""
    return isinstance(message, message_pb2.ReceiveMessagesResponse) and all(
        event.HasField("closed") for event in message.events
    )


async def send_held(context: Context, answer: bytes, reader_timeout_s: float) -> None:
    """Sends what the call holds already, as `send` does."""
    await write(context, answer, reader_timeout_s)
    CALL.get().release(len(answer))


async def write(context: Context, answer: bytes, reader_timeout_s: float) -> None:
    """Sends what others account for, as `send` does."""
    try:
        async with asyncio.timeout(reader_timeout_s):
            await context.write(answer)
    except TimeoutError:
        # gRPC has it until the call ends, and so it counts.
        raise errors.slow_reader(reader_timeout_s) from None
    except grpc.aio.InternalError:
        # The call broke before gRPC could cancel this handler.
        raise asyncio.CancelledError from None
