"""Notifies systemd (sd_notify(3)) that a server is ready, alive or stopping. Does nothing without its
socket."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from collections.abc import Iterator

from kvraft.process import inheritance

_NOTIFY_INTERVAL_S = 0.5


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
    def serving(self, watchdog_s: float) -> Iterator[None]:
        """Reports readiness, notifies the watchdog as long as the event loop runs, and finally reports the
        shutdown. A `watchdog_s` of 0 starts no watchdog."""
        if not self._address:
            yield
            return
        if watchdog_s and "WATCHDOG_USEC" not in os.environ:  # the unit's `WatchdogSec` takes precedence
            self.notify(f"WATCHDOG_USEC={round(watchdog_s * 1_000_000)}")
        self.notify("READY=1")
        notifying = asyncio.create_task(self._notify_watchdog())
        try:
            yield
        finally:
            notifying.cancel()
            self.notify("STOPPING=1")

    async def _notify_watchdog(self) -> None:
        while True:
            self.notify("WATCHDOG=1")
            await asyncio.sleep(_NOTIFY_INTERVAL_S)
