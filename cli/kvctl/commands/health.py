"""kvctl health"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import nullcontext
from typing import TYPE_CHECKING, Any

import click

from kvctl.cells import mismatches
from kvctl.connection import connect
from kvctl.endpoints import Health, answering, authorized, healths, unhealthy
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvctl.output import show
from kvctl.settings import Command, Settings, pass_settings

if TYPE_CHECKING:
    from kvraft.client import KvraftError, Status, SyncClient


@click.command(cls=Command)
@click.option("--cluster", is_flag=True, help="Check every cluster member, not only --endpoints.")
@pass_settings
def health(settings: Settings, *, cluster: bool) -> None:
    """Check cluster availability and the health of each node.

    Performs a linearizable read, which requires a leader and a quorum, and queries every endpoint. Exits with
    code 3 if the read fails, or if a cell of a sharded cluster is mismatched (see 'kvctl cell list'). To also
    fail when a single node is unhealthy, use 'kvctl status --check'.

    \b
    kvctl health
    kvctl health --cluster -o json | jq .healthy
    """
    endpoints = _members(settings) if cluster else None
    with (
        connect(settings, endpoints=endpoints) as members,
        connect(settings) if settings.via else nullcontext(members) as client,  # reads are not relayed
    ):
        error, statuses = _serves(client), members.cluster.status_of_all()
        if error is not None:  # a gateway's policy may allow reads but not status queries
            authorized(statuses)
        leaderless = _leaderless(statuses.values())
        mismatched = [] if leaderless or not answering(statuses) else mismatches(client)
    failure = "; ".join(mismatched) or error or leaderless
    found = healths(statuses)
    lines = [f"{each.endpoint}  {each.text}" for each in found]
    if failure is None:
        lines += ["the cluster serves", *filter(None, [unhealthy(found)])]
    show(settings, _object(failure, found), *lines)
    if failure is not None:
        raise Failure(
            f"the cluster is unavailable: {failure}", exit_code=ExitCode.UNAVAILABLE, reason="UNHEALTHY"
        )


def _members(settings: Settings) -> str:
    """Returns the addresses of all members."""
    with connect(settings) as client:
        members = client.cluster.status().members
    return ",".join(each.client_address for each in members if each.client_address)


def _serves(client: SyncClient) -> KvraftError | None:
    """Returns why a linearizable read fails."""
    from kvraft.client import KvraftError

    try:
        _read_linearizably(client)
    except KvraftError as error:
        return error
    return None


def _leaderless(statuses: Iterable[Status | KvraftError]) -> str | None:
    """The read does not show this in a sharded cluster, where cell 0 serves it whichever cell is asked."""
    from kvraft.client import KvraftError

    leaders = [each.header.leader_id for each in statuses if not isinstance(each, KvraftError)]
    return "no endpoint has a leader" if leaders and not any(leaders) else None


def _read_linearizably(client: SyncClient) -> None:
    from kvraft.client import PermissionDenied

    try:
        client.kv.get(b"\x00")
    except PermissionDenied:
        client.cells.shard_map(linearizable=True)  # needs no permission


def _object(failure: KvraftError | str | None, found: list[Health]) -> dict[str, Any]:
    return {
        "serves": failure is None,
        "healthy": failure is None and all(each.is_healthy for each in found),
        "endpoints": [
            {"endpoint": each.endpoint, "healthy": each.is_healthy, "message": each.text} for each in found
        ],
    }
