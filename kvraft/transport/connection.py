"""One HTTP/2 connection of a server or a channel: socket I/O, backpressure and keepalive."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import fcntl
import ssl
import sys
import termios
from collections.abc import Sequence
from time import monotonic
from typing import cast

import structlog

from kvraft.transport import fields, limits
from kvraft.transport.floods import FloodGuard
from kvraft.transport.limits import Limits
from kvraft.transport.listeners import limit_unsent, peer_name
from kvraft.transport.nghttp2 import ProtocolError, Session, Stream, send_now
from kvraft.transport.tls import Tls
from kvraft.transport.uploads import Uploads
from kvraft.transport.windows import Windows

WRITE_BYTES = 128 << 10
"""The output taken from the session for one write. The rest stays with its streams under backpressure."""
FLOOD_BYTES, FLOOD_STREAMS = 128 << 10, 8
"""After such a read, the next waits for the event loop's next iteration. uvloop would make up to 32 in a row,
and decoding all those calls could delay heartbeats beyond the election timeout."""
LINGER_S = 1.0
"""How long a closed connection waits for the peer to read the rest and close its side."""
LINGER_ROUNDS = 10
"""After a graceful close, the wait is repeated this often while output is still in transit."""
STALL_GRACE_S = 0.25
"""A timeout is confirmed after this delay, because timers run before reads when this process was stalled."""

_log = structlog.get_logger(__name__)


class Connection:
    """Moves bytes between a socket and an HTTP/2 session. Subclasses handle the streams without an owner. It
    implements `asyncio.Protocol`, from which a compiled class cannot inherit.

    Invariants: once `close_reason` is set, it never changes, all streams are closed, and input is discarded.
    `_timer` serves one purpose at a time: the handshake, keepalive or lingering.
    """

    def __init__(self, port_limits: Limits, windows: Windows, tls: Tls | None, *, is_server: bool) -> None:
        self.limits = port_limits
        self.windows = windows
        self.peer = ""
        self.loop = asyncio.get_running_loop()
        self.session = Session(
            is_server=is_server,
            streams_max=limits.STREAMS_MAX,
            window_bytes=port_limits.window_bytes,
            connection_window_bytes=limits.CONNECTION_WINDOW_BYTES,
            metadata_bytes_max=limits.METADATA_BYTES_MAX,
            continuations_max=limits.CONTINUATIONS_MAX,
        )
        self.uploads = Uploads(port_limits.upload_bytes_max)
        self.inflating = asyncio.Lock()
        """Held while a message is decompressed, so that connections share the thread fairly."""
        self.close_reason = ""
        """Empty while the connection is open."""
        self._tls = tls
        self._socket: asyncio.Transport
        self._descriptor = -1
        """That of the socket, if there is one."""
        self._context = contextvars.Context()
        """For callbacks, which would otherwise keep the variables of the call that scheduled them."""
        self._heard_s = monotonic()
        self._floods = FloodGuard(self._heard_s)
        self._timer: asyncio.TimerHandle | None = None
        self._written_bytes = 0
        self._is_paused = False
        self._is_flush_due = False
        self._is_flushing = False

    @property
    def round_trip_s(self) -> float:
        """From sending the settings to their acknowledgement; not positive until then."""
        return self.session.settings_ack_s - (
            self._opened_s if self._tls is None else self._tls.established_s
        )

    # --- for subclasses -----------------------------------------------------------------------

    def _dispatch(self, streams: Sequence[Stream]) -> None:
        """Passes on the changes of streams."""
        for stream in streams:
            if stream.owner is not None:
                stream.owner.on_change()

    def _on_received(self) -> None:
        """Called after the streams were dispatched for a read."""

    def _delays_output(self) -> bool:
        """Returns whether the output that a read has caused will be flushed later."""
        return False

    def _on_flushed(self) -> None:
        """Called when everything is written that can be."""

    def _on_interval(self) -> None:
        """Called about once per keepalive interval."""

    def _on_violation(self, reason: str) -> None:
        """Called before the connection is closed for a flood."""

    # --- input --------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._socket = cast(asyncio.Transport, transport)
        self.peer = peer_name(transport.get_extra_info("peername"))
        limit_unsent(socket := transport.get_extra_info("socket"))
        self._descriptor = -1 if socket is None else socket.fileno()
        self._set_timer(min(self.limits.handshake_timeout_s, self.limits.keepalive_interval_s))
        self._opened_s = monotonic()
        # Starts the TLS handshake, or sends the initial SETTINGS.
        self.data_received(b"")

    def data_received(self, data: bytes) -> None:
        if self.close_reason:
            return
        session, tls = self.session, self._tls
        self._heard_s = now_s = monotonic()
        try:
            session.receive(data if tls is None else tls.decrypt(data), now_s)
        except ssl.SSLError as error:
            self.close(f"TLS failed: {getattr(error, 'verify_message', None) or error.reason or error}")
            return
        except ProtocolError as error:
            self.close(f"HTTP/2 protocol error: {error}", fields.PROTOCOL_ERROR)
            return
        # Before the dispatch, so that the read that exceeds a limit starts no handlers.
        if violation := self._floods.violation(session, now_s):
            self._on_violation(violation)
            self.close(violation, fields.ENHANCE_YOUR_CALM)
            return
        if changed := session.take_changed():
            self._dispatch(changed)
            if len(data) >= FLOOD_BYTES and len(changed) >= FLOOD_STREAMS:
                self._socket.pause_reading()
                self.loop.call_soon(self._socket.resume_reading, context=self._context)
        self._on_received()
        if tls is not None and tls.is_closed:
            self.close("the peer closed the connection")
        elif (tls is not None and tls.has_output) or (
            not self._delays_output() if session.has_output else session.is_over
        ):
            self.flush()
        else:
            self._on_flushed()

    # --- output -------------------------------------------------------------------------------

    def flush_soon(self) -> None:
        """Writes the output in one system call, together with whatever is queued until then."""
        if not self._is_flush_due:
            self._is_flush_due = True
            self.loop.call_soon(self._flush_due, context=self._context)

    def _flush_due(self) -> None:
        self._is_flush_due = False
        self.flush()

    def flush(self, at_once: bool = False) -> None:
        """Writes as much output as the socket takes.

        uvloop merges the writes of all callbacks that are due, and makes one system call after them. With
        `at_once`, the output leaves now, so that the peer works while this process does its bookkeeping.
        """
        if self._is_flushing:
            self.flush_soon()
            return
        session = self.session
        self._is_flushing = True
        try:
            while not self._is_paused and not self.close_reason and self._write(at_once):
                pass
        except (ProtocolError, ssl.SSLError) as error:
            self.abort(f"cannot send: {error}")
        finally:
            self._is_flushing = False
        # Sending also drains and closes streams. Their owners run after the loop, because they may flush.
        if changed := session.take_changed():
            self._dispatch(changed)
        if session.is_over:
            self.close("the connection was shut down")
        self._on_flushed()

    def _write(self, at_once: bool = False) -> bool:
        """Writes one batch of output, and returns whether there may be more. Frames stay in the session until
        the TLS handshake is complete."""
        tls = self._tls
        plain = self.session.take_output(WRITE_BYTES) if tls is None or tls.is_established else b""
        data = plain if tls is None else tls.encrypt(plain)
        if self._socket.is_closing():
            return False
        self._written_bytes += len(data)
        if data and at_once and self._descriptor >= 0 and not self._socket.get_write_buffer_size():
            data = data[send_now(self._descriptor, data) :]
        if data:  # the transport also reports an error
            self._socket.write(data)
        return len(plain) >= WRITE_BYTES

    def pause_writing(self) -> None:
        self._is_paused = True

    def resume_writing(self) -> None:
        self._is_paused = False
        self.flush_soon()

    # --- keepalive ----------------------------------------------------------------------------

    def _set_timer(self, delay_s: float) -> None:
        self._timer = self.loop.call_later(delay_s, self._keep_alive, context=self._context)

    def _keep_alive(self) -> None:
        """Enforces the handshake timeout, and afterwards pings a silent peer. Reads only update `_heard_s`,
        which is cheaper than resetting a timer for each."""
        if not self.session.has_settings:
            left_s = self._opened_s + self.limits.handshake_timeout_s - monotonic()
            if left_s > 0:
                self._set_timer(min(left_s, self.limits.keepalive_interval_s))
            else:
                self._timer = self.loop.call_later(STALL_GRACE_S, self._confirm_handshake)
            return
        left_s = self._heard_s + self.limits.keepalive_interval_s - monotonic()
        if left_s > 0:
            self._set_timer(left_s)
        else:
            # Before the ping is written, so that only the output ahead of it counts as progress.
            self._await_input(self._written_bytes, _bytes_in_transit(self._socket))
            self.session.ping()
            self.flush()
        if not self.close_reason:
            self._on_interval()

    def _confirm_handshake(self) -> None:
        """Aborts an overdue handshake, unless it has completed during `STALL_GRACE_S`."""
        if self.session.has_settings:
            self._keep_alive()
        else:
            self.abort("the handshake timed out")

    def _await_input(self, ping_offset: int, ahead_bytes: int, waited_s: float = 0) -> None:
        """Schedules the next check of a ping at `ping_offset` of the output. `ahead_bytes` precede it, and
        have made no progress for `waited_s`."""
        left_s = self.limits.keepalive_timeout_s - waited_s
        delay_s = min(left_s, self.limits.keepalive_interval_s) if left_s > 0 else STALL_GRACE_S
        self._timer = self.loop.call_later(
            delay_s, self._expect_input, self._heard_s, ping_offset, ahead_bytes, waited_s + delay_s
        )

    def _expect_input(self, heard_s: float, ping_offset: int, ahead_bytes: int, waited_s: float) -> None:
        """Aborts the connection if a ping has timed out. Any input counts as a response.

        On a slow link, the ping waits behind earlier output, whose delivery therefore restarts the timeout.
        Later output does not, because the kernel of a hung process accepts it too.
        """
        still_ahead = max(0, _bytes_in_transit(self._socket) - (self._written_bytes - ping_offset))
        if self._heard_s != heard_s:
            self._keep_alive()
        elif still_ahead < ahead_bytes:
            self._await_input(ping_offset, still_ahead)
        elif waited_s <= self.limits.keepalive_timeout_s:
            self._await_input(ping_offset, ahead_bytes, waited_s)
        else:
            _log.warning(
                "closing a connection that did not answer a keepalive ping",
                address=self.peer,
                silent_s=round(monotonic() - heard_s),
            )
            self.abort("the peer did not answer a keepalive ping")

    # --- closing ------------------------------------------------------------------------------

    def close(self, reason: str, error_code: int | None = None) -> None:
        """Fails the open calls, and closes the socket after what was written. `error_code` is sent in a
        GOAWAY."""
        if self.close_reason:
            return
        with contextlib.suppress(ProtocolError, ssl.SSLError, OSError):
            if error_code is not None:
                self.session.go_away(error_code, reason.encode())
                self._write()
            if not self._socket.is_closing():
                if self._tls is not None:
                    self._socket.write(self._tls.close())
                self._socket.write_eof()
        # After the GOAWAY is written, because this frees the session.
        self._end(reason)
        self._linger(LINGER_ROUNDS if self.session.has_settings and error_code is None else 0)

    def _linger(self, rounds: int) -> None:
        """Delays closing the socket. Otherwise a late frame from the peer, such as a window update, would
        cause a TCP reset, which discards the responses that are still in transit."""
        self._timer = self.loop.call_later(LINGER_S, self._end_linger, rounds, context=self._context)

    def _end_linger(self, rounds: int) -> None:
        if rounds and _bytes_in_transit(self._socket):
            self._linger(rounds - 1)
        else:
            self._socket.abort()

    def abort(self, reason: str) -> None:
        """Fails the open calls and closes the socket at once."""
        self._end(reason)
        self._socket.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._end("the peer closed the connection" if exc is None else f"the connection failed: {exc}")

    def eof_received(self) -> None:
        self.abort("the peer closed the connection")

    def _end(self, reason: str) -> None:
        """Stops the timer, and fails the open calls once. The reason is set first, because they report it."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if not self.close_reason:
            self.close_reason = reason
            self.session.close()
            self._dispatch(self.session.take_changed())


def _bytes_in_transit(transport: asyncio.Transport) -> int:
    """Returns the output that the peer has not acknowledged. It includes the kernel's send queue, which is
    discarded if input arrives for a closed socket."""
    if transport.is_closing():
        return 0
    socket = transport.get_extra_info("socket")
    queued = b"" if socket is None else fcntl.ioctl(socket.fileno(), termios.TIOCOUTQ, bytes(4))
    return transport.get_write_buffer_size() + int.from_bytes(queued, sys.byteorder)
