"""The ASGI application: finds the session, runs a page or an action, and renders a template."""

from __future__ import annotations

import hmac
import re
import secrets
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import UTC, datetime
from functools import partial
from http import HTTPStatus
from pathlib import Path

from jinja2 import Environment, FileSystemLoader, StrictUndefined
from markupsafe import Markup
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import HTMLResponse, PlainTextResponse, RedirectResponse, Response, StreamingResponse
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp

from kvraft.api.errors import RequestError
from kvraft.api.limits import REQUEST_BYTES_MAX
from kvraft.client import KvraftError, Unauthenticated
from kvraft.console import pages  # noqa: F401 - fills the table
from kvraft.console.filters import FILTERS
from kvraft.console.guard import UPLOAD, Guard
from kvraft.console.page_request import PageRequest, link, read_pairs
from kvraft.console.sessions import Sessions
from kvraft.console.table import ACTIONS, PAGES, Page
from kvraft.proxy.auth_check import AuthCheck
from kvraft.proxy.backend import Backend, auth_disabled
from kvraft.proxy.budget import Upload
from kvraft.proxy.parsing import TRIVIAL_BYTES_MAX, off_loop
from kvraft.proxy.problems import problem_of
from kvraft.proxy.web import WebSettings

HERE = Path(__file__).parent
_LOGIN_BYTES_MAX = 64 << 10
_QUEUE_TIMEOUT_S = 10.0


class Console:
    """Serves pages for one cluster."""

    def __init__(self, settings: WebSettings) -> None:
        """Raises ValueError, TlsError."""
        self._settings = settings
        self._sessions = Sessions(settings.endpoints, settings.tls, settings.timeout_s)
        self._templates = Environment(
            loader=FileSystemLoader(HERE / "templates"),
            autoescape=True,
            enable_async=True,
            undefined=StrictUndefined,
            trim_blocks=True,
            lstrip_blocks=True,
        )
        self._templates.filters.update(FILTERS)
        self._templates.globals.update(link=link, menu=[page for page in PAGES if page.in_menu])

    @property
    def app(self) -> Starlette:
        """The Starlette application with all routes."""
        return Starlette(
            routes=[
                *(Route(page.path, partial(self._show, page)) for page in PAGES),
                Route("/do/{name}", self._run_action, methods=["GET", "POST"]),
                Route("/livez", lambda _: PlainTextResponse("ok\n")),
                Route("/backup", self._back_up, methods=["POST"]),
                Route("/login", self._log_in, methods=["GET", "POST"]),
                Route("/logout", self._log_out, methods=["POST"]),
                Mount("/static", StaticFiles(directory=HERE / "static")),
            ],
            exception_handlers=dict.fromkeys(
                (KvraftError, RequestError, HTTPException, ValueError, Exception), self._show_error
            ),
            lifespan=self._lifespan,
        )

    @asynccontextmanager
    async def _lifespan(self, _: Starlette) -> AsyncIterator[None]:
        settings = self._settings
        async with AsyncExitStack() as stack:
            stack.push_async_callback(self._sessions.close)
            if settings.may_require_auth and settings.require_auth is None:
                # The check makes the nodes refuse a finalization that would close this console.
                backend = Backend(settings.endpoints, settings.tls, settings.timeout_s)
                stack.push_async_callback(backend.close)
                await stack.enter_async_context(AuthCheck(backend, settings, lambda: None).running())
            yield

    # --- pages and actions --------------------------------------------------------------------

    async def _show(self, page: Page, request: Request) -> Response:
        page_request = await self._page_request(request)
        context = {"title": page.title, **await page.read(page_request)}
        return await self._render(request, f"{page.read.__name__}.html", context)

    async def _run_action(self, request: Request) -> Response:
        action, problem = ACTIONS.get(request.path_params["name"]), ""
        if action is None:
            raise HTTPException(404, "unknown action")
        page_request = await self._page_request(request)
        # No plan is stored between requests. It is rebuilt, and applied only if it matches the preview.
        plan = await action.plan(page_request)
        if request.method == "POST" and (given := page_request.text("confirmation")):
            expected = plan.confirmation(page_request.cookie, page_request.url)
            if plan.apply is None or not hmac.compare_digest(given.encode(), expected.encode()):
                problem = "The action no longer matches the preview and was not applied. Review it again."
            elif plan.phrase != page_request.text("typed").strip():
                problem = "The confirmation text does not match. The action was not applied."
            elif (done := await plan.apply()) is not None:
                return await self._render(request, "done.html", {"title": "Done", "plan": plan, "done": done})
            else:
                problem = "The action was not applied because of a concurrent change. Review it again."
                plan = await action.plan(page_request)
        context = {"title": plan.title, "plan": plan, "problem": problem}
        return await self._render(request, "plan.html", context, 409 if problem else 200)

    async def _back_up(self, request: Request) -> Response:
        """Streams a backup. If the node fails, the response is aborted, so the browser reports the
        failure."""
        page_request = await self._page_request(request)
        chunks = aiter(page_request.client.cluster.backup())
        # Read before the headers are sent, so that a rejected request still gets an error page.
        first = await anext(chunks)

        async def data() -> AsyncIterator[bytes]:
            yield first.data
            async for chunk in chunks:
                yield chunk.data

        name = f"{datetime.now(UTC):%Y-%m-%d-%H%M%S}.kvraft"
        headers = {"Content-Disposition": f"attachment; filename={name}", "Cache-Control": "no-store"}
        return StreamingResponse(data(), headers=headers, media_type="application/octet-stream")

    async def _page_request(self, request: Request) -> PageRequest:
        """Authenticates a request and reads its form. Raises Unauthenticated if a login is required,
        KvraftError if no node responds, HTTPException."""
        cookie = request.cookies.get(_cookie_name(request)) or secrets.token_urlsafe()
        is_live = "x-live" in request.headers
        session = self._sessions.find(cookie, is_active=not is_live)
        me = await session.client.auth.who_am_i()
        if me.enabled and not session.is_logged_in:
            # The console may have a client certificate. No anonymous user may use its permissions.
            raise Unauthenticated("log in", reason="CREDENTIALS_MISSING")
        if not me.enabled and self._settings.may_require_auth:
            status = await session.client.cluster.status()
            if self._settings.requires_auth_at(status.feature_level):
                raise auth_disabled()
        form = await _form(request, REQUEST_BYTES_MAX)
        request.state.page_request = page_request = PageRequest(
            session, me, cookie, _address(request), form, is_live=is_live
        )
        return page_request

    async def _render(
        self, request: Request, template: str, context: Mapping[str, object], status: int = 200
    ) -> Response:
        page_request: PageRequest | None = getattr(request.state, "page_request", None)
        compiled = self._templates.get_template(template)
        text = await compiled.render_async(
            request=page_request, button=partial(_button, page_request), **context
        )
        response = HTMLResponse(text.encode(errors="replace"), status, {"Cache-Control": "no-store"})
        if page_request is not None and _cookie_name(request) not in request.cookies:
            _set_cookie(request, response, page_request.cookie)
        return response

    async def _show_error(self, request: Request, error: Exception) -> Response:
        """Renders the error page, or redirects to the login."""
        if isinstance(error, Unauthenticated):
            return RedirectResponse(link("/login", next=_address(request)), 303)
        status, text = 500, "Internal error. See the console's log for details."
        if isinstance(error, HTTPException):
            status, text = error.status_code, error.detail
        elif isinstance(error, KvraftError | RequestError):
            status, text = problem_of(error).status, str(error)
        elif isinstance(error, ValueError):
            status, text = 400, str(error)
        context = {"title": HTTPStatus(status).phrase, "text": text, "is_transient": status >= 500}
        return await self._render(request, "error.html", context, status)

    # --- login --------------------------------------------------------------------------------

    async def _log_in(self, request: Request) -> Response:
        problem, next_url = "", request.query_params.get("next", "/")
        if request.method == "POST":
            form = await _form(request, _LOGIN_BYTES_MAX)
            try:
                cookie = await self._sessions.log_in(form.get("token", "").strip())
            except (KvraftError, ValueError) as error:
                problem = str(error)
            else:
                await self._sessions.log_out(request.cookies.get(_cookie_name(request), ""))
                # Only local paths are allowed, to prevent an open redirect.
                response = RedirectResponse(next_url if re.match(r"/(?![/\\])", next_url) else "/", 303)
                _set_cookie(request, response, cookie)
                return response
        context = {"title": "Log in", "problem": problem}
        return await self._render(request, "login.html", context, 401 if problem else 200)

    async def _log_out(self, request: Request) -> Response:
        await self._sessions.log_out(request.cookies.get(_cookie_name(request), ""))
        response = RedirectResponse("/login", 303)
        response.delete_cookie(_cookie_name(request), secure=request.url.scheme == "https")
        return response


