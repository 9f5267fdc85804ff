"""The client calls in flight on this node, and the memory of their unread responses.

gRPC buffers a response until HTTP/2 flow control lets it be sent, and cannot drop it while the connection
lives. A large response is therefore charged to its connection before it is handed to gRPC, until it is sent
or its call ends. A connection that holds many bytes and reads none is closed at the socket level
(`kvraft.rpc.admission.connections`), because gRPC cannot close a single connection.
"""

from __future__ import annotations

import asyncio
import time
import weakref
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

import structlog

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine import features
from kvraft.machine.caller import NOBODY
from kvraft.node.connection_limits import CALLER, CONNECTION, CREDENTIALS, DEADLINE, ConnectionLimit
from kvraft.rpc.admission import connections
from kvraft.rpc.admission.callers import Credentials, LatestCredentials, Permissions, Refused
from kvraft.rpc.core.context import CallerContext
from kvraft.rpc.core.meters import Meters
from kvraft.storage.interfaces import StateReader

CALLS_MAX = 30_000
"""Calls and streams in flight per node. Each takes about 30 KiB."""
UNREAD_BYTES_MAX = 128 << 20
"""Unread responses of all connections. Each may be in memory twice."""
SMALL_RESPONSE_BYTES = 16 << 10
"""Responses up to this size are not charged: the limit on calls bounds their number."""
DRAIN_S = 2.0
"""How long a stream whose credentials have lapsed stays open for the results of its in-flight writes."""
STALL_TIMEOUT_S = 60.0
IDLE_BYTES_MAX = 16 << 20
"""A connection is closed if it has this many unread bytes and has read none for `STALL_TIMEOUT_S`."""

_log = structlog.get_logger(__name__)


class Calls:
    """All calls of a node."""

    __slots__ = (
        "_end_connection",
        "_timer",
        "_unread_since_s",
        "full",
        "in_flight",
        "level",
        "meters",
        "node_refusal",
        "on_call",
        "state",
        "streams",
        "unread_bytes",
    )

    def __init__(
        self,
        node_refusal: Callable[[], RequestError | None] = lambda: None,
        level: Callable[[], int] = lambda: features.LATEST,
        *,
        end_connection: Callable[[str], object] = connections.end,
    ) -> None:
        self.node_refusal = node_refusal
        """Returns the error for all operations except those about the node, if there is one."""
        self.level = level
        """The feature level of the cluster, or 0 until the node knows it."""
        self.state: Callable[[], StateReader | None] = lambda: None
        """Returns the node's applied state."""
        self.meters = Meters()
        self.on_call: Callable[[Call], None] | None = None
        """Receives each new call, or group of calls."""
        self.streams: set[Call] = set()
        """The long-lived calls: streams and waiting pulls."""
        self._end_connection = end_connection
        self.in_flight = ConnectionLimit(CALLS_MAX)
        self.unread_bytes = ConnectionLimit(UNREAD_BYTES_MAX)
        self.full: set[str] = set()
        """Connections that have exceeded their limit of unread bytes. Their calls are refused until they read
        a response."""
        self._unread_since_s: dict[Call, float] = {}
        """Calls with unread responses, and the loop time since which each has had them, oldest first."""
        self._timer: asyncio.TimerHandle | None = None

    def enter(self, context: CallerContext) -> Call:
        """Counts a new call until its gRPC task ends. Raises RequestError (OVERLOADED)."""
        connection = context.peer()
        if connection in self.full or not self.unread_bytes.has_room(connection):
            raise errors.overloaded(self.unread_bytes.refusal(connection, _UNREAD_LIMIT_NAME))
        if not self.in_flight.take(connection):
            raise errors.overloaded(self.in_flight.refusal(connection, "calls and streams"))
        call = Call(self, connection)
        # gRPC's own `add_done_callback` creates a reference cycle, which keeps about 30 KiB until the next
        # garbage collection. Those are rare (`kvraft.server.main`).
        task = asyncio.current_task()
        assert task is not None
        task.add_done_callback(call.end)
        call.task, call.context = task, context
        if self.on_call is not None:
            self.on_call(call)
        CONNECTION.set(connection)
        CALL.set(call)
        return call

    def enter_many(self, connection: str, count: int) -> bool:
        """Counts calls without tasks, if all are within the limits. The caller releases them in
        `in_flight`."""
        is_full = connection in self.full or not self.unread_bytes.has_room(connection)
        return not is_full and self.in_flight.take(connection, count)

    def start_read_timeout(self, call: Call) -> None:
        """Starts the read timeout of a call that has unread responses."""
        loop = asyncio.get_running_loop()
        self._unread_since_s[call] = loop.time()
        if self._timer is None:
            self._timer = loop.call_later(STALL_TIMEOUT_S, self._close_stalled)

    def stop_read_timeout(self, call: Call) -> None:
        """Stops the read timeout of a call."""
        self._unread_since_s.pop(call, None)

    def _close_stalled(self) -> None:
        """Closes the connections that have stopped reading and hold at least `IDLE_BYTES_MAX`. Smaller
        amounts are not worth ending a connection's other calls."""
        now_s = asyncio.get_running_loop().time()
        stalled = {
            call.connection
            for call, since_s in self._unread_since_s.items()
            if now_s - since_s >= STALL_TIMEOUT_S
        }
        for connection in stalled:
            held_bytes = self.unread_bytes.held_by(connection)
            if held_bytes >= IDLE_BYTES_MAX:
                _log.warning(
                    "closing a connection that is not reading responses", client=connection, bytes=held_bytes
                )
                self._end_connection(connection)
        self._timer = (
            asyncio.get_running_loop().call_later(STALL_TIMEOUT_S / 4, self._close_stalled)
            if self._unread_since_s
            else None
        )


