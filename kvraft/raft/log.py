"""The in-memory view of the log (5.3): the term of every entry, and a cache of recent entries.

Terms are run-length encoded, because they change only with an election. Evicted entries are read from stable
storage, for a lagging follower or after a restart.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from typing import Protocol

from kvraft.raft import types
from kvraft.raft.configuration import NOBODY, Configuration
from kvraft.raft.types import Entry, EntryKind, Index, Term

_CONFIGURATION = EntryKind.CONFIGURATION


class LogReader(Protocol):
    """Stable storage, for entries that are no longer in memory."""

    def entries(self, first: Index, last: Index, bytes_max: int) -> list[Entry]:
        """Returns the longest prefix of `first..last` that fits `bytes_max`, and at least one entry."""
        ...


class LogConfigurations:
    """The configurations in a log, after the one that precedes them. Never empty, and ordered by index.

    "Each server always uses the latest configuration found in its log", and "must be prepared to fall back
    to the previous configuration in its log" (dissertation 4.1)."""

    __slots__ = ("_by_index", "latest", "latest_index")

    def __init__(self, index: Index, configuration: Configuration) -> None:
        """`configuration` is in force after the entry at `index`."""
        self._by_index = [(index, configuration)]
        self._update_latest()

    def _update_latest(self) -> None:
        self.latest_index, self.latest = self._by_index[-1]

    def add(self, entry: Entry) -> None:
        self._by_index.append((entry.index, Configuration.decode(entry.data)))
        self._update_latest()

    def truncate(self, index: Index) -> None:
        """Removes the configurations from `index` on, so that the previous one takes effect again."""
        while self.latest_index >= index and len(self._by_index) > 1:
            self._by_index.pop()
            self._update_latest()

    def compact(self, index: Index) -> None:
        """Discards the configurations that were superseded at or before `index`."""
        while len(self._by_index) > 1 and self._by_index[1][0] <= index:
            del self._by_index[0]

    def at(self, index: Index) -> Configuration:
        """Returns the configuration in effect after the entry at `index`."""
        return next(configuration for start, configuration in reversed(self._by_index) if start <= index)

    def since(self, index: Index) -> list[Configuration]:
        """Returns the configuration in effect after the entry at `index`, and all later ones."""
        return [self.at(index), *(configuration for start, configuration in self._by_index if start > index)]


