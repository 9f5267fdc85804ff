"""A connection that a server has accepted: dispatch of new streams, deadlines and graceful close."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from math import inf
from time import monotonic
from typing import Any, Protocol

import grpc
import structlog

from kvraft.transport import fields
from kvraft.transport.connection import Connection
from kvraft.transport.interfaces import AdmitUnbatched, OnEnded
from kvraft.transport.limits import METADATA_BYTES_MAX, SMALL_MESSAGE_BYTES, Limits
from kvraft.transport.nghttp2 import Stream
from kvraft.transport.request_head import RequestHead, RequestHeads
from kvraft.transport.server_call import ServerCall
from kvraft.transport.tls import Tls
from kvraft.transport.unary import UnaryGroup
from kvraft.transport.windows import Windows

BODY_WAIT_S = 0.02
"""How long a batchable call may wait for its body. Then a task takes over, which can refuse it unread."""
GOAWAY_WAIT_S = 0.25
"""The longest wait between the two GOAWAY frames of a graceful close, for calls that are in transit."""

_log = structlog.get_logger(__name__)
_EXPIRED = (grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded")
_UNKNOWN_METHOD = fields.status_only(grpc.StatusCode.UNIMPLEMENTED, "Method not found!")
_OVERSIZED = fields.status_only(
    grpc.StatusCode.RESOURCE_EXHAUSTED,
    f"received metadata size exceeds the limit of {METADATA_BYTES_MAX} bytes",
)


class Port(Protocol):
    """The server, as its connections use it."""

    limits: Limits
    windows: Windows
    heads: RequestHeads
    admit_unbatched: AdmitUnbatched | None

    def handler_of(self, head: RequestHead) -> Any: ...

    def admit(self, connection: ServerConnection) -> bool: ...

    def forget(self, connection: ServerConnection) -> None: ...

    def track(self, task: asyncio.Task[None]) -> None: ...

    def end_calls(self, streams: Sequence[Stream]) -> None: ...

    def account(self, change_bytes: int) -> None: ...

    def flush_later(self, connection: ServerConnection) -> None: ...


class ServerConnection(Connection):
    """The server's side of one connection."""

    def __init__(self, port: Port, tls: Tls | None) -> None:
        super().__init__(port.limits, port.windows, tls, is_server=True)
        self._port = port
        self._small_bytes = min(SMALL_MESSAGE_BYTES, port.limits.message_bytes_max)
        self.held_bytes = 0
        """As last reported to the server."""
        self._auth_context: Mapping[str, Iterable[bytes]] | None = None
        self._incomplete: dict[Stream, RequestHead] = {}
        """Batchable calls whose body has not arrived."""
        self._body_timer: asyncio.TimerHandle | None = None
        self._deadline_timer: asyncio.TimerHandle | None = None
        self._deadline_s = inf
        self._goaway_timer: asyncio.TimerHandle | None = None
        self._goaway_acks = inf
        """The number of ping acknowledgements at which the client has seen the first GOAWAY."""
        self._is_batching = False
        """Whether a batched call has ended since the last task started."""
        self._opened_streams = 0
        self._active_s = monotonic()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if not self._port.admit(self):
            self.abort("too many connections")

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        for timer in (self._body_timer, self._deadline_timer, self._goaway_timer):
            if timer is not None:
                timer.cancel()
        self._incomplete.clear()
        self._port.forget(self)

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        if self._auth_context is None:
            self._auth_context = {} if self._tls is None else self._tls.auth_context()
        return self._auth_context

    # --- new calls ----------------------------------------------------------------------------

    def _dispatch(self, streams: Sequence[Stream]) -> None:
        """Notifies running calls, and starts new ones. Small, complete unary calls with equal headers go to
        their handler as one batch, which saves a task for each."""
        if self.close_reason:
            self._port.end_calls(streams)
            return
        heads, incomplete, small_bytes = self._port.heads, self._incomplete, self._small_bytes
        complete: dict[RequestHead, list[tuple[Stream, bytes]]] = {}
        for stream in streams:
            if (owner := stream.owner) is not None:
                owner.on_change()
                continue
            if stream.is_finished or (block := stream.headers) is None:
                continue
            head = heads[block]
            if head.unary_handler is None or stream.is_oversized:
                self.start_task(stream, head)
            elif (request := stream.only_message(small_bytes)) is not None:
                if incomplete:
                    incomplete.pop(stream, None)
                if head in complete:
                    complete[head].append((stream, request))
                else:
                    complete[head] = [(stream, request)]
            elif stream.is_ended or stream.next_size > small_bytes:
                self._start_unbatched(stream, head)
            else:
                self._await_body(stream, head)
        for head, requests in complete.items():
            assert head.unary_handler is not None
            head.unary_handler(UnaryGroup(self, head, requests))

    def _await_body(self, stream: Stream, head: RequestHead) -> None:
        """Keeps a call batchable for up to `BODY_WAIT_S`, because its headers and body may arrive
        separately."""
        self._incomplete[stream] = head
        if self._body_timer is None:
            self._body_timer = self.loop.call_later(BODY_WAIT_S, self._start_incomplete)

    def _start_incomplete(self) -> None:
        self._body_timer = None
        for stream, head in list(self._incomplete.items()):
            self._start_unbatched(stream, head)

    def _start_unbatched(self, stream: Stream, head: RequestHead) -> None:
        admit = self._port.admit_unbatched
        admission = None if admit is None or stream.is_finished else admit(head.method, self.peer, stream)
        if isinstance(admission, grpc.Status):
            self._incomplete.pop(stream, None)
            UnaryGroup(self, head, []).fail(stream, admission)
            self.flush_soon()
        else:
            self.start_task(stream, head, admission)

    def start_task(self, stream: Stream, head: RequestHead, on_ended: OnEnded | None = None) -> None:
        """Serves a call with the ordinary handler of its method."""
        self._incomplete.pop(stream, None)
        self._is_batching = False
        if stream.is_finished:
            return
        refusal = _OVERSIZED if stream.is_oversized else head.refusal
        handler = None if refusal else self._port.handler_of(head)
        if handler is None:
            stream.finish(refusal or _UNKNOWN_METHOD)
            self.flush_soon()
        else:
            call = ServerCall(head, handler, self.peer, self.auth_context())
            self._port.track(task := call.start(self, stream, handler))
            if on_ended is not None:
                task.add_done_callback(partial(call.report, on_ended))

    def flush_responses(self) -> None:
        """Writes at once, unless other calls may complete in this iteration of the event loop."""
        self._is_batching = True
        if self.session.stream_count == 1:
            self.flush(at_once=True)
        else:
            self.flush_soon()

    def _delays_output(self) -> bool:
        """Lets the acknowledgement of a ping wait for the next response. gRPC clients send a ping after each,
        to estimate the bandwidth, which would double the writes for a caller with its own connection."""
        if is_delayed := self._is_batching and self.session.has_only_ping_ack:
            self._port.flush_later(self)
        return is_delayed

    # --- deadlines ----------------------------------------------------------------------------

    def _on_received(self) -> None:
        if self.session.deadline_s < self._deadline_s:
            self._expire()
        if self.session.ping_acks >= self._goaway_acks:
            self._refuse_new_calls()

    def _expire(self) -> None:
        """Ends the calls that are past their deadline. One timer serves all calls of the connection."""
        if self._deadline_timer is not None:
            self._deadline_timer.cancel()
        now_s = monotonic()
        for stream in self.session.take_expired(now_s):
            if isinstance(stream.owner, ServerCall):
                stream.owner.terminate(*_EXPIRED)
            elif stream.is_finished:
                # Its response is still queued, and another status cannot overtake it.
                stream.reset(fields.CANCEL)
            else:
                stream.finish(fields.status_only(*_EXPIRED))
            self.flush_soon()
        self._deadline_s = self.session.deadline_s
        if self._deadline_s < inf:
            delay_s = min(max(self._deadline_s - now_s, 0.001), self.limits.idle_timeout_s)
            self._deadline_timer = self.loop.call_later(delay_s, self._expire)

    # --- limits -------------------------------------------------------------------------------

    def _on_flushed(self) -> None:
        """Reports the size of the buffers to the server, which limits their total."""
        held_bytes = self.session.held_bytes
        if self._is_paused and not self.close_reason:
            held_bytes += self._socket.get_write_buffer_size()
        if change := held_bytes - self.held_bytes:
            self.held_bytes = held_bytes
            self._port.account(change)

    def _on_violation(self, reason: str) -> None:
        _log.warning("closing a connection that exceeds a protocol limit", client=self.peer, cause=reason)

    def _on_interval(self) -> None:
        """Closes an idle connection. `opened_streams` reveals calls that began and ended between two
        checks."""
        session = self.session
        if session.stream_count or session.opened_streams != self._opened_streams:
            self._opened_streams, self._active_s = session.opened_streams, monotonic()
        elif monotonic() - self._active_s >= self.limits.idle_timeout_s:
            self.shut_down()

    # --- graceful close -----------------------------------------------------------------------

    def shut_down(self) -> None:
        """Asks the client to use another connection, and closes this one after its calls (RFC 9113, 6.8).

        A single GOAWAY would refuse the calls that are already in transit. So the first only announces the
        shutdown, and the second follows once a ping's response shows that those calls have arrived.
        """
        if self.close_reason or self._goaway_timer is not None:
            return
        if not self.session.has_settings:
            self.abort("the server is stopping")
            return
        self._goaway_acks = self.session.ping_acks + 1
        self._goaway_timer = self.loop.call_later(GOAWAY_WAIT_S, self._refuse_new_calls)
        self.session.announce_shutdown()
        self.flush()  # a ping would overtake the GOAWAY
        if not self.close_reason:
            self.session.ping()
            self.flush()

    def _refuse_new_calls(self) -> None:
        """Sends the second GOAWAY of `shut_down`, once."""
        if self._goaway_acks < inf and not self.close_reason:
            self._goaway_acks = inf
            self.session.go_away(fields.NO_ERROR, b"")
            self.flush()
