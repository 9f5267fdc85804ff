"""kvctl rolling-restart"""

from __future__ import annotations

import asyncio
import shlex
import time
from collections.abc import Mapping, Sequence

import click

from kvctl import library
from kvctl.cluster.connection import connect_async
from kvctl.cluster.endpoints import answering, authorized, of_member
from kvctl.cluster.log_comparison import compare
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure, unavailable_error
from kvctl.printing.output import show
from kvctl.process import children
from kvctl.process.signals import run as run_async
from kvctl.settings import Command, Settings
from kvraft.api import upgrades
from kvraft.config.values import seconds

_LOOK_S = 0.25
_COMPARED = 1_000
"""So many of the last entries are compared, and the states after them."""
_BEHIND_MAX = 1_000
"""Entries that a node may lack and be as good as the others: they go on writing."""


@click.command("rolling-restart", cls=Command)
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED, metavar="COMMAND...")
@click.option(
    "--pause",
    "pause_s",
    type=seconds(),
    default=10.0,
    show_default=True,
    help="Time for which the cluster must stay healthy between restarts.",
)
@click.option(
    "--patience",
    "patience_s",
    type=seconds(at_least=0.001),
    default=300.0,
    show_default=True,
    help="Maximum time to wait for a node to restart and recover.",
)
def rolling_restart(
    settings: Settings, *, command: tuple[str, ...], pause_s: float, patience_s: float
) -> None:
    """Restart all nodes one at a time, without downtime.

    Runs COMMAND for each node, with KVRAFT_MEMBER_ID and KVRAFT_MEMBER_HOST in its environment. COMMAND must
    restart the node and may upgrade it first. The leader is restarted last, after transferring leadership.
    List all nodes in --endpoints.

    kvctl proceeds when the restarted node has caught up, its log and state match the others, and all nodes
    have been healthy for --pause seconds. It stops with exit code 3 (UNHEALTHY) if a check fails, or 7 if
    COMMAND fails, leaving the remaining nodes running.

    \b
    kvctl rolling-restart -- sh -c 'ssh $KVRAFT_MEMBER_HOST sudo systemctl restart kvraft'
    """
    if command[0] == "--":
        command = command[1:]
    if not command:
        raise click.UsageError("specify a command that restarts a node")
    run_async(_restart_all(settings, command, pause_s, patience_s))


async def _restart_all(settings: Settings, command: Sequence[str], pause_s: float, patience_s: float) -> None:
    async with connect_async(settings) as client:
        authorized(await client.cluster.status_of_all())
        before = await _healthy(client, 0)
        if (level := max(each.feature_level for each in before.values())) < upgrades.SERVED_LEVEL:
            raise Failure(upgrades.needs_downtime(level), exit_code=ExitCode.REFUSED, reason="FEATURE_LEVEL")
        for member_id in _order(before):
            found = await _healthy(client, 0)
            if any(each.header.leader_id == member_id for each in found.values()) and len(found) > 1:
                await client.cluster.transfer_leadership()
            address, _ = of_member(found, member_id)
            began_s = time.monotonic()
            await _run(command, member_id, address)
            status = await _restarted(client, address, began_s, patience_s)
            await _healthy(client, patience_s - (time.monotonic() - began_s))
            took_s = time.monotonic() - began_s
            await _compare(client)
            answer = {"member_id": member_id, "version": status.version, "seconds": round(took_s, 1)}
            show(settings, answer, f"node {member_id} runs {status.version}, and was up after {took_s:.1f} s")
            until_s = time.monotonic() + pause_s
            while time.monotonic() < until_s:
                await asyncio.sleep(min(_LOOK_S, pause_s))
                await _healthy(client, 0)


def _order(found: Mapping[str, library.Status]) -> list[int]:
    """Returns the members as they are to be restarted: who leads is the last."""
    members = {
        each.header.member_id: each.header.member_id == each.header.leader_id for each in found.values()
    }
    return sorted(members, key=lambda member_id: (members[member_id], member_id))


async def _run(command: Sequence[str], member_id: int, address: str) -> None:
    host = address.rpartition(":")[0].strip("[]")
    variables = {"KVRAFT_MEMBER_ID": str(member_id), "KVRAFT_MEMBER_HOST": host}
    outcome = await children.run_async(command, variables)
    if outcome.signals:
        raise asyncio.CancelledError
    if code := outcome.exit_code:
        raise Failure(
            f"{shlex.join(command)} exited with code {code} for node {member_id}; rolling restart aborted",
            exit_code=ExitCode.COMMAND_FAILED,
            reason="COMMAND_FAILED",
            member_id=member_id,
        )


async def _restarted(
    client: library.Client, address: str, began_s: float, patience_s: float
) -> library.Status:
    """Waits until the node at `address` answers as one that has begun since."""
    while True:
        passed_s = time.monotonic() - began_s
        try:
            status = await client.cluster.status(address)
        except library.KvraftError as error:
            missing = str(error)
        else:
            if status.uptime_ms < 1000 * passed_s:
                return status
            missing = "the command finished, but the old process is still running"
        if passed_s > patience_s:
            raise unavailable_error(
                f"{address} was not restarted within {patience_s:g} s: {missing}", "UNHEALTHY"
            )
        await asyncio.sleep(_LOOK_S)


async def _healthy(client: library.Client, patience_s: float) -> Mapping[str, library.Status]:
    """Waits until nothing is wrong with any node, and returns what they say. Raises Failure with what is."""
    until_s = time.monotonic() + patience_s
    while True:
        answers = await client.cluster.status_of_all()
        found = answering(answers)
        wrong = _wrong(answers, found)
        if wrong is None:
            return found
        if time.monotonic() >= until_s:
            raise unavailable_error(f"{wrong}; rolling restart aborted", "UNHEALTHY")
        await asyncio.sleep(_LOOK_S)


def _wrong(
    answers: Mapping[str, library.Status | library.KvraftError], found: Mapping[str, library.Status]
) -> str | None:
    """Returns what is wrong with the first node with which something is."""
    silent = [endpoint for endpoint in answers if endpoint not in found]
    if silent:
        return f"{silent[0]} is unreachable: {answers[silent[0]]}"
    statuses = list(found.values())
    known = {each.header.member_id for each in statuses}
    missing = sorted({member.id for each in statuses for member in each.members} - known)
    if missing:
        return f"node {missing[0]} is not in --endpoints"
    committed = max(each.commit_index for each in statuses)
    for each in statuses:
        name = f"node {each.header.member_id}"
        if not each.header.leader_id:
            return f"{name} has no leader"
        if alarms := [alarm for alarm in each.alarms if not alarm.advisory]:
            return f"{name} has an alarm: {alarms[0].message}"
        if each.applied_index < committed - _BEHIND_MAX:
            return f"{name} is {committed - each.applied_index:,} entries behind"
    return None


async def _compare(client: library.Client) -> None:
    """Raises Failure if a node holds something else than the others."""
    found = answering(await client.cluster.status_of_all())
    last = min(each.applied_index for each in found.values())
    first = max(last - _COMPARED, *(each.first_log_index for each in found.values()))
    compared = await compare(client, found, min(first, last), last, lambda _: None)
    if compared.difference is not None:
        odd = ", ".join(map(str, compared.difference.odd))
        raise unavailable_error(
            f"the {compared.difference.what} of node {odd} differs from the others: see 'kvctl log verify'",
            "UNHEALTHY",
        )
