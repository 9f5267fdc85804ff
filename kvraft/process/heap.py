"""Tunes garbage collection, and returns free heap memory to the operating system.

glibc keeps freed memory that lies below a live allocation, as gRPC's buffers do. Without `malloc_trim`, a
node would stay at its peak size after a burst of large responses. Trimming does nothing without glibc.
"""

from __future__ import annotations

import ctypes
import gc
import os

TRIM_BYTES_MIN = 16 << 20
"""A trim needs both this much growth and this much free heap memory."""
_STATM = "/proc/self/statm"
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


def collect_rarely() -> None:
    """Makes garbage collections rare, and exempts the objects created during startup. Few later objects form
    cycles, and a large table makes every full collection slow."""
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
    """The C heap of this process."""

    def __init__(self) -> None:
        library = ctypes.CDLL(None)
        self._info = getattr(library, "mallinfo2", None)
        self._trim = getattr(library, "malloc_trim", None)
        if self._info is not None:
            self._info.restype = _Info
        self._baseline_bytes = 0
        """The lowest resident size observed since the last trim."""

    def trim(self) -> bool:
        """Trims the heap if that is worthwhile, and returns whether it did. A trim can block other threads'
        allocations for several milliseconds."""
        if self._info is None or self._trim is None or not is_measurable():
            return False
        size_bytes = resident_bytes()
        self._baseline_bytes = min(self._baseline_bytes or size_bytes, size_bytes)
        if size_bytes - self._baseline_bytes < TRIM_BYTES_MIN or self._info().fordblks < TRIM_BYTES_MIN:
            return False
        self._trim(0)
        self._baseline_bytes = resident_bytes()
        return True


def is_measurable() -> bool:
    """Returns whether this system has `resident_bytes`."""
    return os.path.exists(_STATM)


def resident_bytes() -> int:
    """Returns the resident set size."""
    with open(_STATM, "rb") as file:
        return int(file.read().split()[1]) * _PAGE_BYTES
