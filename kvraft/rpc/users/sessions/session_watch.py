"""WatchSessions: the session events of some users or of a lease, in revision order.

Each call is one watch of the node's `WatchHub`, over one range of rows for each user. Its deliveries become
responses as the stream accepts them (`kvraft.rpc.core.watch_responses`).
"""

from __future__ import annotations

from contextlib import aclosing

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine.users.accounts import sessions
from kvraft.machine.users.core import placement
from kvraft.machine.users.core.space import SessionEnd
from kvraft.node.reads.read_turns import ReadTurns
from kvraft.node.serving import Serving
from kvraft.node.watches.watching import Canceled, Created, WatchOrder
from kvraft.rpc.admission import sending
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.core.pacing import Wakeup
from kvraft.rpc.core.watch_responses import PROGRESS_INTERVAL_S, Page, Response, WatchResponses
from kvraft.rpc.users.sessions.session_requests import watched_rows
from kvraft.storage.interfaces import Change
from kvraft.v1 import session_pb2

Kind = session_pb2.SessionEvent.Kind

_KINDS: dict[SessionEnd, Kind] = {
    SessionEnd.CLOSED: session_pb2.SessionEvent.KIND_CLOSED,
    SessionEnd.REMOVED: session_pb2.SessionEvent.KIND_CLOSED,
    SessionEnd.REVOKED: session_pb2.SessionEvent.KIND_REVOKED,
    SessionEnd.EXPIRED: session_pb2.SessionEvent.KIND_EXPIRED,
}


class SessionWatch:
    """Serves the watches of one node."""

    def __init__(
        self, node: Serving, headers: ResponseHeaders, *, progress_interval_s: float = PROGRESS_INTERVAL_S
    ) -> None:
        self._node = node
        self._headers = headers
        self._responses = WatchResponses(_event, ReadTurns(node.cells.now_s), progress_interval_s)

    async def serve(self, request: session_pb2.WatchSessionsRequest, context: Context) -> None:
        """Serves a watch until the client leaves. Raises RequestError, also when the node stops."""
        await self._responses.turns.take()
        bounds, *more_bounds = watched_rows(request)
        first_revision = request.from_revision or self._node.revision + 1
        ready = Wakeup(self._node.pacer)
        stream = self._node.watches.open_stream(ready.set)
        try:
            stream.create(
                WatchOrder(
                    watch_id=1,
                    bounds=bounds,
                    more_bounds=tuple(more_bounds),
                    start_revision=request.from_revision,
                    progress=True,
                )
            )
            async with aclosing(self._responses.of(stream, ready, is_over=lambda: False)) as responses:
                async for response in responses:
                    self._check_complete(first_revision)
                    await self._send(context, self._encoded(response, request.from_revision))
        finally:
            stream.close()

    def _check_complete(self, first_revision: int) -> None:
        """Raises COMPACTED if the watch starts before the restore of a cell. That cell has lost sessions
        without an event, so the client must list them again."""
        if first_revision <= (incarnation := placement.latest_incarnation(self._node.state)):
            message = "a cell has been restored, and the events before that are incomplete"
            raise RequestError.of(
                Reason.COMPACTED, message, metadata={"oldest_revision": str(incarnation + 1)}
            )

    async def _send(self, context: Context, response: bytes) -> None:
        """Sends a response. Watches report a stalled client as SLOW_CONSUMER rather than SLOW_READER."""
        try:
            await sending.send(context, response)
        except RequestError as error:
            if error.reason is not Reason.SLOW_READER:
                raise
            waited = f"the client did not read the stream for {sending.READER_TIMEOUT_S:.0f} s"
            raise RequestError.of(Reason.SLOW_CONSUMER, waited) from None

    def _encoded(self, response: Response, from_revision: int) -> bytes:
        """Raises RequestError if the watch has ended."""
        message = session_pb2.WatchSessionsResponse(header=self._headers.at(response.revision))
        match response:
            case Page():
                message.fragment = response.is_fragment
                return response.take(message.SerializeToString())
            case Created() if from_revision:
                # A client resumes after the last header's revision, so this one must precede the requested
                # events.
                message.header.revision = from_revision - 1
            case Canceled():
                raise _error_of(response)
        return message.SerializeToString()


def _error_of(canceled: Canceled) -> RequestError:
    match canceled.reason:
        case Reason.COMPACTED:
            return RequestError.of(
                Reason.COMPACTED,
                f"this node retains history only from revision {canceled.oldest_revision}",
                metadata={"oldest_revision": str(canceled.oldest_revision)},
            )
        case Reason.SHUTTING_DOWN:
            return errors.shutting_down()
        case _:
            # The only other reason for which the hub cancels a watch is the limit on watches.
            return errors.overloaded(canceled.message)


def _event(revision: int, change: Change, _previous: bool) -> bytes:
    """Implements `watch_responses.Encode` for the change of a session. One that ends leaves a row with the
    reason (`kvraft.machine.users.accounts.sessions`)."""
    _, row, previous = change
    assert row is not None, "the end of a session was recorded without a reason"
    event = session_pb2.SessionEvent(revision=revision)
    before = None if previous is None else session_pb2.Session.FromString(previous)
    ended = sessions.end_of_row(row)
    if ended is not None:
        event.kind = _KINDS[ended]
        if before is not None:
            event.session.CopyFrom(before)
    else:
        event.session.ParseFromString(row)
        if before is None:
            event.kind = session_pb2.SessionEvent.KIND_OPENED
        else:
            event.kind = session_pb2.SessionEvent.KIND_REPLACED
            event.replaced_epoch = before.epoch
    return session_pb2.WatchSessionsResponse(events=[event]).SerializeToString()
