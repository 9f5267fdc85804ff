"""Finds the watches that match some keys.

Watches of single keys are in a dictionary, so an unwatched write costs one lookup however many there are.
Ranges are in a treap (Seidel and Aragon, 1996), ordered by their bounds. Each node stores the greatest end in
its subtree, so the k ranges that contain a key are found among n in O(k log n). Priorities are random,
so no client can make the tree deep on purpose.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterator, Sequence
from random import Random
from typing import Generic, TypeVar

WatchT = TypeVar("WatchT")

PRIORITIES = Random()
"""The simulator seeds it, because the shape of the tree decides when a fan-out pauses."""

RowRange = tuple[bytes, bytes]
"""The row keys from `start` up to but excluding `end`. The end is never empty: an open range ends with its
key space."""


class WatchedKeys(Generic[WatchT]):
    """An index of watches. A watch may be added with several disjoint ranges, and is removed with the same
    ones."""

    __slots__ = ("_ranges", "_root", "_singles", "_version")

    def __init__(self) -> None:
        self._singles: dict[bytes, dict[WatchT, None]] = {}
        self._ranges: dict[RowRange, _Node[WatchT]] = {}
        self._root: _Node[WatchT] | None = None
        self._version = 0
        """Grows whenever the tree changes."""

    def add(self, bounds: RowRange, watch: WatchT) -> None:
        key = single_key(bounds)
        if key is not None:
            self._singles.setdefault(key, {})[watch] = None
            return
        node = self._ranges.get(bounds)
        if node is None:
            node = self._ranges[bounds] = _Node(bounds)
            self._root, self._version = _inserted(self._root, node), self._version + 1
        node.watches[watch] = None

    def remove(self, bounds: RowRange, watch: WatchT) -> None:
        key = single_key(bounds)
        if key is not None:
            watches = self._singles[key]
            del watches[watch]
            if not watches:
                del self._singles[key]
            return
        node = self._ranges[bounds]
        del node.watches[watch]
        if not node.watches:
            del self._ranges[bounds]
            self._root, self._version = _removed(self._root, node), self._version + 1

    def matching(self, keys: Sequence[bytes]) -> Iterator[Collection[WatchT]]:
        """Yields the watches of each single key and then of each range that has one of these sorted keys. The
        index may change between two items. Each takes little work, so some are empty."""
        if self._singles:
            yield from filter(None, map(self._singles.get, dict.fromkeys(keys)))
        # An in-order walk. `keys[at]` is the first key that is not before the last range visited.
        node, version, last, at = self._root, self._version, (b"", b""), 0
        above: list[_Node[WatchT]] = []
        while at < len(keys):
            while node is not None and keys[at] < node.end_max:
                if node.bounds <= last:
                    node = node.right
                else:
                    above.append(node)
                    node = node.left
            if not above:
                return
            node = above.pop()
            start, end = last = node.bounds
            at = bisect_left(keys, start, at)
            yield node.watches if at < len(keys) and keys[at] < end else ()
            if version == self._version:
                node = node.right
            else:
                node, version, above = self._root, self._version, []


def single_key(bounds: RowRange) -> bytes | None:
    """Returns the only key in a range, or None if it can hold more."""
    start, end = bounds
    return start if end == start + b"\0" else None


class _Node(Generic[WatchT]):
    """A range. Its priority is at least that of every node below it."""

    __slots__ = ("bounds", "end_max", "left", "priority", "right", "watches")

    def __init__(self, bounds: RowRange) -> None:
        self.bounds = bounds
        self.priority = PRIORITIES.random()
        self.end_max = bounds[1]
        self.left: _Node[WatchT] | None = None
        self.right: _Node[WatchT] | None = None
        self.watches: dict[WatchT, None] = {}

    def measure(self) -> None:
        """Recomputes `end_max` after a child has changed."""
        self.end_max = self.bounds[1]
        for child in (self.left, self.right):
            if child is not None and self.end_max < child.end_max:
                self.end_max = child.end_max


def _inserted(root: _Node[WatchT] | None, node: _Node[WatchT]) -> _Node[WatchT]:
    """Inserts a node at the depth that its priority requires, and returns the new root."""
    if root is None:
        return node
    if root.priority < node.priority:
        node.left, node.right = _split(root, node.bounds)
        node.measure()
        return node
    if node.bounds < root.bounds:
        root.left = _inserted(root.left, node)
    else:
        root.right = _inserted(root.right, node)
    root.measure()
    return root


def _removed(root: _Node[WatchT] | None, node: _Node[WatchT]) -> _Node[WatchT] | None:
    """Replaces a node with its joined children, and returns the new root."""
    assert root is not None, "the range is not in the tree"
    if root is node:
        return _joined(node.left, node.right)
    if node.bounds < root.bounds:
        root.left = _removed(root.left, node)
    else:
        root.right = _removed(root.right, node)
    root.measure()
    return root


def _split(root: _Node[WatchT] | None, bounds: RowRange) -> tuple[_Node[WatchT] | None, _Node[WatchT] | None]:
    """Splits a tree into the nodes before `bounds` and the others."""
    if root is None:
        return None, None
    if root.bounds < bounds:
        root.right, behind = _split(root.right, bounds)
        root.measure()
        return root, behind
    before, root.left = _split(root.left, bounds)
    root.measure()
    return before, root


def _joined(before: _Node[WatchT] | None, behind: _Node[WatchT] | None) -> _Node[WatchT] | None:
    """Joins two trees, of which all of `before` sorts first. The root of higher priority stays on top."""
    if before is None or behind is None:
        return behind if before is None else before
    if before.priority >= behind.priority:
        before.right = _joined(before.right, behind)
        before.measure()
        return before
    behind.left = _joined(before, behind.left)
    behind.measure()
    return behind