class Call:
    """One client call: its credentials, permissions and unread responses."""

    __slots__ = (
        "_calls",
        "_held_bytes",
        "caller",
        "checked_revision",
        "checked_version",
        "connection",
        "context",
        "credentials",
        "ended_by",
        "in_flight",
        "is_end_user",
        "is_stream",
        "lapse",
        "last_tag",
        "latest",
        "level",
        "meters",
        "node_refusal",
        "permissions",
        "recheck",
        "task",
    )

    def __init__(self, calls: Calls, connection: str) -> None:
        self._calls = calls
        self._held_bytes = 0
        self.connection = connection
        self.node_refusal = calls.node_refusal
        self.level = calls.level
        self.meters = calls.meters
        self.task: asyncio.Task[Any] | None = None
        """The task that serves it, until it ends."""
        self.credentials: Credentials | None = None
        self.permissions: Permissions | None = None
        """The caller's permissions; None if auth is disabled."""
        self.ended_by: RequestError | None = None
        """The error with which this node has ended it."""
        self.context: CallerContext | None = None
        self.caller = NOBODY
        self.is_end_user = False
        self.is_stream = False
        self.in_flight = 0
        """Batches or carried calls whose results have not been sent."""
        self.last_tag: int | None = None
        """The tag of the last request that a Pipeline has started; 0 before the first, None for other calls.
        The final status reports it, so the client knows that later requests were not executed."""
        self.latest: LatestCredentials | None = None
        self.recheck: Callable[[Call], Refused | None] | None = None
        """Returns why the call may not continue (`kvraft.rpc.auth.authentication`)."""
        self.checked_revision = self.checked_version = 0
        self.lapse: Refused | None = None
        """The first refusal from `recheck`, which is final."""

    def is_lapsed(self) -> bool:
        """Returns whether the credentials have expired, been revoked, or changed their permissions."""
        if self.lapse is None and self.recheck is not None:
            self.lapse = self.recheck(self)
        return self.lapse is not None

    def is_lapsed_at(self, validity: tuple[int, int]) -> bool:
        """Like `is_lapsed`, but skips the recheck unless `validity` (`Authority.validity`) shows a change or
        expiry."""
        version, now_ms = validity
        if self.checked_version != version or self.lapse is not None:
            return self.is_lapsed()
        return self.permissions is not None and 0 < self.permissions.expire_ms <= now_ms and self.is_lapsed()

    def verify(self) -> None:
        """Makes the running task act for the caller. Raises RequestError if the credentials have lapsed."""
        if self.is_lapsed():
            raise self.lapse_error()
        CALLER.set(self.caller)
        CREDENTIALS.set(self)

    def lapse_error(self) -> RequestError:
        """Returns the error that ends a lapsed call. A stream's is retryable: its client may have a new
        token."""
        assert self.lapse is not None
        if not self.is_stream:
            return RequestError.of(self.lapse.reason, self.lapse.cause)
        is_invalid = self.lapse.reason is not Reason.CALLER_CHANGED
        return RequestError.of(
            Reason.RIGHTS_CHANGED, metadata={"cause": self.lapse.reason.name} if is_invalid else None
        )

    def end_lapsed(self) -> None:
        """Ends a lapsed call, after `DRAIN_S` if results are outstanding."""
        if self.in_flight:
            asyncio.get_running_loop().call_later(DRAIN_S, self.refuse, self.lapse_error())
        else:
            self.refuse(self.lapse_error())

    def refuse(self, error: RequestError) -> None:
        """Cancels the call's task. The gate reports `error` instead of the cancellation."""
        if self.ended_by is None and self.task is not None:
            self.ended_by = error
            self.task.cancel()

    @property
    def state(self) -> StateReader | None:
        """The node's applied state, for request checks that depend on it."""
        return self._calls.state()

    def hold(self, size_bytes: int) -> bool:
        """Charges a response to the connection until `release` or `end`. Returns False if it exceeds the
        limit."""
        if size_bytes <= SMALL_RESPONSE_BYTES:
            return True
        if not self._calls.unread_bytes.take(self.connection, size_bytes):
            # Only a connection with unread bytes is blocked, because reading them is what unblocks it.
            if self._calls.unread_bytes.held_by(self.connection):
                self._calls.full.add(self.connection)
            return False
        if not self._held_bytes:
            self._calls.start_read_timeout(self)
        self._held_bytes += size_bytes
        return True

    def release(self, size_bytes: int) -> None:
        """Releases the bytes of a response that was sent."""
        if size_bytes > SMALL_RESPONSE_BYTES:
            self._uncharge(size_bytes)
            # The client is reading, so its timeout restarts.
            self._calls.stop_read_timeout(self)
            if self._held_bytes:
                self._calls.start_read_timeout(self)

    def end(self, _: Any) -> None:
        """Releases everything, once gRPC has finished the call."""
        self.task = self.context = self.latest = None
        self._calls.streams.discard(self)
        self._calls.in_flight.give_back(self.connection)
        if self._held_bytes:
            self._uncharge(self._held_bytes)
            self._calls.stop_read_timeout(self)

    def _uncharge(self, size_bytes: int) -> None:
        self._calls.unread_bytes.give_back(self.connection, size_bytes)
        self._calls.full.discard(self.connection)
        self._held_bytes -= size_bytes

    def refusal(self) -> str:
        """Describes the limit for which `hold` failed."""
        return self._calls.unread_bytes.refusal(self.connection, _UNREAD_LIMIT_NAME)


def set_deadline(timeout_s: float | None) -> None:
    """Keeps the running task's writes from being proposed if they would finish after this time."""
    if timeout_s is not None:
        DEADLINE.set((weakref.ref(asyncio.current_task()), int(1000 * (time.monotonic() + timeout_s))))


CALL: ContextVar[Call] = ContextVar("call")
"""The call of the current task."""

_UNREAD_LIMIT_NAME = "bytes of unread responses"
