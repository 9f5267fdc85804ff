"""Detects a cluster whose auth is disabled, to warn about it or to refuse requests (`--require-auth`).

The gateway has no credentials of its own, so it tests whether an anonymous read succeeds.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog

from kvraft.api.authorization import AUTH_DISABLED_WARNING
from kvraft.proxy.backend import Backend

INTERVAL_S = 60.0
REQUIRED_INTERVAL_S = 1.0

_log = structlog.get_logger(__name__)


class AuthCheck:
    """Follows the auth state of the cluster. While no node responds, the last known state holds."""

    def __init__(self, backend: Backend, *, is_required: bool, end_streams: Callable[[], None]) -> None:
        self._backend = backend
        self._is_required = is_required
        self._end_streams = end_streams
        self._is_enabled: bool | None = None

    async def check(self) -> None:
        """Asks the cluster once."""
        is_enabled = await self._backend.is_auth_enabled()
        if is_enabled is None or is_enabled == self._is_enabled:
            return
        self._is_enabled, self._backend.knows_auth = is_enabled, True
        self._backend.awaits_auth = self._is_required and not is_enabled
        if is_enabled:
            _log.info("auth is enabled")
        elif self._is_required:
            _log.warning("auth is disabled; refusing requests because of --require-auth")
            self._end_streams()
        else:
            _log.warning(AUTH_DISABLED_WARNING)

    async def run(self) -> None:
        """Repeats the check until cancelled."""
        while True:
            await self.check()
            is_urgent = self._is_required or self._is_enabled is None
            await asyncio.sleep(REQUIRED_INTERVAL_S if is_urgent else INTERVAL_S)
