"""Detects a cluster whose auth is disabled, to refuse requests (`require_auth`) or to warn about it.

A node cannot do this for a proxy, because it sees only the proxy's connection. The proxy has no credentials
of its own, so it tests whether an anonymous read succeeds.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from urllib.parse import quote

import structlog

from kvraft.api.authorization import AUTH_DISABLED_WARNING
from kvraft.proxy.backend import Backend
from kvraft.proxy.web import WebSettings

INTERVAL_S = 60.0
REQUIRED_INTERVAL_S = 1.0
_REMEDIES = "run `kvctl auth enable`, or pass --no-require-auth to serve anonymous callers"

_log = structlog.get_logger(__name__)


class AuthCheck:
    """Follows the auth state of the cluster. While no node responds, the last known state holds."""

    def __init__(self, backend: Backend, settings: WebSettings, end_streams: Callable[[], None]) -> None:
        self._backend = backend
        self._settings = settings
        self._end_streams = end_streams
        self._address = f"{quote(socket.gethostname())}:{settings.listen.rpartition(':')[2]}"
        self._is_enabled: bool | None = None
        backend.awaits_auth = settings.may_require_auth

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Repeats the check while the block runs, if the proxy may require auth or uses TLS."""
        settings = self._settings
        if not (settings.may_require_auth or settings.ca_file or settings.tls_cert_file):
            yield
            return
        if settings.may_require_auth:
            await self.check()  # so that the first requests are not refused
        async with asyncio.TaskGroup() as tasks:
            repeating = tasks.create_task(self._repeat())
            yield
            repeating.cancel()

    async def check(self) -> None:
        """Asks the cluster once."""
        backend, settings = self._backend, self._settings
        if (is_enabled := await backend.is_auth_enabled()) is None:
            return
        is_refusing = not is_enabled and settings.may_require_auth
        if is_refusing and settings.require_auth is None:
            if (level := await backend.feature_level(self._address)) is not None:
                is_refusing = settings.requires_auth_at(level)
            elif self._is_enabled is False:
                return
        if (is_enabled, is_refusing) != (self._is_enabled, backend.awaits_auth):
            self._is_enabled, backend.awaits_auth, backend.knows_auth = is_enabled, is_refusing, True
            self._report()

    def _report(self) -> None:
        if self._is_enabled:
            _log.info("auth is enabled")
        elif self._backend.awaits_auth:
            _log.warning(f"auth is disabled; refusing requests; {_REMEDIES}")
            self._end_streams()
        elif self._settings.may_require_auth:
            _log.warning(f"auth is disabled, so the upgrade cannot be finalized; {_REMEDIES}")
        else:
            _log.warning(AUTH_DISABLED_WARNING)

    async def _repeat(self) -> None:
        while True:
            await self.check()
            is_urgent = self._settings.may_require_auth or self._is_enabled is None
            await asyncio.sleep(REQUIRED_INTERVAL_S if is_urgent else INTERVAL_S)
