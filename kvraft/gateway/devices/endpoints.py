"""The transports of the device protocol: a WebSocket at `/v1/device`, and the gRPC stream ConnectDevice."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress

from google.protobuf.message import Message
from starlette.requests import ClientDisconnect
from starlette.types import Receive, Scope, Send

from kvraft.api.errors import RequestError
from kvraft.api.limits import FRAME_BYTES_MAX
from kvraft.api.reasons import Applied, Reason
from kvraft.gateway import grpc_frames
from kvraft.gateway.calls import Shared, token_of
from kvraft.gateway.devices import json_frames
from kvraft.gateway.devices.connection import Connection, Devices
from kvraft.gateway.multiplexing.methods import Method
from kvraft.proxy.budget import Upload, too_large
from kvraft.proxy.h2corn_workarounds.websocket import EXTENSION, WebSocket
from kvraft.proxy.parsing import invalid
from kvraft.proxy.problems import problem_of
from kvraft.v1.device_pb2 import DeviceError

SOCKET_PATH = "/v1/device"
GRPC_PATH = "/kvraft.v1.DeviceService/ConnectDevice"
PROTOBUF, JSON = "kvraft.v1.proto", "kvraft.v1.json"
_CLEAN_CODES = (1_000, 1_001, 1_005)
_ERROR_CODE = 4_000
"""A WebSocket's close code is this plus the error's HTTP status."""


class _Socket:
    """A WebSocket with protobuf frames. Implements `connection.Transport`."""

    __slots__ = ("_receive", "_send", "_shared", "_token", "_websocket")
    is_binary = True

    def __init__(self, shared: Shared, scope: Scope, receive: Receive, send: Send) -> None:
        self._shared = shared
        self._receive = receive
        self._websocket: WebSocket = scope["extensions"][EXTENSION]
        self._send = send
        self._token = next((value for name, value in scope["headers"] if name == b"authorization"), b"")

    def token(self) -> str:
        # Browsers add a site's Basic credentials to the handshake; those are meant for a proxy.
        return "" if self._token[:6].lower() == b"basic " else token_of({b"authorization": self._token})

    async def read(self) -> bytes | None:
        event = await self._receive()
        if event["type"] == "websocket.disconnect":
            raise ClientDisconnect(event.get("code") in _CLEAN_CODES)
        is_text = event.get("bytes") is None
        data: bytes = event["text"].encode() if is_text else event["bytes"]
        if len(data) > (size_bytes_max := self._shared.backend.policy.bytes_max(FRAME_BYTES_MAX)):
            raise too_large(size_bytes_max)
        if is_text and self.is_binary:
            raise invalid(f"the subprotocol {PROTOBUF} has binary messages, not text")
        if not (is_text or self.is_binary):
            raise invalid(f"binary messages need the WebSocket subprotocol {PROTOBUF}")
        return data

    def offer_to(self, take: Callable[[bytes], bool]) -> None:
        if self.is_binary:
            self._websocket.take_binary = take

    def expect(self, call_id: int, method: Method) -> None: ...

    def write(self, frame: bytes) -> Awaitable[None]:
        return self._send(
            {"type": "websocket.send", "bytes" if self.is_binary else "text": self._encode(frame)}
        )

    def try_write(self, frame: bytes) -> bool:
        if not self._websocket.is_writable:
            return False
        self._websocket.write(self._encode(frame))
        return True

    def _encode(self, frame: bytes) -> bytes | str:
        return frame

    async def close(self, error: DeviceError | None) -> None:
        code = 1_000 if error is None else _ERROR_CODE + problem_of(_error_of(error)).status
        await self._send({"type": "websocket.close", "code": code, "reason": error.reason if error else ""})


class _JsonSocket(_Socket):
    """A WebSocket with JSON frames."""

    __slots__ = ("_responses",)
    is_binary = False

    def __init__(self, shared: Shared, scope: Scope, receive: Receive, send: Send) -> None:
        super().__init__(shared, scope, receive, send)
        self._responses: dict[int, type[Message]] = {}

    def expect(self, call_id: int, method: Method) -> None:
        self._responses[call_id] = method.response

    def _encode(self, frame: bytes) -> bytes | str:
        return json_frames.write_frame(frame, self._responses)


class _Stream:
    """A gRPC stream. Implements `connection.Transport`."""

    __slots__ = ("_headers", "_send", "_shared", "_upload")
    is_binary = True

    def __init__(self, shared: Shared, scope: Scope, upload: Upload, send: Send) -> None:
        self._shared = shared
        self._headers = dict(scope["headers"])
        self._upload = upload
        self._send = send

    def token(self) -> str:
        return token_of(self._headers)

    async def read(self) -> bytes | None:
        size_bytes_max = self._shared.backend.policy.bytes_max(FRAME_BYTES_MAX)
        return await grpc_frames.next_message(self._upload, self._headers, size_bytes_max)

    def offer_to(self, take: Callable[[bytes], bool]) -> None: ...

    def expect(self, call_id: int, method: Method) -> None: ...

    def write(self, frame: bytes) -> Awaitable[None]:
        return self._send(
            {"type": "http.response.body", "body": grpc_frames.framed(frame), "more_body": True}
        )

    def try_write(self, _: bytes) -> bool:
        return False

    async def close(self, error: DeviceError | None) -> None:
        trailers = [(b"grpc-status", b"0")] if error is None else grpc_frames.trailers_of(_error_of(error))
        await self._send({"type": "http.response.body", "body": b""})
        await self._send({"type": "http.response.trailers", "headers": trailers})


def _error_of(error: DeviceError) -> RequestError:
    applied: Applied = "no" if error.applied == "no" else "unknown"
    return RequestError(
        Reason[error.reason], error.message, applied=applied, retry_after_ms=error.retry_after_ms
    )


async def serve_socket(devices: Devices, scope: Scope, receive: Receive, send: Send) -> None:
    """Serves a WebSocket whose handshake was checked."""
    await receive()  # websocket.connect
    chosen = next((each for each in scope.get("subprotocols", ()) if each in (PROTOBUF, JSON)), None)
    await send({"type": "websocket.accept", "subprotocol": chosen})
    socket = (_Socket if chosen == PROTOBUF else _JsonSocket)(devices.shared, scope, receive, send)
    await Connection(devices, socket).run()


async def serve_grpc(devices: Devices, scope: Scope, receive: Receive, send: Send) -> None:
    """Serves a ConnectDevice call."""
    with Upload(devices.shared.budget, receive) as upload, suppress(ClientDisconnect):
        await send(grpc_frames.START)
        # h2corn holds the headers back until the body begins, and some clients wait for them.
        await send({"type": "http.response.body", "body": b"", "more_body": True})
        await Connection(devices, _Stream(devices.shared, scope, upload, send)).run()
