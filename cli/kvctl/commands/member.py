"""kvctl member"""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

import click

from kvctl.arguments.parameters import POSITIVE
from kvctl.cluster.connection import connect
from kvctl.cluster.endpoints import answering
from kvctl.groups import CommandGroup
from kvctl.printing.output import Columns, Table, show, show_each
from kvctl.settings import Command, Settings, pass_settings
from kvctl.sharding.unlisted import statuses_at, unlisted, warn_of_missing

if TYPE_CHECKING:
    from kvraft.client import Member, Status


def _votes(member: Member) -> str:
    if not member.learner:
        return "yes"
    if not member.incarnation:
        return "not started"
    return "standby" if member.standby else "catching up"


_COLUMNS: Columns[Member] = {
    "ID": lambda each: each.id,
    "VOTER": _votes,
    "CLIENT ADDRESS": lambda each: each.client_address,
    "PEER ADDRESS": lambda each: each.peer_address,
    "MATCH": lambda each: each.match_index,
    "ACTIVE": lambda each: each.active,
    "VERSION": lambda each: each.version,
    "LABELS": lambda each: " ".join(f"{name}={value}" for name, value in sorted(each.labels.items())),
}


@click.group(cls=CommandGroup)
def member() -> None:
    """Manage cluster membership and leadership.

    Membership changes one node at a time, while the cluster stays available. To replace a failed node, remove
    it and then add the new one. To replace a healthy node, add the new one first. Reseed a node that has lost
    only its data.

    \b
    kvctl member list
    kvctl member add 10.0.0.4:7001 10.0.0.4:7002
    kvctl member remove 2
    """


def _labels(_: click.Context, __: click.Parameter, texts: tuple[str, ...]) -> dict[str, str]:
    labels = {}
    for text in texts:
        name, separator, value = text.partition("=")
        if not separator:
            raise click.BadParameter(f"{text!r} is not NAME=VALUE")
        labels[name] = value
    return labels


_label_option = click.option(
    "--label",
    "labels",
    multiple=True,
    metavar="NAME=VALUE",
    callback=_labels,
    help="Member label, such as zone=b. Repeat for multiple labels.",
)


@member.command("list", cls=Command)
@pass_settings
def list_(settings: Settings) -> None:
    """List the cluster members.

    MATCH is the highest log index known to be replicated to a member. ACTIVE shows whether the member
    responded recently. Only the leader reports these columns.

    \b
    kvctl member list
    kvctl member list -o json | jq -r 'select(.learner | not) | .client_address'
    """
    with connect(settings) as client:
        answers = client.cluster.status_of_all()
        # Without a response, the further call raises the cause.
        known = _most_current(list(answering(answers).values()) or [client.cluster.status()])
    if known.header.leader_id not in (0, known.header.member_id):
        leader = [each.client_address for each in known.members if each.id == known.header.leader_id]
        further = statuses_at(settings, [each for each in unlisted(answers) if each in leader])
        warn_of_missing(further)
        known = _most_current([known, *answering(further).values()])
    show_each(settings, known.members, _COLUMNS)


def _most_current(statuses: list[Status]) -> Status:
    return max(statuses, key=lambda each: (each.header.term, each.header.leader_id == each.header.member_id))


@member.command(cls=Command)
@click.argument("client_address", metavar="CLIENT_ADDRESS")
@click.argument("peer_address", metavar="PEER_ADDRESS")
@_label_option
@click.option(
    "--standby", is_flag=True, help="Add a non-voting replica, which votes only after 'kvctl member promote'."
)
@pass_settings
def add(
    settings: Settings, *, client_address: str, peer_address: str, labels: dict[str, str], standby: bool
) -> None:
    """Add a member and print the command that starts it.

    Give both addresses as HOST:PORT, as reachable by clients and by peers respectively. The node joins as a
    learner and becomes a voter once it has caught up.

    \b
    kvctl member add 10.0.0.4:7001 10.0.0.4:7002 --label zone=b
    """
    with connect(settings) as client:
        added = client.cluster.add_member(client_address, peer_address, labels=labels, standby=standby)
    command = ["kvraft", "serve", "--data-dir", "DIRECTORY", *added.serve_flags, "--join", added.invitation]
    has_tls = any("tls-" in flag for flag in added.serve_flags)
    needs = "an empty data directory and certificates" if has_tls else "an empty data directory"
    note = f"node {added.member.id} added; start it with {needs} of its own:"
    show(settings, added, shlex.join(command), notes=[note])


@member.command(cls=Command)
@click.argument("member_id", metavar="ID", type=POSITIVE)
@click.option(
    "--client-address", default="", metavar="HOST:PORT", help="New address at which clients reach the node."
)
@click.option(
    "--peer-address", default="", metavar="HOST:PORT", help="New address at which peers reach the node."
)
@_label_option
@pass_settings
def update(
    settings: Settings, *, member_id: int, client_address: str, peer_address: str, labels: dict[str, str]
) -> None:
    """Change a member's addresses or labels.

    Omitted settings are unchanged; --label replaces all existing labels. A new peer address is rejected
    unless the other voters form a quorum without this node.

    \b
    kvctl member update 4 --peer-address 10.0.1.4:7002
    """
    with connect(settings) as client:
        updated = client.cluster.update_member(
            member_id, client_address=client_address, peer_address=peer_address, labels=labels or None
        )
    show(settings, updated, Table(_COLUMNS, [updated.member]))


@member.command(cls=Command)
@click.argument("member_id", metavar="ID", type=POSITIVE)
@pass_settings
def promote(settings: Settings, *, member_id: int) -> None:
    """Promote a standby that has caught up to a voter.

    \b
    kvctl member promote 4
    """
    with connect(settings) as client:
        header = client.cluster.promote_member(member_id)
    show(settings, {"header": header}, f"node {member_id} is now a voter")


@member.command(cls=Command)
@click.argument("member_id", metavar="ID", type=POSITIVE)
@pass_settings
def reseed(settings: Settings, *, member_id: int) -> None:
    """Let a node with lost or corrupt data rejoin.

    Stop the node, move its data directory aside, run this command, and start the node as before. It receives
    the state from the cluster and votes again once it has caught up.

    \b
    kvctl member reseed 2
    """
    with connect(settings) as client:
        header = client.cluster.reseed_member(member_id)
    show(settings, {"header": header}, f"node {member_id} may start with an empty data directory")


@member.command(cls=Command)
@click.argument("member_id", metavar="ID", type=POSITIVE)
@pass_settings
def remove(settings: Settings, *, member_id: int) -> None:
    """Remove a member permanently.

    A leader transfers leadership when it is removed. The member's ID and data directory cannot be reused. The
    request is rejected if the remaining members could not form a quorum.

    \b
    kvctl member remove 2
    """
    with connect(settings) as client:
        header = client.cluster.remove_member(member_id)
    show(settings, {"header": header}, f"node {member_id} removed; stop its process")


@member.command(cls=Command)
@click.argument("member_id", metavar="[ID]", type=POSITIVE, required=False)
@pass_settings
def lead(settings: Settings, *, member_id: int | None) -> None:
    """Transfer leadership to another member.

    Without an ID, the most up-to-date voter becomes the leader.

    \b
    kvctl member lead 3
    """
    with connect(settings) as client:
        from kvraft.client import OutcomeUnknown

        try:
            header = client.cluster.transfer_leadership(member_id or 0)
        except OutcomeUnknown as error:  # the call usually times out before the node gives up
            error.add_note("Check with 'kvctl status' that the new leader is running and has caught up.")
            raise
    show(settings, {"header": header}, f"node {header.leader_id} is the leader")
