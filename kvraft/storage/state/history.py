"""The watch history: recent changes by revision, from which a watch resumes.

Each node has its own, and it is in neither the digest nor a snapshot. Unflushed changes stay in memory, and
share their bytes with the memory tables. A flush commits them in one transaction with the rows, so log replay
recreates exactly the rest.

On disk, changes are grouped into blocks, because an LMDB row for each would double the cost of a write. A
block's key is its first revision and the position of its first change within that revision. Its label has
four 8-byte fields: its last revision, the number of revisions that begin in it, the replicated time of the
flush, and its size on disk. Its contents are big-endian:

    number of changes 4
    the revision of each change, 8
    three lengths for each change, 4: of its key, its row and its previous row (-1: there is none)
    the bytes of all these

A revision may span blocks. The oldest blocks are dropped when the history exceeds its `HistoryLimits`.
"""

from __future__ import annotations

import struct
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import accumulate, chain

from kvraft.storage.interfaces import Change, HistoryCompactedError, HistoryExtent, HistoryLimits
from kvraft.storage.state.block_files import disk_bytes
from kvraft.storage.state.engine import Block, EngineReader

BLOCK_BYTES = 256 << 10
BLOCK_CHANGES = 256
"""A block ends at either limit. They bound the work of reading one revision."""
SLICE_CHANGES = 500
SLICE_BYTES = 256 << 10
"""The limits of one `History.read`, about 1 ms of work. A revision is not split."""
PART_BYTES = 4 << 20
"""The limit of a read that may split one."""
CHANGE_BYTES = 160
"""The estimated memory of a change, apart from its values."""

Revision = tuple[int, Sequence[Change]]
"""A revision and its changes."""

_KEY = struct.Struct(">QI")
_LABEL = struct.Struct(">QQQQ")
_COUNT = struct.Struct(">I")


class _Unflushed:
    """Changes in memory. They are in flat lists, because keeping an object for each slows down every write.

    Invariant: `revisions` is sorted, and `parts` has three items for each of its items.
    """

    __slots__ = ("memory_bytes", "parts", "revisions")

    def __init__(self, revisions: list[int], parts: list[bytes | None], memory_bytes: int) -> None:
        self.revisions = revisions
        """The revision of each change."""
        self.parts = parts
        """Key, row and previous row of each change."""
        self.memory_bytes = memory_bytes
        """Counts the previous values, but not the new ones, which the memory tables count."""

    def copy(self) -> _Unflushed:
        """Returns a shallow copy for the flushing thread, while the owner keeps appending."""
        return _Unflushed(self.revisions.copy(), self.parts.copy(), self.memory_bytes)

    def drop(self, flushed: _Unflushed) -> None:
        """Removes the flushed changes. They are an earlier `copy`, and therefore a prefix."""
        del self.revisions[: len(flushed.revisions)]
        del self.parts[: len(flushed.parts)]
        self.memory_bytes -= flushed.memory_bytes

    def changes(self, begin: int = 0) -> Iterator[tuple[int, Change]]:
        """Yields each revision and change, from position `begin` on."""
        for at in range(begin, len(self.revisions)):  # `islice` would step through all earlier ones
            key, row, previous = self.parts[3 * at : 3 * at + 3]
            assert key is not None
            yield self.revisions[at], (key, row, previous)


