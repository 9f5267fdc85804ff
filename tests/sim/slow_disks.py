"""Disks that are all slow. The nemesis mixes this fault with the others. Some runs also end with it alone,
which must cause no election, leave a node in service, and allow a failover."""

from __future__ import annotations

import random
from collections.abc import Callable, Collection
from typing import TYPE_CHECKING

from tests.sim import monitor
from tests.sim.history import Violation
from tests.sim.timeline import MS_US, SECOND_US

if TYPE_CHECKING:
    from tests.sim.host import Host, World

FSYNCS_MS = (150, 700, 1_500, 3_000, 12_000)
CALM_US = 8 * SECOND_US
"""After this long, the nodes no longer act on earlier faults."""


def slow_down(hosts: Collection[Host], *fsyncs_ms: int) -> Callable[[], None]:
    """Gives the hosts' writes these latencies in turn, until the result is called."""
    disks = [host.disk for host in hosts]
    for disk in disks:
        disk.fsyncs_ms = fsyncs_ms

    def heal() -> None:
        for disk in disks:
            disk.fsyncs_ms = (0,)

    return heal


def check(world: World, chance: random.Random) -> None:
    """Raises Violation. All other faults must have healed."""
    hosts, timeline, fsync_ms = list(world.hosts.values()), world.timeline, chance.choice(FSYNCS_MS)
    timeline.run_until(timeline.now_us + CALM_US)
    world.report.fault("all disks slow, alone", fsync_ms)
    term = max(host.replica.raft.term for host in hosts)
    slow_down(hosts, fsync_ms)
    for _ in range(40):
        timeline.run_until(timeline.now_us + 250 * MS_US)
        if max(host.replica.raft.term for host in hosts) > term:
            raise Violation(f"an election, although every fsync takes {fsync_ms} ms")
        if not any(monitor.is_serving(host) and not monitor.failed_checks(host) for host in hosts):
            raise Violation(f"no node is in service, although every fsync takes {fsync_ms} ms")
    (leader,) = (host for host in hosts if host.leads)
    if len(leader.replica.raft.configuration.voters) > 2 and fsync_ms < max(FSYNCS_MS):
        leader.crash("on slow disks")
        limit_ms = 8_000 + 10 * fsync_ms  # allows for two split votes
        due_us = timeline.now_us + limit_ms * MS_US
        while not any(host.leads for host in hosts):
            if timeline.now_us > due_us:
                raise Violation(f"no leader within {limit_ms} ms, with fsyncs of {fsync_ms} ms")
            timeline.run_until(timeline.now_us + 50 * MS_US)
        leader.boot()
    for host in hosts:
        host.disk.heal()
