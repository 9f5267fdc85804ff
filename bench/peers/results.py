"""What was measured, kept in a file, so that it can be measured in parts."""

from __future__ import annotations

import json
import math
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from statistics import median

from bench.peers.workloads import Workload


@dataclass(frozen=True, slots=True, kw_only=True)
class Measured:
    """What `bench/generator` prints."""

    operations_per_s: float
    p50_ms: float
    p99_ms: float
    operations: int
    """All of them, with those of the warm-up."""
    failures: int = 0
    cpu_s: float = 0.0
    """CPU time of the generator."""
    leader: int = 0
    """Its position among the endpoints."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Round:
    """One measurement, and the processor time of each operation in microseconds."""

    measured: Measured
    client_us: float
    leader_us: float
    follower_us: float
    """The mean of both."""

    def figure(self, name: str) -> float:
        """Returns one of its fields, or of `measured`."""
        return float(getattr(self.measured if hasattr(self.measured, name) else self, name))


@dataclass(frozen=True, slots=True, kw_only=True)
class Comparison:
    """Contenders that did the same in turns."""

    operation: str
    callers: int
    connections: int = 1
    seconds: float
    """Of each round."""
    machine: str
    versions: Sequence[str]
    rounds: dict[str, list[Round]]
    """By the name of the contender."""

    @property
    def workload(self) -> Workload:
        return Workload(self.operation, self.callers, self.connections)

    def median_of(self, name: str, what: str) -> float:
        """Returns the median of one number of a contender."""
        return median(each.figure(what) for each in self.rounds[name])

    def ratios(self, name: str, other: str, what: str = "operations_per_s") -> list[float]:
        """Returns a figure of `name` divided by that of `other`, for each round in which both have one."""
        pairs = zip(self.rounds[name], self.rounds[other], strict=False)
        figures = [(one.figure(what), two.figure(what)) for one, two in pairs]
        return [one / two for one, two in figures if two]

    def ratio(self, name: str, other: str, what: str = "operations_per_s") -> float:
        """Returns the median of the per-round ratios, or NaN if there is none."""
        return median(self.ratios(name, other, what) or [math.nan])


def load(file: Path) -> list[Comparison]:
    """Returns what was measured before."""
    if not file.exists():
        return []
    return [_comparison(each) for each in json.loads(file.read_text())]


def _comparison(kept: dict[str, object]) -> Comparison:
    rounds = {
        name: [Round(**{**each, "measured": Measured(**each["measured"])}) for each in found]
        for name, found in kept.pop("rounds").items()  # type: ignore[attr-defined]
    }
    return Comparison(**kept, rounds=rounds)  # type: ignore[arg-type]


def keep(file: Path, comparison: Comparison) -> list[Comparison]:
    """Puts a comparison in the place of an earlier one of the same; returns all."""
    others = [each for each in load(file) if each.workload != comparison.workload]
    comparisons = sorted([*others, comparison], key=lambda each: each.workload)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(json.dumps([asdict(each) for each in comparisons], indent=1))
    return comparisons
