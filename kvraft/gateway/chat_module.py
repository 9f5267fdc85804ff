"""Serves the chat SDK as an ES module. `npm run bundle` in clients/chat builds the file."""

from __future__ import annotations

import gzip
import hashlib
import re
from functools import cache
from pathlib import Path

from starlette.requests import Request
from starlette.responses import Response

from kvraft.gateway.conditions import is_not_modified
from kvraft.proxy.problems import method_not_allowed

PATH = "/v1/chat.js"
FILE = Path(__file__).with_name("static") / "chat.js"
_HEADERS = {
    "Access-Control-Allow-Origin": "*",  # the code is public; --allow-origin decides which pages may connect
    "Cache-Control": "max-age=300, stale-while-revalidate=604800",  # a page also reloads during an outage
    "Vary": "Accept-Encoding",
    "X-Content-Type-Options": "nosniff",
}
_ACCEPTS_GZIP = re.compile(r"(^|,)\s*gzip\s*(;\s*q=(1|0\.\d*[1-9])[\d.]*\s*)?(,|$)", re.IGNORECASE)


def respond(request: Request) -> Response:
    """Returns the module, compressed if the client accepts that. Raises Problem."""
    if request.method not in ("GET", "HEAD"):
        raise method_not_allowed(PATH, "GET")
    is_compressed = _ACCEPTS_GZIP.search(request.headers.get("accept-encoding", "")) is not None
    body, etag = _representation(is_compressed=is_compressed)
    headers = {**_HEADERS, "ETag": etag}
    if is_not_modified(request, etag):
        return Response(status_code=304, headers=headers)
    if is_compressed:
        headers["Content-Encoding"] = "gzip"
    return Response(body, headers=headers, media_type="text/javascript")


@cache
def _representation(*, is_compressed: bool) -> tuple[bytes, str]:
    """Returns the body and its ETag, which is the same at every gateway of a release."""
    source = FILE.read_bytes()
    digest = hashlib.sha256(source).hexdigest()[:32]
    return (gzip.compress(source, mtime=0), f'"{digest}-gzip"') if is_compressed else (source, f'"{digest}"')
