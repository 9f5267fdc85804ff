"""A node's throughput."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Self

from kvraft.client.cluster_results import Load
from kvraft.client.status_results import Status


@dataclass(frozen=True, slots=True, kw_only=True)
class Rates:
    """A node's throughput and latency between two status samples."""

    operations_per_s: float
    """Client operations per second."""
    entries_per_s: float
    """Log entries applied per second."""
    p50_ms: float | None
    """Upper bound of the median command latency, in milliseconds; None if there were no commands or it
    exceeds the largest histogram bucket."""
    p99_ms: float | None

    @classmethod
    def between(cls, before: Status, now: Status, seconds: float) -> Self:
        """Computes rates from two statuses read with `with_load` and the interval between them."""
        old, new = before.load, now.load
        assert old is not None, "it was asked for"
        assert new is not None, "it was asked for"
        # A node that has started meanwhile counts from 0 again.
        operations = new.operations - (old.operations if now.uptime_ms > before.uptime_ms else 0)
        return cls(
            operations_per_s=round(operations / seconds, 1),
            entries_per_s=round(max(0, now.applied_index - before.applied_index) / seconds, 1),
            p50_ms=_quantile_ms(old, new, 0.50),
            p99_ms=_quantile_ms(old, new, 0.99),
        )


def _quantile_ms(old: Load, new: Load, share: float) -> float | None:
    counts = [max(0, now - then) for now, then in zip(new.command_counts, old.command_counts, strict=True)]
    left = share * sum(counts)
    if not left:
        return None
    for count, seconds in zip(counts, new.command_seconds_max, strict=False):
        left -= count
        if left <= 0:
            return 1000.0 * float(seconds)
    return None
