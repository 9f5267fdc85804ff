"""Encodes and buffers the commands of one Multiplex stream. Those that occur for every message are written
without protobuf objects."""

from __future__ import annotations

import asyncio
from collections import deque

from kvraft.api.limits import MULTIPLEX_COMMANDS_MAX
from kvraft.api.protowire import Writer
from kvraft.gateway.multiplexing.handle import PendingCall
from kvraft.v1.device_pb2 import ConnectDeviceRequest
from kvraft.v1.gateway_pb2 import MultiplexRequest

_REQUEST_BYTES = 256 << 10
"""A request ends when it has this size. Its last command may exceed it."""
_COMMAND_BYTES_MIN = _REQUEST_BYTES // MULTIPLEX_COMMANDS_MAX
"""Each command counts at least this much, which keeps a request within the limit on commands."""

_COMMANDS = MultiplexRequest.COMMANDS_FIELD_NUMBER
_HANDLE = MultiplexRequest.Command.HANDLE_FIELD_NUMBER
_CALL = MultiplexRequest.Command.CALL_FIELD_NUMBER
_CALL_ID = ConnectDeviceRequest.Call.ID_FIELD_NUMBER
_CALL_METHOD = ConnectDeviceRequest.Call.METHOD_FIELD_NUMBER
_CALL_REQUEST = ConnectDeviceRequest.Call.REQUEST_FIELD_NUMBER
_TIMEOUT_MS = MultiplexRequest.Command.TIMEOUT_MS_FIELD_NUMBER
_SENT_MS = MultiplexRequest.Command.SENT_MS_FIELD_NUMBER
_ACKNOWLEDGE_THROUGH_SEQ = MultiplexRequest.Command.ACKNOWLEDGE_THROUGH_SEQ_FIELD_NUMBER


class Requests:
    """The requests that have not been sent. The last one takes further commands."""

    __slots__ = ("_complete", "_is_due", "_size_bytes", "_writer")

    def __init__(self) -> None:
        self._complete: deque[bytes] = deque()
        self._writer = Writer()
        self._size_bytes = 0
        """Of the commands in `_writer`."""
        self._is_due = asyncio.Event()

    def is_empty(self) -> bool:
        return not (self._complete or self._size_bytes)

    def append(self, request: MultiplexRequest) -> None:
        """Adds a whole request."""
        self._end_request()
        self._complete.append(request.SerializeToString())
        self._is_due.set()

    def add(self, command: MultiplexRequest.Command) -> None:
        encoded = command.SerializeToString()
        self._writer.data(_COMMANDS, encoded)
        self._count(len(encoded))

    def add_call(self, call: PendingCall, sent_ms: int, timeout_ms: int) -> None:
        writer = self._writer
        command = writer.begin(_COMMANDS)
        writer.integer(_HANDLE, call.connection.handle)
        nested = writer.begin(_CALL)
        writer.integer(_CALL_ID, call.call_id)
        writer.text(_CALL_METHOD, call.method.name)
        if call.request:
            writer.data(_CALL_REQUEST, call.request)
        writer.end(nested)
        writer.integer(_TIMEOUT_MS, timeout_ms)
        writer.integer(_SENT_MS, sent_ms)
        writer.end(command)
        self._count(len(call.request))

    def add_acknowledgement(self, handle: int, through_seq: int) -> None:
        writer = self._writer
        command = writer.begin(_COMMANDS)
        writer.integer(_HANDLE, handle)
        writer.integer(_ACKNOWLEDGE_THROUGH_SEQ, through_seq)
        writer.end(command)
        self._count(0)

    async def take(self) -> bytes:
        """Waits for the next request."""
        while self.is_empty():
            self._is_due.clear()
            await self._is_due.wait()
        if not self._complete:
            self._end_request()
        return self._complete.popleft()

    def clear(self) -> None:
        """Drops all requests."""
        self._end_request()
        self._complete.clear()

    def _count(self, size_bytes: int) -> None:
        """Counts a command that was written."""
        if not self._size_bytes:
            self._is_due.set()
        self._size_bytes += max(size_bytes, _COMMAND_BYTES_MIN)
        if self._size_bytes >= _REQUEST_BYTES:
            self._end_request()

    def _end_request(self) -> None:
        if self._size_bytes:
            self._complete.append(self._writer.take())
            self._writer, self._size_bytes = Writer(), 0  # a writer keeps its largest buffer
