"""One address of the cluster and the channel to it."""

from __future__ import annotations

import asyncio
import contextlib
import os
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import TypeVar

import grpc
from google.protobuf.message import Message

from kvraft.api import text_files, traces
from kvraft.api.addresses import is_loopback
from kvraft.api.authorization import RELAY
from kvraft.api.reasons import Reason
from kvraft.client.errors import ClientClosed, Unavailable
from kvraft.client.wire import tracing
from kvraft.client.wire.links import Links
from kvraft.client.wire.method import Method, ResponseT, serialize
from kvraft.client.wire.token import Headers
from kvraft.process import directories

AnswerT = TypeVar("AnswerT")

CONNECT_WAIT_S = 1.0
"""How long a call waits for a connection before it tries the next endpoint. The handshake continues."""
_READY, _FAILED = grpc.ChannelConnectivity.READY, grpc.ChannelConnectivity.TRANSIENT_FAILURE
_LATE_S = 0.2
"""How much later than gRPC's deadline, which counts by the wall clock, this process's own is."""


def parse_endpoints(given: str | Sequence[str], *, encrypted: bool = False) -> tuple[str, ...]:
    """Returns the addresses of "host:port,[::1]:port", of "unix:PATH", or of a list of such; `http://` before
    one may be there, or `https://` if links are encrypted, as etcd has it. Raises ValueError."""
    text = given if isinstance(given, str) else ",".join(given)
    scheme, other = ("https://", "http://") if encrypted else ("http://", "https://")
    if other in text:
        why = "TLS is configured" if encrypted else "no CA certificate is configured (tls, --ca-file)"
        raise ValueError(f"{text!r}: cannot use {other} because {why}")
    endpoints = tuple(
        absolute(part.strip().removeprefix(scheme).removesuffix("/"))
        for part in text_files.split_list(text) or [""]
    )
    for endpoint in endpoints:
        if is_local(endpoint):
            continue
        host, _, port = endpoint.rpartition(":")
        if not host or not port.isascii() or not port.isdigit() or not 0 < int(port) < 65536:
            raise ValueError(f"{endpoint!r} is not an endpoint: expected host:port,host:port,...")
        if ":" in host and not (host.startswith("[") and host.endswith("]")):
            raise ValueError(f"{endpoint!r} is not an endpoint: write an IPv6 address as [address]:port")
    return endpoints


def absolute(endpoint: str) -> str:
    """Resolves `~` and a relative path in `unix:PATH`. `unix:7001` is a port of the host `unix`."""
    scheme, _, path = endpoint.partition(":")
    if scheme != "unix" or not path or path.startswith("/") or path.isdigit():
        return endpoint
    return f"unix:{directories.absolute(Path(os.path.expanduser(path)))}"


def is_local(endpoint: str) -> bool:
    """Returns whether it is the Unix socket of a node on this machine: unix:/run/kvraft.sock."""
    return endpoint.startswith("unix:/")


def are_on_this_machine(endpoints: Iterable[str]) -> bool:
    """Returns whether all are Unix sockets or loopback addresses, which may get a token without TLS."""
    return all(is_local(each) or is_loopback(each) for each in endpoints)


