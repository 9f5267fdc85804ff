"""The cluster and its nodes, and who belongs to it."""

from __future__ import annotations

import shlex
import time
from collections.abc import Mapping
from dataclasses import dataclass, replace

from starlette.exceptions import HTTPException

from kvraft.client import (
    Access,
    Alarm,
    Grant,
    KvraftError,
    Member,
    PermissionDenied,
    Rates,
    Resource,
    Role,
    ShardMap,
    Status,
)
from kvraft.client.cell_health import LIST_S, cell_alarms, unlisted_alarm
from kvraft.client.cluster import alarms_of
from kvraft.console.page_request import Asked, link
from kvraft.console.plans import Plan
from kvraft.console.table import action, page


@dataclass(frozen=True, slots=True)
class Node:
    """A member as the others know it, and what it says of itself."""

    member: Member
    role: str
    status: Status | None
    """None: it was not asked, or did not answer."""
    rates: Rates | None
    problem: str
    """Why it did not answer."""

    @property
    def behind(self) -> int | None:
        """How many committed entries it has not applied."""
        return None if self.status is None else self.status.commit_index - self.status.applied_index


@dataclass(frozen=True, slots=True)
class View:
    """The cluster."""

    newest: Status
    """Of whoever knows most: the leader, if it answers."""
    nodes: list[Node]
    alarms: list[Alarm]

    @property
    def operations_per_s(self) -> float:
        return sum(node.rates.operations_per_s for node in self.nodes if node.rates)

    @property
    def level_max(self) -> int:
        """The feature level that all members can do."""
        return min(node.member.feature_level_max for node in self.nodes)


async def look(asked: Asked) -> View:
    """Asks all nodes. Raises KvraftError if none answers."""
    answers, rates = await asked.visitor.statuses()
    statuses = [each for each in answers.values() if isinstance(each, Status)]
    if not statuses:
        raise next(each for each in answers.values() if isinstance(each, KvraftError))
    newest = max(statuses, key=lambda each: (each.header.term, each.role is Role.LEADER))
    nodes = [_node(member, answers, rates) for member in newest.members]
    return View(newest, nodes, alarms_of(statuses))


def _node(member: Member, answers: Mapping[str, Status | KvraftError], rates: Mapping[str, Rates]) -> Node:
    for endpoint, answer in answers.items():
        if isinstance(answer, Status) and answer.header.member_id == member.id:
            role = "learner" if member.learner else str(answer.role)
            return Node(member, role, answer, rates.get(endpoint), "")
    problem = answers.get(member.client_address)
    if isinstance(problem, KvraftError):
        return Node(member, "down", None, None, str(problem))
    return Node(member, "unknown", None, None, "the node is not listed in the console's --endpoints")


@page("/", "Overview")
async def overview(asked: Asked) -> Mapping[str, object]:
    """The cluster at a glance."""
    view = await look(asked)
    try:
        shard_map = await asked.client.cells.shard_map(linearizable=False)
    except KvraftError:  # the nodes' own alarms and problems show why
        shard_map = ShardMap()
    if shard_map.is_sharded:
        view.alarms.extend(await _alarms_of_cells(asked, view.newest))
    return {"view": view, "cell_count": len(shard_map.live_cells)}


async def _alarms_of_cells(asked: Asked, own: Status) -> list[Alarm]:
    """Returns the alarms that concern whole cells, and those of the other cells' nodes."""
    try:
        started_s, statuses = time.monotonic(), await asked.client.with_timeout(LIST_S).cells.list()
    except KvraftError as error:
        return [] if isinstance(error, PermissionDenied) else [unlisted_alarm(error)]
    alarms = [each for _, each in cell_alarms(statuses, time.monotonic() - started_s)]
    shown = {member.client_address for member in own.members}
    cells = [each.cell for each in statuses if not each.error and shown.isdisjoint(each.cell.endpoints)]
    answers = await asked.visitor.statuses_at([each for cell in cells for each in cell.endpoints])
    for cell in cells:
        found = alarms_of([each for at in cell.endpoints if isinstance(each := answers.get(at), Status)])
        alarms += [replace(each, message=f"cell {cell.cell_id}: {each.message}") for each in found]
    return alarms


