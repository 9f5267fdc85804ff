"""Readahead for long scans, in the order of LMDB's B+ tree.

The kernel's readahead follows the file, but copy-on-write scatters neighboring rows all over it. In a state
larger than memory, it would read and evict dozens of pages for each useful one. This module instead finds the
next pages in their parents, and requests a batch at once, so that the disk reads them in parallel.

It reads the page format of LMDB 0.9 on 64-bit little-endian machines. The requests are only hints: a page
that cannot be understood ends the readahead, and the scan itself reports any damage.
"""

from __future__ import annotations

import contextlib
import os
import struct
from collections.abc import Iterable, Iterator
from itertools import islice

BATCH_PAGES = 64
"""Takes about 20 ms at 3,000 IOPS, for which other reads of the node may have to wait."""
_BRANCH_BATCH_PAGES = 8

_TREE = struct.Struct("<6xH32xQ")
"""`MDB_db`: the depth and the root page."""
_PAGE = struct.Struct("<Q4xH2x")
"""`MDB_page`: its number, and the end of the array of node offsets that follows."""
_NODE = struct.Struct("<IHH")
"""`MDB_node`: the value's size, flags and the key's size. In a branch, the first two are the child's
number."""
_FLAGS_OFFSET, _BIG_DATA = 4, 1
_PAGE_NUMBER = struct.Struct("<Q")


def read_ahead(
    descriptor: int, page_bytes: int, tree: bytes, start: bytes, end: bytes | None
) -> Iterator[int]:
    """Requests the pages of a key range, one batch for each step. Yields the number of rows in the batch.

    `tree` is the table's record in LMDB's main table. Its transaction must be open during each step."""
    if not hasattr(os, "posix_fadvise"):
        return
    with contextlib.suppress(OSError, ValueError, IndexError, OverflowError, struct.error):
        depth, root = _TREE.unpack(tree)
        pages = _Pages(descriptor, page_bytes)
        level: Iterator[int] = iter((root,))
        for _ in range(depth - 1):
            level = pages.children(level, start, end)
        yield from pages.request_rows(level)


class _Pages:
    """The pages of an open data file."""

    def __init__(self, descriptor: int, page_bytes: int) -> None:
        self._descriptor, self._page_bytes = descriptor, page_bytes
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_RANDOM)

    def children(self, branches: Iterator[int], start: bytes, end: bytes | None) -> Iterator[int]:
        """Yields the pages below these branches that may hold keys of the range."""
        for page, offsets in self._read(branches, _BRANCH_BATCH_PAGES):
            children: list[int] = []
            for offset in offsets:
                low, high, key_bytes = _NODE.unpack_from(page, offset)
                first_key = page[offset + _NODE.size : offset + _NODE.size + key_bytes]
                if first_key <= start:
                    children.clear()
                elif end is not None and first_key >= end:
                    break
                children.append(high << 32 | low)
            yield from children

    def request_rows(self, leaves: Iterator[int]) -> Iterator[int]:
        """Requests leaves, and the overflow pages that hold their large values."""
        rows, overflow = 0, list[int]()
        for count, (page, offsets) in enumerate(self._read(leaves, BATCH_PAGES), 1):
            for offset in offsets:
                rows += 1
                if page[offset + _FLAGS_OFFSET] & _BIG_DATA:
                    value_bytes, _, key_bytes = _NODE.unpack_from(page, offset)
                    (first,) = _PAGE_NUMBER.unpack_from(page, offset + _NODE.size + key_bytes)
                    overflow += range(first, first + 1 + (_PAGE.size - 1 + value_bytes) // self._page_bytes)
                    if len(overflow) >= BATCH_PAGES:
                        self._request(overflow)
                        yield rows
                        rows, overflow = 0, []
            if count % BATCH_PAGES == 0:
                self._request(overflow)
                yield rows
                rows, overflow = 0, []
        self._request(overflow)
        yield rows

    def _read(self, numbers: Iterator[int], batch_pages: int) -> Iterator[tuple[bytes, tuple[int, ...]]]:
        """Yields each page with the offsets of its nodes. The next batch is requested before one is read."""
        batch = list(islice(numbers, batch_pages))
        self._request(batch)
        while batch:
            current, batch = batch, list(islice(numbers, batch_pages))
            self._request(batch)
            for number in current:
                page = os.pread(self._descriptor, self._page_bytes, number * self._page_bytes)
                found, offsets_end = _PAGE.unpack_from(page)
                if found != number:
                    raise ValueError(f"page {number} has the number {found}")
                yield page, struct.unpack_from(f"<{(offsets_end - _PAGE.size) // 2}H", page, _PAGE.size)

    def _request(self, numbers: Iterable[int]) -> None:
        """Starts reading pages into the cache. Adjacent pages share one request."""
        runs: list[range] = []
        for number in sorted(numbers):
            # Linux truncates a request to the device's readahead size, which is 32 pages by default.
            is_adjacent = runs and runs[-1].stop == number and len(runs[-1]) < 32
            runs.append(range(runs.pop().start if is_adjacent else number, number + 1))
        for run in runs:
            offset, size_bytes = run.start * self._page_bytes, len(run) * self._page_bytes
            os.posix_fadvise(self._descriptor, offset, size_bytes, os.POSIX_FADV_WILLNEED)
