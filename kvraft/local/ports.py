"""Ports of 127.0.0.1 for nodes that are started here, which no other process that asks here is given.

A node that was killed will want its ports again, and nobody listens on them meanwhile. So a process keeps a
block of ports for as long as it lives: it holds a socket with the block's name, which the kernel lets one
process have at a time, and takes back from a dead one. The blocks lie below the ports that the kernel hands
out to whoever connects.
"""

from __future__ import annotations

import os
import socket
import sys
import threading

_BLOCK = 200
_FIRSTS = range(10_200, 32_000, _BLOCK)
"""Where the blocks begin. Browsers refuse port 10,080, and Linux hands out 32,768 and above."""


def free_ports(count: int) -> range:
    """Returns ports in a row on which nobody listens; the next call returns others. Raises OSError if there
    are none."""
    process_id = os.getpid()
    block = _blocks.get(process_id) or _blocks.setdefault(process_id, _Block())
    return block.take(count)


class _Block:
    """The ports of a block, given in turn, over and over."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._first = _hold_a_block()
        self._given = 0

    def take(self, count: int) -> range:
        with self._lock:
            for _ in range(2 * _BLOCK):
                if self._given + count > _BLOCK:
                    self._given = 0
                    continue
                first = self._first + self._given
                ports = range(first, first + count)
                taken = next((port for port in ports if not _is_free(port)), None)
                if taken is None:
                    self._given += count
                    return ports
                self._given = taken + 1 - self._first
        raise OSError(f"no {count} consecutive free ports from {self._first} to {self._first + _BLOCK}")


_blocks: dict[int, _Block] = {}
"""By process: what is forked does not take from the block of its parent."""


def _hold_a_block() -> int:
    """Returns the first port of a block that is this process's from now on."""
    is_linux = (
        sys.platform == "linux"
    )  # only Linux has abstract socket names; elsewhere a UDP port is the lock
    with socket.socket(socket.AF_UNIX) if is_linux else socket.socket(type=socket.SOCK_DGRAM) as name:
        for first in _FIRSTS:
            try:
                name.bind(f"\0kvraft/ports/{first}" if is_linux else ("127.0.0.1", first))
            except OSError:
                continue
            name.detach()  # open until the process ends
            return first
    raise OSError(f"all ports from {_FIRSTS.start} to {_FIRSTS.stop} are reserved by other processes")


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