class History:
    """Implements `kvraft.storage.interfaces.History`.

    Invariant: each change from `oldest_revision` on is either in the store's read transaction or in
    `_unflushed`, and never in both. The store therefore renews that transaction together with `flush_done`.
    """

    __slots__ = ("_bytes_max", "_clock_ms", "_extent", "_limits", "_unflushed")

    def __init__(self, extent: HistoryExtent | None) -> None:
        """`extent` describes the engine's stored history, if it has one."""
        self._extent = extent
        self._limits: HistoryLimits | None = None
        """None until `begin`."""
        self._bytes_max: int | None = None
        """The cap of `limit_bytes`, if any."""
        self._unflushed = _Unflushed([], [], 0)
        """Includes the changes of a flush in progress."""
        self._clock_ms = 0

    @property
    def memory_bytes(self) -> int:
        """The memory in addition to that of the memory tables."""
        return self._unflushed.memory_bytes

    @property
    def oldest_revision(self) -> int:
        assert self._extent is not None, "the history has not begun"
        return self._extent.oldest_revision

    def begin(self, revision: int, limits: HistoryLimits) -> None:
        self._limits = limits
        if self._extent is None:
            self._extent = HistoryExtent(oldest_revision=revision + 1, revisions=0, size_bytes=0)

    def limit_bytes(self, bytes_max: int) -> None:
        """Caps the size on disk from the next flush on. A flush that alone exceeds the cap writes no
        history."""
        self._bytes_max = bytes_max

    def restart(self, revision: int) -> None:
        """Forgets the flushed history after a rewrite, which does not copy it. `revision` is the state's
        current one. No flush may be in progress."""
        unflushed = self._unflushed.revisions
        oldest_revision = unflushed[0] if unflushed else revision + 1
        self._extent = HistoryExtent(oldest_revision=oldest_revision, revisions=0, size_bytes=0)

    def record(self, revisions: Sequence[Revision], clock_ms: int) -> None:
        self._clock_ms = clock_ms
        unflushed = self._unflushed
        parts, add_revision = unflushed.parts, unflushed.revisions.append
        length_before, memory_bytes = len(parts), 0
        for revision, changes in revisions:
            for change in changes:
                add_revision(revision)
                parts += change
                if change[2] is not None:
                    memory_bytes += len(change[2])
        unflushed.memory_bytes += memory_bytes + CHANGE_BYTES * (len(parts) - length_before) // 3

    def read(self, first: int, reader: EngineReader, skip: int | None = None) -> list[Revision]:
        """Implements `StateStore.read_history`. `reader` supplies the flushed changes."""
        if first < self.oldest_revision:
            raise HistoryCompactedError(self.oldest_revision)
        unflushed = self._unflushed
        begin = bisect_left(unflushed.revisions, first)
        # If an earlier revision is still in memory, the disk has nothing to add.
        if begin > 0:
            return _slice(unflushed.changes(begin))
        return _slice(chain(_decoded(reader, first, skip), unflushed.changes()))

    def freeze(self, *, keeps: bool = True) -> HistoryFlush | None:
        """Returns what to flush; None if the history never started. Without `keeps`, for lack of space,
        nothing is written or kept, and watches from earlier revisions fail as compacted."""
        if self._limits is None:
            return None
        assert self._extent is not None
        limits = self._limits
        allowed_bytes = (
            limits.bytes_max if self._bytes_max is None else min(self._bytes_max, limits.bytes_max)
        )
        if not keeps:
            allowed_bytes = 0
        return HistoryFlush(
            self._unflushed.copy(),
            self._extent,
            replace(limits, bytes_max=allowed_bytes),
            self._clock_ms,
            all_or_nothing=allowed_bytes < limits.bytes_max,
        )

    def flush_done(self, flush: HistoryFlush | None) -> None:
        """Frees the changes of a committed flush. `flush` is the result of `freeze`."""
        if flush is not None:
            self._unflushed.drop(flush.unflushed)
            self._extent = flush.extent


class HistoryFlush:
    """Implements `engine.HistoryWrite`. It works on copies, so a failed flush leaves `History` unchanged."""

    __slots__ = ("_all_or_nothing", "_clock_ms", "_limits", "_newest", "extent", "unflushed")

    def __init__(
        self,
        unflushed: _Unflushed,
        extent: HistoryExtent,
        limits: HistoryLimits,
        clock_ms: int,
        *,
        all_or_nothing: bool = False,
    ) -> None:
        """With `all_or_nothing`, changes that alone exceed the size limit are not written. Normally they are
        written and then trimmed, for which a nearly full disk has no space."""
        self._all_or_nothing = all_or_nothing
        self.unflushed = unflushed
        self.extent = extent
        """Updated as blocks are added and dropped."""
        self._limits = limits
        self._clock_ms = clock_ms
        self._newest = unflushed.revisions[-1] if unflushed.revisions else 0

    def blocks(self) -> Iterator[Block]:
        """Yields the new blocks in key order. If they are skipped for lack of space, all older ones become
        obsolete too, because a watch must never cross a gap."""
        if (
            self._all_or_nothing
            and sum(map(len, filter(None, self.unflushed.parts))) > self._limits.bytes_max
        ):
            self._limits = replace(self._limits, bytes_max=0)
        if self._limits.bytes_max == 0:
            if self._newest:
                self.extent = replace(self.extent, oldest_revision=self._newest + 1)
            return
        for block in _encoded(self.unflushed, self._clock_ms):
            _, revisions, _, size_bytes = _LABEL.unpack(block.label)
            self.extent = replace(
                self.extent,
                revisions=self.extent.revisions + revisions,
                size_bytes=self.extent.size_bytes + size_bytes,
            )
            yield block

    def obsolete(self, label: bytes) -> bool:
        """Returns whether the limits require dropping the oldest block, and if so removes it from `extent`.
        Its last revision becomes unreadable, even if that continues in the next block."""
        limits = self._limits
        last_revision, revisions, time_ms, size_bytes = _LABEL.unpack(label)
        if (
            limits.bytes_max
            and self.extent.size_bytes <= limits.bytes_max
            and self.extent.revisions - revisions < limits.revisions_max
            and self._clock_ms - time_ms <= limits.age_ms_max
        ):
            return False
        self.extent = HistoryExtent(
            oldest_revision=max(self.extent.oldest_revision, last_revision + 1),
            revisions=self.extent.revisions - revisions,
            size_bytes=self.extent.size_bytes - size_bytes,
        )
        return True


