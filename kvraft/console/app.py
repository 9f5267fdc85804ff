"""The ASGI application: finds the session, runs a page or an action, and renders a template."""

from __future__ import annotations

import re
import secrets
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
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

from kvraft.api.limits import REQUEST_BYTES_MAX
from kvraft.client import KvraftError, Unauthenticated
from kvraft.console import pages  # noqa: F401 - fills the table
from kvraft.console.failures import EXPECTED, cause_of, status_of
from kvraft.console.filters import FILTERS
from kvraft.console.guard import UPLOAD, Guard
from kvraft.console.page_request import PageRequest, Parameters, link, read_pairs
from kvraft.console.previews import Preview, Previews, settled
from kvraft.console.sessions import EndUserError, Sessions
from kvraft.console.table import ACTIONS, PAGES, Page
from kvraft.proxy.auth_check import AuthCheck
from kvraft.proxy.backend import Backend, auth_disabled
from kvraft.proxy.budget import Upload
from kvraft.proxy.parsing import TRIVIAL_BYTES_MAX, off_loop
from kvraft.proxy.web import WebSettings

HERE = Path(__file__).parent
_LOGIN_BYTES_MAX = 64 << 10
_QUEUE_TIMEOUT_S = 10.0
_PREVIEW = re.compile(r"[?&]preview=[^&]*$")
_LOGIN_PROBLEMS = {
    "token": "This token is not valid. It may have expired, or been revoked.",
    "end-user": "This token belongs to an end user. The console needs the token of a principal.",
    "cluster": "The token could not be checked, because the cluster is unavailable.",
}


