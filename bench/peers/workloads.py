"""The loads under which contenders are compared."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import product

BASIC = ("put", "get", "send")
ON_SESSIONS = ("login", "resume")
"""Creates a web session; reads and renews one."""
OPERATIONS = (*BASIC, "increment", *ON_SESSIONS)


@dataclass(frozen=True, slots=True, order=True)
class Workload:
    """One operation at one level of concurrency."""

    operation: str
    callers: int
    connections: int = 1
    """Client connections, over which the callers are spread evenly."""

    @property
    def concurrency(self) -> str:
        """The number of callers, with the connections if there are several."""
        connections = f" on {self.connections:,} connections" if self.connections > 1 else ""
        return f"{self.callers:,}{connections}"


def combinations(
    operations: Sequence[str], callers: Sequence[int], connections: Sequence[int]
) -> Iterator[Workload]:
    """Yields every combination with at most one connection per caller."""
    every = (Workload(*each) for each in product(operations, callers, connections))
    return (each for each in every if each.connections <= each.callers)


def core_suite() -> Iterator[tuple[Workload, Sequence[str]]]:
    """Yields the workloads behind the published figures, each with the keys of its contenders."""
    direct = ("etcd", "jetstream", "unary", "before-unary")
    loaded = (*direct, "secure", "lease", "go", "before-go")
    for operation in BASIC:
        if operation != "send":
            yield Workload(operation, 1), (*direct, "secure", "before-secure", "lease")
        yield Workload(operation, 64), (*loaded, "grpcio")
        yield Workload(operation, 64, connections=64), direct
        yield Workload(operation, 1_000), loaded
    for operation in ("increment", *ON_SESSIONS):
        yield Workload(operation, 64), ("etcd", "redis", "unary", "go")
