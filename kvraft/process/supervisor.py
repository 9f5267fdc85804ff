"""Notifies systemd (sd_notify(3)) that a server is ready, alive or stopping. Does nothing without its
socket."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from collections.abc import Iterator

import structlog

from kvraft.process import inheritance

WATCHDOG_VARIABLE = "KVRAFT_WATCHDOG_SEC"
"""The watchdog's timeout in the units of gateways and push workers."""
_NOTIFY_INTERVAL_S = 0.5

_log = structlog.get_logger(__name__)


class Supervisor:
    """The service manager that started this process, if it set NOTIFY_SOCKET."""

    def __init__(self) -> None:
        """Removes NOTIFY_SOCKET from the environment, so that child processes and libraries cannot notify."""
        address = inheritance.take("NOTIFY_SOCKET")
        self._address = f"\0{address[1:]}" if address.startswith("@") else address

    def notify(self, state: str) -> None:
        """Sends "READY=1", "STOPPING=1", "WATCHDOG=1" or "STATUS=...". Never blocks, and ignores errors."""
        if self._address:
            with (
                contextlib.suppress(OSError),
                socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd,
            ):
                systemd.sendto(state.encode(), socket.MSG_DONTWAIT, self._address)

    @contextlib.contextmanager
    def serving(self) -> Iterator[None]:
        """Reports readiness, notifies the watchdog as long as the event loop runs, and finally reports the
        shutdown."""
        if not self._address:
            yield
            return
        self._start_watchdog()
        self.notify("READY=1")
        notifying = asyncio.create_task(self._notify_watchdog())
        try:
            yield
        finally:
            notifying.cancel()
            self.notify("STOPPING=1")

    def _start_watchdog(self) -> None:
        if "WATCHDOG_USEC" in os.environ:  # the unit has `WatchdogSec`, which takes precedence
            return
        seconds = os.environ.get(WATCHDOG_VARIABLE) or "0"
        if not seconds.isdecimal():
            _log.error(f"no watchdog: {WATCHDOG_VARIABLE} must be a whole number of seconds", value=seconds)
        elif int(seconds):
            self.notify(f"WATCHDOG_USEC={int(seconds) * 1_000_000}")

    async def _notify_watchdog(self) -> None:
        while True:
            self.notify("WATCHDOG=1")
            await asyncio.sleep(_NOTIFY_INTERVAL_S)
