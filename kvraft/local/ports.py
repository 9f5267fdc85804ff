"""Allocates loopback ports that no other process using this module receives.

A killed node needs its ports again when it restarts, so an unbound port is not necessarily available. Each
process therefore reserves a block of ports by binding a socket named after it. The kernel makes that binding
exclusive, and releases it when the process exits. The blocks lie below the ephemeral port range.
"""

from __future__ import annotations

import os
import socket
import sys
import threading

_BLOCK = 200
_STARTS = range(10_200, 32_000, _BLOCK)
"""Browsers refuse port 10,080, and Linux's ephemeral ports start at 32,768."""


def free_ports(count: int) -> range:
    """Returns consecutive unbound ports. They are not returned again until the block wraps around. Raises
    OSError if there are none."""
    process_id = os.getpid()
    block = _blocks.get(process_id) or _blocks.setdefault(process_id, _Block())
    return block.take(count)


class _Block:
    """A reserved block of ports, allocated round-robin. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._first = _reserve_block()
        self._next_offset = 0

    def take(self, count: int) -> range:
        with self._lock:
            for _ in range(2 * _BLOCK):
                if self._next_offset + count > _BLOCK:
                    self._next_offset = 0
                    continue
                first = self._first + self._next_offset
                ports = range(first, first + count)
                taken = next((port for port in ports if not _is_free(port)), None)
                if taken is None:
                    self._next_offset += count
                    return ports
                self._next_offset = taken + 1 - self._first
        raise OSError(f"no {count} consecutive free ports from {self._first} to {self._first + _BLOCK}")


_blocks: dict[int, _Block] = {}
"""Keyed by process ID, so that a fork does not allocate from its parent's block."""


def _reserve_block() -> int:
    """Reserves a block until the process exits, and returns its first port."""
    # Only Linux has abstract socket names. Elsewhere, a UDP port is the lock.
    is_linux = sys.platform == "linux"
    with socket.socket(socket.AF_UNIX) if is_linux else socket.socket(type=socket.SOCK_DGRAM) as name:
        for first in _STARTS:
            try:
                name.bind(f"\0kvraft/ports/{first}" if is_linux else ("127.0.0.1", first))
            except OSError:
                continue
            name.detach()  # open until the process ends
            return first
    raise OSError(f"all ports from {_STARTS.start} to {_STARTS.stop} are reserved by other processes")


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
