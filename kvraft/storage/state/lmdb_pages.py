"""Reads LMDB's B+ trees page by page, with readahead, and verifies their structure.

LMDB trusts its pages. A damaged header or branch can hide rows from a lookup, or crash the process. Long
scans therefore parse the pages here, where any damage is an exception.

The kernel's readahead follows the file, but copy-on-write scatters neighboring rows all over it. In a state
larger than memory, it would read and evict dozens of pages for each useful one. This module instead finds the
next pages in their parents, and requests a batch at once, so that the disk reads them in parallel.
"""

from __future__ import annotations

import contextlib
import os
import struct
import sys
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import islice, pairwise
from pathlib import Path

from kvraft.storage.errors import DamagedStateError

IS_SUPPORTED = sys.byteorder == "little" and struct.calcsize("P") == 8
"""The formats below are those of LMDB 0.9 on 64-bit little-endian machines."""
BATCH_PAGES = 64
"""Takes about 20 ms at 3,000 IOPS, for which other reads of the node may have to wait."""
_BRANCH_BATCH_PAGES = 8

_META = struct.Struct("<40x48s48sQQ")
"""A meta page: the trees of the free list and of the named tables, the last page and the transaction."""
_TREE = struct.Struct("<4xHH3Q8xQ")
"""`MDB_db`: flags, depth, the numbers of branch, leaf and overflow pages, and the root page."""
_PAGE = struct.Struct("<Q2xHHH")
"""`MDB_page`: its number, its type, and the bounds of the free space between node offsets and nodes."""
_OVERFLOW_PAGE = struct.Struct("<Q2xHI")
"""The same header for a large value, with its number of pages."""
_PAGE_HEADER_BYTES, _NODE_BYTES = _PAGE.size, 8
_BRANCH, _LEAF, _OVERFLOW = 1, 2, 4
_IS_LARGE, _IS_TREE = 1, 2
_INTEGER_KEYS, _DEPTH_MAX = 8, 32

_Child = tuple[int, bytes, bytes | None]
"""A page, and the range of keys that its parents assign to it."""
_Node = tuple[bytes, bytes | tuple[range, int]]
"""A key, and its value or the pages and size of a large one."""


