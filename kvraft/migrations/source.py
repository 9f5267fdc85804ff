"""The interface to a data directory of an earlier format."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from kvraft.migrations.progress import Progress
from kvraft.storage.interfaces import HistoryLimits, LogStorage, StateReader
from kvraft.storage.state.history import Revision

WHOLE_HISTORY = HistoryLimits(revisions_max=sys.maxsize, bytes_max=sys.maxsize, age_ms_max=sys.maxsize)


@dataclass(frozen=True, slots=True, kw_only=True)
class Replayed:
    """The state at the end of a node's log, still in the old format."""

    state: StateReader
    row_count: int
    """Approximate."""
    oldest_revision: int
    history: Iterator[Revision]
    """The watch history from `oldest_revision` on."""


class Source(Protocol):
    """An old data directory, opened read-only."""

    @property
    def log(self) -> LogStorage: ...

    def required_bytes(self) -> int:
        """Returns an estimate of the free disk space that the migration needs."""
        ...

    def replay(self, scratch: Path, progress: Progress) -> AbstractContextManager[Replayed]:
        """Applies the whole log, committed or not. Writes only under `scratch`."""
        ...

    def close(self) -> None: ...
