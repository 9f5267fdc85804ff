"""The storage API that the node and the state machine use.

`kvraft.storage.log` and `kvraft.storage.state` implement it synchronously on files. The simulator substitutes
an in-memory log and engine.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from kvraft.api.copyable import Copyable
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Entry, HardState, Index, SnapshotMetadata, Term
from kvraft.storage.shard_digests import ShardDigests


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    """The owner of a log. It is fixed when the log is created, and repeated in every segment."""

    cluster_id: int
    cluster_name: str
    node_id: int
    incarnation: int
    """A random, nonzero ID of the data directory. It reveals a node that has lost its data, and so its
    vote."""
    founders: Configuration
    """The initial configuration, which applies until a log entry changes it. Empty on a node that joined
    later."""


@dataclass(frozen=True, slots=True, kw_only=True)
class InstalledSnapshot:
    """The log record that makes a received or rewritten state the current one. That state must already be
    durable, because the record discards the entries that it covers."""

    metadata: SnapshotMetadata
    generation: int
    """The number of the state's directory (`kvraft.storage.state.generations`)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LogWrite:
    """One atomic write to the log. Its fields take effect in this order, and at least one must be set."""

    installed_snapshot: InstalledSnapshot | None = None
    """Discards all entries, so that the log restarts after the snapshot's index."""
    hard_state: HardState | None = None
    entries: tuple[Entry, ...] = ()
    """Consecutive entries. They replace any stored entries from their first index on."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveredLog:
    """The contents of a log when it was opened: the entries `base_index + 1` to `last_index`."""

    hard_state: HardState
    base_index: Index
    """The last entry that a compaction or snapshot has discarded, or 0."""
    base_term: Term
    last_index: Index
    term_starts: tuple[tuple[Index, Term], ...]
    """The first retained index and the term of each run of equal terms, ascending."""
    installed_snapshot: InstalledSnapshot | None
    """The latest one, which names the current generation of the state."""
    torn_bytes: int
    """The size of an incomplete final write, which was discarded; 0 after a clean shutdown."""


class LogStorage(Protocol):
    """Raft's stable storage. One thread calls `append`, `compact` and `rebase`, and another may read
    concurrently."""

    @property
    def identity(self) -> Identity: ...

    @property
    def recovered(self) -> RecoveredLog: ...

    def append(self, write: LogWrite) -> None:
        """Writes atomically, and returns when the write is durable.

        After ExhaustedError, the same write must be retried before any other, because a shorter one would
        leave parts of it on disk. After any other StorageError, the log rejects all writes.
        """
        ...

    def entries(self, first: Index, last: Index, bytes_max: int) -> list[Entry]:
        """Returns the longest prefix of `first..last` that fits `bytes_max`, and at least one entry.

        Raises LookupError if the range is not in the log, and CorruptionError.
        """
        ...

    def plan_compaction(self, index: Index, retained_bytes: int) -> Index:
        """Returns the base index after a compaction, without performing it. The oldest segments are dropped
        while they end at or before `index` and the log exceeds `retained_bytes`.

        It is separate from `compact` so that Raft can stop reading those entries before they disappear.
        """
        ...

    def compact(self, base_index: Index) -> None:
        """Drops the segments up to a planned base index. Their entries must no longer be read."""
        ...

    def rebase(self, snapshot: InstalledSnapshot) -> None:
        """Installs a rewritten copy of this node's own state, whose index is in the log. It keeps the later
        entries, and drops all segments that may contain erased data. Raises the errors of `append`."""
        ...

    @property
    def size_bytes(self) -> int:
        """The disk space of all files, including the spare and those that await deletion."""
        ...

    @property
    def is_tidy(self) -> bool:
        """Whether all dropped segments have been deleted or zeroed. An erasure is not complete before
        that."""
        ...

    def close(self) -> None: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Applied:
    """The last entry that a state includes (lastApplied). It is committed in one transaction with the rows,
    so that replay neither skips nor repeats an entry."""

    index: Index
    term: Term
    configuration: Configuration
    """The configuration in effect at `index`."""
    digest: int
    """The sum of all row hashes modulo 2**64. Equal states have equal digests, whatever the order of
    writes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Cleaned:
    """The erasure watermark of a state's files. They contain no data that was erased up to `revision`, even
    in free pages."""

    revision: int
    time_ms: int
    """When the files became clean, in Unix milliseconds. During a rewrite, when it began."""
    duration_ms: int = 0
    """The duration of the rewrite that created the files, or 0 if none did."""


Change = tuple[bytes, bytes | None, bytes | None]
"""A row's key, including its key space prefix; its new value, or None if it was deleted; and its previous
value, or None if it was created."""
NOT_KEPT = b""
"""In place of a previous value for which there was no memory. No row of a key is empty."""


