"""The size of LMDB's memory map, which limits the size of its file.

The map is address space, not memory or disk. It starts large and grows once it is half full, because it can
be replaced only while no transaction is open, and a read snapshot may be open for hours. If the address space
is too small, the map stays as it is, and the node treats its size as a quota (`kvraft.node.disk.space`).
"""

from __future__ import annotations

import mmap

INITIAL_BYTES = 256 << 30
GROWTH_FACTOR = 4
"""A new map is this many times the size of the data."""
_MAPS = 4
"""A map may take this part of the free address space: a rewrite, a received snapshot and the heap need the
rest."""
_UNIT_BYTES = 1 << 16
"""A multiple of every page size."""


def for_data(used_bytes: int) -> int:
    """Returns the size of a map for so much data. It is smaller than the data if the address space is."""
    size_bytes = max(INITIAL_BYTES, GROWTH_FACTOR * used_bytes)
    while size_bytes > _UNIT_BYTES and not _can_map(_MAPS * size_bytes):
        size_bytes = size_bytes * 3 // 4
    return size_bytes - size_bytes % -_UNIT_BYTES


def grown(map_bytes: int, used_bytes: int) -> int:
    """Returns the size that a map should have now."""
    return map_bytes if 2 * used_bytes < map_bytes else max(map_bytes, for_data(used_bytes))


def _can_map(size_bytes: int) -> bool:
    """Tries an inaccessible mapping, which uses no memory. LMDB does not survive a failed resize."""
    try:
        mmap.mmap(-1, size_bytes, flags=mmap.MAP_PRIVATE, prot=0).close()
    except (OSError, OverflowError):
        return False
    return True
