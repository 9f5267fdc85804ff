"""Server-sent events, which browsers read with `EventSource`.

An event's ID is the position to resume from, which browsers send as `Last-Event-ID`, so the gateway is
stateless. A key watch also receives its position when there is no event.
"""

from __future__ import annotations

import asyncio
import base64
import json
import random
from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from functools import partial
from itertools import groupby
from operator import attrgetter

import grpc.aio
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from kvraft.api.reasons import Reason
from kvraft.client.errors import KvraftError, ResourceExhausted, Unavailable
from kvraft.client.kv.keys import KeyRange
from kvraft.client.kv.watch import Event
from kvraft.client.wire.attempts import is_retried
from kvraft.client.wire.method import serialize
from kvraft.client.wire.pacing import pause_s
from kvraft.client.wire.status import error_of_attempt
from kvraft.gateway.open_streams import OpenStreams, until_disconnected
from kvraft.gateway.streaming.presence import updates
from kvraft.gateway.transcoding import json_of
from kvraft.process.tasks import cancel_and_wait
from kvraft.proxy.backend import Caller
from kvraft.proxy.callers import rpc_methods
from kvraft.proxy.changes import Changes
from kvraft.proxy.parsing import invalid
from kvraft.proxy.problems import Overloaded, problem_of
from kvraft.proxy.routing import NodeRoute
from kvraft.v1 import kv_pb2, message_pb2, session_pb2

EVENTS = "text/event-stream"
FIRST_S = 5.0
"""How long the response waits for the cluster to accept or refuse the request."""
QUIET_S = 15.0
"""After so long without an event a comment is sent: proxies end what is silent."""
WAIT_S = (30.0, 55.0)
"""Range of a long poll's duration. It is random so that streams that opened together do not poll together."""
_COMMENT = b":\n\n"
_RETRY_MS = (1_000, 3_000)
"""The range of reconnect delays, randomized because thousands of browsers may reconnect at once."""
_RNG = random.Random()
_PULL = rpc_methods()[message_pb2.PullMessagesRequest]
_HEADERS = [
    (b"content-type", EVENTS.encode()),
    (b"cache-control", b"no-store"),
    (b"x-accel-buffering", b"no"),
]


def _event(data: bytes, *, number: int | None = None, kind: str = "message") -> bytes:
    name = b"" if number is None else b"id: %d\n" % number
    return name + b"event: " + kind.encode() + b"\ndata: " + data + b"\n\n"


def postponed(refusal: Overloaded) -> Response:
    """Returns a refusal by admission control as a stream, because EventSource reconnects only after 200."""
    retry = f"retry: {refusal.retry_after_ms}\n\n".encode()
    headers = {"Cache-Control": "no-store", "Content-Type": EVENTS, **refusal.headers}
    return Response(retry + _event(refusal.body, kind="problem"), headers=headers)