class HistoryCompactedError(Copyable):
    """The requested revision is older than the retained watch history."""

    def __init__(self, oldest_revision: int) -> None:
        super().__init__(f"the history begins with revision {oldest_revision}")
        self.oldest_revision = oldest_revision


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryLimits:
    """The retention of the watch history. Each flush enforces all three limits; unflushed changes are always
    kept."""

    revisions_max: int
    """Counts only the revisions that have changes in the history."""
    bytes_max: int
    """The size on disk."""
    age_ms_max: int
    """Measured in replicated time."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryExtent:
    """The range and size of the flushed watch history. It is committed in one transaction with the rows."""

    oldest_revision: int
    """Every change from this revision on is kept."""
    revisions: int
    """The number of revisions that begin in the retained blocks."""
    size_bytes: int


@dataclass(frozen=True, slots=True, kw_only=True)
class DiskSpace:
    """The capacity of a file system."""

    total_bytes: int
    free_bytes: int
    """The space available to an unprivileged process."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StateUsage:
    """The disk usage of a state."""

    rows_bytes: int
    """LMDB's pages in use, which is an estimate of the size of a copy."""
    reusable_bytes: int
    """LMDB's free pages. It reuses them, but never returns them to the file system."""
    history_bytes: int
    unflushed_bytes: int = 0
    """The size of the memory tables, which the next flush writes."""
    map_bytes: int = 0
    """The size of the memory map, which the rows' file cannot exceed; 0 if there is none."""

    @property
    def file_bytes(self) -> int:
        """The size of LMDB's data file."""
        return self.rows_bytes + self.reusable_bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class StateSizes:
    """The bytes of the flushed keys and values, without the overhead of pages."""

    by_kind: Mapping[str, int]
    by_shard: Sequence[int]
    """Counts only the rows that move with a shard."""
    is_complete: bool
    """False while the rows that an earlier release wrote are being counted."""


class History(Protocol):
    """The watch history: recent changes by revision. It is local to a node, and is not replicated."""

    def begin(self, revision: int, limits: HistoryLimits) -> None:
        """Sets the limits, and must be called first. Without a stored history, it starts after `revision`,
        the state's current one."""
        ...

    def record(self, revisions: Sequence[tuple[int, Sequence[Change]]], clock_ms: int) -> None:
        """Records an entry's changes, in ascending order of revision, at a replicated time. It does not copy
        their bytes."""
        ...

    def limit_bytes(self, bytes_max: int) -> None:
        """Caps the size on disk from the next flush on, in addition to `HistoryLimits`, so that writes get
        the space. With 0, a flush discards all history."""
        ...

    @property
    def oldest_revision(self) -> int:
        """The first revision that `StateStore.read_history` accepts."""
        ...


class StateRewrite(Protocol):
    """The progress of copying a state into new files, which purges the bytes of deleted rows."""

    accepts_mismatch: bool
    """As in `StateView.consume`."""

    @property
    def generation(self) -> int:
        """The number of the copy's directory; 0 until a flush has created it."""
        ...

    @property
    def copied_bytes(self) -> int:
        """The size of the keys and values copied so far. It may be read during a flush."""
        ...

    @property
    def is_complete(self) -> bool:
        """Whether the copy is durable and equals the flushed state."""
        ...

    @property
    def has_failed(self) -> bool:
        """Whether it ran out of space or has the wrong digest, and must be abandoned."""
        ...


class StateReader(Protocol):
    """Ordered rows: keys of 1 to 511 bytes, compared as unsigned bytes."""

    def get(self, key: bytes) -> bytes | None: ...

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Returns the rows with `start <= key < end` in key order; an `end` of None is unbounded. A write to
        the range invalidates the iterator."""
        ...


class LayeredReader(StateReader, Protocol):
    """Rows whose recent deletions are still in memory."""

    def scan_with_tombstones(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes | None]]:
        """Like `scan`, but also returns None for the deleted rows that it passes, so that each step is
        short."""
        ...


class StateTransaction(StateReader, Protocol):
    """The rows to which commands are applied. Reads see earlier writes."""

    def put(self, key: bytes, value: bytes, previous: bytes | None) -> None:
        """Sets a row. `previous` must equal `get(key)`: the digest needs it, and the caller has usually read
        it already."""
        ...

    def delete(self, key: bytes, previous: bytes) -> None:
        """Deletes a row, whose current value must be `previous`."""
        ...


class StateView(LayeredReader, Protocol):
    """A read snapshot: the rows at one time, unaffected by later writes. It serves backups, Raft snapshots
    and long range reads."""

    verifies_pages: bool
    """Whether even a short ascending scan verifies its pages, which takes up to a millisecond."""

    @property
    def applied(self) -> Applied: ...

    def count(self, start: bytes, end: bytes) -> Iterator[int]:
        """Yields the numbers of rows in successive parts of a range, each after little work. It is much
        faster than a long scan, because it reads no stored value."""
        ...

    def consume(self, *, accepts_mismatch: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Yields all rows in key order. Those that it has passed cannot be read again, so their later changes
        take no space. It verifies them, and raises DamagedStateError instead of ending if they do not have
        the digest of `applied`, unless it `accepts_mismatch`. The view must be from between two entries."""
        ...

    def view(self) -> StateView:
        """Returns another view of this snapshot, to be closed separately. Raises StorageError."""
        ...

    def close(self) -> None: ...


