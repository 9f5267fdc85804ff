"""Members that come and go: an operator who adds nodes, promotes them, and removes others, also the leader.

Machines stand ready from the start, with nothing on their disks. One is started when a committed
configuration names it, and is then a node like the others. One that is removed is shut down and serves no
client any more, but somebody starts it again, with all that it remembers: it must not disturb the cluster.
"""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

from kvraft.api.errors import RequestError
from kvraft.node.health.leader_transfers import LABEL
from kvraft.raft.configuration import NOBODY, Configuration
from kvraft.raft.events import AddLearner, Describe, MembershipChange, Promote, Remove
from kvraft.raft.ready import Refusal
from kvraft.raft.types import NodeId, Term
from tests.sim.history import Violation
from tests.sim.timeline import MS_US

if TYPE_CHECKING:
    from tests.sim.host import Host, World

SHARE = 0.3
"""Of the runs in which members change."""
SPARES = 6
VOTERS_MAX = 5
SETTLED_MS_MAX = 5_000
"""Within this the last change is over once everything is healed."""
LOOK_US = 20 * MS_US


class Operator:
    """Asks the leader for changes, and starts and stops machines accordingly."""

    def __init__(self, world: World, chance: random.Random, *, dreams: bool) -> None:
        """`dreams`: whether a clock may be a month ahead, by which a node that is alone would have to go."""
        self._world = world
        self._chance = chance
        self._voters_min = 2 if dreams else 1
        self._is_over = False
        self._pause_us = chance.choice((300, 1_000, 4_000)) * MS_US
        world.on_elected = self._ask_at_once
        self._look()
        self._change_later()

    def settle(self) -> None:
        """Nothing is asked any more, and everything is healed: the last change ends soon."""
        self._is_over = True
        timeline = self._world.timeline
        latest_us = timeline.now_us + SETTLED_MS_MAX * MS_US
        while not self._is_settled():
            if timeline.now_us > latest_us:
                raise Violation(f"a membership change was not over within {SETTLED_MS_MAX} ms")
            timeline.run_until(timeline.now_us + LOOK_US)

    def _is_settled(self) -> bool:
        members = {
            host.replica.raft.configuration if host.replica is not None else None
            for host in self._world.hosts.values()
        }
        (known, *others) = members
        return not others and known == self._committed() and set(known.members) == set(self._world.hosts)

    # --- machines ---------------------------------------------------------------------------------

    def _committed(self) -> Configuration:
        """The newest configuration that any node has applied."""
        applied = [
            host.replica.state.applied for host in self._world.hosts.values() if host.replica is not None
        ]
        newest = max(applied, key=lambda each: each.index, default=None)
        return NOBODY if newest is None else newest.configuration

    def _look(self) -> None:
        """Starts whoever has joined, and shuts down who was removed."""
        world, members = self._world, self._committed()
        for node_id, machine in world.machines.items():
            if members.member(node_id) is not None and node_id not in world.hosts:
                world.hosts[node_id] = machine
                if not machine.is_up:
                    machine.boot()
            elif members.has_removed(node_id) and node_id in world.hosts:
                del world.hosts[node_id]
                machine.crash("of a removed member")
        world.timeline.after(LOOK_US, self._look)

    # --- changes ----------------------------------------------------------------------------------

    def _change_later(self) -> None:
        delay_us = 1 + int(self._chance.expovariate(1 / self._pause_us))
        self._world.timeline.after(delay_us, self._change)

    def _change(self) -> None:
        if self._is_over:
            return
        self._change_later()
        leaders = [host for host in self._world.machines.values() if host.leads]
        if leaders:
            leader = self._chance.choice(leaders)
            for _ in range(self._chance.choice((1, 1, 2))):
                leader.post(leader.life, lambda: self._ask(leader))

    def _ask_at_once(self, leader: Host, _term: Term) -> None:
        """Asks a leader that cannot have committed anything yet."""
        if not self._is_over and self._chance.random() < 0.5:
            leader.post(leader.life, lambda: self._ask(leader))

    def _ask(self, leader: Host) -> None:
        assert leader.replica is not None
        change = self._draw(leader.node_id, leader.replica.raft.configuration)
        if change is None:
            return

        def told(answer: Configuration | Refusal | RequestError) -> None:
            if isinstance(answer, Configuration):
                self._world.report.fault(_name(change, leader.node_id), change)
            else:
                reason = answer.name if isinstance(answer, Refusal) else answer.reason.name
                self._world.report.events[f"membership change {reason}"] += 1

        leader.replica.change_membership(change, told)
        leader.wake()

    def _draw(self, leader: NodeId, members: Configuration) -> MembershipChange | None:
        """What would be good to change, if anything."""
        chance = self._chance
        if members.learners and chance.random() < 0.7:
            return Promote(node_id=chance.choice(members.learners))
        has_spare = members.last_id < len(self._world.machines)
        if has_spare and len(members.voters) < VOTERS_MAX and chance.random() < 0.7:
            number = members.last_id + 1
            labels = {LABEL: "0"} if chance.random() < 0.3 else {}  # whoever leads next hands over at once
            return AddLearner(client_address=f"n{number}:1", peer_address=f"n{number}:2", labels=labels)
        if len(members.voters) <= (self._voters_min if has_spare else 3):
            return None
        return Remove(node_id=leader if chance.random() < 0.3 else chance.choice(members.members))


def _name(change: MembershipChange, leader: NodeId) -> str:
    match change:
        case AddLearner():
            return "learner added"
        case Promote():
            return "learner promoted"
        case Remove(node_id=node_id):
            return "leader removed" if node_id == leader else "member removed"
        case Describe():
            return "member described"