class Pages:
    """The pages of an open data file. A transaction must keep the trees that are read. The methods raise
    DamagedStateError and OSError."""

    def __init__(self, file: Path, descriptor: int, page_bytes: int) -> None:
        self._file, self._descriptor, self._page_bytes = file, descriptor, page_bytes
        self._size_bytes = os.fstat(descriptor).st_size
        if hasattr(os, "posix_fadvise"):
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_RANDOM)

    def rows(
        self, tree: bytes, start: bytes = b"", end: bytes | None = None, *, flags: int = 0
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yields the keys and stored values of a range. `tree` is the table's record, and `flags` are those
        of its nodes."""
        leaves, is_free_list = self._leaves(tree, start, end)
        batch, large = list[_Node](), list[int]()
        for count, child in enumerate(leaves, 1):
            page, keys = self._verified(child, _LEAF, is_free_list, flags)
            for index in range(bisect_left(keys, start), _position(keys, end)):
                value = self._value(page, index)
                if not large and type(value) is bytes:
                    yield keys[index], value
                    continue
                batch.append((keys[index], value))
                if type(value) is tuple:
                    large += value[0]
                    if len(large) >= BATCH_PAGES:
                        yield from self._values(batch, large, is_free_list)
            if large and count % BATCH_PAGES == 0:
                yield from self._values(batch, large, is_free_list)
        yield from self._values(batch, large, is_free_list)

    def keys(self, tree: bytes, start: bytes, end: bytes | None) -> Iterator[list[bytes]]:
        """Yields the keys of a range in lists that are not empty. It reads no large value."""
        leaves, _ = self._leaves(tree, start, end)
        while children := list(islice(leaves, BATCH_PAGES)):
            keys = list[bytes]()
            for child in children:
                keys += self._verified(child, _LEAF, False, 0)[1]
            if keys := keys[bisect_left(keys, start) : _position(keys, end)]:
                yield keys

    def verify_allocation(self, transaction_id: int) -> None:
        """Verifies the free list and the records of the tables, on which every write depends."""
        meta = os.pread(self._descriptor, _META.size, transaction_id % 2 * self._page_bytes)
        free_tree, main_tree, last_page, found_id = _META.unpack(meta.ljust(_META.size, b"\0"))
        if found_id != transaction_id:
            return  # two later commits have replaced the meta page
        trees = [main_tree, *(tree for _, tree in self.rows(main_tree, flags=_IS_TREE))]
        is_valid = all(len(tree) == _TREE.size and not _TREE.unpack(tree)[0] for tree in trees)
        pages = sum(sum(_TREE.unpack(tree)[2:5]) for tree in (free_tree, *trees)) if is_valid else 0
        for _, record in self.rows(free_tree):
            numbers = memoryview(record[: len(record) // 8 * 8]).cast("Q").tolist() or [1]
            free = [last_page + 1, *numbers[1 : 1 + numbers[0]], 1]
            is_valid = is_valid and numbers[0] < len(numbers) and all(a > b for a, b in pairwise(free))
            pages += numbers[0]
        if not is_valid or pages > last_page - 1:
            raise DamagedStateError(self._file, "the free list or the record of a table is invalid")

    def _leaves(self, tree: bytes, start: bytes, end: bytes | None) -> tuple[Iterator[_Child], bool]:
        """Returns the leaves that hold a range, and whether the tree is the free list."""
        if len(tree) != _TREE.size or (fields := _TREE.unpack(tree))[1] > _DEPTH_MAX:
            raise DamagedStateError(self._file, "the record of a table is invalid")
        is_free_list, depth = bool(fields[0] & _INTEGER_KEYS), fields[1]
        level: Iterator[_Child] = iter([(fields[-1], b"", None)] if depth else [])
        for _ in range(depth - 1):
            level = self._children(level, start, end, is_free_list)
        return self._requested(level, BATCH_PAGES), is_free_list

    def _children(
        self, branches: Iterator[_Child], start: bytes, end: bytes | None, is_free_list: bool
    ) -> Iterator[_Child]:
        """Yields the pages below these branches that hold a range. It adds one on either side, whose keys
        confirm the bounds."""
        for child in self._requested(branches, _BRANCH_BATCH_PAGES):
            page, lows = self._verified(child, _BRANCH, is_free_list, 0)
            lows[0] = child[1]
            highs = [*lows[1:], child[2]]
            first = max(0, bisect_right(lows, start) - 2)
            last = len(lows) if end is None else min(len(lows), bisect_right(lows, end) + 1)
            for index in range(first, last):
                offset = _node_offset(page, index)
                yield _uint32(page, offset) + (_uint16(page, offset + 4) << 32), lows[index], highs[index]

    def _verified(
        self, child: _Child, kind: int, is_free_list: bool, flags: int
    ) -> tuple[bytes, list[bytes]]:
        """Returns a page and its keys. Its nodes must fill it without gaps, and its keys must ascend within
        its range."""
        number, low, high = child
        page = self._read(number, self._page_bytes)
        found, found_kind, lower, upper = _PAGE.unpack_from(page)
        keys: list[bytes] = []
        previous = None
        for index in range((min(lower, self._page_bytes) - _PAGE_HEADER_BYTES) // 2):
            # `MDB_node`: the value's size, flags and the key's size. In a branch, the first two are the
            # child's number.
            offset = _node_offset(page, index)
            if offset + _NODE_BYTES > self._page_bytes:
                break
            size, node_flags = _uint32(page, offset), _uint16(page, offset + 4)
            key_bytes = _uint16(page, offset + 6)
            key = page[offset + _NODE_BYTES : offset + _NODE_BYTES + key_bytes]
            if is_free_list:  # its keys are little-endian numbers
                key = key[::-1]
            if keys or kind != _BRANCH:  # LMDB ignores the first key of a branch
                is_in_order = key >= low if previous is None else key > previous
                if not is_in_order:
                    break
                previous = key
            if kind == _BRANCH:
                size = 0
            elif node_flags == _IS_LARGE and size < self._size_bytes:
                size = 8
            elif node_flags != flags:
                break
            keys.append(key)
            upper += (_NODE_BYTES + key_bytes + size + 1) & ~1
        # A node that was not reached leaves the counts short.
        if (
            found != number
            or found_kind != kind
            or lower != _PAGE_HEADER_BYTES + 2 * len(keys)
            or upper != self._page_bytes
            or not keys
            or (previous is not None and high is not None and previous >= high)
        ):
            raise DamagedStateError(self._file, f"page {number} is invalid")
        return page, keys

    def _value(self, page: bytes, index: int) -> bytes | tuple[range, int]:
        """Returns a value of a verified leaf, or the pages and size of a large one."""
        offset = _node_offset(page, index)
        size, at = _uint32(page, offset), offset + _NODE_BYTES + _uint16(page, offset + 6)
        if _uint16(page, offset + 4) != _IS_LARGE:
            return page[at : at + size]
        first = int.from_bytes(page[at : at + 8], "little")
        return range(first, first + 1 + (_PAGE_HEADER_BYTES - 1 + size) // self._page_bytes), size

    def _values(
        self, batch: list[_Node], large: list[int], is_free_list: bool
    ) -> Iterator[tuple[bytes, bytes]]:
        """Requests the pages of a batch's large values, yields its rows, and empties both lists."""
        self._request(large)
        for key, value in batch:
            if isinstance(value, bytes):
                yield key, value
                continue
            pages, size = value
            data = self._read(pages.start, _PAGE.size + size)
            found, kind, count = _OVERFLOW_PAGE.unpack_from(data)
            # Only the free list shrinks a value within a transaction, which keeps its pages.
            count = min(count, len(pages)) if is_free_list else count
            if (found, kind, count) != (pages.start, _OVERFLOW, len(pages)):
                raise DamagedStateError(self._file, f"overflow page {pages.start} is invalid")
            yield key, data[_PAGE.size :]
        batch.clear()
        large.clear()

    def _read(self, number: int, size_bytes: int) -> bytes:
        offset = number * self._page_bytes
        if offset + size_bytes > self._size_bytes:
            raise DamagedStateError(self._file, f"page {number} is beyond the end of the file")
        return os.pread(self._descriptor, size_bytes, offset)

    def _requested(self, children: Iterator[_Child], batch_pages: int) -> Iterator[_Child]:
        """Yields pages in batches, each after the next one has been requested."""
        batch = list(islice(children, batch_pages))
        self._request(child[0] for child in batch)
        while batch:
            current, batch = batch, list(islice(children, batch_pages))
            self._request(child[0] for child in batch)
            yield from current

    def _request(self, numbers: Iterable[int]) -> None:
        """Starts reading pages into the cache. Adjacent pages share one request."""
        first = count = 0
        for number in sorted(numbers) if hasattr(os, "posix_fadvise") else ():
            # Linux truncates a request to the device's readahead size, which is 32 pages by default.
            if number != first + count or count == 32:
                self._request_run(first, count)
                first, count = number, 0
            count += 1
        self._request_run(first, count)

    def _request_run(self, first: int, count: int) -> None:
        """Ignores errors, because the request is only a hint."""
        offset, size_bytes = first * self._page_bytes, count * self._page_bytes
        if count:
            with contextlib.suppress(OSError, OverflowError):
                os.posix_fadvise(self._descriptor, offset, size_bytes, os.POSIX_FADV_WILLNEED)


def _position(keys: list[bytes], end: bytes | None) -> int:
    """Returns how many of the keys precede `end`."""
    return len(keys) if end is None else bisect_left(keys, end)


def _node_offset(page: bytes, index: int) -> int:
    return _uint16(page, _PAGE_HEADER_BYTES + 2 * index)


def _uint32(page: bytes, at: int) -> int:
    return _uint16(page, at) + (_uint16(page, at + 2) << 16)


def _uint16(page: bytes, at: int) -> int:
    """Reads a little-endian number. Compiled, this is much faster than `struct`. Raises IndexError."""
    return page[at] + (page[at + 1] << 8)
