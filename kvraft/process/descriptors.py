"""Resource limits of this process: open files and core dumps.

Clients must not exhaust the descriptors that storage and peers need. The open file limit is raised as far as
possible, and client connections get what remains after a reserve.
"""

from __future__ import annotations

import os
import resource
from contextlib import suppress

RESERVED = 256
"""Descriptors reserved for the log, the state, snapshot transfers, peers and libraries."""
CONNECTIONS_MIN = 32
"""A node refuses to start if fewer descriptors remain for clients."""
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


def disable_core_dumps() -> None:
    """Disables core dumps, which would contain keys and messages. Only the soft limit is lowered, so an
    operator can enable them for a running process with `prlimit --core`."""
    _, hard = resource.getrlimit(resource.RLIMIT_CORE)
    resource.setrlimit(resource.RLIMIT_CORE, (0, hard))


def client_connections(wanted: int, limit: int) -> int:
    """Returns the limit on client connections: `wanted`, or fewer if the open file `limit` requires it.
    Raises TooFewDescriptorsError."""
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
