"""Progress under a fault that never heals: a caller that can reach a healthy quorum finishes in bounded time.

The nodes have the production timeouts and check their health. The usual clients and watchers run as well, so
each run is also checked for safety.
"""

from __future__ import annotations

from collections.abc import Callable

from kvraft.node.settings import NodeSettings
from kvraft.raft.settings import Settings
from tests.sim.clients import EVERYTHING, Call
from tests.sim.history import Operation, Outcome, Put, Violation
from tests.sim.host import Host
from tests.sim.simulation import Kind, Simulation, kind_of
from tests.sim.timeline import MS_US, SECOND_US

SERVED_S = 5
Heal = Callable[[], None]


class Caller:
    """Writes and then reads. It has no timeout, and tries the next node only after an error."""

    def __init__(self, run: ProgressRun, first: Host) -> None:
        self._run, self._position = run, run.hosts.index(first)
        self._has_written = self.is_served = False
        self._attempt()

    def _attempt(self) -> None:
        run = self._run
        host = run.hosts[self._position % len(run.hosts)]
        request = EVERYTHING if self._has_written else Put(b"caller", b"%d" % len(run.recorder.operations))
        Call(
            run.world, run.recorder, host, run.recorder.invoke(0, host, request), 60 * SECOND_US, self._ended
        )

    def _ended(self, operation: Operation) -> None:
        if operation.outcome is Outcome.DONE:
            self.is_served, self._has_written = self._has_written, True
        else:
            self._position += 1
        if not self.is_served:
            self._run.timeline.after(50 * MS_US, self._attempt)


class ProgressRun(Simulation):
    """A running cluster without random faults."""

    def __init__(self, seed: int, *, is_idle: bool = False, **settings: int) -> None:
        assert kind_of(seed) is Kind.KEYS
        super().__init__(seed, duration_s=0)
        self.world.settings = NodeSettings(**settings)
        self.world.raft_settings = Settings(election_timeout_ms=self.world.settings.leaderless_timeout_ms)
        self.world.work_us, self.world.contended, self.world.transfer_cuts = 0, None, 0.0
        self.hosts = list(self.world.hosts.values())
        self.ever_unhealthy: set[Host] = set()
        self.world.on_health_change = self.ever_unhealthy.add
        if is_idle:
            self._workload.stop()
        for host in self.hosts:
            host.boot()
        self.wait(4 * self.world.raft_settings.election_timeout_ms / Settings().election_timeout_ms)
        self.ever_unhealthy.clear()

    @property
    def leader(self) -> Host:
        return max((host for host in self.hosts if host.leads), key=lambda host: host.replica.raft.term)

    @property
    def followers(self) -> list[Host]:
        """The other voters."""
        voters = self.world.members.voters
        return [host for host in self.hosts if host is not self.leader and host.node_id in voters]

    def wait(self, seconds: float) -> None:
        self.timeline.run_until(self.timeline.now_us + int(seconds * SECOND_US))

    def check_progress(self) -> None:
        """Starts a caller at each node, and raises Violation unless all finish in time."""
        callers = {host.name: Caller(self, host) for host in self.hosts}
        self.wait(SERVED_S)
        if waiting := [name for name, caller in callers.items() if not caller.is_served]:
            raise Violation(f"the callers of {', '.join(waiting)} were not served within {SERVED_S} s")

    def check_safety(self) -> None:
        """Ends the run. All faults must have healed."""
        self._recover(self.hosts)
        self._workload.stop()
        self._settle()
        self._workload.check(self.journal)

    # --- faults -------------------------------------------------------------------------------

    def set_round_trip(self, round_trip_ms: int) -> None:
        for host in self.hosts:
            for way in self._outbound(host):
                self._network.links[way].delay_us = round_trip_ms * MS_US // 2

    def _outbound(self, host: Host) -> list[tuple[int, int]]:
        return [(host.node_id, other.node_id) for other in self.hosts if other is not host]

    def mute(self, host: Host) -> Heal:
        return self._network.block(self._outbound(host))

    def deafen(self, host: Host) -> Heal:
        return self._network.block(pair[::-1] for pair in self._outbound(host))

    def isolate(self, host: Host) -> Heal:
        return self._network.block(way for pair in self._outbound(host) for way in (pair, pair[::-1]))

    def cut_from_leader(self, host: Host) -> Heal:
        pair = host.node_id, self.leader.node_id
        return self._network.block([pair, pair[::-1]])

    def stall_disk(self, host: Host) -> Heal:
        host.disk.is_hung = True
        return host.disk.heal

    def close_peer_port(self, host: Host) -> Heal:
        """Only the connections that the host opens still work."""
        forward = self._network.forward
        self._network.forward = lambda source, to, request: (
            to != host.node_id and forward(source, to, request)
        )
        return lambda: delattr(self._network, "forward")

    def thin_link(self, host: Host) -> Heal:
        """The messages to the host wait in one queue, which passes four each second."""
        send, free_us = self._network.send, 0

        def queue(source: int, target: int, payload: object) -> None:
            nonlocal free_us
            if target != host.node_id:
                send(source, target, payload)
                return
            free_us = max(free_us, self.timeline.now_us) + 250 * MS_US
            self.timeline.at(free_us, send, source, target, payload)

        self._network.send = queue
        return lambda: delattr(self._network, "send")
