"""The HTTP client. It verifies certificates with the system's CAs, and follows no redirect."""

from __future__ import annotations

import json
import math
import time
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, timedelta
from email.utils import parsedate_to_datetime
from typing import Any

from pyreqwest.client import Client, ClientBuilder
from pyreqwest.exceptions import BuilderError, DetailedPyreqwestError, PyreqwestError

from kvraft.version import __version__

TIMEOUT_S = 10.0
"""The least that FCM asks for."""
PING_S = 4.0
"""After this silence during a request, a connection gets a ping, which has the same timeout."""
REPLACE_INTERVAL_S = 20.0
"""The least time between replacements of the pool, since an outage looks like a broken connection."""
_FAILURES_MAX = 2
_BODY_BYTES_MAX = 16 << 10


class NoResponse(Exception):
    """A request failed or timed out. The message omits the URL, which can contain a device's token."""


@dataclass(frozen=True, slots=True)
class Response:
    """A response with the start of its body."""

    status: int
    body: bytes
    retry_after_s: float
    """0 without a valid Retry-After header."""

    def field(self, *path: str) -> Any:
        """Returns a value of the JSON body, or None."""
        try:
            value = json.loads(self.body)
            for key in path:
                value = value[key]
        except (ValueError, LookupError, TypeError, RecursionError):
            return None
        return value


class Https:
    """A pool of connections, which are kept open until a host keeps failing."""

    def __init__(self, *, requires_http2: bool = False) -> None:
        self._requires_http2 = requires_http2
        self._client = self._new_client()
        self._failures = Counter[str]()
        """Consecutive failures in the current pool, by host."""
        self._replaced_s = -math.inf

    def _new_client(self) -> Client:
        builder = (
            ClientBuilder()
            .https_only(True)
            .follow_redirects(False)
            .user_agent(f"kvraft/{__version__}")
            # APNs treats frequent reconnections as an attack.
            .pool_idle_timeout(timedelta(hours=1))
            .tcp_keepalive(timedelta(seconds=30))
            # A connection that a firewall has silently dropped would otherwise swallow every request.
            .http2_keep_alive_interval(timedelta(seconds=PING_S))
            .http2_keep_alive_timeout(timedelta(seconds=PING_S))
            .http2(True)
        )
        return (builder.http2_prior_knowledge() if self._requires_http2 else builder).build()

    async def post(self, url: str, headers: Mapping[str, str], body: bytes) -> Response:
        """Retries once at once, because providers close connections at any time. Raises NoResponse."""
        try:
            try:
                return await self._post(url, headers, body)
            except PyreqwestError as error:
                if isinstance(error, TimeoutError):
                    raise
                return await self._post(url, headers, body)
        except PyreqwestError as error:
            causes = error.details.get("causes") if isinstance(error, DetailedPyreqwestError) else None
            cause = causes[-1]["message"] if causes else ""
            raise NoResponse(cause if cause and "/" not in cause else type(error).__name__) from None

    async def _post(self, url: str, headers: Mapping[str, str], body: bytes) -> Response:
        host = url.split("/")[2]
        if (
            self._failures[host] >= _FAILURES_MAX
            and abs(time.time() - self._replaced_s) >= REPLACE_INTERVAL_S
        ):
            # A connection can answer pings but no request. The old pool closes after its last request.
            self._client, self._failures, self._replaced_s = self._new_client(), Counter(), time.time()
        client, failures = self._client, self._failures
        request = client.post(url).headers(headers).body_bytes(body).timeout(timedelta(seconds=TIMEOUT_S))
        try:
            async with request.streamed_read_buffer_limit(_BODY_BYTES_MAX).build_streamed() as response:
                start = await response.body_reader.read(_BODY_BYTES_MAX)
                if response.status >= 500:
                    failures[host] += 1
                else:
                    del failures[host]
                return Response(
                    response.status, bytes(start or b""), _delay_s(response.get_header("retry-after"))
                )
        except PyreqwestError as error:
            failures[host] += _FAILURES_MAX if isinstance(error, TimeoutError) else 1
            raise

    async def close(self) -> None:
        """Closes the connections."""
        await self._client.close()


def check_authorities() -> None:
    """Raises ValueError if no provider's certificate could be verified."""
    try:
        ClientBuilder().build()
    except BuilderError:
        raise ValueError(
            "the system has no CA certificates; install ca-certificates, or set SSL_CERT_FILE"
        ) from None


def _delay_s(retry_after: str | None) -> float:
    """The header has seconds or a date."""
    if not retry_after:
        return 0.0
    if retry_after.isascii() and retry_after.isdigit():
        return float(retry_after)
    try:
        date = parsedate_to_datetime(retry_after)
    except (ValueError, OverflowError):
        return 0.0
    return max(0.0, date.replace(tzinfo=date.tzinfo or UTC).timestamp() - time.time())