def _encoded(unflushed: _Unflushed, time_ms: int) -> Iterator[Block]:
    """Yields the changes as blocks, in the module's format."""
    begin = 0
    while begin < len(unflushed.revisions):
        revisions = unflushed.revisions[begin : begin + BLOCK_CHANGES]
        parts = unflushed.parts[3 * begin : 3 * (begin + BLOCK_CHANGES)]
        lengths = [-1 if part is None else len(part) for part in parts]
        # Includes the change that reaches the limit, so that an oversized one also gets a block.
        fitting = bisect_left(list(accumulate(lengths)), BLOCK_BYTES) // 3 + 1
        del revisions[fitting:], parts[3 * fitting :], lengths[3 * fitting :]
        count = len(revisions)
        numbers = _numbers(count).pack(*revisions, *lengths)
        contents = b"".join((_COUNT.pack(count), numbers, *filter(None, parts)))
        # Nonzero if the first revision began in an earlier block, which has already counted it.
        position = begin - bisect_left(unflushed.revisions, revisions[0])
        begun = len(set(revisions)) - (position > 0)
        label = _LABEL.pack(revisions[-1], begun, time_ms, disk_bytes(contents))
        yield Block(_KEY.pack(revisions[0], position), label, contents)
        begin += count


def _decoded(reader: EngineReader, first: int, skip: int | None) -> Iterator[tuple[int, Change | None]]:
    """Yields the changes of an engine from revision `first` on. With `skip`, it may end with None before a
    block that continues a revision, because only there can the next read begin."""
    size_bytes = revision = 0
    for contents in reader.history(_KEY.pack(first, skip or 0)):
        changes = list(_changes_of(contents, first))
        if skip is not None and size_bytes >= PART_BYTES and changes[0][0] == revision:
            yield revision, None
        yield from changes
        size_bytes, revision = size_bytes + len(contents), changes[-1][0] if changes else 0


def _changes_of(block: bytes, first: int) -> Iterator[tuple[int, Change]]:
    """Decodes a block's changes from revision `first` on, without copying the earlier ones."""
    (count,) = _COUNT.unpack_from(block)
    layout = _numbers(count)
    numbers = layout.unpack_from(block, _COUNT.size)
    revisions, lengths = numbers[:count], numbers[count:]
    begin = bisect_left(revisions, first)
    end = _COUNT.size + layout.size + sum(length for length in lengths[: 3 * begin] if length > 0)
    remaining = iter(lengths[3 * begin :])
    for revision, key_bytes, row_bytes, previous_bytes in zip(
        revisions[begin:], remaining, remaining, remaining, strict=True
    ):
        key_at = end
        row_at = key_at + key_bytes
        previous_at = row_at + max(row_bytes, 0)
        end = previous_at + max(previous_bytes, 0)
        row = None if row_bytes < 0 else block[row_at:previous_at]
        previous = None if previous_bytes < 0 else block[previous_at:end]
        yield revision, (block[key_at:row_at], row, previous)


def _numbers(count: int) -> struct.Struct:
    """Returns the layout of the revisions and lengths in a block of `count` changes."""
    return struct.Struct(f">{count}Q{3 * count}i")


def _slice(changes: Iterable[tuple[int, Change | None]]) -> list[Revision]:
    """Groups the first changes by revision, up to the slice limits. It ends between revisions, or at
    None."""
    by_revision: dict[int, list[Change]] = {}
    size_bytes = 0
    for count, (revision, change) in enumerate(changes):
        if change is None:
            return [*by_revision.items(), (revision, [])]
        if revision not in by_revision:
            if count >= SLICE_CHANGES or size_bytes >= SLICE_BYTES:
                break
            by_revision[revision] = []
        by_revision[revision].append(change)
        key, row, previous = change
        size_bytes += len(key) + len(row or b"") + len(previous or b"")
    return list(by_revision.items())
