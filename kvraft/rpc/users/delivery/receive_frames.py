"""Encodes the events of a delivery stream as the responses of ReceiveMessages."""

from __future__ import annotations

from kvraft.api.protowire import Writer
from kvraft.machine import fields
from kvraft.node.deliveries.delivery_stream import DeliveryStream
from kvraft.node.deliveries.events import (
    AckConfirmed,
    Attached,
    Closed,
    CommandRefused,
    Delivered,
    QueueEmpty,
    StreamEvent,
)
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.v1 import message_pb2
from kvraft.wire.status import code_number

RESPONSE_BYTES_MAX = 64 << 10
"""A response ends when it reaches this size, so its last event may exceed it."""
_EVENT_BYTES = 32


def next_response(
    stream: DeliveryStream, headers: ResponseHeaders
) -> message_pb2.ReceiveMessagesResponse | None:
    """Takes the events for one response; None if there are none. Raises StorageError."""
    writer, event_writer, size_bytes = Writer(), Writer(), 0
    while size_bytes < RESPONSE_BYTES_MAX and (event := stream.take()) is not None:
        _write_event(event_writer, event, headers)
        writer.data(fields.ReceiveMessagesResponse_events, event_writer.take())
        size_bytes += event.size_bytes if isinstance(event, Delivered) else _EVENT_BYTES
    encoded = writer.take()
    return message_pb2.ReceiveMessagesResponse.FromString(encoded) if encoded else None


def _write_event(writer: Writer, event: StreamEvent, headers: ResponseHeaders) -> None:
    """Writes the fields of a ReceiveEvent. The two kinds that occur once per message are encoded directly."""
    if isinstance(event, Delivered):
        writer.integer(fields.ReceiveEvent_attachment_id, event.attachment_id)
        writer.data(fields.ReceiveEvent_delivery, event.encoded)
    elif isinstance(event, AckConfirmed):
        writer.integer(fields.ReceiveEvent_attachment_id, event.attachment_id)
        start = writer.begin(fields.ReceiveEvent_ack_confirmed)
        writer.integer(fields.ReceiveEvent_AckConfirmed_ack_floor, event.ack_floor)
        for seq in event.seqs:
            writer.integer(fields.ReceiveEvent_AckConfirmed_seqs, seq)
        writer.end(start)
    else:
        message = _event(event)
        if isinstance(event, Closed):
            message.closed.leader_address = headers.client_address(event.leader_id)
        writer.fields(message.SerializeToString())


def _event(event: Attached | QueueEmpty | CommandRefused | Closed) -> message_pb2.ReceiveEvent:
    message = message_pb2.ReceiveEvent(attachment_id=event.attachment_id)
    match event:
        case Attached():
            message.attached.ack_floor = event.ack_floor
            message.attached.next_seq = event.next_seq
            message.attached.device_revision = event.device_revision
            message.attached.skipped_through_seq = event.skipped_through_seq
        case QueueEmpty():
            message.queue_empty.SetInParent()
        case CommandRefused():
            message.command_refused.code = code_number(event.error.reason)
            message.command_refused.reason = event.error.reason.name
            message.command_refused.message = str(event.error)
        case Closed():
            message.closed.code = 0 if event.reason is None else code_number(event.reason)
            message.closed.reason = "" if event.reason is None else event.reason.name
            message.closed.message = event.message
            message.closed.leader_id = event.leader_id
    return message
