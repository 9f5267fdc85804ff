"""SessionService: reads and watches of devices, sessions and presence, on any node."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

from collections.abc import Iterator, Set
from functools import partial
from itertools import takewhile

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.machine.users.accounts import presence, sessions
from kvraft.machine.users.auth import revocations
from kvraft.node.serving import Serving
from kvraft.rpc.cells.lists import list_across_cells
from kvraft.rpc.cells.router import Router
from kvraft.rpc.cells.tunneled import is_tunneled
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.users.sessions.presence_watch import PresenceWatch
from kvraft.rpc.users.sessions.session_requests import SessionPage, check_presence
from kvraft.rpc.users.sessions.session_watch import SessionWatch
from kvraft.rpc.users.user_service import UserService, user_of
from kvraft.rpc.validation.checks import check_user_id
from kvraft.rpc.validation.field_rules import check_fields
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import session_pb2

_LIST = session_pb2.DESCRIPTOR.services_by_name["SessionService"].methods_by_name["ListSessions"]


class SessionServicer(UserService):
    """Serves the sessions of one node."""

    def __init__(self, node: Serving, headers: ResponseHeaders, router: Router) -> None:
        super().__init__(node, headers)
        self._router = router
        self._watch = SessionWatch(node, headers)
        self.presence = PresenceWatch(node, headers, router.proxy)

    async def ListDevices(
        self, request: session_pb2.ListDevicesRequest, _context: Context
    ) -> session_pb2.ListDevicesResponse:
        check_user_id("user_id", request.user_id)
        state = await self._fresh(request.consistency, request.min_revision)
        user = user_of(state, request.user_id)
        response = session_pb2.ListDevicesResponse(
            header=self._header(), devices=user.devices, device_set_revision=user.device_set_revision
        )
        # A restore repeats a logout only in the revocation record. That outlives a removal or an erasure, so
        # it counts only from the registration on.
        user_ms, _ = revocations.cutoff(state, request.user_id, "")
        for device in response.devices:
            device.connected = sessions.find(state, request.user_id, device.device_id) is not None
            device_ms, _ = revocations.cutoff(state, request.user_id, device.device_id)
            if device_ms > max(user_ms, device.create_time.ToMilliseconds()):
                device.revoke_time.FromMilliseconds(device_ms)
        create_ms = user.devices[0].create_time.ToMilliseconds() if user.devices else 0
        if user.revoke_time_ms or user_ms > create_ms:
            response.revoke_time.FromMilliseconds(user_ms)
        return response

    async def GetSession(
        self, request: session_pb2.GetSessionRequest, _context: Context
    ) -> session_pb2.GetSessionResponse:
        check_fields(request)
        state = await self._fresh(request.consistency, request.min_revision)
        session = sessions.find(state, request.user_id, request.device_id)
        if session is None:
            raise RequestError.of(Reason.SESSION_NOT_FOUND)
        return session_pb2.GetSessionResponse(header=self._header(), session=session)

    async def ListSessions(
        self, request: session_pb2.ListSessionsRequest, context: Context
    ) -> session_pb2.ListSessionsResponse:
        node, home_revision = self._node, 0
        if node.cells.is_sharded and not is_tunneled():
            # Validates the request before cell 0 is probed.
            SessionPage.of(request)
            # WatchSessions continues from this revision in cell 0. Taken first, it can only repeat events.
            # So can the map's version, which is an earlier revision of cell 0.
            home_revision = await node.cells.probe(0) or node.cells.shard_map().version
        response: session_pb2.ListSessionsResponse = await list_across_cells(
            self._router,
            _LIST,
            self._list_here,
            request,
            context,
            span_of=lambda each: SessionPage.of(each).span,
            empty=lambda: session_pb2.ListSessionsResponse(header=self._header()),
        )
        response.header.revision = home_revision or response.header.revision
        return response

    async def _list_here(
        self, request: session_pb2.ListSessionsRequest, _context: Context
    ) -> session_pb2.ListSessionsResponse:
        """Reads a page of sessions, up to the first shard that this cell does not serve."""
        query = SessionPage.of(request)
        state = await self._fresh(request.consistency, request.min_revision, query.page.revision)
        header = self._header()
        end = query.span.end(state)
        found, token = query.page.take(
            takewhile(lambda session: shard_of(session.user_id) < end, _sessions(state, query)),
            header.revision,
            size_of=session_pb2.Session.ByteSize,
            last_of=lambda last: f"{last.user_id}\0{last.device_id}",
        )
        token = token or query.span.token(header.revision, end)
        return session_pb2.ListSessionsResponse(header=header, sessions=found, next_page_token=token)

    async def GetPresence(
        self, request: session_pb2.GetPresenceRequest, _context: Context
    ) -> session_pb2.GetPresenceResponse:
        """Returns the presence that the viewer may see. A user in an unavailable cell is marked as such."""
        check_presence(request)
        await self._fresh(request.consistency, request.min_revision)
        entries = await self._read_available(partial(_presences, request))
        response = session_pb2.GetPresenceResponse(header=self._header())
        response.MergeFromString(entries)
        return response

    async def WatchPresence(self, request: session_pb2.WatchPresenceRequest, context: Context) -> None:
        await self.presence.serve(request, context)

    async def WatchSessions(self, request: session_pb2.WatchSessionsRequest, context: Context) -> None:
        await self._watch.serve(request, context)


def _presences(request: session_pb2.GetPresenceRequest, state: StateReader, unavailable: Set[int]) -> bytes:
    marked = {each for each in request.user_ids if shard_of(each) in unavailable} if unavailable else set()
    return presence.encoded(state, request.user_ids, request.viewer_id, marked)


def _sessions(state: StateReader, page: SessionPage) -> Iterator[session_pb2.Session]:
    """Yields the sessions of a list from where a page begins."""
    if not page.lease_id:
        yield from sessions.of_user(state, page.user_id, after=page.after[1] if page.after else "")
        return
    for device in sessions.of_lease(state, page.lease_id, page.after, page.span.first):
        session = sessions.find(state, *device)
        assert session is not None, "a lease has a session that does not exist"
        yield session
