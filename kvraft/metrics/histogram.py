"""How long things took, or how many they were: counted by size, so that a quantile can be asked for later."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import TypeVar

T = TypeVar("T")

REQUEST_SECONDS = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""The buckets for request latencies."""
STEP_SECONDS = (
    0.0001,
    0.00025,
    0.0005,
    0.001,
    0.002,
    0.004,
    0.008,
    0.016,
    0.032,
    0.064,
    0.128,
    0.256,
    1.0,
    4.0,
)
"""A part of that: a write of the disk, a turn."""
COUNTS = (1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000)


class Histogram:
    """Counts values by the bucket that they fall into. One thread notes; any may read."""

    __slots__ = ("bounds", "counts", "total")

    def __init__(self, bounds: Sequence[float]) -> None:
        self.bounds = tuple(bounds)
        """The largest value of each bucket; one more bucket has what is larger."""
        self.counts = [0] * (len(bounds) + 1)
        self.total: float = 0
        """The sum of all values."""

    def note(self, value: float, count: int = 1) -> None:
        """Counts a value `count` times."""
        bucket = 0
        while bucket < len(self.bounds) and value > self.bounds[bucket]:  # most values are in the first few
            bucket += 1
        self.counts[bucket] += count
        self.total += value * count

    def time(self, job: Callable[[], T]) -> T:
        """Runs a job and returns its result. Records its duration unless it raises."""
        started_s = time.perf_counter()
        result = job()
        self.note(time.perf_counter() - started_s)
        return result
