"""The calls of clients that are under way at this node, and the bytes of their answers that nobody has taken
yet.

gRPC keeps an answer until HTTP/2's flow control lets it go, for as long as its connection lives, and nothing
can take it back. So an answer that is not small is accounted for before it is handed over, and until it is
sent or its call has ended; what there is no room for is not made. A connection that holds much and takes
nothing is ended: gRPC cannot do that for one connection, but the kernel can (`kvraft.rpc.connections`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

import structlog

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine.caller import NOBODY
from kvraft.node.sharing import CALLER, CONNECTION, Share
from kvraft.rpc import connections
from kvraft.rpc.callers import Credentials, Judgement, LatestCredentials, Refused
from kvraft.rpc.context import CallerContext
from kvraft.rpc.meters import Meters
from kvraft.storage.interfaces import StateReader

CALLS_MAX = 30_000
"""Calls and streams under way at a node, about 30 KiB each."""
ANSWER_BYTES_MAX = 128 << 20
"""Of answers that wait to be taken, of all connections together. In memory each may be there twice."""
SMALL_ANSWER_BYTES = 16 << 10
"""An answer up to this size is not accounted for: the limits of calls bound how many there are."""
DRAIN_S = 2.0
"""How long a stream whose credentials have lapsed stays open for the results of its in-flight writes."""
PATIENCE_S = 60.0
IDLE_BYTES_MAX = 16 << 20
"""A connection of whose answers so much waits, and the oldest for `PATIENCE_S`, is ended."""

_log = structlog.get_logger(__name__)


class Calls:
    """All calls of a node."""

    __slots__ = (
        "_end_connection",
        "_oldest",
        "_timer",
        "answer_bytes",
        "full",
        "level",
        "meters",
        "shut",
        "state",
        "streams",
        "under_way",
    )

    def __init__(
        self,
        shut: Callable[[], RequestError | None] = lambda: None,
        level: Callable[[], int] = lambda: 0,
        *,
        end_connection: Callable[[str], object] = connections.end,
    ) -> None:
        self.shut = shut
        """What every operation is answered just now, but for those about the node itself."""
        self.level = level
        """The feature level of the cluster, or 0 until the node knows it."""
        self.state: Callable[[], StateReader | None] = lambda: None
        """Returns the node's applied state."""
        self.meters = Meters()
        self.streams: set[Call] = set()
        """Those of the calls under way that last as long as both sides like, and waiting pulls."""
        self._end_connection = end_connection
        self.under_way = Share(CALLS_MAX)
        self.answer_bytes = Share(ANSWER_BYTES_MAX)
        self.full: set[str] = set()
        """Connections that had no room for an answer, until one that waits is taken: nothing more is read for
        them only to be thrown away."""
        self._oldest: dict[Call, float] = {}
        """Calls with answers that wait, and since when the oldest of each does, by the loop's clock;
        ascending."""
        self._timer: asyncio.TimerHandle | None = None

    def enter(self, context: CallerContext) -> Call:
        """Counts a call that begins, until its task ends, which gRPC has made for it and which sends the
        answer. Raises RequestError (OVERLOADED)."""
        connection = context.peer()
        if connection in self.full or not self.answer_bytes.has_room(connection):
            raise errors.overloaded(self.answer_bytes.refusal(connection, _WHAT_WAITS))
        if not self.under_way.take(connection):
            raise errors.overloaded(self.under_way.refusal(connection, "calls and streams"))
        call = Call(self, connection)
        # Not gRPC's own `add_done_callback`: by it the call holds itself and all its buffers, some 30 KiB,
        # until a collection, which is rare (`kvraft.server.main`).
        task = asyncio.current_task()
        assert task is not None
        task.add_done_callback(call.end)
        call.task, call.context = task, context
        CONNECTION.set(connection)
        CALL.set(call)
        return call

    def enter_many(self, connection: str, count: int) -> bool:
        """Counts calls without tasks, if all are within the limits. Each is given back to `under_way`."""
        is_full = connection in self.full or not self.answer_bytes.has_room(connection)
        return not is_full and self.under_way.take(connection, count)

    def waits(self, call: Call) -> None:
        """Notes that something is held for `call`, which held nothing."""
        loop = asyncio.get_running_loop()
        self._oldest[call] = loop.time()
        if self._timer is None:
            self._timer = loop.call_later(PATIENCE_S, self._look)

    def waits_no_more(self, call: Call) -> None:
        """Notes that nothing is held for `call` any more."""
        self._oldest.pop(call, None)

    def _look(self) -> None:
        """Ends the connections that take nothing."""
        now_s = asyncio.get_running_loop().time()
        late = {call.connection for call, since_s in self._oldest.items() if now_s - since_s >= PATIENCE_S}
        for connection in late:
            held_bytes = self.answer_bytes.held_by(connection)
            if held_bytes >= IDLE_BYTES_MAX:
                _log.warning(
                    "closing a connection that is not reading responses", client=connection, bytes=held_bytes
                )
                self._end_connection(connection)
        self._timer = (
            asyncio.get_running_loop().call_later(PATIENCE_S / 4, self._look) if self._oldest else None
        )