class Console:
    """Serves pages for one cluster."""

    def __init__(self, settings: WebSettings) -> None:
        """Raises ValueError, TlsError."""
        self._settings = settings
        self._sessions = Sessions(settings.endpoints, settings.tls, settings.timeout_s)
        self._previews = Previews()
        self._templates = Environment(
            loader=FileSystemLoader(HERE / "templates"),
            autoescape=True,
            enable_async=True,
            undefined=StrictUndefined,
            trim_blocks=True,
            lstrip_blocks=True,
        )
        self._templates.filters.update(FILTERS)
        self._templates.globals.update(link=link, pages={page.path: page for page in PAGES})

    @property
    def app(self) -> Starlette:
        """The Starlette application with all routes."""
        return Starlette(
            routes=[
                *(Route(page.path, partial(self._show, page)) for page in PAGES),
                Route("/key", self._keep_draft, methods=["POST"]),
                Route("/do/{name}", self._run_action, methods=["GET", "POST"]),
                Route("/livez", lambda _: PlainTextResponse("ok\n")),
                Route("/backup", self._back_up, methods=["POST"]),
                Route("/login", self._log_in, methods=["GET", "POST"]),
                Route("/logout", self._log_out, methods=["POST"]),
                Mount("/static", StaticFiles(directory=HERE / "static")),
            ],
            exception_handlers=dict.fromkeys((*EXPECTED, Exception), self._show_error),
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
        request.state.page = page
        page_request = await self._page_request(request)
        if not page.is_for(page_request):
            request.state.page = None
            raise HTTPException(403, "your roles do not allow this page")
        if (draft := self._previews.find(page_request.text("preview"), _cookie(request))) is not None:
            page_request.update(draft.form)
        context = {"title": page.title, **await page.read(page_request)}
        return await self._render(request, f"{page.read.__name__}.html", context)

    async def _keep_draft(self, request: Request) -> Response:
        """Shows a page again with the form that it has submitted."""
        draft = Preview(_cookie(request), _address(request), await _form(request, REQUEST_BYTES_MAX))
        return _redirect(request, self._previews.store(draft).url)

    async def _run_action(self, request: Request) -> Response:
        action = ACTIONS.get(request.path_params["name"])
        if action is None:
            raise HTTPException(404, "unknown action")
        is_post, cookie = request.method == "POST", _cookie(request)
        form = await _form(request, REQUEST_BYTES_MAX) if is_post else {}
        target = _PREVIEW.sub("", _address(request))
        preview = self._previews.find(form.get("preview") or request.query_params.get("preview", ""), cookie)
        authenticate = partial(self._page_request, request)
        if preview is None or preview.target != target:
            preview = Preview(cookie, target, form)
        elif not is_post:
            await settled(preview)
            if not await self._has_new_login(request, preview):
                context = {
                    "title": action.label,
                    "action": action,
                    "preview": preview,
                    "now": preview.submit_time,
                }
                return await self._render(request, "preview.html", context, preview.status)
            form = dict(preview.form)
        await self._previews.submit(preview, action, form, authenticate)
        return _redirect(request, preview.url)

    async def _has_new_login(self, request: Request, preview: Preview) -> bool:
        """Returns whether a preview must be built again for the current login. It stays visible during an
        outage, and so does the form. Raises Unauthenticated."""
        session = self._sessions.find(preview.cookie, is_active=False)
        is_own = preview.request is None or preview.request.session is session
        try:
            await self._page_request(request)
        except EXPECTED as error:
            if isinstance(error, Unauthenticated) or not is_own:
                raise
            return False
        return not preview.done and (preview.needs_login or not is_own)

    async def _back_up(self, request: Request) -> Response:
        """Streams a backup. If the node fails, the response is aborted, so the browser reports the
        failure."""
        try:
            chunks = aiter((await self._page_request(request)).client.cluster.backup())
            # Read before the headers are sent, so that a refusal can still be shown.
            first = await anext(chunks)
        except EXPECTED as error:
            failed = Preview(_cookie(request), "/backups", {"problem": cause_of(error)})
            return _redirect(request, self._previews.store(failed).url)

        async def data() -> AsyncIterator[bytes]:
            yield first.data
            async for chunk in chunks:
                yield chunk.data

        name = f"{datetime.now(UTC):%Y-%m-%d-%H%M%S}.kvraft"
        headers = {"Content-Disposition": f"attachment; filename={name}", "Cache-Control": "no-store"}
        return StreamingResponse(data(), headers=headers, media_type="application/octet-stream")

    async def _page_request(self, request: Request) -> PageRequest:
        """Authenticates a request. Raises Unauthenticated if a login is required, KvraftError if no node
        responds."""
        is_live = "x-live" in request.headers
        session = self._sessions.find(_cookie(request), is_active=not is_live)
        me = await session.client.auth.who_am_i()
        if me.enabled and not session.is_logged_in:
            # The console may have a client certificate. No anonymous user may use its permissions.
            raise Unauthenticated("log in", reason="CREDENTIALS_MISSING")
        if not me.enabled and self._settings.may_require_auth:
            status = await session.client.cluster.status()
            if self._settings.requires_auth_at(status.feature_level):
                raise auth_disabled()
        is_reload = request.headers.get("cache-control") in ("max-age=0", "no-cache")
        page_request = PageRequest(session, me, _address(request), is_live=is_live, is_reload=is_reload)
        request.state.page_request = page_request
        return page_request

    async def _render(
        self, request: Request, template: str, context: Mapping[str, object], status: int = 200
    ) -> Response:
        page_request: PageRequest | None = getattr(request.state, "page_request", None)
        compiled = self._templates.get_template(template)
        shared = {"request": page_request, "button": partial(_button, page_request), "now": datetime.now(UTC)}
        text = await compiled.render_async({**shared, **context})
        response = HTMLResponse(text.encode(errors="replace"), status, {"Cache-Control": "no-store"})
        return _with_cookie(request, response)

    async def _show_error(self, request: Request, error: Exception) -> Response:
        """Renders the error page with the form that led to it, or redirects."""
        if isinstance(error, Unauthenticated):
            return _redirect(request, link("/login", next=_address(request)))
        if isinstance(error, HTTPException) and error.headers and "Location" in error.headers:
            return _redirect(request, error.headers["Location"])
        status, page = status_of(error), getattr(request.state, "page", None)
        context = {
            "title": HTTPStatus(status).phrase,
            "text": cause_of(error),
            "form": page.read.__name__ if page else "",
            "is_transient": status >= 500 and request.method == "GET",
        }
        return await self._render(request, "error.html", context, status)

    # --- login --------------------------------------------------------------------------------

    async def _log_in(self, request: Request) -> Response:
        next_url, old_cookie = request.query_params.get("next", "/"), _cookie(request)
        if request.method != "POST":
            problem, draft = _LOGIN_PROBLEMS.get(request.query_params.get("problem", ""), ""), None
            with suppress(ValueError):
                draft = self._previews.find(Parameters(next_url).text("preview"), old_cookie)
            context = {
                "title": "Log in",
                "problem": problem,
                "draft": draft if draft is not None and draft.needs_login else None,
            }
            return await self._render(request, "login.html", context, 401 if problem else 200)
        form = await _form(request, _LOGIN_BYTES_MAX)
        try:
            request.state.cookie = await self._sessions.log_in(form.get("token", "").strip())
        except (KvraftError, ValueError) as error:
            problem = "cluster" if status_of(error) >= 500 else "token"
            problem = "end-user" if isinstance(error, EndUserError) else problem
            return _redirect(request, link("/login", next=next_url, problem=problem))
        await self._sessions.log_out(old_cookie)
        self._previews.hand_over(old_cookie, request.state.cookie)
        # Only local paths are allowed, to prevent an open redirect.
        return _redirect(request, next_url if re.match(r"/(?![/\\])", next_url) else "/")

    async def _log_out(self, request: Request) -> Response:
        self._previews.discard(_cookie(request))
        await self._sessions.log_out(_cookie(request))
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


def _cookie(request: Request) -> str:
    """Returns the browser's cookie, or the one that the response will set."""
    if not hasattr(request.state, "cookie"):
        request.state.cookie = request.cookies.get(_cookie_name(request)) or secrets.token_urlsafe()
    cookie: str = request.state.cookie
    return cookie


def _with_cookie(request: Request, response: Response) -> Response:
    name, is_secure = _cookie_name(request), request.url.scheme == "https"
    if request.cookies.get(name) != _cookie(request):
        response.set_cookie(name, _cookie(request), secure=is_secure, httponly=True, samesite="strict")
    return response


def _redirect(request: Request, url: str) -> Response:
    return _with_cookie(request, RedirectResponse(url, 303, {"Cache-Control": "no-store"}))


def _button(page_request: PageRequest | None, name: str, **target: object) -> str:
    """Returns the HTML of an action's button, or nothing if the user lacks the permission."""
    action, url = ACTIONS[name], link(f"/do/{name}", **target)
    if page_request is None or not page_request.is_allowed(*action.needs(Parameters(url))):
        return ""
    return Markup('<a class="button" href="{}">{}…</a>').format(url, action.label)


def application(settings: WebSettings) -> ASGIApp:
    """Returns the console's ASGI application. Raises ValueError, TlsError."""
    is_open = settings.insecure or settings.tls_cert_file is not None
    return Guard(Console(settings).app, is_local=not is_open)
