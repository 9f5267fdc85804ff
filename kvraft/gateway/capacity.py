"""Refuses callers quickly at `--connections-max`.

At its own limit, h2corn stops accepting, and new devices and probes hang. It is therefore given spare
connections, on which this middleware responds. Only WebSockets and HTTP/1.1 requests in progress are counted
here: ASGI reports neither idle connections nor those of HTTP/2.
"""

from __future__ import annotations

import random
import time
from collections.abc import Sequence

import structlog
from starlette.responses import Response
from starlette.types import ASGIApp, Receive, Scope, Send
from starlette.websockets import WebSocket

from kvraft.gateway.rest import let_in
from kvraft.proxy.problems import TYPE, Overloaded

_RETRY_MS = (2_000, 10_000)
_LOG_INTERVAL_S = 10.0

_log = structlog.get_logger(__name__)


def with_spare(connections_max: int) -> int:
    """Returns the limit for the HTTP server."""
    return connections_max + max(32, connections_max // 8)


class ConnectionLimit:
    """ASGI middleware."""

    def __init__(self, app: ASGIApp, connections_max: int, origins: Sequence[str]) -> None:
        self._app = app
        self._refusing = let_in(origins, self._refuse) if origins else self._refuse
        self._connections_max = connections_max
        self._busy = 0
        self._log_due_s = 0.0

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope.get("http_version") != "1.1" or scope["path"] in ("/livez", "/readyz"):
            await self._app(scope, receive, send)
        elif self._busy >= self._connections_max:
            await self._refusing(scope, receive, send)
        else:
            self._busy += 1
            try:
                await self._app(scope, receive, send)
            finally:
                self._busy -= 1

    async def _refuse(self, scope: Scope, receive: Receive, send: Send) -> None:
        if (now_s := time.monotonic()) >= self._log_due_s:
            self._log_due_s = now_s + _LOG_INTERVAL_S
            _log.warning("refusing connections; add a gateway or raise --connections-max", open=self._busy)
        refusal = Overloaded(random.randint(*_RETRY_MS))
        response = Response(refusal.body, refusal.status, refusal.headers, TYPE)
        if scope["type"] == "websocket":
            await WebSocket(scope, receive, send).send_denial_response(response)
        else:
            response.headers["Connection"] = "close"
            await response(scope, receive, send)
