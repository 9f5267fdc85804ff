"""Sessions for devices that read their messages over SSE, so that they count as online.

The session is on the gateway's lease, and is opened with the reader's own token. It continues that of
another reader, and otherwise waits until the device's session ends.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Protocol

from kvraft.client.errors import PermissionDenied
from kvraft.gateway.multiplexing.handle import Handle
from kvraft.gateway.multiplexing.multiplexer import Multiplexer
from kvraft.proxy.backend import Caller
from kvraft.v1 import message_pb2
from kvraft.v1.device_pb2 import ConnectDeviceResponse
from kvraft.v1.gateway_pb2 import MultiplexRequest

PROBE_INTERVAL_S = 2.0
"""Interval of comments on such a stream. Over HTTP/1.1, only a write detects that the reader has left."""
_RETRY_S = (2.0, 8.0)
_START_S = 1.0
"""How long a stream waits for its session before it begins without one."""


class Reading(Protocol):
    """The call of a reader."""

    caller: Caller
    token: str


async def while_online(
    cells: Multiplexer,
    call: Reading,
    request: message_pb2.PullMessagesRequest,
    events: AsyncGenerator[bytes, None],
    *,
    is_required: bool,
) -> AsyncGenerator[bytes, None]:
    """Yields `events` and keeps a session for the device meanwhile. A reader without permission to open one
    is refused if `is_required`, and otherwise reads without it. Raises KvraftError."""
    async with aclosing(events):
        first = await anext(events)  # validates the request and counts the stream against the policy
        started: asyncio.Future[PermissionDenied | None] = asyncio.get_running_loop().create_future()
        keeper = None
        try:
            try:
                call.caller.allowance.check_method("OpenSession")
                keeper = asyncio.create_task(_keep_session(cells, call, request, started))
                await asyncio.wait((started,), timeout=_START_S)
                if started.done() and (refusal := started.result()) is not None:
                    raise refusal
            except PermissionDenied:
                if is_required:
                    raise
            yield first
            del first
            async for event in events:
                yield event
        finally:
            if keeper is not None:
                keeper.cancel()
                await asyncio.wait((keeper,))


class _Reader(Handle):
    """A handle that receives nothing. The leader opens a session whenever its device has none."""

    __slots__ = ("_device_id", "error", "has_changed")

    def __init__(self, token: str, user_id: str, device_id: str, *, is_new: bool) -> None:
        super().__init__()
        self.token, self.user_id, self._device_id, self.is_new = token, user_id, device_id, is_new
        self.error: Exception | None = None
        self.has_changed = asyncio.Event()

    def open_command(self) -> MultiplexRequest.Open:
        hello = {"token": self.token, "user_id": self.user_id, "device_id": self._device_id}
        return MultiplexRequest.Open(hello=hello, is_reader=True)

    def on_opened(self, _ready: ConnectDeviceResponse.Ready, _time_ms: int) -> None:
        self.has_changed.set()

    def end(self, error: Exception) -> None:
        self.has_ended, self.error = True, error
        self.has_changed.set()


async def _keep_session(
    cells: Multiplexer,
    call: Reading,
    request: message_pb2.PullMessagesRequest,
    started: asyncio.Future[PermissionDenied | None],
) -> None:
    """Keeps a session until it is cancelled, and reports the outcome of the first attempt. Errors other than
    a lack of permission are retried, because a reader must be able to drain its queue."""

    def report(outcome: PermissionDenied | None) -> None:
        if not started.done():
            started.set_result(outcome)

    delay_s = _RETRY_S[0]
    while True:
        reader = _Reader(call.token, request.user_id, request.device_id, is_new=not started.done())
        cells.add(reader)
        try:
            while not reader.has_ended:
                await reader.has_changed.wait()
                reader.has_changed.clear()
                if reader.is_open:
                    delay_s = _RETRY_S[0]
                    report(None)
        finally:
            cells.remove(reader, is_broken=False)
        assert reader.error is not None
        if isinstance(reader.error, PermissionDenied):
            report(reader.error)
            return
        report(None)
        await asyncio.sleep(delay_s * random.uniform(0.5, 1.5))
        delay_s = min(2 * delay_s, _RETRY_S[1])
