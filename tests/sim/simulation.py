"""One run: a whole cluster in one thread, from a seed.

Everything between the ports is the real thing: `Replica`, `Raft`, `Machine`, `LayeredState`. Network,
disks, processes and clocks are simulated, and everything that can go wrong with them goes wrong for
most of the run. Then all heals, and the cluster has to serve, at every node, soon. At the end all
nodes must hold the same, and the whole history is checked. A fault that never heals follows (`lasting`).

A run has 3 or 5 voters and sometimes a learner. Small limits force frequent snapshots and compactions. The
seed's last digit selects the workload:

    0, 5    messaging (`mail`), and from level 2 also `chat`; the runs upgrade to different feature levels
    8       leases, with clock steps and leader transfers
    2       every other run (12, 32, ...): keys with a TTL and counters, with clock steps (`expiring_keys`)
    others  reads, retried writes, transactions and watches; a quarter of these runs change the membership
    6, 7    the same, with lease reads (`lease_reads`)
    3, 7    end with slow disks on all nodes (`slow_disks`)
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from enum import Enum

from kvraft.node.settings import NodeSettings
from kvraft.raft.configuration import Configuration
from kvraft.raft.events import Unreachable
from kvraft.raft.settings import Settings
from kvraft.raft.types import Index, NodeId
from kvraft.storage.interfaces import Identity
from tests.sim import damage, lasting, lease_reads, slow_disks, upgrades
from tests.sim.checkers.invariants import ClusterChecker
from tests.sim.checkers.states import StateAgreement
from tests.sim.clients import EVERYTHING, Call, Recorder
from tests.sim.expiring_keys.workload import ExpiryWorkload
from tests.sim.forgery import Forger
from tests.sim.history import Operation, Outcome, Put, Read, Violation, Write
from tests.sim.host import Clock, Host, World
from tests.sim.leases.workload import LeaseWorkload
from tests.sim.limits import small_limits
from tests.sim.mail.workload import MailWorkload
from tests.sim.membership import SHARE, SPARES, Operator
from tests.sim.nemesis import Nemesis
from tests.sim.network import Network
from tests.sim.overload import add_floods
from tests.sim.raft_safety import Journal
from tests.sim.report import Report
from tests.sim.timeline import MS_US, SECOND_US, Timeline
from tests.sim.upgrades import Upgrade
from tests.sim.workload import KvWorkload, Workload

DURATION_S = 60
HEALED_S = 50
"""When the last fault ends."""
REST_S = DURATION_S - HEALED_S
"""What is left after that, in a run of any length."""
FILLING_US = 2 * SECOND_US
"""How long clients write to a leader whose disk is full."""
RECOVERY_MS_MAX = 10_000
"""Within this every node must serve again after the last fault. Most do in one second; a slow machine whose
disk was stuck has 20 s of entries to apply first."""


class Kind(Enum):
    """What the clients of a run do."""

    KEYS = "keys"
    MAIL = "mail"
    LEASES = "leases"
    EXPIRY = "expiring keys"


def kind_of(seed: int) -> Kind:
    """Returns the workload that a seed selects."""
    if seed % 20 == 12:
        return Kind.EXPIRY
    if seed % 5 == 0:
        return Kind.MAIL
    return Kind.LEASES if seed % 10 == 8 else Kind.KEYS


@dataclass(slots=True)
class Result:
    """What a run came to."""

    seed: int
    failure: BaseException | None = None
    failed_at_us: int = 0
    faults: Counter[str] = field(default_factory=Counter)
    events: Counter[str] = field(default_factory=Counter)
    recovery_ms: int = 0
    """From the last fault until every node had served a write and a read."""
    operations: int = 0
    fingerprint: str = ""


def run(
    seed: int,
    *,
    duration_s: int = DURATION_S,
    show: Callable[[str], None] | None = None,
    fingerprint: bool = False,
    only_clients: bool = False,
) -> Result:
    """Runs a seed. The result says what failed; nothing of the cluster is raised.

    `only_clients` leaves the invariants and the digests unchecked, so that only what clients can see counts.
    """
    simulation = Simulation(
        seed, duration_s=duration_s, show=show, fingerprint=fingerprint, only_clients=only_clients
    )
    result = Result(seed)
    try:
        simulation.run()
        simulation.end_with_lasting_fault()
    except Exception as failure:  # noqa: BLE001 - whatever ends a run is what it has found
        result.failure = failure
    result.failed_at_us = simulation.timeline.now_us
    result.faults, result.events = simulation.report.faults, simulation.report.events
    result.recovery_ms = simulation.recovery_ms
    result.operations = len(simulation.recorder.operations)
    result.fingerprint = simulation.report.fingerprint if fingerprint else ""
    return result


class Simulation:
    """A cluster and what happens to it."""

    def __init__(
        self,
        seed: int,
        *,
        duration_s: int,
        show: Callable[[str], None] | None = None,
        fingerprint: bool = False,
        only_clients: bool = False,
    ) -> None:
        self._seed = seed
        chance = self._stream("cluster")
        self._duration_us = duration_s * SECOND_US
        self._healed_us = self._duration_us - REST_S * SECOND_US
        self.timeline = Timeline()
        self.report = Report(self.timeline, show, fingerprint=fingerprint)
        self.recorder = Recorder()
        self.journal: Journal = {}
        self.recovery_ms = 0
        voters = tuple(range(1, 1 + chance.choice((3, 3, 5))))
        learners = (voters[-1] + 1,) if chance.random() < 0.2 else ()
        node_ids = [NodeId(node_id) for node_id in voters + learners]
        membership = self._stream("membership")
        self._members_change = kind_of(seed) is Kind.KEYS and membership.random() < SHARE
        self._is_upgraded = kind_of(seed) is Kind.MAIL or (
            kind_of(seed) is Kind.KEYS
            and not self._members_change
            and self._stream("upgrades").random() < upgrades.SHARE
        )
        spares = [NodeId(node_ids[-1] + 1 + place) for place in range(SPARES if self._members_change else 0)]
        self._network = Network(self.timeline, self._stream("network"), self.report, node_ids + spares)
        self.world = World(
            timeline=self.timeline,
            network=self._network,
            report=self.report,
            journal=self.journal,
            invariants=None if only_clients else ClusterChecker(),
            agreement=None if only_clients else StateAgreement(),
            settings=_node_settings(chance, self._stream("history"), self._stream("turns"), kind_of(seed)),
            raft_settings=_raft_settings(chance),
            members=Configuration.of(voters, learners),
            transfer_cuts=chance.choice((0.0, 0.01, 0.1)),
        )
        self.world.work_us = self._stream("work").choice((0, 200, 1_000))
        if kind_of(seed) is Kind.MAIL and seed % 20 != 15:
            self.world.new_build = upgrades.NEWEST if seed % 20 == 5 else upgrades.STANDARD_LIFETIMES
            self.world.command_work_max = 1_000  # retention trims a packed conversation in one step
            self.world.work_us //= 2  # the slowest nodes could not keep up with this level's additional work
        if chance.random() < 0.3:
            self.world.contended = Contended(f"{seed} contended")
        for node_id in node_ids + spares:
            identity = Identity(
                cluster_id=seed,
                cluster_name="sim",
                node_id=node_id,
                incarnation=1,
                founders=Configuration.of(voters),
            )
            clock = Clock(chance.choice((0.95, 1.0, 1.0, 1.05)), chance.randrange(-5_000, 5_000))
            self.world.machines[node_id] = Host(self.world, identity, self._stream(f"node {node_id}"), clock)
        self.world.hosts = {node_id: self.world.machines[node_id] for node_id in node_ids}
        if lease_reads.has_lease_reads(seed):
            level = upgrades.NEW.level_max if self._is_upgraded else 0
            lease_reads.configure(self.world, self._stream("lease reads"), level=level)
        self._network.is_up = lambda node_id: self.world.machines[node_id].is_up
        self._network.on_broken = self._connection_broke
        pace_us = chance.choice((60, 150, 400)) * MS_US
        self._workload: Workload
        match kind_of(seed):
            case Kind.MAIL:
                self._workload = MailWorkload(self.world, self._stream, pace_us=pace_us)
            case Kind.LEASES:
                self._workload = LeaseWorkload(self.world, self._stream, pace_us=pace_us)
            case Kind.EXPIRY:
                self._workload = ExpiryWorkload(self.world, self._stream, pace_us=pace_us)
            case Kind.KEYS:
                self._workload = KvWorkload(
                    self.world,
                    self.recorder,
                    self._stream,
                    pace_us=pace_us,
                    clients=chance.randrange(2, 7),
                )

    def _stream(self, name: str) -> random.Random:
        """Chance of its own for each part, so that a change in one does not shift the others."""
        return random.Random(f"{self._seed} {name}")

    def _connection_broke(self, source: NodeId, target: NodeId) -> None:
        """Whoever is at the end of a broken stream is told so."""
        host = self.world.machines[source]
        host.post(host.life, lambda: host.take(target, Unreachable(peer=target)))

    def run(self) -> None:
        """The whole run. Raises what it finds."""
        with small_limits():
            for host in self.world.hosts.values():
                host.boot()
            nemesis = Nemesis(self.world, self._stream("nemesis"))
            dreams = kind_of(self._seed) not in (Kind.LEASES, Kind.EXPIRY)
            operator = (
                Operator(self.world, self._stream("operator"), dreams=dreams)
                if self._members_change
                else None
            )
            is_early = self._seed % 10 == 0  # every other messaging run
            upgrade = (
                Upgrade(self.world, self._stream("upgrade"), is_early=is_early) if self._is_upgraded else None
            )
            forger = Forger(self.world, self._stream("forger"), dreams=dreams)
            if lease_reads.has_lease_reads(self._seed):
                lease_reads.LeaseFaults(
                    self.world, self.recorder, self._stream("lease faults"), self._healed_us
                )
            if damage.has_damage(self._seed):
                damage.DamageFaults(self.world, self._stream("damage"), self._healed_us)
            if kind_of(self._seed) is Kind.KEYS:
                add_floods(self.world, self._stream("floods"), self._healed_us)
            self.timeline.run_until(self._healed_us)
            nemesis.heal()
            forger.stop()
            self.world.transfer_cuts = 0.0
            self.report.say("", "everything is healed")
            if operator is not None:
                operator.settle()
            if upgrade is not None:
                upgrade.settle()
            self._recover(self.world.hosts.values())
            if self._seed % 10 in (3, 7):
                slow_disks.check(self.world, self._stream("slow disks"))
                self._recover(self.world.hosts.values())
            self._fill_leader()
            self._workload.stop()
            self._settle()
            damage.check_states(self.world)
            if upgrade is not None:
                upgrade.check(self.journal)
        self._workload.check(self.journal)

    def end_with_lasting_fault(self) -> None:
        with small_limits():
            lasting.check(self.world, self._stream("lasting"))

    def _fill_leader(self) -> None:
        """Of a cluster that can do without, the leader's disk becomes full: the others go on soon.

        Where its log still has room it could lead on, with a state that takes nothing any more.
        """
        log_has_room = self._stream("full").random() < 0.5
        for host in self.world.hosts.values():
            replica = host.replica
            if replica is not None and replica.leads and len(replica.raft.configuration.voters) > 2:
                self.report.say("", f"the disk of {host.name} becomes full")
                host.disk.log_is_full, host.disk.state_is_full = not log_has_room, True
                self.timeline.run_until(self.timeline.now_us + FILLING_US)  # the clients write meanwhile
                self._recover([each for each in self.world.hosts.values() if each is not host])
                host.disk.heal()
                return

    def _recover(self, hosts: Collection[Host]) -> None:
        """These nodes serve a write and a read again, soon; the clients go on meanwhile.

        Their load can exceed what the slowest node applies, which then rightly refuses callers. The time in
        which all waiting nodes are busy applying therefore extends the limit, to at most twice its length."""
        probes = [Probe(self, host) for host in hosts]
        healed_us, busy_ms = self.timeline.now_us, 0
        while not all(probe.is_served for probe in probes):
            recovery_ms = (self.timeline.now_us - healed_us) // MS_US
            self.recovery_ms = max(self.recovery_ms, recovery_ms)
            if all(probe.is_served or probe.host.is_applying for probe in probes):
                busy_ms = min(busy_ms + 10, RECOVERY_MS_MAX)
            if recovery_ms - busy_ms > RECOVERY_MS_MAX:
                waiting = [probe.host.name for probe in probes if not probe.is_served]
                raise Violation(f"{', '.join(waiting)} did not serve within {RECOVERY_MS_MAX} ms")
            self.timeline.run_until(self.timeline.now_us + 10 * MS_US)

    def _settle(self) -> None:
        """All nodes come to the same state; what ended a lease just now may be on its way to some."""
        self.timeline.run_until(max(self._duration_us, self.timeline.now_us + self._workload.rest_us))
        told_by_us = self.timeline.now_us + SECOND_US
        while True:
            states, committed = self._states(), max(self.journal, default=Index(0))
            (applied, _, revision), *others = set(states.values())
            if not others and applied == committed:
                break
            if self.timeline.now_us > told_by_us:
                raise Violation(
                    f"the nodes do not agree at entry {committed}: (applied, digest, revision) is {states}"
                )
            self.timeline.run_until(self.timeline.now_us + 10 * MS_US)
        self._workload.check_is_told_all(revision)

    def _states(self) -> dict[str, tuple[int, str, int]]:
        states = {}
        for host in self.world.hosts.values():
            assert host.replica is not None, f"{host.name} died after everything was healed"
            applied = host.replica.state.applied
            states[host.name] = (applied.index, f"{applied.digest:016x}", host.replica.machine.revision)
        return states


class Contended(random.Random):
    """Chance that makes election timeouts nearly equal, so that candidates meet."""

    def randrange(self, start: int, stop: int | None = None, step: int = 1) -> int:
        drawn = super().randrange(start, stop, step)
        return drawn % 40


class Probe:
    """After the faults: a write and a read at one node, each tried until it is done."""

    def __init__(self, simulation: Simulation, host: Host) -> None:
        self.host = host
        self.is_served = False
        self._simulation = simulation
        recorder = simulation.recorder
        value = b"probe %d at %d" % (host.node_id, len(recorder.operations))
        self._requests: list[Write | Read] = [EVERYTHING, Put(b"probe %d" % host.node_id, value)]
        self._attempt()

    def _attempt(self) -> None:
        simulation, request = self._simulation, self._requests[-1]
        if isinstance(request, Put):
            request = Put(request.key, b"%s, %d" % (request.value, len(simulation.recorder.operations)))
        operation = simulation.recorder.invoke(0, self.host, request)
        Call(simulation.world, simulation.recorder, self.host, operation, 2 * SECOND_US, self._ended)

    def _ended(self, operation: Operation) -> None:
        if operation.outcome is Outcome.DONE:
            self._requests.pop()
        if not self._requests:
            self.is_served = True
        else:
            self._simulation.timeline.after(10 * MS_US, self._attempt)


def _node_settings(
    chance: random.Random, history_chance: random.Random, turn_chance: random.Random, kind: Kind
) -> NodeSettings:
    """Limits so small that each is met all the time."""
    # A write that was lost on its way counts as waiting until its outcome is given up.
    # (People and owners ask for more at a time than a crowded node takes: they would mostly wait.)
    crowded = chance.random() < 0.3 and kind is Kind.KEYS
    return NodeSettings(
        admission_timeout_ms=chance.choice((1_000, 2_000)),
        leaderless_timeout_ms=chance.choice((600, 1_500)),
        outcome_timeout_ms=chance.choice((1_000, 2_000) if crowded else (1_000, 4_000, 10_000)),
        read_retry_ms=chance.choice((100, 500)),
        revision_timeout_ms=chance.choice((500, 5_000)),
        waiting_commands_max=2 if crowded else 100,
        waiting_bytes_max=300 if crowded else 10_000,
        batch_bytes_max=chance.choice((60, 400)),
        window_ms=turn_chance.choice((1, 150)),
        turn_work_max=turn_chance.choice((1, 5, 50)),
        flush_interval_ms=chance.choice((100, 500, 2_000)),
        flush_bytes=chance.choice((500, 5_000)),
        memory_bytes_max=chance.choice((8_000, 50_000)),
        log_retained_bytes=chance.choice((0, 500, 5_000)),
        history_revisions_max=history_chance.choice((20, 200, 100_000)),
        history_bytes_max=history_chance.choice((1_000, 1 << 20)),
        history_age_ms_max=history_chance.choice((3_000, 3_600_000)),
        digest_interval_ms=chance.choice((100, 1_000)),
        digests_kept=chance.choice((20, 1_000)),
    )


def _raft_settings(chance: random.Random) -> Settings:
    return Settings(
        election_timeout_ms=600,
        heartbeat_interval_ms=chance.choice((60, 150, 300)),
        append_bytes_max=chance.choice((40, 150, 1_000)),
        inflight_messages_max=chance.choice((1, 3, 20)),
        inflight_bytes_max=chance.choice((200, 5_000)),
        uncommitted_bytes_max=chance.choice((800, 20_000)),
        committed_bytes_max=chance.choice((100, 1_000)),
        pending_reads_max=chance.choice((2, 100)),
        snapshot_retry_ms=chance.choice((200, 1_000)),
        log_cache_bytes=chance.choice((200, 2_000)),
        thrift_ms=chance.choice((0, 10, 100)),
    )
