"""The cluster overview, node status and membership changes."""

from __future__ import annotations

import shlex
import time
from collections.abc import Mapping
from dataclasses import dataclass, replace

from starlette.exceptions import HTTPException

from kvraft.client import (
    Access,
    Alarm,
    AlarmKind,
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
from kvraft.console.failures import cause_of, status_of
from kvraft.console.page_request import PageRequest, Parameters, link
from kvraft.console.plans import Plan
from kvraft.console.table import action, page


@dataclass(frozen=True, slots=True)
class Node:
    """A member's entry in the configuration, and the status that it reports."""

    member: Member
    role: str
    status: Status | None
    """None if the node is not among the endpoints, or did not respond."""
    rates: Rates | None
    problem: str
    """The reason why `status` is None; otherwise empty."""

    @property
    def behind(self) -> int | None:
        """How many committed entries it has not applied."""
        return None if self.status is None else self.status.commit_index - self.status.applied_index


@dataclass(frozen=True, slots=True)
class ClusterView:
    """The combined status of all endpoints."""

    newest: Status
    """The status with the highest term, preferably the leader's."""
    nodes: list[Node]
    alarms: list[Alarm]

    @property
    def leader_id(self) -> int:
        """The leader's ID, or 0. Followers still name a leader that has just failed."""
        named = self.newest.header.leader_id
        is_leading = any(
            node.member.id == named and node.role in ("leader", "unknown") for node in self.nodes
        )
        return named if is_leading else 0

    @property
    def problems(self) -> list[str]:
        """What the console sees before the nodes raise an alarm, which takes them seconds."""
        alarms = {(alarm.kind, alarm.member_id) for alarm in self.alarms}
        down = [node.member.id for node in self.nodes if node.role == "down"]
        found = [
            f"Node {each} does not respond." for each in down if (AlarmKind.MEMBER_DOWN, each) not in alarms
        ]
        if not self.leader_id and all(kind is not AlarmKind.NO_LEADER for kind, _ in alarms):
            found.append("No node is the leader.")
        return found

    @property
    def operations_per_s(self) -> float:
        return sum(node.rates.operations_per_s for node in self.nodes if node.rates)

    @property
    def level_max(self) -> int:
        """The highest feature level that all members support."""
        return min(node.member.feature_level_max for node in self.nodes)


async def read_cluster(request: PageRequest) -> ClusterView:
    """Queries all endpoints. Raises KvraftError if none responds."""
    responses, rates = await request.session.statuses()
    statuses = [status for status in responses.values() if isinstance(status, Status)]
    if not statuses:
        raise next(error for error in responses.values() if isinstance(error, KvraftError))
    newest = max(statuses, key=lambda status: (status.header.term, status.role is Role.LEADER))
    nodes = [_node(member, responses, rates) for member in newest.members]
    return ClusterView(newest, nodes, alarms_of(statuses))


def _node(member: Member, responses: Mapping[str, Status | KvraftError], rates: Mapping[str, Rates]) -> Node:
    for endpoint, response in responses.items():
        if isinstance(response, Status) and response.header.member_id == member.id:
            role = "learner" if member.learner else str(response.role)
            return Node(member, role, response, rates.get(endpoint), "")
    problem = responses.get(member.client_address)
    if isinstance(problem, KvraftError):
        cause = "The node does not respond." if status_of(problem) in (503, 504) else cause_of(problem)
        return Node(member, "down", None, None, cause)
    return Node(member, "unknown", None, None, "the node is not listed in the console's --endpoints")


@page("/", "Overview")
async def overview(request: PageRequest) -> Mapping[str, object]:
    """Shows the nodes of one cell, and the alarms of all cells."""
    view = await read_cluster(request)
    try:
        shard_map = await request.client.cells.shard_map(linearizable=False)
    except KvraftError:  # the nodes' own alarms and problems show why
        shard_map = ShardMap()
    if shard_map.is_sharded:
        view.alarms.extend(await _alarms_of_cells(request, view.newest))
    return {"view": view, "cell_count": len(shard_map.live_cells)}


async def _alarms_of_cells(request: PageRequest, own: Status) -> list[Alarm]:
    """Returns the alarms that concern whole cells, and those of the other cells' nodes."""
    try:
        started_s, statuses = time.monotonic(), await request.client.with_timeout(LIST_S).cells.list()
    except KvraftError as error:
        return [] if isinstance(error, PermissionDenied) else [unlisted_alarm(error)]
    alarms = [alarm for _, alarm in cell_alarms(statuses, time.monotonic() - started_s)]
    local = {member.client_address for member in own.members}
    cells = [
        status.cell for status in statuses if not status.error and local.isdisjoint(status.cell.endpoints)
    ]
    responses = await request.session.statuses_at([endpoint for cell in cells for endpoint in cell.endpoints])
    for cell in cells:
        found = alarms_of([node for node in map(responses.get, cell.endpoints) if isinstance(node, Status)])
        alarms += [replace(alarm, message=f"cell {cell.cell_id}: {alarm.message}") for alarm in found]
    return alarms


@page("/node", "Node", in_menu=False)
async def node(request: PageRequest) -> Mapping[str, object]:
    """Shows a node's full status."""
    view = await read_cluster(request)
    return {"view": view, "node": _requested_node(view, request)}


def _requested_node(view: ClusterView, request: PageRequest) -> Node:
    for candidate in view.nodes:
        if candidate.member.id == request.number("id"):
            return candidate
    raise HTTPException(404, f"node {request.number('id')} is not a member of the cluster")


def cluster_admin(_: Parameters) -> list[Grant]:
    """Returns the permission to administer the cluster."""
    return [Grant(Access.ADMIN, Resource.CLUSTER)]


async def _read_with_quorum(request: PageRequest) -> ClusterView:
    """Like `read_cluster`, after a linearizable read. Without a quorum, a change would wait in a node's log,
    and take effect after its failure was shown."""
    await request.client.admin.audit(page_size=1)
    return await read_cluster(request)


@action("Make leader", cluster_admin)
async def transfer_leadership(request: PageRequest) -> Plan:
    """Transfers leadership to the requested node."""
    view = await _read_with_quorum(request)
    chosen = _requested_node(view, request).member.id

    async def apply() -> str:
        header = await request.client.cluster.transfer_leadership(chosen)
        return f"Node {header.leader_id} is the leader."

    return Plan(
        title=f"Transfer leadership to node {chosen}",
        effects=(
            f"Current leader: {view.newest.header.leader_id or 'none'} (term {view.newest.header.term}).",
            "Writes will pause briefly; none will be lost. Connected devices will move to the new leader.",
        ),
        apply=apply,
        back="/",
        state=view.newest.header.term,
    )


@action("Promote to voter", cluster_admin)
async def promote_member(request: PageRequest) -> Plan:
    """Promotes a standby to a voter."""
    chosen = _requested_node(await _read_with_quorum(request), request).member

    async def apply() -> str:
        await request.client.cluster.promote_member(chosen.id)
        return f"Node {chosen.id} is now a voter."

    return Plan(
        title=f"Promote node {chosen.id} to voter",
        effects=("The node will count toward the quorum, so writes may have to wait for it.",),
        apply=apply,
        back=link("/node", id=chosen.id),
        state=(chosen.incarnation, chosen.learner),
    )


@action("Remove", cluster_admin)
async def remove_member(request: PageRequest) -> Plan:
    """Removes a member permanently."""
    view = await _read_with_quorum(request)
    chosen = _requested_node(view, request).member
    voters = sum(not other.member.learner for other in view.nodes if other.member.id != chosen.id)

    async def apply() -> str:
        await request.client.cluster.remove_member(chosen.id)
        return f"Node {chosen.id} was removed. Stop it and delete its data directory."

    return Plan(
        title=f"Remove node {chosen.id}",
        effects=(
            f"Node {chosen.id} at {chosen.client_address} will be removed permanently. Its ID cannot "
            "be reused.",
            f"{voters} voters will remain, tolerating the failure of {max(0, (voters - 1) // 2)}.",
        ),
        apply=apply,
        back="/",
        state=(chosen.incarnation, voters),
        phrase=f"node {chosen.id}",
    )


@action("Add a node", cluster_admin, {"clients": "Client address", "peers": "Peer address", "standby": ""})
async def add_member(request: PageRequest) -> Plan:
    """Adds a member, and shows the command that starts it."""
    clients, peers, is_standby = request.text("clients"), request.text("peers"), bool(request.text("standby"))
    view = await _read_with_quorum(request)

    async def apply() -> str:
        added = await request.client.cluster.add_member(clients, peers, standby=is_standby)
        command = [
            "kvraft",
            "serve",
            "--data-dir",
            "DIRECTORY",
            *added.serve_flags,
            "--join",
            added.invitation,
        ]
        advice = "Start it with its own empty data directory:"
        return f"Node {added.member.id} was added. {advice}\n{shlex.join(command)}"

    return Plan(
        title="Add a node",
        effects=(
            f"A member will be added with client address {clients} and peer address {peers}.",
            "It will replicate all data and remain a non-voting standby until you promote it."
            if is_standby
            else "It will replicate all data and become a voter once it has caught up.",
        ),
        apply=apply,
        back="/",
        state=[node.member.id for node in view.nodes],
    )


@action("Finalize the upgrade", cluster_admin)
async def finalize_upgrade(request: PageRequest) -> Plan:
    """Raises the feature level to the highest that all members support."""
    planned = await request.client.cluster.finalize_upgrade(dry_run=True)

    async def apply() -> str:
        done = await request.client.cluster.finalize_upgrade()
        return f"The cluster is at feature level {done.feature_level}."

    return Plan(
        title="Finalize the upgrade",
        effects=(
            f"The feature level will rise from {planned.previous_level} to {planned.feature_level}, "
            "enabling the new version's features.",
            "This cannot be undone: older versions will no longer start.",
        ),
        apply=apply,
        back="/",
        state=(planned.previous_level, planned.feature_level),
        phrase="finalize",
    )
