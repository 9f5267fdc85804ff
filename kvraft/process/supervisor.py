"""Notifies systemd (sd_notify(3)) that a node is ready, alive or stopping. Does nothing without its
socket."""

from __future__ import annotations

import contextlib
import os
import socket


class Supervisor:
    """The service manager that started this process, if it set NOTIFY_SOCKET."""

    def __init__(self) -> None:
        """Removes NOTIFY_SOCKET from the environment, so that child processes cannot notify."""
        address = os.environ.pop("NOTIFY_SOCKET", "")
        self._address = f"\0{address[1:]}" if address.startswith("@") else address

    def notify(self, state: str) -> None:
        """Sends "READY=1", "STOPPING=1", "WATCHDOG=1" or "STATUS=...". Never blocks, and ignores errors."""
        if self._address:
            with (
                contextlib.suppress(OSError),
                socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd,
            ):
                systemd.sendto(state.encode(), socket.MSG_DONTWAIT, self._address)
