"""Identifies browser requests: the subject of a token, and the origin of the page."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress

import jwt
import structlog
from starlette.datastructures import Headers
from starlette.types import Scope

from kvraft.api.errors import RequestError
from kvraft.api.origins import is_among
from kvraft.proxy.problems import Problem
from kvraft.v1 import auth_pb2
from kvraft.wire.rate_limit import Pace

_log = structlog.get_logger(__name__)
_log_pace = Pace(1)


def subject_of(token: str, verified: auth_pb2.WhoAmIResponse) -> tuple[str, str]:
    """Returns the principal and device of a token that a node has verified. A refresh preserves both."""
    device_id = ""
    with suppress(jwt.PyJWTError):  # a service token
        device_id = str(jwt.decode(token, options={"verify_signature": False}).get("dev", ""))
    return verified.principal, device_id


def is_trusted_origin(headers: Headers, origins: Collection[str]) -> bool:
    """Returns whether a request comes from the gateway's own origin, one of `origins`, or no page at all."""
    origin, site = headers.get("origin"), headers.get("sec-fetch-site")
    if origin is not None and is_among(origin, origins):
        return True
    if site is not None:
        return site in ("same-origin", "none")
    host = headers.get("host", "")
    return origin is None or is_among(origin, (f"http://{host}", f"https://{host}"))


def origin_refusal(scope: Scope, origins: Collection[str]) -> Problem | None:
    """Returns the reason to refuse a WebSocket handshake from a page, if there is one."""
    headers = Headers(scope=scope)
    if "*" in origins or is_trusted_origin(headers, origins):
        return None
    detail = (
        "the Origin header does not match the Host header. Behind a proxy, forward the host and port "
        "(nginx: `proxy_set_header Host $http_host`); for another origin, use --allow-origin"
    )
    with suppress(RequestError):  # browsers hide the response from the page, so the log has to explain it
        _log_pace.take(1)
        origin, host = (headers.get(name, "")[:200] for name in ("origin", "host"))
        _log.warning("WebSocket refused", problem=detail, origin=origin, host=host)
    return Problem(403, "FORBIDDEN", detail)
