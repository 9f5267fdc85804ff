"""Measures how much this node's disk and CPU delay a write, for `kvraft.node.health.leader_transfers`.

A leader does more work than its followers, so plain latencies would make every busy leader look slow. Both
measures therefore exclude the time that this process spends on its own work.
"""

from __future__ import annotations

import asyncio
import time

from kvraft.node.disk_threads import ThreadedDisk
from kvraft.node.health.leader_transfers import LeaderTransfers

SLEEPS_S = (0.23, 0.02)
"""A throttled process resumes when its quota is renewed. The short sleep ends after it has used the quota."""
STARVED_SHARE = 0.15
"""A process that is late although it has used less than this share of a CPU was not allowed to run."""
GIL_WAITS = 3
"""How often a log write may wait for the event loop's thread."""


def delays_ms(*, write_s: float, late_s: float, cpu_s: float) -> tuple[int, int]:
    """Returns the delays by the disk and by the lack of CPU time. The sleeps of one sample have ended
    `late_s` late in total, and the process has used `cpu_s` meanwhile."""
    is_starved = cpu_s < STARVED_SHARE * (sum(SLEEPS_S) + late_s)
    disk_s = max(0.0, write_s - GIL_WAITS * late_s / len(SLEEPS_S))
    return round(1000 * disk_s), round(1000 * late_s) if is_starved else 0


async def measure(disk: ThreadedDisk, leader_transfers: LeaderTransfers) -> None:
    """Takes samples until it is cancelled."""
    while True:
        began_s, cpu_before_s = time.monotonic(), time.process_time()
        for sleep_s in SLEEPS_S:
            await asyncio.sleep(sleep_s)
        late_s = max(0.0, time.monotonic() - began_s - sum(SLEEPS_S))
        cpu_s = time.process_time() - cpu_before_s
        leader_transfers.note_delays(*delays_ms(write_s=disk.write_s, late_s=late_s, cpu_s=cpu_s))
