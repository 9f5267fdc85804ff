"""The spans of entries of the log."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence

from kvraft.node.writes.entry_traces import EntryTraces
from kvraft.raft.types import Entry, Index, NodeId

AddSpan = Callable[[str, str, int, int], None]
"""Adds a span that ends now: its name, the one above it, the entry, and when it began (nanoseconds since the
Unix epoch)."""

ENTRIES_MAX = 1_000
"""That are followed at a time, and how many later ones may be applied before one is forgotten."""


class _Followed:
    """An entry with commands that are traced."""

    __slots__ = ("accepted_by", "began_ns", "is_written", "traces")

    def __init__(self) -> None:
        self.began_ns = time.time_ns()
        self.traces: dict[str, None] = {}
        self.is_written = False
        self.accepted_by: set[NodeId] = set()


class EntrySpans(EntryTraces):
    """Makes a span of each step on the way of an entry."""

    def __init__(self, add: AddSpan) -> None:
        self._add_span = add
        self._followed: dict[Index, _Followed] = {}

    def follow(self, index: Index, traces: Iterable[str]) -> None:
        if index not in self._followed and len(self._followed) < ENTRIES_MAX:
            self._followed[index] = _Followed()
        if index in self._followed:
            self._followed[index].traces.update(dict.fromkeys(traces))  # frames are sent again

    def forget(self) -> None:
        self._followed.clear()  # or the first acknowledgements would add spans to finished traces

    def among(self, entries: Sequence[Entry]) -> Iterable[tuple[Index, str]]:
        if not self._followed:
            return ()
        return [
            (entry.index, trace)
            for entry in entries
            if entry.index in self._followed
            for trace in self._followed[entry.index].traces
        ]

    def log_written(self, last: Index) -> None:
        for index, entry in self._followed.items():
            if index <= last and not entry.is_written:
                entry.is_written = True
                self._add("write log", index, entry)

    def accepted(self, peer: NodeId, last: Index) -> None:
        for index, entry in self._followed.items():
            if index <= last and peer not in entry.accepted_by:
                entry.accepted_by.add(peer)
                self._add(f"replicate to node {peer}", index, entry)

    def applied(self, index: Index) -> None:
        entry = self._followed.get(index)
        if entry is not None:
            self._add("commit and apply", index, entry)
        for old in [each for each in self._followed if each <= index - ENTRIES_MAX]:
            del self._followed[old]

    def _add(self, name: str, index: Index, entry: _Followed) -> None:
        for trace in entry.traces:
            self._add_span(name, trace, index, entry.began_ns)