class ReadSnapshots(Protocol):
    """The open read snapshots of one generation of the state."""

    def __len__(self) -> int: ...

    @property
    def extra_bytes(self) -> int:
        """The disk space that closing them would free. Raises StorageError."""
        ...

    def abort(self, error: Exception) -> bool:
        """Closes those that take space, and makes their reads raise `error`. Returns whether there were
        any."""
        ...


class StateStore(StateTransaction, LayeredReader, Protocol):
    """The state machine's rows, in memory tables over a durable engine.

    One thread owns it. A flush takes three steps so that this thread never waits for a commit: `freeze`, then
    `flush` in another thread, then `flush_done`.
    """

    shard_digests: ShardDigests | None
    """Updated with every write once it is set."""

    @property
    def applied(self) -> Applied: ...

    def mark_applied(self, index: Index, term: Term, configuration: Configuration | None = None) -> None:
        """Ends an entry: the writes so far are the state at this index. Only a configuration entry passes
        `configuration`."""
        ...

    def take_scan_work(self) -> int:
        """Returns the work (`kvraft.machine.work`) of opening scans and passing over deleted rows since the
        last call. It differs between nodes."""
        ...

    @property
    def history(self) -> History: ...

    def read_history(self, first: int, skip: int | None = None) -> list[tuple[int, Sequence[Change]]]:
        """Returns about 1 ms worth of whole revisions from `first` on, or an empty list if there are none
        yet. Raises HistoryCompactedError, StorageError.

        With `skip`, a large revision comes in parts. A last item without changes means that it continues:
        read it again, and skip the changes that have been returned."""
        ...

    @property
    def flushed(self) -> Applied:
        """The last entry of the durable state. A restart replays the log after it."""
        ...

    @property
    def flushed_index(self) -> Index:
        """The index of `flushed`. The log must not be compacted beyond it."""
        ...

    @property
    def memory_bytes(self) -> int:
        """Bytes of rows and changes not yet flushed, frozen ones included."""
        ...

    @property
    def usage(self) -> StateUsage:
        """The disk usage. Raises StorageError."""
        ...

    @property
    def sizes(self) -> StateSizes:
        """The bytes by kind and shard, as of the last flush."""
        ...

    @property
    def read_snapshots(self) -> ReadSnapshots:
        """The open read snapshots of the current generation."""
        ...

    @property
    def needs_flush(self) -> bool:
        """Whether something other than the size of the changes waits for a flush, such as a rewrite."""
        ...

    def view(self, *, may_abort: bool = True) -> StateView:
        """Opens a read snapshot. Within an entry, it includes that entry's writes so far, although its
        `applied` names the previous one. Without `may_abort`, it survives `ReadSnapshots.abort`. Raises
        StorageError."""
        ...

    def freeze(self, *, trims_history: bool = False) -> bool:
        """Selects the unflushed changes for `flush`, and returns whether a flush is needed. `trims_history`
        forces one, to enforce the history's limits.

        It must be called between entries, or recovery would apply part of an entry twice.
        """
        ...

    def flush(self) -> None:
        """Commits the frozen tables and their applied index in one transaction. It may run in another thread.

        Raises StorageError. After ExhaustedError nothing is committed; the next flush includes these tables,
        and drops the watch history to gain space.
        """
        ...

    def flush_done(self) -> None:
        """Ends a flush, in the owner's thread. Frees the tables if they were committed."""
        ...

    @property
    def lacks_space(self) -> bool:
        """Whether the last flush failed with ExhaustedError."""
        ...

    @property
    def cleaned(self) -> Cleaned:
        """The erasure watermark of the current files."""
        ...

    def init_cleaned(self, cleaned: Cleaned) -> None:
        """Sets the watermark of new files, and keeps a stored one. It must precede any use of `cleaned`."""
        ...

    @property
    def rewrite(self) -> StateRewrite | None:
        """The rewrite in progress, which each flush advances."""
        ...

    def close(self) -> None: ...


class SnapshotReceiver(Protocol):
    """Writes a received snapshot into a new generation. Any thread may use it. The current state is
    unaffected until the log records an `InstalledSnapshot`."""

    @property
    def generation(self) -> int: ...

    def write_rows(self, rows: list[tuple[bytes, bytes]]) -> None:
        """Writes rows in strictly ascending key order. Raises ValueError otherwise, StorageError."""
        ...

    def finish(self, metadata: SnapshotMetadata, digest: int, *, accepts_mismatch: bool = False) -> None:
        """Verifies the sender's digest, and makes the generation durable. Raises ValueError on a mismatch
        that is not accepted, and StorageError."""
        ...

    def abandon(self) -> None:
        """Deletes the generation. It must not be called once the snapshot is installed."""
        ...


ReadableState = StateStore | StateView
"""A state that can be read, and from which a read snapshot can be opened."""
