"""Memory that was freed is the system's again."""

from __future__ import annotations

import ctypes
import os
from pathlib import Path

import pytest

from kvraft.process.heap import Heap

BLOCK_BYTES, BLOCKS = 100_000, 1_000


def resident_bytes() -> int:
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def test_freed_heap_memory_is_returned_to_the_system_once() -> None:
    library = ctypes.CDLL(None)
    if not hasattr(library, "mallinfo2"):
        pytest.skip("the C library is another one")
    library.malloc.restype = ctypes.c_void_p
    library.free.argtypes = [ctypes.c_void_p]
    library.malloc_trim(0)  # the blocks could reuse resident memory that earlier tests have freed
    heap = Heap()
    heap.trim()
    blocks = []
    for _ in range(BLOCKS):
        block = library.malloc(BLOCK_BYTES)
        ctypes.memset(block, 1, BLOCK_BYTES)
        blocks.append(block)
    last = library.malloc(BLOCK_BYTES)
    for block in blocks:
        library.free(block)
    large = resident_bytes()
    assert heap.trim()
    assert resident_bytes() < large - BLOCKS * BLOCK_BYTES // 2
    assert not heap.trim()
    library.free(last)
