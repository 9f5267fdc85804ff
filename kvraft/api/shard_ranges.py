"""Sets of shards as text, such as "7,512-575"."""

from __future__ import annotations

import re
from collections.abc import Iterable
from itertools import groupby

from kvraft.api.shards import SHARDS


def runs_of(shards: Iterable[int]) -> list[range]:
    """Returns the longest ranges of consecutive shards."""
    grouped = groupby(enumerate(sorted(set(shards))), key=lambda each: each[1] - each[0])
    runs = ([shard for _, shard in run] for _, run in grouped)
    return [range(run[0], run[-1] + 1) for run in runs]


def span_text(first: int, count: int) -> str:
    """Returns "7" or "7-9"."""
    return str(first) if count == 1 else f"{first}-{first + count - 1}"


def format_ranges(shards: Iterable[int]) -> str:
    """Returns what `parse_ranges` reads."""
    return ",".join(span_text(run.start, len(run)) for run in runs_of(shards))


def parse_ranges(text: str) -> list[int]:
    """Returns the shards in ascending order. Raises ValueError."""
    shards: set[int] = set()
    for part in text.split(",") if text else ():
        match = re.fullmatch(r"\s*([0-9]{1,4})(?:-([0-9]{1,4}))?\s*", part)
        run = range(0) if match is None else range(int(match[1]), int(match[2] or match[1]) + 1)
        if not run or run.stop > SHARDS:
            raise ValueError(f"{part!r} is not a shard or a range FIRST-LAST within 0-{SHARDS - 1}")
        shards.update(run)
    return sorted(shards)