async def _form(request: Request, size_bytes_max: int) -> dict[str, str]:
    """Reads the body within the memory budget. Raises RequestError, ValueError."""
    upload: Upload = request.scope[UPLOAD]
    text = (await upload.read_all(size_bytes_max)).decode("ascii", "replace")
    if len(text) <= TRIVIAL_BYTES_MAX:
        return read_pairs(text)
    await upload.wait_for_turn(_QUEUE_TIMEOUT_S)
    return await off_loop(read_pairs, text)


def _address(request: Request) -> str:
    """Returns path and query."""
    return request.url.path + (f"?{request.url.query}" if request.url.query else "")


def _cookie_name(request: Request) -> str:
    """Browsers accept a `__Host-` cookie only over HTTPS, and no other host can set it."""
    return "__Host-kvraft" if request.url.scheme == "https" else "kvraft"


def _set_cookie(request: Request, response: Response, cookie: str) -> None:
    is_secure = request.url.scheme == "https"
    response.set_cookie(_cookie_name(request), cookie, secure=is_secure, httponly=True, samesite="strict")


async def _button(page_request: PageRequest | None, name: str, **target: object) -> str:
    """Returns the HTML of an action's button, or nothing if the user lacks the permission."""
    action = ACTIONS[name]
    if page_request is None or not await page_request.is_allowed(action.needs(**target)):
        return ""
    return Markup('<a class="button" href="{}">{}…</a>').format(link(f"/do/{name}", **target), action.label)


def application(settings: WebSettings) -> ASGIApp:
    """Returns the console's ASGI application. Raises ValueError, TlsError."""
    is_open = settings.insecure or settings.tls_cert_file is not None
    return Guard(Console(settings).app, is_local=not is_open)
