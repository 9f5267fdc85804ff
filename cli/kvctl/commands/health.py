"""kvctl health"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click

from kvctl.connection import connect
from kvctl.endpoints import Health, healths, unhealthy
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvctl.output import show
from kvctl.settings import Command, Settings, pass_settings

if TYPE_CHECKING:
    from kvraft.client import KvraftError, SyncClient


@click.command(cls=Command)
@click.option("--cluster", is_flag=True, help="Check every cluster member, not only --endpoints.")
@pass_settings
def health(settings: Settings, *, cluster: bool) -> None:
    """Check cluster availability and the health of each node.

    Performs a linearizable read, which requires a leader and a quorum, and queries every endpoint. Exits with
    code 3 if the read fails. To also fail when a single node is unhealthy, use 'kvctl status --check'.

    \b
    kvctl health
    kvctl health --cluster -o json | jq .healthy
    """
    endpoints = _members(settings) if cluster else None
    with connect(settings, endpoints=endpoints) as client:
        failure = _serves(client)
        found = healths(client.cluster.status_of_all())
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


def _serves(client: SyncClient) -> KvraftError | str | None:
    """Returns why a linearizable read fails."""
    from kvraft.client import KvraftError

    try:
        client.kv.get(b"\x00")
    except KvraftError as error:
        return error
    with suppress(KvraftError):  # keys are read in cell 0, whichever cell is asked
        copy = client.cells.shard_map(linearizable=False)
        statuses = client.cluster.status_of_all().values() if copy.is_sharded else ()
        leaders = [each.header.leader_id for each in statuses if not isinstance(each, KvraftError)]
        if leaders and not any(leaders):
            return "this cell has no leader"
    return None


def _object(failure: KvraftError | str | None, found: list[Health]) -> dict[str, Any]:
    return {
        "serves": failure is None,
        "healthy": failure is None and all(each.is_healthy for each in found),
        "endpoints": [
            {"endpoint": each.endpoint, "healthy": each.is_healthy, "message": each.text} for each in found
        ],
    }
