"""Responds on the connections over the limit: probes pass, and other callers get a retry delay."""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

import structlog
from starlette.types import ASGIApp, Receive, Scope, Send
from starlette.websockets import WebSocket

from kvraft.gateway.grpc_frames import is_grpc
from kvraft.gateway.refusals import problem_response
from kvraft.gateway.relay import refuse_unread
from kvraft.gateway.rest import let_in
from kvraft.proxy.problems import Overloaded

_PROBES = ("/livez", "/readyz", "/grpc.health.v1.Health/Check")
_RETRY_MS = (2_000, 10_000)
_LOG_INTERVAL_S = 10.0

_log = structlog.get_logger(__name__)


class WhenFull:
    """An ASGI application."""

    def __init__(self, app: ASGIApp, origins: Sequence[str], on_refusal: Callable[[], None]) -> None:
        self._on_refusal = on_refusal
        self._app = app
        self._refusing = let_in(origins, self._refuse) if origins else self._refuse
        self._log_due_s = 0.0

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        with suppress(OSError):  # the caller has gone
            await (self._app if scope["path"] in _PROBES else self._refusing)(scope, receive, send)

    async def _refuse(self, scope: Scope, receive: Receive, send: Send) -> None:
        if (now_s := time.monotonic()) >= self._log_due_s:
            self._log_due_s = now_s + _LOG_INTERVAL_S
            _log.warning(
                "refusing connections; add a gateway, or raise --connections-max or the open file limit"
            )
        self._on_refusal()
        refusal = Overloaded(random.randint(*_RETRY_MS))
        response = problem_response(refusal)
        if scope["type"] == "websocket":
            await WebSocket(scope, receive, send).send_denial_response(response)
        elif is_grpc(scope, dict(scope["headers"])):
            await refuse_unread(send, refusal)
        else:
            if scope["http_version"] == "1.1":
                response.headers["Connection"] = "close"
            await response(scope, receive, send)
