"""Encodes and buffers the events of one Multiplex stream. Those that occur for every message are written
without protobuf objects."""

from __future__ import annotations

import asyncio
from collections import deque

from kvraft.api.protowire import Writer
from kvraft.machine import fields
from kvraft.v1.gateway_pb2 import MultiplexResponse

RESPONSE_BYTES = 256 << 10
"""A response ends when it has this size. Its last event may exceed it."""
BUFFERED_BYTES_MAX = 1 << 20
"""Above this size, the stream reads no commands and takes no deliveries."""

Event = MultiplexResponse.Event
_CLOCK_MS = MultiplexResponse.CLOCK_MS_FIELD_NUMBER


class Output:
    """The encoded events of one stream that have not been sent."""

    __slots__ = ("_events", "_is_discarding", "_sent", "_writer", "is_due", "size_bytes")

    def __init__(self) -> None:
        self._events: deque[bytes] = deque()
        self._writer = Writer()
        self._sent = asyncio.Event()
        self._is_discarding = False
        self.size_bytes = 0
        self.is_due = asyncio.Event()
        """Wakes the task that sends."""

    @property
    def is_full(self) -> bool:
        return self.size_bytes >= BUFFERED_BYTES_MAX

    def event(self, event: Event) -> None:
        self._append(event.SerializeToString())

    def response(self, handle: int, call_id: int, response: bytes) -> None:
        """Adds the encoded response of a call."""
        writer = self._writer
        writer.integer(fields.ConnectDeviceResponse_Result_id, call_id)
        writer.data(fields.ConnectDeviceResponse_Result_response, response)
        kind_field = fields.MultiplexResponse_Event_responded_id
        self._relayed(handle, fields.ConnectDeviceResponse_results, writer.take(), kind_field, call_id)

    def delivery(self, handle: int, seq: int, delivery: bytes) -> None:
        """Adds an encoded `Delivery`."""
        kind_field = fields.MultiplexResponse_Event_is_ephemeral
        if seq:
            kind_field = fields.MultiplexResponse_Event_delivered_through_seq
        self._relayed(handle, fields.ConnectDeviceResponse_deliveries, delivery, kind_field, seq or 1)

    def _relayed(self, handle: int, frame_field: int, content: bytes, kind_field: int, number: int) -> None:
        """Adds an event with a frame that the gateway relays to the device unchanged. `kind_field` and
        `number` tell the gateway what the frame holds, so that it need not decode it."""
        writer = self._writer
        writer.data(frame_field, content)
        frame = writer.take()
        writer.integer(fields.MultiplexResponse_Event_handle, handle)
        writer.data(fields.MultiplexResponse_Event_frame, frame)
        writer.integer(kind_field, number)
        self._append(writer.take())

    def _append(self, event: bytes) -> None:
        if not self._is_discarding:
            if not self._events:  # the sender makes itself due again for those that it leaves
                self.is_due.set()
            self._events.append(event)
            self.size_bytes += len(event)

    def take(self, now_ms: int) -> bytes:
        """Returns the next MultiplexResponse."""
        events, writer, size_bytes = self._events, self._writer, 0
        while events and size_bytes < RESPONSE_BYTES:
            event = events.popleft()
            size_bytes += len(event)
            writer.data(fields.MultiplexResponse_events, event)
        self.size_bytes -= size_bytes
        writer.integer(_CLOCK_MS, now_ms)
        return writer.take()

    def note_sent(self) -> None:
        """Wakes the waiters of `until_room` after a response was sent, if the buffer has room."""
        if not self.is_full:
            self._sent.set()
            self._sent.clear()

    def discard(self) -> None:
        """Drops all events, now and later, because the stream has ended."""
        self._is_discarding, self.size_bytes = True, 0
        self._events.clear()
        self.note_sent()

    async def until_room(self) -> None:
        """Waits while the buffer is full."""
        while self.is_full:
            await self._sent.wait()
