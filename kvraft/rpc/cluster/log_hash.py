"""The hash of entries of a log, by which the logs of nodes are compared.

The chain of the records on the disk is each node's own, since nodes write the same entries in other portions.
This hash is of the entries alone.
"""

from __future__ import annotations

import asyncio
import struct

from xxhash import xxh3_64

from kvraft.api.limits import NUMBER_MAX
from kvraft.raft.types import Entry, Index
from kvraft.storage.interfaces import LogStorage

HASHED_BYTES_MAX = 8 << 20
"""After so much a call ends, at the same entry on every node."""
_READ_BYTES = 1 << 18
"""Read and hashed at a time, in a thread."""
# term, kind, length of the data
_HEAD = struct.Struct("<QBI")


async def hash_log(log: LogStorage, first: Index, last: Index) -> tuple[Index, int]:
    """Returns up to where the entries from `first` on were hashed, and their hash: before `first` if the log
    has let go of that one meanwhile, or does not have it on the disk yet. Raises StorageError."""
    hasher = xxh3_64()
    hashed, size_bytes = Index(first - 1), 0
    while hashed < last and size_bytes < HASHED_BYTES_MAX:
        try:
            entries = await asyncio.to_thread(log.entries, Index(hashed + 1), last, _READ_BYTES)
        except LookupError:
            return Index(first - 1), 0
        for entry in entries:
            _add(hasher, entry)
            size_bytes += entry.size_bytes
        hashed = entries[-1].index
    return hashed, hasher.intdigest() & NUMBER_MAX


def _add(hasher: xxh3_64, entry: Entry) -> None:
    hasher.update(_HEAD.pack(entry.term, entry.kind.value, len(entry.data)))
    hasher.update(entry.data)
