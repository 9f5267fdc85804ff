"""The memory of a process that serves: how often it is searched for cycles, and when it is given back.

The C library keeps what is freed below something that is in use, and gRPC frees its buffers there: after a
burst of large answers a node would stay as large as it was at its most. It is given back when the process has
grown since the last time, and much of that is free. Without glibc nothing is done.
"""

from __future__ import annotations

import ctypes
import gc
import os

FREED_BYTES = 16 << 20
"""So much is worth giving back."""
_STATM = "/proc/self/statm"
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


def collect_rarely() -> None:
    """Makes collections rare, and has them pass over what is there now, which is the program itself. Little
    that comes later is cyclic, and a large table makes every full collection long."""
    gc.freeze()
    gc.set_threshold(50_000, 50, 100)


class _Info(ctypes.Structure):
    """`struct mallinfo2` of malloc.h."""

    _fields_ = [
        (name, ctypes.c_size_t)
        for name in (
            *("arena", "ordblks", "smblks", "hblks", "hblkhd"),
            *("usmblks", "fsmblks", "uordblks", "fordblks", "keepcost"),
        )
    ]


class Heap:
    """That of this process."""

    def __init__(self) -> None:
        library = ctypes.CDLL(None)
        self._info = getattr(library, "mallinfo2", None)
        self._trim = getattr(library, "malloc_trim", None)
        if self._info is not None:
            self._info.restype = _Info
        self._settled_bytes = 0
        """The least that was resident since the last time."""

    def give_back(self) -> bool:
        """Returns whether anything was given back. It may take some milliseconds, in which other threads wait
        that allocate."""
        if self._info is None or self._trim is None or not os.path.exists(_STATM):
            return False
        resident_bytes = _resident_bytes()
        self._settled_bytes = min(self._settled_bytes or resident_bytes, resident_bytes)
        if resident_bytes - self._settled_bytes < FREED_BYTES or self._info().fordblks < FREED_BYTES:
            return False
        self._trim(0)
        self._settled_bytes = _resident_bytes()
        return True


def _resident_bytes() -> int:
    """Returns how much memory this process has."""
    with open(_STATM, "rb") as file:
        return int(file.read().split()[1]) * _PAGE_BYTES
