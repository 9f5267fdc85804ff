"""Presence subscriptions for event streams and WebSockets. They fail over between nodes and cells, and repeat
the complete state when they do."""

from __future__ import annotations

from collections.abc import AsyncGenerator

import grpc.aio

from kvraft.api.reasons import Reason
from kvraft.client.errors import Unavailable
from kvraft.client.wire.endpoint import answer
from kvraft.client.wire.following import SILENCE_S_MAX
from kvraft.client.wire.status import error_of_attempt
from kvraft.gateway.transcoding import json_of
from kvraft.proxy.backend import Caller
from kvraft.proxy.callers import rpc_methods
from kvraft.proxy.routing import attempts_on
from kvraft.v1 import session_pb2
from kvraft.v1.session_pb2 import WatchPresenceResponse

WATCH_PRESENCE = rpc_methods()[session_pb2.WatchPresenceRequest]


async def updates(caller: Caller, request: session_pb2.WatchPresenceRequest) -> AsyncGenerator[bytes, None]:
    """Yields each non-empty response as JSON. Raises KvraftError."""
    with caller.waiting(request.viewer_id) as route:
        attempts = attempts_on(route, route.failover)
        while True:
            endpoint = await attempts.next()
            call, timeout_s, has_started = endpoint.stream(WATCH_PRESENCE, request), attempts.time_s, False
            try:
                with route.on_outage(call.cancel), route.on_stall(endpoint.address, call.cancel):
                    while isinstance(response := await answer(call.read(), timeout_s), WatchPresenceResponse):
                        timeout_s, has_started = SILENCE_S_MAX, True
                        if response.presences:
                            yield json_of(response)
                attempts.failed(Unavailable("the node ended the stream", reason=Reason.CONNECTION_LOST.name))
            except grpc.aio.AioRpcError as status:
                attempts.failed(error_of_attempt(status, WATCH_PRESENCE, endpoint.address))
            finally:
                call.cancel()
            if has_started:
                attempts.succeeded()