class RaftLog:
    """The entries `base_index + 1` to `last_index`. Of the entry at `base_index`, only the term is kept.

    Invariants:

    - `base_index <= persisted_index <= _handed_index <= last_index`. The entries up to `_handed_index` have
      been returned by `take_new`, and those up to `persisted_index` are durable.
    - Terms never decrease along the log. The first run starts at `base_index`.
    - The cache holds exactly the entries from `_cache_first` on, including all that are not durable.
    """

    __slots__ = (
        "_cache",
        "_cache_bytes",
        "_cache_bytes_max",
        "_cache_first",
        "_handed_index",
        "_reader",
        "_run_starts",
        "_run_terms",
        "base_index",
        "base_term",
        "configurations",
        "last_index",
        "persisted_index",
    )

    def __init__(
        self,
        *,
        base_index: Index,
        base_term: Term,
        last_index: Index,
        term_starts: Sequence[tuple[Index, Term]],
        reader: LogReader,
        cache_bytes_max: int,
    ) -> None:
        self.base_index = base_index
        self.base_term = base_term
        self.last_index = last_index
        self.persisted_index = last_index
        self._handed_index = last_index
        self._run_starts = [base_index, *(index for index, _ in term_starts)]
        self._run_terms = [base_term, *(term for _, term in term_starts)]
        self._reader = reader
        self._cache: dict[int, Entry] = {}
        self._cache_first = Index(last_index + 1)
        self._cache_bytes = 0
        self._cache_bytes_max = cache_bytes_max
        self.configurations = LogConfigurations(base_index, NOBODY)

    def find_configurations(self, index: Index, configuration: Configuration) -> None:
        """Rebuilds the configurations at startup. The state supplies the one at its applied `index`, but
        later ones in the log are already in effect (dissertation 4.1)."""
        self.configurations = LogConfigurations(index, configuration)
        while index < self.last_index:
            entries = self.slice(Index(index + 1), self.last_index, self._cache_bytes_max)
            for entry in entries:
                if entry.kind is _CONFIGURATION:
                    self.configurations.add(entry)
            index = entries[-1].index

    @property
    def first_index(self) -> Index:
        return Index(self.base_index + 1)

    @property
    def last_term(self) -> Term:
        return self._run_terms[-1]

    def term(self, index: Index) -> Term | None:
        """Returns the term of the entry at `index`, or None outside `base_index..last_index`."""
        if not self.base_index <= index <= self.last_index:
            return None
        if index >= self._run_starts[-1]:
            return self._run_terms[-1]
        return self._run_terms[bisect_right(self._run_starts, index) - 1]

    def is_up_to_date(self, last_index: Index, last_term: Term) -> bool:
        """5.4.1: "If the logs have last entries with different terms, then the log with the later
        term is more up-to-date. If the logs end with the same term, then whichever log is longer
        is more up-to-date." True if the other log is at least as up-to-date as this one."""
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def find_hint(self, index: Index, term: Term) -> tuple[Index, Term]:
        """Returns the last index at or before `index` whose term is at most `term`, with its term.

        Later entries cannot match a log whose entry at `index` has that term, because terms never decrease.
        For an index below the base, the term is unknown and is returned as 0.
        """
        index = min(index, self.last_index)
        if index < self.base_index:
            return index, Term(0)
        run = bisect_right(self._run_starts, index) - 1
        while run >= 0 and self._run_terms[run] > term:
            index = Index(self._run_starts[run] - 1)
            run -= 1
        return (index, self._run_terms[run]) if run >= 0 else (index, Term(0))

    def append(self, entries: Sequence[Entry]) -> None:
        """Adds entries after the last one."""
        for entry in entries:
            assert entry.index == self.last_index + 1, (entry.index, self.last_index)
            assert entry.term >= self.last_term, (entry.term, self.last_term)
            if entry.term != self.last_term:
                self._run_starts.append(entry.index)
                self._run_terms.append(entry.term)
            self._cache[entry.index] = entry
            self._cache_bytes += entry.size_bytes
            self.last_index = entry.index
            if entry.kind is _CONFIGURATION:
                self.configurations.add(entry)

    def truncate(self, index: Index) -> None:
        """Removes the entry at `index` "and all that follow it"."""
        assert index > self.base_index, (index, self.base_index)
        for removed in range(max(index, self._cache_first), self.last_index + 1):
            self._cache_bytes -= self._cache.pop(removed).size_bytes
        self.last_index = Index(index - 1)
        while len(self._run_starts) > 1 and self._run_starts[-1] >= index:
            self._run_starts.pop()
            self._run_terms.pop()
        self._cache_first = min(self._cache_first, index)
        self.persisted_index = min(self.persisted_index, self.last_index)
        self._handed_index = min(self._handed_index, self.last_index)
        self.configurations.truncate(index)

    def reset(self, index: Index, term: Term, configuration: Configuration) -> None:
        """Discards all entries: the log restarts after a snapshot of (index, term)."""
        self.configurations = LogConfigurations(index, configuration)
        self.base_index = self.last_index = self.persisted_index = self._handed_index = index
        self.base_term = term
        self._run_starts, self._run_terms = [index], [term]
        self._cache.clear()
        self._cache_bytes = 0
        self._cache_first = Index(index + 1)

    def compact(self, index: Index) -> None:
        """Discards the entries up to and including `index`, which must be durable."""
        if index <= self.base_index:
            return
        assert index <= self.persisted_index, (index, self.persisted_index)
        term = self.term(index)
        assert term is not None
        run = bisect_right(self._run_starts, index)
        self._run_starts = [index, *self._run_starts[run:]]
        self._run_terms = [term, *self._run_terms[run:]]
        self.base_index, self.base_term = index, term
        self.configurations.compact(index)
        self._evict_before(Index(index + 1))

    def slice(self, first: Index, last: Index, bytes_max: int) -> list[Entry]:
        """Returns the longest prefix of `first..last` that fits `bytes_max`, and at least one entry unless
        the range is empty."""
        assert self.base_index < first, (first, self.base_index)
        assert last <= self.last_index, (last, self.last_index)
        found: list[Entry] = []
        if first < self._cache_first and first <= last:
            found = self._reader.entries(first, min(last, Index(self._cache_first - 1)), bytes_max)
            first = Index(found[-1].index + 1)
            if first < self._cache_first:
                return found
        size = types.total_bytes(found)
        for index in range(first, last + 1):
            entry = self._cache[index]
            size += entry.size_bytes
            if size > bytes_max and found:
                break
            found.append(entry)
        return found

    def take_new(self) -> tuple[Entry, ...]:
        """Returns the entries that must be written next, each only once."""
        if self._handed_index == self.last_index:
            return ()
        new = tuple([self._cache[index] for index in range(self._handed_index + 1, self.last_index + 1)])
        self._handed_index = self.last_index
        return new

    def mark_persisted(self, index: Index, term: Term) -> None:
        """Records that a write that ended with (index, term) is durable.

        A late completion is ignored if its entry has been overwritten, because the replacement is not
        durable. It is also ignored if the same entry has been appended again and still awaits `take_new`.
        """
        if self.term(index) == term and self.persisted_index < index <= self._handed_index:
            self.persisted_index = index

    def shrink_cache(self, applied_index: Index) -> None:
        """Evicts the oldest entries down to the size limit, but only durable and applied ones."""
        until = min(self.persisted_index, applied_index)
        while self._cache_bytes > self._cache_bytes_max and self._cache_first <= until:
            self._evict_before(Index(self._cache_first + 1))

    def _evict_before(self, first: Index) -> None:
        for index in range(self._cache_first, min(first, Index(self.last_index + 1))):
            self._cache_bytes -= self._cache.pop(index).size_bytes
        self._cache_first = max(self._cache_first, first)
