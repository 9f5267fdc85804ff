"""WatchPresence: streams the changes in what GetPresence would return to one viewer.

A response is sent only if the viewer's result differs from the last one sent, or after a fixed idle interval.
The events of a hidden user therefore affect neither the content nor the schedule of responses.

A watch for another cell or for a connected device has no idle responses, because its connection has a
keepalive. There can be several for each device, and an idle one costs no CPU time.
"""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Iterator
from contextlib import closing, contextmanager, nullcontext
from math import inf

from kvraft.api import errors
from kvraft.api.protowire import Writer
from kvraft.machine import fields
from kvraft.machine.users.accounts.presence import Presence, presence, write
from kvraft.node.reads.read_turns import ReadTurns
from kvraft.node.serving import Serving
from kvraft.rpc.admission.sending import send
from kvraft.rpc.cells.proxy import Proxy
from kvraft.rpc.cells.tunneled import is_tunneled
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.core.pacing import Wakeup
from kvraft.rpc.users.sessions.remote_presence import RemotePresence
from kvraft.rpc.users.sessions.session_requests import watched_users
from kvraft.v1 import session_pb2

IDLE_INTERVAL_S = 10.0
_Entry = tuple[Presence, bool]
"""A user's presence, and whether their cell is unavailable."""


class PresenceWatch:
    """Serves the presence subscriptions of one node."""

    def __init__(self, node: Serving, headers: ResponseHeaders, proxy: Proxy) -> None:
        self._node = node
        self._headers = headers
        self._proxy = proxy
        self._turns = ReadTurns(node.cells.now_s)
        self._quiet: set[Wakeup] = set()
        self._timer: asyncio.TimerHandle | None = None

    async def serve(
        self, request: session_pb2.WatchPresenceRequest, context: Context, *, is_quiet: bool = False
    ) -> None:
        """Serves a subscription until the client leaves. `is_quiet` omits the idle responses. Raises
        RequestError, also when the node stops."""
        is_quiet = is_quiet or is_tunneled()
        node, user_ids = self._node, watched_users(request)
        clock, ready = asyncio.get_running_loop().time, Wakeup(node.pacer)
        sent: dict[str, _Entry] = {}
        due_s = 0.0
        await node.fresh()
        await self._turns.take()
        with (
            node.watches.presence.subscribe(request.viewer_id, user_ids, ready.set) as subscription,
            closing(RemotePresence(node, self._proxy, request.viewer_id, subscription.mark)) as remote,
            self._waking_without_leader(ready) if is_quiet else nullcontext(),
        ):
            while True:
                if node.watches.is_shut:
                    raise errors.shutting_down()
                ready.clear()
                changed = subscription.take() if sent else user_ids
                if node.cells.is_sharded:
                    remote.follow(changed)
                    if not sent and remote.is_waiting:
                        await ready.wait()  # the first response has every user
                        await self._turns.take()
                        continue
                response = self._changes(request.viewer_id, changed, sent, remote)
                if response.presences or clock() >= due_s:
                    await send(context, response)
                    due_s = inf if is_quiet else clock() + IDLE_INTERVAL_S
                await ready.wait(None if is_quiet else due_s)
                if node.leader_id is None:
                    await node.fresh()  # an isolated node fails here instead of serving old state forever
                await self._turns.take()

    @contextmanager
    def _waking_without_leader(self, ready: Wakeup) -> Iterator[None]:
        """Registers a quiet watch with the shared timer. It has no idle responses, so nothing else would make
        it notice that the node is isolated."""
        self._quiet.add(ready)
        if self._timer is None:
            self._check_leader()
        try:
            yield
        finally:
            self._quiet.remove(ready)

    def _check_leader(self) -> None:
        """Wakes the quiet watches if the node has no leader, and repeats while any exist."""
        if self._node.leader_id is None:
            self._node.pacer.for_each(self._quiet, Wakeup.set, 1)
        loop, self._timer = asyncio.get_running_loop(), None
        if self._quiet:
            self._timer = loop.call_later(IDLE_INTERVAL_S, self._check_leader, context=contextvars.Context())

    def _changes(
        self,
        viewer_id: str,
        user_ids: list[str],
        sent: dict[str, _Entry],
        remote: RemotePresence,
    ) -> session_pb2.WatchPresenceResponse:
        """Returns the entries that differ from `sent`, and updates it."""
        state, writer = self._node.state, Writer()
        for user_id in user_ids:
            seen = remote.seen[user_id] if user_id in remote.seen else presence(state, user_id, viewer_id)
            if is_unavailable := user_id in remote.unavailable:
                # A client that does not know the mark keeps showing what it has.
                seen = sent[user_id][0] if user_id in sent else Presence(online=False)
            if seen is not None and sent.get(user_id) != (seen, is_unavailable):
                sent[user_id] = seen, is_unavailable
                write(writer, fields.WatchPresenceResponse_presences, user_id, seen, is_unavailable)
        response = session_pb2.WatchPresenceResponse(header=self._headers.at(self._node.revision))
        response.MergeFromString(writer.take())
        return response
