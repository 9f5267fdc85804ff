"""Removes what outlasts a drill's namespaces, apart from its cgroups."""

from __future__ import annotations

import fcntl
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

LOOP_CTL_REMOVE = 0x4C81


@contextmanager
def uninterrupted() -> Iterator[None]:
    before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT, signal.SIGTERM, signal.SIGHUP})
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def loop_devices() -> set[str]:
    return {device.name for device in Path("/sys/block").glob("loop*")}


def remove_loop_devices(names: set[str]) -> None:
    """Removes devices that the kernel added for the volumes. It refuses those that others now use."""
    for name in names:
        with suppress(OSError), open("/dev/loop-control", "rb") as control:
            fcntl.ioctl(control, LOOP_CTL_REMOVE, int(name.removeprefix("loop")))