@page("/node", "Node", in_menu=False)
async def node(asked: Asked) -> Mapping[str, object]:
    """Everything that a node says."""
    view = await look(asked)
    return {"view": view, "node": _chosen(view, asked)}


def _chosen(view: View, asked: Asked) -> Node:
    for each in view.nodes:
        if each.member.id == asked.number("id"):
            return each
    raise HTTPException(404, f"node {asked.number('id')} is not a member of the cluster")


def operates(**_: object) -> Grant:
    """To operate the cluster."""
    return Grant(Access.ADMIN, Resource.CLUSTER)


@action("Make leader", operates)
async def transfer_leadership(asked: Asked) -> Plan:
    """To one node."""
    view = await look(asked)
    chosen = _chosen(view, asked).member.id

    async def do() -> str:
        header = await asked.client.cluster.transfer_leadership(chosen)
        return f"Node {header.leader_id} is the leader."

    return Plan(
        title=f"Transfer leadership to node {chosen}",
        effects=(
            f"Current leader: {view.newest.header.leader_id or 'none'} (term {view.newest.header.term}).",
            "Writes will pause briefly; none will be lost. Connected devices will move to the new leader.",
        ),
        do=do,
        back="/",
        seen=view.newest.header.term,
    )


@action("Promote to voter", operates)
async def promote_member(asked: Asked) -> Plan:
    """Of a standby."""
    chosen = _chosen(await look(asked), asked).member

    async def do() -> str:
        await asked.client.cluster.promote_member(chosen.id)
        return f"Node {chosen.id} is now a voter."

    return Plan(
        title=f"Promote node {chosen.id} to voter",
        effects=("The node will count toward the quorum, so writes may have to wait for it.",),
        do=do,
        back=link("/node", id=chosen.id),
        seen=chosen.incarnation,
    )


@action("Remove", operates)
async def remove_member(asked: Asked) -> Plan:
    """For ever."""
    view = await look(asked)
    chosen = _chosen(view, asked).member
    voters = sum(not each.member.learner for each in view.nodes if each.member.id != chosen.id)

    async def do() -> str:
        await asked.client.cluster.remove_member(chosen.id)
        return f"Node {chosen.id} was removed. Stop it and delete its data directory."

    return Plan(
        title=f"Remove node {chosen.id}",
        effects=(
            f"Node {chosen.id} at {chosen.client_address} will be removed permanently. Its ID cannot "
            "be reused.",
            f"{voters} voters will remain, tolerating the failure of {max(0, (voters - 1) // 2)}.",
        ),
        do=do,
        back="/",
        seen=chosen.incarnation,
        typed=f"node {chosen.id}",
    )


@action("Add a node", operates)
async def add_member(asked: Asked) -> Plan:
    """With an invitation for it."""
    clients, peers, is_standby = asked.text("clients"), asked.text("peers"), bool(asked.text("standby"))

    async def do() -> str:
        added = await asked.client.cluster.add_member(clients, peers, standby=is_standby)
        command = [
            "kvraft",
            "serve",
            "--data-dir",
            "DIRECTORY",
            *added.serve_flags,
            "--join",
            added.invitation,
        ]
        return (
            f"Node {added.member.id} was added. Start it with its own empty data "
            f"directory:\n{shlex.join(command)}"
        )

    return Plan(
        title="Add a node",
        effects=(
            f"A member will be added with client address {clients} and peer address {peers}.",
            "It will replicate all data and remain a non-voting standby until you promote it."
            if is_standby
            else "It will replicate all data and become a voter once it has caught up.",
        ),
        do=do,
        back="/",
        fields={"clients": clients, "peers": peers, "standby": "yes" if is_standby else ""},
    )


@action("Finalize the upgrade", operates)
async def finalize_upgrade(asked: Asked) -> Plan:
    """To the level that all can do."""
    planned = await asked.client.cluster.finalize_upgrade(dry_run=True)

    async def do() -> str:
        done = await asked.client.cluster.finalize_upgrade()
        return f"The cluster is at feature level {done.feature_level}."

    return Plan(
        title="Finalize the upgrade",
        effects=(
            f"The feature level will rise from {planned.previous_level} to {planned.feature_level}, "
            "enabling the new version's features.",
            "This cannot be undone: older versions will no longer start.",
        ),
        do=do,
        back="/",
        seen=planned.previous_level,
        typed="finalize",
    )
