"""kvctl member"""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

import click

from kvctl.connection import connect
from kvctl.endpoints import answering
from kvctl.groups import CommandGroup
from kvctl.output import Columns, Table, show, show_each
from kvctl.parameters import POSITIVE
from kvctl.settings import Command, Settings, pass_settings

if TYPE_CHECKING:
    from kvraft.client import Member


def _votes(member: Member) -> str:
    if not member.learner:
        return "yes"
    if not member.incarnation:
        return "not started"
    return "standby" if member.standby else "catches up"


_COLUMNS: Columns[Member] = {
    "ID": lambda each: each.id,
    "VOTES": _votes,
    "CLIENTS": lambda each: each.client_address,
    "PEERS": lambda each: each.peer_address,
    "MATCH": lambda each: each.match_index,
    "ACTIVE": lambda each: each.active,
    "VERSION": lambda each: each.version,
    "LABELS": lambda each: " ".join(f"{name}={value}" for name, value in sorted(each.labels.items())),
}


@click.group(cls=CommandGroup)
def member() -> None:
    """Add, remove and show the nodes of the cluster.

    Members change one at a time, while the cluster serves. To replace a machine that is lost, remove its
    node and add another; to replace one that works, add the other first. A node that has lost only its data
    is reseeded.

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
    help="What is to be known of it, such as zone=b; once for each.",
)


@member.command("list", cls=Command)
@pass_settings
def list_(settings: Settings) -> None:
    """Show who belongs to the cluster, as its leader sees it.

    MATCH is how much of the log a member has for certain, ACTIVE whether it was heard just now; only the
    leader knows, so name all nodes in --endpoints.

    \b
    kvctl member list
    kvctl member list -o json | jq -r 'select(.learner | not) | .client_address'
    """
    with connect(settings) as client:
        answers = list(answering(client.cluster.status_of_all()).values())
        if not answers:
            answers = [client.cluster.status()]  # whose error says why nobody answers
    known = max(answers, key=lambda each: (each.header.term, each.header.leader_id == each.header.member_id))
    show_each(settings, known.members, _COLUMNS)


@member.command(cls=Command)
@click.argument("client_address", metavar="CLIENT_ADDRESS")
@click.argument("peer_address", metavar="PEER_ADDRESS")
@_label_option
@click.option("--standby", is_flag=True, help="Only keep a copy: it votes when it is promoted.")
@pass_settings
def add(
    settings: Settings, *, client_address: str, peer_address: str, labels: dict[str, str], standby: bool
) -> None:
    """Give a new node a place, and print what to start it with.

    Both addresses are host:port, as clients and the other nodes will reach it. It is sent everything, and
    votes as soon as it keeps up.

    \b
    kvctl member add 10.0.0.4:7001 10.0.0.4:7002 --label zone=b
    """
    with connect(settings) as client:
        added = client.cluster.add_member(client_address, peer_address, labels=labels, standby=standby)
    command = ["kvraft", "serve", "--data-dir", "DIRECTORY", *added.serve_flags, "--join", added.invitation]
    has_tls = any("tls-" in flag for flag in added.serve_flags)
    needs = "an empty data directory and certificates" if has_tls else "an empty data directory"
    note = f"node {added.member.id} has a place; start it with {needs} of its own:"
    show(settings, added, shlex.join(command), notes=[note])


@member.command(cls=Command)
@click.argument("member_id", metavar="ID", type=POSITIVE)
@click.option("--client-address", default="", metavar="HOST:PORT", help="Where clients reach it now.")
@click.option("--peer-address", default="", metavar="HOST:PORT", help="Where the other nodes reach it now.")
@_label_option
@pass_settings
def update(
    settings: Settings, *, member_id: int, client_address: str, peer_address: str, labels: dict[str, str]
) -> None:
    """Say where a node is reached, or how it is labelled.

    What is not given stays; labels that are given take the place of all there are. A new peer address
    is refused unless the other voters form a quorum without this node.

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
    """Let a standby vote, once it has caught up.

    \b
    kvctl member promote 4
    """
    with connect(settings) as client:
        header = client.cluster.promote_member(member_id)
    show(settings, {"header": header}, f"node {member_id} votes")


@member.command(cls=Command)
@click.argument("member_id", metavar="ID", type=POSITIVE)
@pass_settings
def reseed(settings: Settings, *, member_id: int) -> None:
    """Let a node come back that has lost its data, or whose data is wrong.

    Stop it, move its data directory aside, run this, and start it as before: the others send it everything,
    and it votes again when it keeps up.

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
    """Take a node out of the cluster for ever.

    It may be the leader, which then hands over. Its id is never given again, and its data directory is of
    no use any more. Refused if those who are left could not decide anything.

    \b
    kvctl member remove 2
    """
    with connect(settings) as client:
        header = client.cluster.remove_member(member_id)
    show(settings, {"header": header}, f"node {member_id} is no member any more; stop it")


@member.command(cls=Command)
@click.argument("member_id", metavar="[ID]", type=POSITIVE, required=False)
@pass_settings
def lead(settings: Settings, *, member_id: int | None) -> None:
    """Have another node lead: this one, or the one that lacks least.

    \b
    kvctl member lead 3
    """
    with connect(settings) as client:
        header = client.cluster.transfer_leadership(member_id or 0)
    show(settings, {"header": header}, f"node {header.leader_id} leads")
