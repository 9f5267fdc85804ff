"""kvctl member"""

from __future__ import annotations

import shlex
from collections.abc import Sequence

import click

from kvctl import library
from kvctl.cluster.connection import PROBE_S, connect
from kvctl.cluster.endpoints import answering
from kvctl.cluster.member_names import MEMBER, describe, find_member
from kvctl.groups import CommandGroup
from kvctl.printing.output import Columns, Table, show, show_each
from kvctl.settings import Command, Settings
from kvctl.sharding.unlisted import statuses_at, warn_of_missing


def _votes(member: library.Member) -> str:
    if not member.learner:
        return "yes"
    if not member.incarnation:
        return "not started"
    return "standby" if member.standby else "catching up"


_COLUMNS: Columns[library.Member] = {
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

    MEMBER is an ID, an address or a host. The first label of a DNS name suffices if it is unique.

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


_member_argument = click.argument("given", metavar="MEMBER", type=MEMBER)
_label_option = click.option(
    "--label",
    "labels",
    multiple=True,
    metavar="NAME=VALUE",
    callback=_labels,
    help="Member label, such as zone=b. Repeat for multiple labels.",
)


@member.command("list", cls=Command)
def list_(settings: Settings) -> None:
    """List the cluster members.

    MATCH is the highest log index known to be replicated to a member. ACTIVE shows whether the member
    responded recently. Only the leader reports these columns.

    \b
    kvctl member list
    kvctl member list -o json | jq -r 'select(.learner | not) | .client_address'
    """
    with connect(settings) as client:
        # Without a response, the second call raises the cause.
        statuses = list(answering(client.cluster.status_of_all()).values()) or [client.cluster.status()]
    show_each(settings, _members(settings, _most_current(statuses)), _COLUMNS)


def _members(settings: Settings, known: library.Status) -> Sequence[library.Member]:
    """Returns the leader's list if it responds, because a follower's may be outdated."""
    leaders = {known.header.leader_id} - {known.header.member_id}
    further = statuses_at(
        settings,
        [each.client_address for each in known.members if each.id in leaders and each.client_address],
    )
    warn_of_missing(further)
    return _most_current([known, *answering(further).values()]).members


def _id_of(settings: Settings, client: library.SyncClient, given: int | str) -> int:
    """Raises Failure unless a host or address identifies one member."""
    return (
        given if isinstance(given, int) else find_member(_members(settings, client.cluster.status()), given)
    )


def _most_current(statuses: list[library.Status]) -> library.Status:
    return max(statuses, key=lambda each: (each.header.term, each.header.leader_id == each.header.member_id))


@member.command(cls=Command)
@click.argument("client_address", metavar="CLIENT_ADDRESS")
@click.argument("peer_address", metavar="PEER_ADDRESS")
@_label_option
@click.option(
    "--standby", is_flag=True, help="Add a non-voting replica, which votes only after 'kvctl member promote'."
)
def add(
    settings: Settings, *, client_address: str, peer_address: str, labels: dict[str, str], standby: bool
) -> None:
    """Add a member and print the command that starts it.

    Give both addresses as HOST:PORT, as reachable by clients and by peers respectively. The node joins as a
    learner and becomes a voter once it has caught up.

    \b
    kvctl member add 10.0.0.4:7001 10.0.0.4:7002 --label zone=b
    kvctl member add 10.0.0.4:7001 10.0.0.4:7002 -o json | jq -r .invitation
    """
    with connect(settings) as client:
        added = client.cluster.add_member(client_address, peer_address, labels=labels, standby=standby)
    command = ["kvraft", "serve", "--data-dir", "DIRECTORY", *added.serve_flags, "--join", added.invitation]
    has_tls = any("tls-" in flag for flag in added.serve_flags)
    needs = "an empty data directory and certificates" if has_tls else "an empty data directory"
    note = f"node {added.member.id} added; start it with {needs} of its own:"
    show(settings, added, shlex.join(command), notes=[note])


@member.command(cls=Command)
@_member_argument
@click.option(
    "--client-address", default="", metavar="HOST:PORT", help="New address at which clients reach the node."
)
@click.option(
    "--peer-address", default="", metavar="HOST:PORT", help="New address at which peers reach the node."
)
@_label_option
def update(
    settings: Settings, *, given: int | str, client_address: str, peer_address: str, labels: dict[str, str]
) -> None:
    """Change a member's addresses or labels.

    Omitted settings are unchanged; --label replaces all existing labels. A new peer address is rejected
    unless the other voters form a quorum without this node.

    \b
    kvctl member update 4 --peer-address 10.0.1.4:7002
    """
    with connect(settings) as client:
        updated = client.cluster.update_member(
            _id_of(settings, client, given),
            client_address=client_address,
            peer_address=peer_address,
            labels=labels or None,
        )
    show(settings, updated, Table(_COLUMNS, [updated.member]))


@member.command(cls=Command)
@_member_argument
def promote(settings: Settings, *, given: int | str) -> None:
    """Promote a standby that has caught up to a voter.

    \b
    kvctl member promote 4
    """
    with connect(settings) as client:
        member_id = _id_of(settings, client, given)
        header = client.cluster.promote_member(member_id)
    show(settings, {"header": header}, f"node {member_id} is now a voter")


@member.command(cls=Command)
@_member_argument
def reseed(settings: Settings, *, given: int | str) -> None:
    """Let a node with lost or corrupt data rejoin.

    Stop the node, move its data directory aside, run this command, and start the node as before. It receives
    the state from the cluster and votes again once it has caught up.

    \b
    kvctl member reseed 2
    """
    with connect(settings) as client:
        member_id = _id_of(settings, client, given)
        header = client.cluster.reseed_member(member_id)
    show(settings, {"header": header}, f"node {member_id} may start with an empty data directory")


@member.command(cls=Command)
@_member_argument
def remove(settings: Settings, *, given: int | str) -> None:
    """Remove a member permanently.

    A leader transfers leadership when it is removed. The member's ID and data directory cannot be reused. The
    request is rejected if the remaining members could not form a quorum. The ID of a former member is not an
    error, so that a retry succeeds, but an unknown host is.

    \b
    kvctl member remove 2
    """
    with connect(settings) as client:
        # The cluster also accepts the ID of a former member, so that a retry succeeds.
        members = _members(settings, client.cluster.status())
        member_id = given if isinstance(given, int) else find_member(members, given)
        header = client.cluster.remove_member(member_id)
    is_removed = any(each.id == member_id for each in members)
    text = f"node {member_id} removed; stop its process"
    if not is_removed:
        text = f"nothing was changed: node {member_id} is no longer a member; members: {describe(members)}"
    show(settings, {"header": header, "removed": is_removed}, text)


@member.command(cls=Command)
@click.argument("given", metavar="[MEMBER]", type=MEMBER, required=False)
def lead(settings: Settings, *, given: int | str | None) -> None:
    """Transfer leadership to another member.

    By default, the most up-to-date voter becomes the leader.

    \b
    kvctl member lead 3
    """
    with connect(settings) as client:
        member_id = _id_of(settings, client, given or 0)
        before = None if member_id else _header_with_leader(client)
        try:
            header = client.cluster.transfer_leadership(member_id)
        except library.OutcomeUnknown as error:  # the call usually times out before the node gives up
            # On slow disks, a transfer outlasts every attempt that waits for it.
            after = _header_with_leader(client)
            if not after or (after.leader_id == before.leader_id if before else after.leader_id != member_id):
                error.add_note("Check with 'kvctl status' that the new leader is running and has caught up.")
                raise
            header = after
    show(settings, {"header": header}, f"node {header.leader_id} is the leader")


def _header_with_leader(client: library.SyncClient) -> library.Header | None:
    """Returns the header of a node's status, if one responds promptly and knows a leader."""
    try:
        header = client.with_timeout(PROBE_S).cluster.status().header
    except library.KvraftError:
        return None
    return header if header.leader_id else None