class Events:
    """An answer of events, until the caller goes or the gateway stops."""

    def __init__(
        self, streams: OpenStreams, events: AsyncGenerator[bytes, None], quiet_s: float | None = None
    ) -> None:
        self._quiet_s = quiet_s or QUIET_S
        self._streams = streams
        self._events = events
        self._coming = asyncio.ensure_future(anext(events))

    async def begin(self) -> Events:
        """Waits a moment for the first. Raises KvraftError if there will be none."""
        try:
            await asyncio.wait((self._coming,), timeout=FIRST_S)
            error = self._coming.exception() if self._coming.done() else None
            # EventSource reconnects only after status 200, so a transient error is sent as an event.
            if error is not None and not (isinstance(error, KvraftError) and is_retried(error)):
                raise error
        except BaseException:  # also a caller who has gone already: then this is cancelled
            await self._end()
            raise
        return self

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Sends them."""
        gone = asyncio.create_task(until_disconnected(receive))
        with self._streams.open("events") as end:
            try:
                await send({"type": "http.response.start", "status": 200, "headers": _HEADERS})
                await _send_chunk(send, b"retry: %d\n\n" % random.randint(*_RETRY_MS))
                while not (end.done() or gone.done() or scope["method"] == "HEAD"):
                    waited = (self._coming, end, gone)
                    await asyncio.wait(waited, timeout=self._quiet_s, return_when=asyncio.FIRST_COMPLETED)
                    await _send_chunk(send, self._next())
            except StopAsyncIteration:
                pass
            finally:
                gone.cancel()
                await self._end()
            await send({"type": "http.response.body", "body": b""})

    async def _end(self) -> None:
        """Closes the source of the events."""
        await cancel_and_wait(self._coming)
        await self._events.aclose()

    def _next(self) -> bytes:
        """Returns the next data to send. Raises StopAsyncIteration."""
        if not self._coming.done():
            return _COMMENT
        try:
            return self._coming.result()
        except KvraftError as error:
            return _event(problem_of(error).body, kind="problem")
        finally:
            self._coming = asyncio.ensure_future(anext(self._events))


async def _send_chunk(send: Send, text: bytes) -> None:
    await send({"type": "http.response.body", "body": text, "more_body": True})


async def messages(
    caller: Caller, request: message_pb2.PullMessagesRequest, last: int | None
) -> AsyncGenerator[bytes, None]:
    """Yields the messages of a device, in the order of its queue, and those to come. They stay in the queue
    until they are acknowledged, by a call of its own. Raises KvraftError."""
    request.after_seq = max(request.after_seq, last or 0)
    request.silent_messages = True  # for nodes of 0.9.0
    request.ClearField("wait")  # the first pull returns at once and decides the HTTP status
    failures, has_started = 0, False
    with caller.waiting(request.user_id) as assigned:
        route = assigned
        while True:
            route = caller.route(request.user_id, route)  # the user may have moved to another cell
            try:
                events = await _pull(route, request)
            except KvraftError as error:
                is_throttled = isinstance(error, ResourceExhausted) and has_started
                if not (is_retried(error) or is_throttled):
                    raise
                failures += 1
                # In a reconnect burst gRPC can drop a call silently; a short deadline detects that sooner.
                request.ClearField("wait")
            else:
                failures, has_started = 0, True
                request.wait.FromMilliseconds(int(_RNG.uniform(*WAIT_S) * 1_000))
                yield events or _COMMENT
                del events
            if failures:
                await asyncio.sleep(pause_s(failures, _RNG))


async def _pull(route: NodeRoute, request: message_pb2.PullMessagesRequest) -> bytes:
    """Makes one attempt, advances the request's cursor and returns the events. Every idle stream waits here,
    so it uses the pool directly: an `Endpoint` for each would cost several KiB. Raises KvraftError."""
    address = await route.find_address()
    try:
        async with asyncio.timeout(None) as stall:
            with route.on_stall(address, partial(stall.reschedule, 0)):
                response = await route.pool.channel(address).unary_unary(_PULL.path, serialize, _PULL.parse)(
                    request, timeout=request.wait.seconds + 1 + route.pool.timeout_s, metadata=route.headers
                )
    except TimeoutError:
        route.forget(address)
        raise Unavailable("the node has stalled", reason="CONNECTION_LOST") from None
    except grpc.aio.AioRpcError as status:
        error = error_of_attempt(status, _PULL, address)
        if is_retried(error) or error.reason == Reason.OVERLOADED.name:
            route.forget(address)
        try:
            raise error from None
        finally:
            del error  # breaks the reference cycle through the traceback
    if response.deliveries:
        request.after_seq = response.deliveries[-1].seq
    return b"".join(_event(json_of(delivery), number=delivery.seq) for delivery in response.deliveries)


async def presence(caller: Caller, request: session_pb2.WatchPresenceRequest) -> AsyncGenerator[bytes, None]:
    """Yields the presence of the watched users, then its changes. Raises KvraftError."""
    async with aclosing(updates(caller, request)) as responses:
        async for response in responses:
            yield _event(response)


async def changes(caller: Caller, keys: kv_pb2.KeyRange, last: int | None) -> AsyncGenerator[bytes, None]:
    """Yields what happens to the keys of a range, all that a revision changed in one event: behind the
    revision `last`, or (None) from now on. Raises KvraftError."""
    if keys.prefix:
        if keys.start or keys.end:
            raise invalid("range.prefix is set together with `start` or `end`; set one or the other")
        keys = KeyRange.prefix(keys.prefix).to_message()
    followed = Changes(caller, keys, start_revision=0 if last is None else last + 1)
    async with aclosing(followed.follow()) as told:
        async for reached, events in told:
            for revision, together in groupby(events, key=attrgetter("revision")):
                yield _event(_changes(revision, together), number=revision)
            last = max(last or 0, reached)  # a node may be behind
            if not events:
                # Browsers keep it, and no event comes of it.
                yield b"id: %d\n\n" % last
            if reached < followed.begun_revision:  # it is to say when it has caught up
                followed.request_progress()


def _changes(revision: int, events: Iterable[Event]) -> bytes:
    told = [
        {
            "kind": event.kind.value,
            "key": base64.b64encode(event.kv.key).decode(),
            "value": base64.b64encode(event.kv.value).decode(),
        }
        for event in events
    ]
    return json.dumps({"revision": str(revision), "events": told}, separators=(",", ":")).encode()
