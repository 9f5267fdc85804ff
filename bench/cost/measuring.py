"""What processes use while callers do one thing again and again."""

from __future__ import annotations

import asyncio
import itertools
import os
import shutil
import subprocess
import time
import urllib.request
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from bench.load import PAYLOAD_BYTES

VALUE = os.urandom(PAYLOAD_BYTES)
WARMUP_S = 1.0
CHANNEL = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]

Operation = Callable[[int], Awaitable[object]]
"""Does the n-th operation."""
Use = dict[str, float]
"""What a process has used, by those of `USES` that can be known of it."""
USES = {
    "processor_us": "us",
    "switches": "switches",
    "system_calls": "system calls",
    "written_bytes": "bytes written",
    "turns": "turns",
    "log_writes": "fsyncs",
}


@dataclass(frozen=True, slots=True)
class Process:
    """Whose use is looked at."""

    pid: int
    ops_address: str = ""
    """Of a node."""

    def use(self) -> Use:
        """Returns what it has used since it began."""
        found = {"processor_us": 0.0, "switches": 0.0}
        for task in Path(f"/proc/{self.pid}/task").iterdir():
            with suppress(FileNotFoundError):  # the thread has just ended
                found["processor_us"] += int((task / "schedstat").read_text().split()[0]) / 1e3
                found["switches"] += _sum_of(
                    (task / "status").read_text(), "voluntary_ctxt", "nonvoluntary_ctxt"
                )
        found["written_bytes"] = _sum_of(Path(f"/proc/{self.pid}/io").read_text(), "write_bytes")
        if self.ops_address:
            with urllib.request.urlopen(f"http://{self.ops_address}/metrics") as answer:
                metrics = answer.read().decode()
            found["turns"] = _sum_of(metrics, "kvraft_turn_seconds_count")
            found["log_writes"] = _sum_of(metrics, "kvraft_log_write_seconds_count")
        return found


_PERF = ("perf", "stat", "--field-separator=,", "--event=raw_syscalls:sys_enter")


@cache
def counts_system_calls() -> bool:
    """Returns whether perf is installed, and may."""
    return (
        bool(shutil.which("perf"))
        and not subprocess.run([*_PERF, "true"], capture_output=True, check=False).returncode
    )


async def _system_calls(processes: Sequence[Process], seconds: float) -> float:
    """Returns how many each makes within the next seconds."""
    pids = ",".join(str(each.pid) for each in processes)
    command = [*_PERF, f"--pid={pids}", "sleep", str(seconds)]
    ran = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, check=True)
    return int(ran.stderr.partition(",")[0]) / len(processes)


def _sum_of(text: str, *names: str) -> float:
    return sum(float(line.split()[1]) for line in text.splitlines() if line.startswith(names))


@dataclass(frozen=True, slots=True)
class Cost:
    """Of one operation."""

    work: str
    per_s: float
    p50_ms: float
    used: Mapping[str, Use]
    """By process; of several the mean."""


async def measure(
    work: str, operation: Operation, callers: int, seconds: float, processes: Mapping[str, Sequence[Process]]
) -> Cost:
    """Lets callers do an operation again and again."""
    numbers = itertools.count()
    times: list[float] = []

    async def caller(end_s: float) -> None:
        while (began_s := time.perf_counter()) < end_s:
            await operation(next(numbers))
            times.append(time.perf_counter() - began_s)

    async def work_for(seconds: float) -> None:
        end_s = time.perf_counter() + seconds
        await asyncio.gather(*(caller(end_s) for _ in range(callers)))

    await work_for(WARMUP_S)
    times.clear()
    before = {name: [process.use() for process in some] for name, some in processes.items()}
    began_s = time.perf_counter()
    await work_for(seconds)
    took_s = time.perf_counter() - began_s
    used = {}
    for name, some in processes.items():
        after = [process.use() for process in some]
        of_one = len(times) * len(some)
        used[name] = {
            use: (sum(each[use] for each in after) - sum(each[use] for each in before[name])) / of_one
            for use in after[0]
        }
    cost = Cost(work, len(times) / took_s, sorted(times)[len(times) // 2] * 1e3, used)
    if counts_system_calls():  # by themselves: counting them takes processor time
        times.clear()
        counts = asyncio.gather(*(_system_calls(some, seconds) for some in processes.values()))
        await work_for(seconds)
        for name, count in zip(processes, await counts, strict=True):
            used[name]["system_calls"] = count / len(times)
    return cost
