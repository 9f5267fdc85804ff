"""Credentials for `EventSource` and media elements, which cannot send an Authorization header.

    POST /v1/tickets[?path=P]               stores the bearer token in an HttpOnly cookie; returns a ticket
    GET /v1/...?ticket=T                    an event stream or file, authenticated by the cookie that T names
    DELETE /v1/tickets?ticket=T[&path=P]    deletes the cookie

A ticket only names a cookie, so it is harmless in URLs and logs, and gateways need no state or shared secret.
It depends on the token's subject, not on the token: a refresh replaces the cookie and the URL stays valid.
The cookie authenticates nothing but media downloads, which are read-only, and event streams, whose only side
effect is a session (`reader_sessions`).
"""

from __future__ import annotations

import hashlib
import json
import re
import time
from collections.abc import Collection
from urllib.parse import quote, unquote

from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.types import ASGIApp, Receive, Scope, Send

from kvraft.api.authorization import header_of
from kvraft.api.reasons import Reason
from kvraft.client.errors import Unauthenticated
from kvraft.gateway import media_download
from kvraft.gateway.calls import Shared, token_of
from kvraft.gateway.identity import is_trusted_origin, subject_of
from kvraft.gateway.metrics import METHOD
from kvraft.gateway.refusals import problem_response
from kvraft.gateway.slots import Slot
from kvraft.gateway.streaming.sse import EVENTS
from kvraft.proxy.admission import Kind
from kvraft.proxy.parsing import invalid
from kvraft.proxy.problems import Problem, method_not_allowed, problem_of
from kvraft.v1 import auth_pb2

PATH = "/v1/tickets"
LIFETIME_S_MAX = 24 * 3_600
"""A cookie expires with its token, and after this time at the latest."""
_CHUNK_CHARACTERS = 3_800
"""Browsers drop a cookie above 4,096 bytes, so a longer token is split."""
_CHUNKS_MAX = 4
_TICKET = re.compile(r"[0-9a-f]{24}")
_COOKIE_PATH = re.compile(r"/[!-:<=>@-~]{0,1000}")
_STREAMED = ("PullMessages", "Range", "Get", "WatchPresence", "DownloadMedia")