class Call:
    """A call of a client."""

    __slots__ = (
        "_calls",
        "_held_bytes",
        "caller",
        "checked_revision",
        "connection",
        "context",
        "credentials",
        "ended_by",
        "in_flight",
        "is_end_user",
        "is_stream",
        "judgement",
        "lapse",
        "latest",
        "level",
        "meters",
        "recheck",
        "shut",
        "task",
    )

    def __init__(self, calls: Calls, connection: str) -> None:
        self._calls = calls
        self._held_bytes = 0
        self.connection = connection
        self.shut = calls.shut
        self.level = calls.level
        self.meters = calls.meters
        self.task: asyncio.Task[Any] | None = None
        """In which it is served; as long as it is."""
        self.credentials: Credentials | None = None
        self.judgement: Judgement | None = None
        """What the caller may do; None: nobody is asked."""
        self.ended_by: RequestError | None = None
        """What its caller is told, if this node ended it."""
        self.context: CallerContext | None = None
        self.caller = NOBODY
        self.is_end_user = False
        self.is_stream = False
        self.in_flight = 0
        """Batches or carried calls whose results have not been sent."""
        self.latest: LatestCredentials | None = None
        self.recheck: Callable[[Call], Refused | None] | None = None
        """Returns why the call may not continue (`kvraft.rpc.authority`)."""
        self.checked_revision = 0
        self.lapse: Refused | None = None
        """The first refusal from `recheck`, which is final."""

    def is_lapsed(self) -> bool:
        """Returns whether the credentials have expired, been revoked, or changed their permissions."""
        if self.lapse is None and self.recheck is not None:
            self.lapse = self.recheck(self)
        return self.lapse is not None

    def verify(self) -> None:
        """Makes the running task act for the caller. Raises RequestError if the credentials have lapsed."""
        if self.is_lapsed():
            raise self.lapse_error()
        CALLER.set(self.caller)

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
        """Ends the call: its caller is told this."""
        if self.ended_by is None and self.task is not None:
            self.ended_by = error
            self.task.cancel()

    @property
    def state(self) -> StateReader | None:
        """The node's applied state, for request checks that depend on it."""
        return self._calls.state()

    def hold(self, size_bytes: int) -> bool:
        """Makes room for an answer, which counts until `release` or the end. Returns whether there was
        some."""
        if size_bytes <= SMALL_ANSWER_BYTES:
            return True
        if not self._calls.answer_bytes.take(self.connection, size_bytes):
            if self._calls.answer_bytes.held_by(self.connection):
                self._calls.full.add(self.connection)
            return False
        if not self._held_bytes:
            self._calls.waits(self)
        self._held_bytes += size_bytes
        return True

    def release(self, size_bytes: int) -> None:
        """Gives back the room of an answer that was taken."""
        if size_bytes > SMALL_ANSWER_BYTES:
            self._give_back(size_bytes)
            # What is sent in order and one at a time waits anew.
            self._calls.waits_no_more(self)
            if self._held_bytes:
                self._calls.waits(self)

    def end(self, _: Any) -> None:
        """Gives back everything: gRPC keeps nothing of the call any more."""
        self.task = self.context = self.latest = None
        self._calls.streams.discard(self)
        self._calls.under_way.give_back(self.connection)
        if self._held_bytes:
            self._give_back(self._held_bytes)
            self._calls.waits_no_more(self)

    def _give_back(self, size_bytes: int) -> None:
        self._calls.answer_bytes.give_back(self.connection, size_bytes)
        self._calls.full.discard(self.connection)
        self._held_bytes -= size_bytes

    def refusal(self) -> str:
        """Returns why `hold` refused, in words."""
        return self._calls.answer_bytes.refusal(self.connection, _WHAT_WAITS)


CALL: ContextVar[Call] = ContextVar("call")
"""That of the running task."""

_WHAT_WAITS = "bytes of unread responses"
