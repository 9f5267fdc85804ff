"""Identifies browser requests: the subject of a token, and the origin of the page."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress

import jwt
from starlette.datastructures import Headers

from kvraft.proxy.cells import claimed_user
from kvraft.v1 import auth_pb2

__all__ = ["WHO_AM_I", "claimed_user", "is_trusted_origin", "subject_of"]

WHO_AM_I = auth_pb2.DESCRIPTOR.services_by_name["AuthService"].methods_by_name["WhoAmI"]


def subject_of(token: str, verified: auth_pb2.WhoAmIResponse) -> tuple[str, str]:
    """Returns the principal and device of a token that a node has verified. A refresh preserves both."""
    device_id = ""
    with suppress(jwt.PyJWTError):  # a service token
        device_id = str(jwt.decode(token, options={"verify_signature": False}).get("dev", ""))
    return verified.principal, device_id


def is_trusted_origin(headers: Headers, origins: Collection[str]) -> bool:
    """Returns whether a request comes from the gateway's own origin, one of `origins`, or no page at all."""
    origin, site = headers.get("origin"), headers.get("sec-fetch-site")
    if origin in origins:
        return True
    if site is not None:
        return site in ("same-origin", "none")
    host = headers.get("host", "").lower()
    return origin in (None, f"http://{host.removesuffix(':80')}", f"https://{host.removesuffix(':443')}")
