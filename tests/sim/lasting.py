"""Faults that never heal. Each run ends with one of them, after its other checks.

While a majority of the logs survives, every node that remains sound must soon serve writes. It must have each
write that was acknowledged, and none that was reported as not applied.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Collection

from kvraft.machine import kv
from kvraft.raft.configuration import NOBODY
from kvraft.raft.events import Reseed
from kvraft.storage.errors import DamagedStateError
from tests.sim.clients import Call, Recorder
from tests.sim.disk import SimulatedDisk
from tests.sim.history import Operation, Outcome, Put, Violation
from tests.sim.host import Host, World
from tests.sim.timeline import MS_US, SECOND_US

LIMIT_S = 15
"""Allows for several split votes, which some runs provoke."""
STEP_US = 50 * MS_US
PREFIX = b"lasting/"


class Ending:
    """A healthy cluster at rest, and the writes that accompany its last fault."""

    def __init__(self, world: World, chance: random.Random) -> None:
        self.world, self.chance = world, chance
        self._recorder = Recorder()
        self.hosts = list(world.hosts.values())
        self.wait_until(lambda: self.leader is not None, "a leader")
        self.configuration = self.leader.replica.raft.configuration
        others = [world.hosts[each] for each in self.configuration.voters if each != self.leader.node_id]
        self.voters = [self.leader, *chance.sample(others, len(others))]
        """The first leads when the fault begins."""

    @property
    def leader(self) -> Host | None:
        return next((host for host in self.hosts if host.leads), None)

    def wait(self, duration_us: int) -> None:
        self.world.timeline.run_until(self.world.timeline.now_us + duration_us)

    def wait_until(self, condition: Callable[[], object], what: str) -> None:
        for _ in range(LIMIT_S * SECOND_US // STEP_US):
            if condition():
                return
            self.wait(STEP_US)
        raise Violation(f"not within {LIMIT_S} s: {what}")

    def write(self, host: Host, on_end: Callable[[Operation], None] = lambda _: None) -> None:
        key = PREFIX + b"%d" % len(self._recorder.operations)
        operation = self._recorder.invoke(0, host, Put(key, key))
        Call(self.world, self._recorder, host, operation, 2 * SECOND_US, on_end)

    def serve(self, hosts: Collection[Host]) -> None:
        """Waits until each of the hosts has acknowledged a write."""
        waiting = {host.node_id for host in hosts}

        def on_end(host: Host, operation: Operation) -> None:
            if operation.outcome is Outcome.DONE:
                waiting.remove(host.node_id)
            else:
                self.world.timeline.after(STEP_US, attempt, host)

        def attempt(host: Host) -> None:
            self.write(host, lambda operation: on_end(host, operation))

        for host in hosts:
            attempt(host)
        self.wait_until(lambda: not waiting, f"a write at each of the nodes {sorted(waiting)}")

    def crash_amid_writes(self, victims: Collection[Host]) -> None:
        for host in self.hosts:
            self.write(host)
        self.wait(self.chance.randrange(20 * MS_US))
        for host in victims:
            host.crash("for good")

    def check(self, without: Collection[Host] = ()) -> None:
        """Checks that the other hosts serve, and compares their rows with the outcomes of the writes."""
        hosts = [host for host in self.hosts if host not in without]
        self.serve(hosts)
        outcomes = {each.request.key: each.outcome for each in self._recorder.operations.values()}
        self.serve(hosts)  # so each has applied all earlier writes
        for host in hosts:
            rows = dict(kv.scan(host.replica.state, PREFIX, PREFIX + b"\xff"))
            for key, outcome in outcomes.items():
                if outcome is (Outcome.NOT_APPLIED if key in rows else Outcome.DONE):
                    raise Violation(f"the rows of {host.name} contradict the outcome of {key!r}, {outcome}")


def nodes_never_return(ending: Ending) -> None:
    lost = ending.voters[: -ending.configuration.quorum]
    ending.crash_amid_writes(lost)
    ending.check(without=lost)


def disk_is_lost(ending: Ending) -> None:
    """The cluster serves without the node, which then returns empty and is reseeded."""
    world, host = ending.world, ending.chance.choice(ending.voters)
    ending.crash_amid_writes([host])
    ending.check(without=[host])

    def is_reseeded() -> bool:
        if (leader := ending.leader) is None:
            return False
        if host.node_id in leader.replica.raft.configuration.voters:
            leader.replica.change_membership(Reseed(node_id=host.node_id), lambda _: None)
            leader.wake()
        return host.node_id in leader.replica.state.applied.configuration.learners

    ending.wait_until(is_reseeded, "the reseed")
    applied = ending.leader.replica.state.applied
    host.reseeded_at = applied.term, applied.index
    host.disk = SimulatedDisk(world.timeline, host.chance, world.report, host.disk.log.identity, NOBODY)
    host.disk.process = host
    host.boot()
    ending.check()


def fenced_nodes_are_never_repaired(ending: Ending) -> None:
    """The leader commits a write with only fenced voters, while the others restart, and is then lost."""
    leader, *fenced = ending.voters[: ending.configuration.quorum]
    restarting = ending.voters[ending.configuration.quorum :]
    for host in fenced:
        host.may_be_damaged = True
        host.find_damage(DamagedStateError(host.name, "a page is unreadable"))
    ending.serve(restarting)  # a fenced node cannot pass on the entries that it had compacted before
    for host in restarting:
        host.crash("of one")
    ending.serve([leader])
    leader.crash("for good")
    for host in restarting:
        host.boot()
    ending.check(without=[leader, *fenced])


def one_state_has_a_mismatch(ending: Ending) -> None:
    host = ending.chance.choice(ending.voters)
    host.may_be_damaged = True
    _add_mismatch(ending, [host])
    _scan(host)
    ending.wait_until(lambda: host.replica.fence.refusal or _is_sound(host), "the suspension")
    scan_on_request(ending)
    ending.wait_until(lambda: host.damage or _is_sound(host), "the confirmation of the damage")
    ending.check(without=[host])


def all_states_have_a_mismatch(ending: Ending) -> None:
    """As after a bug in the digest. Any number of nodes find it at once, and a rewrite must still succeed."""
    hosts, chance = ending.hosts, ending.chance
    _add_mismatch(ending, hosts)
    for host in chance.sample(hosts, chance.randint(1, len(hosts))):
        _scan(host)
    scan_on_request(ending)

    ending.wait_until(lambda: all(host.replica.scan_results.is_accepted for host in hosts), "the verdicts")
    ending.check()
    for host in hosts:  # the bug strikes again
        host.disk.generations[host.disk.generation].append([(b"\xff another such row", b"")])
    host = chance.choice(hosts)
    generation = host.disk.generation
    host.replica.scan_results.ruling = None  # as after an election, until the new leader has ruled
    host.replica.maintenance.want_rewrite()
    host.replica.maintenance.rewrite_if_due(host.now_ms())
    ending.wait_until(lambda: host.disk.generation != generation, "the rewrite")


def _add_mismatch(ending: Ending, hosts: Collection[Host]) -> None:
    ending.wait_until(lambda: all(host.replica.scan_results.ruling for host in ending.hosts), "a ruling")
    ending.wait_until(
        lambda: not any(host.reception or host.replica.store.rewrite for host in ending.hosts),
        "the end of all copies",
    )
    for host in hosts:
        host.disk.generations[host.disk.generation].append([(b"\xff a row outside the digest", b"")])


def _is_sound(host: Host) -> bool:
    """Returns whether a snapshot has replaced the state since it was scanned."""
    return not host.replica.scan_results.own.offset


def _scan(host: Host) -> None:
    """As `kvraft.node.scans`."""
    replica = host.replica

    def read(view: object) -> None:
        try:
            list(view.consume())
            replica.scan_results.note(view.applied.index, 0)
        except DamagedStateError as error:
            host.find_damage(error)
        view.close()

    replica.applying.when_applied(read)
    host.turn()


def scan_on_request(ending: Ending) -> None:
    host = ending.chance.choice(ending.hosts)
    if host.is_up and host.replica.scan_results.is_scan_wanted:
        _scan(host)
    ending.world.timeline.after(STEP_US, scan_on_request, ending)


FAULTS = {
    "nodes never return": nodes_never_return,
    "disk lost": disk_is_lost,
    "fenced nodes never repaired": fenced_nodes_are_never_repaired,
    "digest mismatch of one": one_state_has_a_mismatch,
    "digest mismatch of all": all_states_have_a_mismatch,
}


def check(world: World, chance: random.Random, fault: str | None = None) -> None:
    """Ends a run with a fault, if it has the voters to survive one. Raises Violation."""
    ending, fault = Ending(world, chance), fault or chance.choice(list(FAULTS))
    if len(ending.voters) >= 3:
        world.report.fault(fault)
        FAULTS[fault](ending)