class Endpoint:
    """Calls one node. The first call creates the channel in the caller's event loop. New certificates get a
    new channel; open streams stay on the old one."""

    __slots__ = (
        "_channel",
        "_credentials",
        "_earlier",
        "_handshake",
        "_links",
        "_prefix",
        "_streams",
        "address",
        "is_relay",
    )

    def __init__(self, address: str, links: Links, *, is_relay: bool = False) -> None:
        self.address = address
        self.is_relay = is_relay
        """Whether the node is asked to relay calls to its leader."""
        self._links = links
        self._prefix = links.path_prefix(address)
        self._credentials: grpc.ChannelCredentials | None = None
        """Those of the channel."""
        self._channel: grpc.aio.Channel | None = None
        self._earlier = weakref.WeakSet[grpc.aio.Channel]()
        """Each lives as long as it has a call in flight."""
        self._streams = weakref.WeakSet[grpc.aio.Call]()
        """The streams that may be open."""
        self._handshake: asyncio.Task[bool] | None = None
        """Shared by all calls that wait for the connection, so that they resume in order."""

    @property
    def _headers(self) -> Headers:
        return self._links.headers + RELAY if self.is_relay else self._links.headers

    @property
    def owner(self) -> object:
        """Identifies the client or pool whose connections it uses."""
        return self._links.owner

    def unshared(self) -> Endpoint:
        """Returns an endpoint with a new connection to the same node. It must be closed."""
        return Endpoint(self.address, self._links.unshared())

    async def unary(self, method: Method[ResponseT], request: Message, timeout_s: float) -> ResponseT:
        """Raises AioRpcError, within `timeout_s` and a moment."""
        call = self._connected().unary_unary(self._prefix + method.path, serialize, method.parse)
        headers, span = self._headers + method.headers, tracing.begin(method.name)
        if span is None:
            return await answer(call(request, timeout=timeout_s, metadata=headers), timeout_s + _LATE_S)
        headers = (*headers, *traces.headers_of(span.parent()).items())
        span.sent_to(self.address)
        return await span.around(
            answer(call(request, timeout=timeout_s, metadata=headers), timeout_s + _LATE_S)
        )

    def stream(
        self, method: Method[ResponseT], request: Message, timeout_s: float | None = None
    ) -> grpc.aio.UnaryStreamCall[Message, ResponseT]:
        """Without `timeout_s` it has no deadline: the reader sets one for each page."""
        channel = self._connected()
        call = channel.unary_stream(self._prefix + method.path, serialize, method.parse)(
            request, timeout=timeout_s, metadata=self._headers
        )
        self._streams.add(call)
        call.add_done_callback(partial(_release, channel))
        return call

    def bidirectional(
        self, method: Method[ResponseT], requests: AsyncIterator[Message]
    ) -> grpc.aio.StreamStreamCall[Message, ResponseT]:
        """Opens a stream without a deadline."""
        channel = self._connected()
        call = channel.stream_stream(self._prefix + method.path, serialize, method.parse)(
            requests, metadata=self._headers
        )
        self._streams.add(call)
        call.add_done_callback(partial(_release, channel))
        return call

    def client_stream(self, method: Method[ResponseT]) -> grpc.aio.StreamUnaryCall[Message, ResponseT]:
        """Opens a stream of requests with one response. It has no deadline: the writer sets one per step."""
        channel = self._connected()
        call = channel.stream_unary(self._prefix + method.path, serialize, method.parse)(
            metadata=self._headers
        )
        self._streams.add(call)
        call.add_done_callback(partial(_release, channel))
        return call

    @property
    def is_connecting(self) -> bool:
        """Whether a call would have to wait for a handshake."""
        return self._channel is not None and self._channel.get_state() is grpc.ChannelConnectivity.CONNECTING

    @property
    def has_failed(self) -> bool:
        """Whether the last attempt to connect has failed, so that gRPC would reject a call at once."""
        return self._channel is not None and self._channel.get_state() is _FAILED

    def connect(self) -> grpc.ChannelConnectivity:
        """Starts connecting if there is no connection, and returns the current state."""
        return self._connected().get_state(try_to_connect=True)

    async def settle(self, timeout_s: float) -> None:
        """Connects, and waits until a call would be sent or rejected at once. A request that timed out during
        the handshake could not be distinguished from one that was sent. Raises Unavailable."""
        if self._handshake is None or self._handshake.done():  # else this call would overtake those that wait
            if self.connect() in (_READY, _FAILED):
                return
            self._handshake = asyncio.create_task(self._await_handshake(), name="kvraft-connect")
        done, _ = await asyncio.wait((self._handshake,), timeout=timeout_s)
        if not any(not task.cancelled() and task.result() for task in done):
            raise Unavailable(
                f"no connection to {self.address} was established in time [CONNECT_FAILED]. Check the "
                "address, the network and that the node is running.",
                reason=Reason.CONNECT_FAILED.name,
            )

    async def _await_handshake(self) -> bool:
        """Returns False if the channel was closed meanwhile."""
        with contextlib.suppress(ClientClosed, grpc.aio.UsageError):
            while (state := self.connect()) not in (_READY, _FAILED):
                await self._connected().wait_for_state_change(state)
            return True
        return False

    async def is_reached(self, timeout_s: float) -> bool:
        """Connects if necessary, and returns whether the connection is ready."""
        with contextlib.suppress(Unavailable):
            await self.settle(timeout_s)
        return self.connect() is _READY

    def relay(
        self, path: str, headers: Sequence[tuple[str, str]], timeout_s: float | None
    ) -> grpc.aio.StreamStreamCall[bytes, bytes]:
        """Opens a stream of any method, whose messages are passed on as they are."""
        channel = self._connected()
        call: grpc.aio.StreamStreamCall[bytes, bytes] = channel.stream_stream(self._prefix + path)(
            timeout=timeout_s, metadata=(*self._headers, *headers)
        )
        self._streams.add(call)
        call.add_done_callback(partial(_release, channel))
        return call

    async def close(self) -> None:
        """Ends the calls in flight."""
        if self._channel is None:
            return
        for stream in list(self._streams):
            stream.cancel()
        for channel in (*self._earlier, self._channel):
            await _drain(channel)
            await channel.close()
        if self._handshake is not None:
            await asyncio.wait((self._handshake,), timeout=_LATE_S)  # closing is a change of state

    def _connected(self) -> grpc.aio.Channel:
        """Returns the channel. Every call needs it, so this is where the binding is checked. Raises
        ClientClosed; RuntimeError in another event loop, or after a fork."""
        self._links.binding.check()
        credentials = self._links.credentials
        if self._channel is None or credentials is not self._credentials:
            if self._channel is not None:
                self._earlier.add(self._channel)
            self._credentials = credentials
            self._channel = self._links.channel(self.address)
        return self._channel


