"""A flow is one sender's numbered operations, one at a time, and their arrival at one receiver."""

from __future__ import annotations

import asyncio
import math
import statistics
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

QUIET_S = 4.0
"""A flow has recovered if it has had no late operation for this long."""


@dataclass(frozen=True)
class Normal:
    """The definition of normal service."""

    latency_s: float = 1.0
    """An operation is late if it fails once, or takes this long to be acknowledged and to arrive."""
    outliers: int = 0
    """The late operations that are ignored among any 10."""
    write_s: float = 0
    """The additional time for each further write of an operation."""


@dataclass
class Operation:
    began_s: float
    ended_s: float = math.inf
    has_failed: bool = False
    is_acknowledged: bool = False


@dataclass
class Flow:
    caller: str
    name: str
    is_idempotent: bool = True
    """Whether a failed operation is retried. Otherwise it may or may not arrive."""
    interval_s: float = 0.25
    writes: int = 1
    """The most that one operation makes in sequence."""
    is_stopped: bool = False
    operations: list[Operation] = field(default_factory=list)
    arrivals: list[tuple[int, float]] = field(default_factory=list)
    errors: Counter[str] = field(default_factory=Counter)

    def __str__(self) -> str:
        latencies_ms = [
            1000 * (at_s - self.operations[number].began_s) for number, at_s in self.arrivals
        ] or [math.nan]
        first, last = statistics.median(latencies_ms[:3]), statistics.median(latencies_ms[-9:])
        errors = "".join(f"; {count} x {error}" for error, count in self.errors.most_common(3))
        latency = f"median {first:.0f} ms at first, {last:.0f} ms now, at most {max(latencies_ms):.0f} ms"
        return f"{self.caller}: {self.name} ({latency}{errors})"

    async def send(self, call: Callable[[int], Awaitable[object]], *expected: type[Exception]) -> None:
        """Makes operations until the flow is stopped."""
        while not self.is_stopped:
            self.operations.append(operation := Operation(time.monotonic()))
            while operation.ended_s == math.inf:
                try:
                    await call(len(self.operations) - 1)
                    operation.is_acknowledged = True
                except expected as error:
                    operation.has_failed = True
                    self.note(error)
                if operation.is_acknowledged or not self.is_idempotent:
                    operation.ended_s = time.monotonic()
                await asyncio.sleep(self.interval_s)

    async def receive(self, call: Callable[[], Awaitable[object]], *expected: type[Exception]) -> None:
        """Repeats a receiver's call until it is canceled."""
        while True:
            try:
                await call()
            except expected as error:
                self.note(error)
                await asyncio.sleep(self.interval_s)

    def note(self, error: Exception) -> None:
        self.errors[str(getattr(error, "reason", "") or error)[:120] or type(error).__name__] += 1

    def arrive(self, number: int | bytes | str) -> None:
        self.arrivals.append((int(number), time.monotonic()))

    def recovery_s(self, since_s: float, now_s: float, normal: Normal) -> float:
        """Returns the time from `since_s` to the end of the last late operation, or infinity if the flow has
        not recovered. The first success would not do, because a caller can return to a faulty node."""
        arrived, last_s = dict(self.arrivals), since_s
        late: list[bool] = []
        for number, each in enumerate(self.operations):
            end_s = max(each.ended_s, arrived.get(number, math.inf) if each.is_acknowledged else 0)
            took_s = min(end_s, now_s) - each.began_s - (self.writes - 1) * normal.write_s
            late.append(each.has_failed or took_s >= normal.latency_s)
            is_outage = each.has_failed or took_s >= max(normal.latency_s, Normal.latency_s)
            if is_outage or (late[-1] and sum(late[-10:]) > normal.outliers):
                last_s = max(last_s, end_s)
        return last_s - since_s if now_s - last_s >= QUIET_S else math.inf

    def violations(self) -> list[str]:
        """Describes what is wrong with the arrivals so far."""
        counts = Counter(number for number, _ in self.arrivals)
        acknowledged = {number for number, each in enumerate(self.operations) if each.is_acknowledged}
        order = [number for number in counts if number in acknowledged]
        found = {
            "unfinished": [number for number, each in enumerate(self.operations) if each.ended_s == math.inf],
            "lost": sorted(acknowledged - counts.keys()),
            "duplicated": [number for number, count in counts.items() if count > 1],
            "reordered": [number for number, due in zip(order, sorted(order), strict=True) if number != due],
        }
        return [f"{kind} {numbers[:10]}" for kind, numbers in found.items() if numbers]
