"""Adds security headers to every response, and rejects requests from other sites."""

from __future__ import annotations

from starlette.datastructures import MutableHeaders
from starlette.requests import ClientDisconnect, Request
from starlette.responses import HTMLResponse, PlainTextResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from kvraft.proxy.budget import Budget, Upload
from kvraft.proxy.web import is_foreign
from kvraft.wire.status import unexpected

_HEADERS = {
    "Content-Security-Policy": "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; "
    "connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-cache",
}
UPLOAD = "kvraft.upload"
"""The scope key of a request's `Upload`."""
_BUFFERED_BYTES_MAX = 32 << 20
_LOCAL_NAMES = ("localhost", "127.0.0.1", "::1")


class Guard:
    """ASGI middleware around the whole console."""

    def __init__(self, app: ASGIApp, *, is_local: bool) -> None:
        """With `is_local`, only loopback names are accepted in the Host header."""
        self._app = app
        self._is_local = is_local
        self._budget = Budget(_BUFFERED_BYTES_MAX)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return

        async def send_guarded(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                for name, value in _HEADERS.items():
                    headers.setdefault(name, value)
            await send(message)

        request, app = Request(scope), self._app
        if problem := self._problem(request):
            app = PlainTextResponse(f"{problem}\n", 403)
        elif request.headers.get("sec-fetch-site") == "cross-site":
            # After a cross-site link, the browser withholds the cookie until the page reloads.
            app = HTMLResponse('<!doctype html><meta http-equiv="refresh" content="0">')
        try:
            with Upload(self._budget, receive) as scope[UPLOAD]:
                await app(scope, receive, send_guarded)
        except ClientDisconnect:
            pass
        except Exception as error:  # noqa: BLE001 - whatever it is, its text must not reach the log
            unexpected(error, request.method)

    def _problem(self, request: Request) -> str:
        """Returns the reason to reject a request, or an empty string."""
        if self._is_local and request.url.hostname not in _LOCAL_NAMES:
            # DNS rebinding: an attacker's domain may resolve to the loopback address.
            return f"this console accepts requests only for localhost, not for {request.url.hostname}"
        return "cross-origin request refused" if is_foreign(request) else ""
