"""Download of a key set from the URL that an operator configured."""

from __future__ import annotations

import time
import urllib.request
from http import HTTPStatus
from http.client import HTTPException
from typing import Any
from urllib.parse import urlsplit

from kvraft.api.addresses import is_loopback_host
from kvraft.api.limits import JWKS_DOWNLOAD_BYTES_MAX
from kvraft.rpc.auth import jwks
from kvraft.version import __version__

TIMEOUT_S = 10.0


def check_url(url: str) -> None:
    """Raises ValueError unless keys from this URL are protected in transit."""
    try:
        parts = urlsplit(url)
        is_valid = parts.port != 0 and url.isascii() and url.isprintable() and " " not in url
    except ValueError:
        raise ValueError("is not a valid URL") from None
    if not is_valid or not parts.hostname or parts.username is not None:
        raise ValueError("must be an ASCII URL with a host and without credentials")
    if parts.scheme != "https" and not (parts.scheme == "http" and is_loopback_host(parts.hostname)):
        raise ValueError("must use https; http is allowed only on loopback")


def download(url: str) -> tuple[list[Any], list[jwks.Jwk]]:
    """Returns all entries of the set, and the usable keys among them. Blocks. Raises OSError, ValueError."""
    opener = urllib.request.OpenerDirector()  # no handlers for redirects or other schemes
    opener.add_handler(urllib.request.HTTPHandler())
    opener.add_handler(urllib.request.HTTPSHandler())
    if not is_loopback_host(urlsplit(url).hostname or ""):
        opener.add_handler(urllib.request.ProxyHandler())
    opener.addheaders = [("User-Agent", f"kvraft/{__version__}")]
    deadline_s, body = time.monotonic() + TIMEOUT_S, bytearray()
    try:
        with opener.open(url, timeout=TIMEOUT_S) as response:
            if response.status != HTTPStatus.OK:
                raise OSError(f"HTTP status {response.status}")
            while chunk := response.read1(64 << 10):
                body += chunk
                if len(body) > JWKS_DOWNLOAD_BYTES_MAX:
                    raise ValueError(f"the response exceeds {JWKS_DOWNLOAD_BYTES_MAX:,} bytes")
                # The socket timeout applies to each read, so a server could otherwise trickle forever.
                if time.monotonic() > deadline_s:
                    raise TimeoutError("timed out")
    except HTTPException as error:
        raise OSError(f"invalid HTTP response ({type(error).__name__})") from None
    try:
        entries = jwks.parse(body.decode(errors="replace"))
    except ValueError as error:
        raise ValueError(f"the response {error}") from None
    return entries, jwks.usable(entries)
