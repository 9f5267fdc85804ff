"""Runs with lease reads, and faults that are aimed at a leader while it holds its lease.

Clock rates differ by the whole permitted 10%. Some nodes lack the setting. `raft_safety` checks each use of a
lease, and this module reads from every leader, periodically and after each election.
"""

from __future__ import annotations

import random
from functools import partial

from kvraft.raft.roles import Leader
from kvraft.raft.types import Term
from tests.sim.clients import EVERYTHING, Call, Recorder
from tests.sim.host import Host, World
from tests.sim.timeline import MS_US, SECOND_US

FAST = 1.05
SLOW = 0.9 * FAST


def has_lease_reads(seed: int) -> bool:
    return seed % 10 in (6, 7)


def configure(world: World, chance: random.Random, *, level: int) -> None:
    """Sets the nodes' clocks and settings, before they start."""
    for host in world.machines.values():
        host.clock.rate = chance.choice((SLOW, FAST))
        host.own_settings = {"lease_reads": chance.random() < 0.85, "lease_level": level}


class LeaseFaults:
    """Cuts off the holder of a lease, and hastens the next election. All its faults end before `end_us`."""

    def __init__(self, world: World, recorder: Recorder, chance: random.Random, end_us: int) -> None:
        self._world = world
        self._recorder = recorder
        self._chance = chance
        self._reading: set[int] = set()
        """The nodes with a read in flight. Many concurrent reads make the history too slow to check."""
        self._last_us = end_us - 3 * SECOND_US
        self._on_elected, world.on_elected = world.on_elected, self._after_election
        self._read_periodically()
        self._inject()

    def _after_election(self, leader: Host, term: Term) -> None:
        self._on_elected(leader, term)
        self._world.timeline.after(1, self._read)

    def _read_periodically(self) -> None:
        if self._world.timeline.now_us < self._last_us:
            self._read()
            self._world.timeline.after(self._chance.randrange(1, 150 * MS_US), self._read_periodically)

    def _read(self) -> None:
        """A paused leader receives its read on resuming, before its next turn."""
        for host in self._world.machines.values():
            if host.leads and host.node_id not in self._reading:
                self._reading.add(host.node_id)
                operation = self._recorder.invoke(0, host, EVERYTHING)
                Call(
                    self._world, self._recorder, host, operation, 3 * SECOND_US, partial(self._on_read, host)
                )

    def _on_read(self, host: Host, _: object) -> None:
        self._reading.discard(host.node_id)

    def _inject(self) -> None:
        timeline = self._world.timeline
        if timeline.now_us > self._last_us:
            return
        for host in self._world.hosts.values():
            if host.replica and not host.is_paused and host.replica.is_fresh(host.boot_ms()):
                faults = (
                    self._disconnect,
                    self._restart_followers,
                    self._suspend,
                    self._delay_responses,
                    self._skew_clocks,
                    self._skew_clocks,  # twice, because most elections are too slow for it
                )
                self._chance.choice(faults)(host)
                timeline.after(3 * SECOND_US, self._inject)
                return
        timeline.after(100 * MS_US, self._inject)

    def _disconnect(self, leader: Host) -> None:
        """The followers see their connections close, and so campaign early."""
        network = self._world.network
        self._world.report.fault("lease holder disconnected", leader.name)
        pairs = [pair for pair in network.links if leader.node_id in pair]
        self._world.timeline.after(2 * SECOND_US, network.block(pairs))
        for pair in pairs:
            network.on_broken(*pair)

    def _restart_followers(self, leader: Host) -> None:
        """They return at once, without the setting and with the shortest election timeout."""
        self._disconnect(leader)
        for host in self._world.hosts.values():
            if host is not leader:
                settings = host.own_settings
                host.own_settings = settings | {
                    "lease_reads": False,
                    "election_timeout_ms": 50,
                    "heartbeat_interval_ms": 25,
                }
                _restart(host)
                host.own_settings = settings
                self._world.timeline.after(500 * MS_US, _restart, host)

    def _suspend(self, leader: Host) -> None:
        self._disconnect(leader)
        self._world.report.fault("lease holder suspended", leader.name)
        leader.suspend()
        self._world.timeline.after(self._chance.randrange(100, 1_500) * MS_US, leader.resume)

    def _delay_responses(self, leader: Host) -> None:
        """The last promises arrive when they have expired."""
        network, timeline = self._world.network, self._world.timeline
        self._world.report.fault("promises delayed", leader.name)
        inbound = [pair for pair in network.links if pair[1] == leader.node_id]
        timeline.after(450 * MS_US, network.clog(inbound))

        def cut() -> None:
            timeline.after(SECOND_US, network.block(pair[::-1] for pair in inbound))
            for pair in inbound:
                network.on_broken(*pair)

        timeline.after(200 * MS_US, cut)

    def _skew_clocks(self, leader: Host) -> None:
        """The leader's clock is the slowest, and it is cut off just after a renewal of its lease.

        A lease without a margin would outlast the promises by only 30 ms. The followers' wait after a broken
        connection is as long as a promise, so an election fits into that time only after a prompt cut.
        """
        timeline = self._world.timeline
        self._world.report.fault("lease holder on the slowest clock", leader.name)
        for host in self._world.hosts.values():
            timeline.after(SECOND_US, host.set_clock_rate, host.clock.rate)
            host.set_clock_rate(SLOW if host is leader else FAST)
        old_end_ms, give_up_us = _lease_end_ms(leader), timeline.now_us + 500 * MS_US

        def cut_if_renewed() -> None:
            if _lease_end_ms(leader) > old_end_ms:
                self._disconnect(leader)
            elif timeline.now_us < give_up_us:
                timeline.after(MS_US, cut_if_renewed)

        cut_if_renewed()


def _lease_end_ms(host: Host) -> int:
    """Returns when the promises of a majority end, on this node's boot clock, or 0 unless it leads."""
    if host.replica is None or not isinstance(role := host.replica.raft._state.role, Leader):
        return 0
    ends_ms = {peer: progress.promise_end_ms for peer, progress in role.progress.items()}
    ends_ms[host.node_id] = max(ends_ms.values(), default=0)
    return host.replica.raft.configuration.quorum_value(ends_ms)


def _restart(host: Host) -> None:
    host.crash("to change the settings")
    host.boot()
