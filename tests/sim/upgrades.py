"""An upgrade under way: programs are replaced one by one, some go back, and the feature level is raised.

`OLD` can do level 1 and `NEW` also level 2, which brings a command that old nodes do not know. Clients send
it as soon as a node lets them, so it must lie behind the entry that raised the level, and that only comes
when nobody is known to run the old program. Who runs it all the same, because it went back meanwhile, stops,
and is given the new one.
"""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

from kvraft.api.errors import RequestError
from kvraft.internal.v1 import command_pb2
from kvraft.machine import features
from kvraft.node.protocols import levels
from kvraft.raft.configuration import Build, Configuration
from kvraft.raft.types import EntryKind, NodeId
from kvraft.v1 import cluster_pb2
from tests.sim.checkers.ledger import NO_OPERATION, mark
from tests.sim.history import Violation
from tests.sim.raft_safety import Journal
from tests.sim.timeline import MS_US

if TYPE_CHECKING:
    from tests.sim.host import Host, World

SHARE = 0.2
"""Of the runs of keys whose members stay the same. Every messaging run has an upgrade."""
OLD = Build("old", 1, 1)
NEW = Build("new", 1, 2)
NEWEST = Build("new", 1, features.LATEST)
"""Replaces `NEW` in one of four messaging runs, which then has the legacy lifetime policy."""
STANDARD_LIFETIMES = Build("new", 1, features.MESSAGE_LIFETIME)
"""Replaces `NEW` in two of four messaging runs."""
BROUGHT_BY_2 = mark(command_pb2.Command(unregister_client={"client_id": (1 << 64) - 2}), NO_OPERATION)
"""Stands for a command that old nodes do not know; it changes nothing."""


class Upgrade:
    """Somebody who replaces programs, asks for the end of the upgrade, and uses what it brings."""

    def __init__(self, world: World, chance: random.Random, *, is_early: bool = False) -> None:
        """`is_early`: steps come so fast that most of the run is at the new level."""
        self._world = world
        self._chance = chance
        self._is_over = False
        self._pause_us = (100 if is_early else chance.choice((300, 1_000, 3_000))) * MS_US
        self._rollback_share = 0.0 if is_early else 0.1
        for machine in world.machines.values():
            machine.build = OLD
        world.on_heard = self._heard
        self._later()

    def settle(self) -> None:
        """Everything is healed, and nothing is replaced any more."""
        self._is_over = True

    def check(self, journal: Journal) -> None:
        """Looks at the log, as any node has applied it. Raises Violation."""
        level = 0
        for index, entry in sorted(journal.items()):
            if entry.kind is EntryKind.CONFIGURATION:
                members = Configuration.decode(entry.data)
                unable = [
                    each
                    for each in members.records
                    if each.build.version and not each.build.supports(members.level)
                ]
                if unable or members.level < level:
                    raise Violation(f"at {index} the level is {members.level} after {level}, and of {unable}")
                level = members.level
            elif BROUGHT_BY_2 in entry.data and level < 2:
                raise Violation(f"entry {index} has a command of level 2, and the cluster is at {level}")
        reached = {
            host.replica and host.replica.store.applied.configuration for host in self._world.hosts.values()
        }
        if len(reached) != 1:
            raise Violation(f"the nodes do not agree on the members: {reached}")

    # --- machines ---------------------------------------------------------------------------------

    def _heard(self, host: Host, sender: NodeId) -> None:
        """As the first frame of a stream tells."""
        assert host.replica is not None
        for each in (host, self._world.machines[sender]):
            host.replica.members.note_identity(each.node_id, 1, each.build)

    def _later(self) -> None:
        delay_us = 1 + int(self._chance.expovariate(1 / self._pause_us))
        self._world.timeline.after(delay_us, self._step)

    def _step(self) -> None:
        if self._is_over:
            return
        self._later()
        hosts = list(self._world.hosts.values())
        host = self._chance.choice(hosts)
        host.post(host.life, lambda: self._use(host))
        if self._chance.random() < 0.3:
            self._replace(host)
        for leader in [each for each in hosts if each.leads]:
            leader.post(leader.life, lambda leader=leader: self._finalize(leader))

    def _replace(self, host: Host) -> None:
        build = OLD if self._chance.random() < self._rollback_share else self._world.new_build
        if host.is_up and build != host.build:
            host.build = build
            host.crash(f"to run the {build.version} program")

    # --- clients ----------------------------------------------------------------------------------

    def _finalize(self, host: Host) -> None:
        assert host.replica is not None
        events = self._world.report.events

        def told(outcome: Configuration | RequestError) -> None:
            reason = outcome.reason.name if isinstance(outcome, RequestError) else f"level {outcome.level}"
            events[f"upgrade {reason}"] += 1

        if host.leads:
            host.replica.members.request_change(cluster_pb2.FinalizeUpgradeRequest(), told)
            host.wake()

    def _use(self, host: Host) -> None:
        """As the door lets in."""
        replica = host.replica
        assert replica is not None
        if levels.reached(replica.store.applied.configuration, host.build) >= 2:
            replica.submit(BROUGHT_BY_2, grows_state=False, now_ms=host.now_ms(), on_answer=lambda _: None)
            host.wake()
