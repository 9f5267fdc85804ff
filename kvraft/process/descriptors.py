"""Limits of this process: open files, and for whom they are; and core dumps.

Log, state and peers need theirs whatever clients do. So the limit is raised as far as the system lets it, and
clients' connections get what is left when those are set aside.
"""

from __future__ import annotations

import os
import resource
from contextlib import suppress

RESERVED = 256
"""For the log, the state, snapshots on their way in and out, peers, and what the libraries open."""
CONNECTIONS_MIN = 32
"""With less left for clients a node does not start."""
_MACOS_OPEN_MAX = 10_240
"""macOS reports an unlimited hard limit, but may refuse a soft limit above this."""


class TooFewDescriptorsError(Exception):
    """The limit of open files leaves too few for clients."""


def raise_limit() -> int:
    """Raises the soft limit of open files to the hard one, and returns it."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for wanted in (hard, max(soft, _MACOS_OPEN_MAX)):
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
            return wanted
    return soft


def open_descriptors() -> list[int]:
    """Returns the file descriptors of this process."""
    try:
        return [int(name) for name in os.listdir("/proc/self/fd")]
    except FileNotFoundError:  # macOS
        return [int(name) for name in os.listdir("/dev/fd")]


def leave_no_core() -> None:
    """Lets a crash write no file with keys and messages in it. Whoever needs one raises the soft limit of the
    running process (`prlimit --core`)."""
    _, hard = resource.getrlimit(resource.RLIMIT_CORE)
    resource.setrlimit(resource.RLIMIT_CORE, (0, hard))


def client_connections(wanted: int, limit: int) -> int:
    """Returns how many connections clients may have: `wanted`, or what `limit` open files leave. Raises
    TooFewDescriptorsError."""
    if limit == resource.RLIM_INFINITY:
        return wanted
    inherited = len(open_descriptors())
    left = limit - inherited - RESERVED
    if left < CONNECTIONS_MIN:
        raise TooFewDescriptorsError(
            f"the open file limit is {limit}, but a node needs at least "
            f"{inherited + RESERVED + CONNECTIONS_MIN}; raise it (ulimit -n, or LimitNOFILE= in systemd)"
        )
    return min(wanted, left)
