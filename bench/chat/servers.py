"""The running processes of a contender, and their CPU time."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import mean

from bench.processes import cpu_seconds, family, resident_bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class Servers:
    """What the users of one generator connect to."""

    endpoints: Sequence[str]
    gateway_pid: int
    cells: Sequence[Sequence[int]]
    """The PIDs of each replication group."""
    token: Callable[[str], str] = lambda _: ""
    """Returns a user's JWT."""
    tablet_token: Callable[[str], str] = lambda _: ""
    """The same for their second device."""
    cell_of: Callable[[str], int] = lambda _: 0
    """Returns the cell of a user."""
    log_entries: Callable[[], int] | None = None
    """Returns the number of committed log entries in all cells."""
    leader_pids: Callable[[], Sequence[int]] = tuple
    """Returns the PIDs of the leaders, if they are known."""
    log_directories: Sequence[Path] = ()

    @property
    def node_pids(self) -> list[int]:
        return [pid for cell in self.cells for pid in cell]

    @property
    def pids(self) -> list[int]:
        return [*self.node_pids, self.gateway_pid]

    def connection_bytes(self) -> int:
        """Returns the resident memory of the processes that hold the devices' connections."""
        return sum(map(resident_bytes, family(self.gateway_pid)))

    def by_role(self, used: Mapping[int, float]) -> dict[str, float]:
        """Groups a figure of each process. The busiest node of a cell counts as its leader. `leader` and
        `follower` are means, and `total` is the sum of all processes."""
        ranked = [sorted(used[pid] for pid in cell) for cell in self.cells]
        return {
            "gateway": used[self.gateway_pid],
            "leader": mean(cell[-1] for cell in ranked),
            "follower": mean(each for cell in ranked for each in cell[:-1]),
            "total": sum(used[pid] for pid in self.pids),
        }


class CpuMeter:
    """Measures the CPU use of processes from its creation."""

    def __init__(self, pids: Sequence[int]) -> None:
        self._began_s = time.perf_counter()
        self._cpu_s = {pid: cpu_seconds(pid) for pid in pids}

    @property
    def elapsed_s(self) -> float:
        return time.perf_counter() - self._began_s

    def cores(self) -> dict[int, float]:
        """Returns the CPU seconds per second of each process."""
        elapsed_s = self.elapsed_s
        return {pid: (cpu_seconds(pid) - before_s) / elapsed_s for pid, before_s in self._cpu_s.items()}
