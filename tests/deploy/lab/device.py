"""A device that reconnects and retries as the chat SDK does, with its timeouts and its backoff."""

from __future__ import annotations

import asyncio
import itertools
import random
import ssl
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from google.protobuf import message_factory
from google.protobuf.message import Message
from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import WebSocketException

from kvraft.gateway.unary import unary_methods
from kvraft.v1.device_pb2 import ConnectDeviceRequest, ConnectDeviceResponse, DeviceError

HANDSHAKE_S = 12.0
IDLE_S = 3.0
PONG_S = 5.0
STABLE_S = 5.0
"""A connection that has lasted this long resets the backoff."""
FENCED_MAX = 3
FINAL_REASONS = (
    *("SESSION_REVOKED", "DEVICE_NOT_FOUND", "SESSION_SUPERSEDED", "TOO_MANY_DEVICES"),
    *("INVALID_ARGUMENT", "FORBIDDEN"),
)

_METHODS = {rpc.request: rpc.method for rpc in unary_methods().values()}


class Refused(Exception):
    """An error that the SDK would show to the user instead of retrying."""


def backoff(failures: int, error: DeviceError) -> float:
    return error.retry_after_ms / 1000 + min(15, 0.5 * 2 ** min(failures - 1, 10)) * random.uniform(0.5, 1)


class Device:
    """Keeps its queue cursor between connections, also across calls of `run`."""

    def __init__(
        self,
        url: str,
        trusted: ssl.SSLContext,
        device_id: str,
        token: Callable[[], str],
        on_message: Callable[[Any], None],
        log: Callable[[str], None],
    ) -> None:
        self._url, self._token, self._on_message, self._log = url, token, on_message, log
        self._trusted = trusted
        self._hello = ConnectDeviceRequest.Hello(device_id=device_id, previous_epoch=0)
        self._ids = itertools.count(1)
        self._calls: dict[int, asyncio.Future[Any]] = {}
        self._socket: ClientConnection | None = None
        self._ready_since: float | None = None
        self.is_ready = asyncio.Event()
        self.is_drained = asyncio.Event()
        """Set when this connection has received everything that was queued at its start."""

    async def run(self) -> None:
        """Stays connected until it is cancelled. Raises Refused."""
        failures = fenced = 0
        while True:
            self._ready_since = None
            try:
                error = await self._connect()
            except (OSError, WebSocketException) as lost:
                error = DeviceError(reason="CONNECTION_LOST", message=repr(lost))
            self._log(f"disconnected: {error.reason} {error.message}, retry after {error.retry_after_ms} ms")
            fenced = fenced + 1 if error.reason == "SESSION_OPEN" else 0
            if fenced:
                self._hello.previous_epoch = int(error.metadata["epoch"])
                if fenced <= FENCED_MAX:
                    continue
            if error.reason in FINAL_REASONS and not error.retry_after_ms:
                raise Refused(f"{error.reason}: {error.message}")
            is_stable = self._ready_since is not None and time.monotonic() - self._ready_since > STABLE_S
            failures = 1 if is_stable else failures + 1
            await asyncio.sleep(backoff(failures, error))

    async def call(self, request: Message) -> Any:
        """Retries an idempotent request until it has a response. Raises Refused."""
        method = _METHODS[type(request)]
        failures = 0
        while True:
            while not self.is_ready.is_set():
                await self.is_ready.wait()
            call = {"id": next(self._ids), "method": method.name, "request": request.SerializeToString()}
            outcome = self._calls[call["id"]] = asyncio.get_running_loop().create_future()
            with suppress(WebSocketException):  # the connection's end completes the call
                await self._send(calls=[call])
            if (result := await outcome) is None:
                failures = 0
            elif not result.HasField("error"):
                return message_factory.GetMessageClass(method.output_type).FromString(result.response)
            else:
                error, failures = result.error, failures + 1
                self._log(
                    f"{method.name}: {error.reason} {error.message}, retry after {error.retry_after_ms} ms"
                )
                if not (error.retry_after_ms or error.applied == "unknown" or "CREDENTIALS" in error.reason):
                    raise Refused(f"{method.name}: {error.reason}: {error.message}")
                await asyncio.sleep(backoff(failures, error))

    async def _connect(self) -> DeviceError:
        options = {"open_timeout": HANDSHAKE_S, "close_timeout": 0.1, "ping_interval": None, "proxy": None}
        async with connect(
            self._url, subprotocols=["kvraft.v1.proto"], ssl=self._trusted, **options
        ) as socket:
            self._socket = socket
            try:
                self._hello.token = self._token()
                await self._send(hello=self._hello)
                while not (frame := await self._receive()).HasField("close"):
                    await self._apply(frame)
                self._complete(frame)
                return frame.close
            finally:
                self.is_ready.clear()
                self.is_drained.clear()
                for outcome in self._calls.values():
                    if not outcome.done():
                        outcome.set_result(None)
                self._calls.clear()

    async def _receive(self) -> ConnectDeviceResponse:
        try:
            async with asyncio.timeout(IDLE_S):  # `wait_for` can swallow a cancellation
                data = await self._socket.recv()
        except TimeoutError:
            await self._send(ping=1)
            async with asyncio.timeout(PONG_S):
                data = await self._socket.recv()
        return ConnectDeviceResponse.FromString(data)

    async def _apply(self, frame: ConnectDeviceResponse) -> None:
        hello = self._hello
        if frame.HasField("ready"):
            ready = frame.ready
            hello.previous_epoch, hello.processed_through_seq = ready.epoch, ready.processed_through_seq
            hello.device_revision, hello.registration_id = ready.device_revision, ready.registration_id
            self._ready_since = time.monotonic()
            self._log("ready")
            self.is_ready.set()
        self._complete(frame)
        for delivery in frame.deliveries:
            self._on_message(delivery.message)
            hello.processed_through_seq = delivery.seq or hello.processed_through_seq
        if frame.deliveries:
            await self._send(acknowledge_through_seq=hello.processed_through_seq)
        if frame.queue_empty:
            self.is_drained.set()

    def _complete(self, frame: ConnectDeviceResponse) -> None:
        for result in frame.results:
            if not (outcome := self._calls.pop(result.id)).done():
                outcome.set_result(result)

    async def _send(self, **fields: Any) -> None:
        await self._socket.send(ConnectDeviceRequest(**fields).SerializeToString())
