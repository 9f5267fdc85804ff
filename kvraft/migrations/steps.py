"""The format changes between releases, oldest first."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from kvraft.migrations.format2 import replay, rows
from kvraft.migrations.source import Source
from kvraft.storage.data_directory import FORMAT_VERSION, DataDirectory
from kvraft.storage.interfaces import Change, StateReader


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """The conversion of one released format to the next. A released step never changes its output."""

    source: int
    target: int
    level: int
    """The feature level that the converted rows require."""
    open: Callable[[DataDirectory], Source]
    rows: Callable[[StateReader], Iterator[tuple[bytes, bytes]]]
    """Yields every row of the converted state once, in any order. Must be deterministic."""
    change: Callable[[Change], Change]
    """Converts an event of the watch history."""


STEPS = (
    Step(
        source=2, target=9, level=2, open=replay.Format2Source, rows=rows.convert, change=rows.convert_change
    ),
)


def steps_from(data_format: int) -> tuple[Step, ...] | None:
    """Returns the steps that lead to the current format, or None if the format is newer or unreleased."""
    formats = [*(step.source for step in STEPS), FORMAT_VERSION]
    return STEPS[formats.index(data_format) :] if data_format in formats else None