def _release(_channel: grpc.aio.Channel, _call: object) -> None:
    """A done callback. It keeps the channel alive, whose destruction would cancel the call."""


async def _drain(channel: grpc.aio.Channel) -> None:
    """Waits until gRPC has delivered the status of cancelled calls to this event loop; otherwise the
    process's next loop gets them, and complains. A call with a zero timeout ends at once, after them. (One or
    two in 1,000 still arrive later, because gRPC ends calls in several threads.)"""
    last: Callable[..., Awaitable[object]] = channel.unary_unary("/grpc.health.v1.Health/Check")
    with contextlib.suppress(grpc.aio.AioRpcError):
        await last(b"", timeout=0)


async def answer(call: Awaitable[AnswerT], timeout_s: float) -> AnswerT:
    """Returns the result of a call, or of a read from a stream. Raises AioRpcError, also for failures in this
    process: DEADLINE_EXCEEDED after `timeout_s` by the loop's own clock, UNAVAILABLE when gRPC's own
    tasks were cancelled. Raises CancelledError if the caller is cancelled."""
    task = asyncio.current_task()
    assert task is not None
    cancellations = task.cancelling()
    try:
        async with asyncio.timeout(timeout_s):
            response = await call
    except grpc.aio.AioRpcError:
        _raise_if_cancelled(task, cancellations)
        raise
    except TimeoutError:
        raise failed(grpc.StatusCode.DEADLINE_EXCEEDED, "no response before the timeout") from None
    except asyncio.CancelledError:
        if task.cancelling():
            raise
        raise failed(grpc.StatusCode.UNAVAILABLE, "the call was cancelled in this process") from None
    _raise_if_cancelled(task, cancellations)
    return response


def _raise_if_cancelled(task: asyncio.Task[object], cancellations_before: int) -> None:
    """gRPC suppresses the cancellation of a call that has just ended, so a retry loop would keep running."""
    if task.cancelling() > cancellations_before:
        raise asyncio.CancelledError


def failed(code: grpc.StatusCode, details: str, *trailers: tuple[str, bytes]) -> grpc.aio.AioRpcError:
    """Returns a status that gRPC has not made."""
    return grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(*trailers), details)