class Tickets:
    """ASGI middleware that issues tickets and exchanges them for an Authorization header."""

    def __init__(self, shared: Shared, origins: Collection[str], app: ASGIApp) -> None:
        """`origins`: other origins that may use tickets. `*` does not count."""
        self._backend = shared.backend
        self._slots = shared.slots
        self._origins = origins
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        app = self._app
        try:
            if scope["path"] == PATH:
                app = await self._respond(Request(scope))
            elif b"&ticket=" in b"&" + scope["query_string"]:
                self._redeem(Request(scope))
        except Exception as error:  # noqa: BLE001 - `problem_of` hides and logs unexpected errors
            app = problem_response(problem_of(error))
        await app(scope, receive, send)

    async def _respond(self, request: Request) -> Response:
        if request.method not in ("POST", "DELETE"):
            raise method_not_allowed(PATH, "POST, DELETE")
        self._check_origin(request)
        path = request.query_params.get("path", "")
        if path and not _COOKIE_PATH.fullmatch(path):
            raise invalid("path must be a percent-encoded URL path that starts with `/` and has no query")
        if request.method == "POST":
            return await self._issue(request, path)
        response = Response(status_code=204)
        _set_cookies(request, response, _ticket_in(request), "", 0)
        return response

    async def _issue(self, request: Request, path: str) -> Response:
        request.scope[METHOD] = "WhoAmI"
        token = token_of(dict(request.scope["headers"]))
        if not token:
            raise _missing("a ticket requires the header `Authorization: Bearer TOKEN`")
        # A policy that allows any event stream also allows tickets, at the same request rate.
        allowed = self._backend.policy.methods or _STREAMED
        caller = await self._backend.caller(token, next((m for m in _STREAMED if m in allowed), _STREAMED[0]))
        with caller.busy(), Slot(self._slots) as slot:
            await slot.acquire(token, PATH, Kind.SET_UP)
            verified = await caller.call(auth_pb2.WhoAmIRequest())
        assert isinstance(verified, auth_pb2.WhoAmIResponse)
        lifetime_s = LIFETIME_S_MAX
        if verified.HasField("expire_time"):
            lifetime_s = max(1, min(lifetime_s, verified.expire_time.seconds - int(time.time())))
        ticket = hashlib.sha256(json.dumps([*subject_of(token, verified), path]).encode()).hexdigest()[:24]
        response = JSONResponse({"ticket": ticket}, headers={"Cache-Control": "no-store"})
        _set_cookies(request, response, ticket, quote(token, safe=""), lifetime_s)
        return response

    def _redeem(self, request: Request) -> None:
        """Replaces the request's ticket with the token in its cookie. Raises Problem, KvraftError."""
        is_download = media_download.PATH.fullmatch(request.scope["raw_path"].decode("latin-1"))
        is_covered = is_download or EVENTS in request.headers.get("accept", "")
        if request.method not in ("GET", "HEAD") or not is_covered:
            raise _missing(
                "a ticket is valid only for event streams and media downloads; send an Authorization header"
            )
        self._check_origin(request)
        names = _cookie_names(_ticket_in(request))
        token = unquote("".join(request.cookies.get(name, "") for name in names))
        if not token:
            raise _missing(
                f"the ticket's cookie is missing or has expired: POST {PATH} again. From another origin, "
                'use `credentials: "include"` and `withCredentials: true`'
            )
        scope = request.scope
        headers = [each for each in scope["headers"] if each[0] not in (b"authorization", b"cookie")]
        scope["headers"] = [*headers, (b"authorization", header_of(token).encode())]
        parameters = scope["query_string"].split(b"&")
        scope["query_string"] = b"&".join(each for each in parameters if not each.startswith(b"ticket="))

    def _check_origin(self, request: Request) -> None:
        if not is_trusted_origin(request.headers, self._origins):
            detail = "this origin may not use tickets: name it with --allow-origin (`*` is not sufficient)"
            raise Problem(403, "FORBIDDEN", detail)


def _missing(detail: str) -> Unauthenticated:
    return Unauthenticated(detail, reason=Reason.CREDENTIALS_MISSING.name)


def _ticket_in(request: Request) -> str:
    ticket = request.query_params.get("ticket", "")
    if not _TICKET.fullmatch(ticket):
        detail = f"`ticket` must be a value returned by POST {PATH}"
        raise Unauthenticated(detail, reason=Reason.CREDENTIALS_INVALID.name)
    return ticket


def _cookie_names(ticket: str) -> list[str]:
    return [f"kvraft-{ticket}-{index}" for index in range(_CHUNKS_MAX)]


def _set_cookies(request: Request, response: Response, ticket: str, value: str, lifetime_s: int) -> None:
    """Stores `value`, and deletes the chunks that a longer one may have left."""
    headers = request.headers
    if headers.get("sec-fetch-site") == "cross-site":
        attributes = "HttpOnly; SameSite=None; Secure; Partitioned"
    elif request.scope["scheme"] == "https" or headers.get("origin", "").startswith("https:"):
        attributes = "HttpOnly; SameSite=Strict; Secure"
    else:
        attributes = "HttpOnly; SameSite=Strict"
    # The default is the directory of this request, which is also correct below a proxy's path prefix.
    if path := request.query_params.get("path"):
        attributes += f"; Path={path}"
    for index, name in enumerate(_cookie_names(ticket)):
        chunk = value[index * _CHUNK_CHARACTERS : (index + 1) * _CHUNK_CHARACTERS]
        response.headers.append(
            "Set-Cookie", f"{name}={chunk}; Max-Age={lifetime_s if chunk else 0}; {attributes}"
        )
