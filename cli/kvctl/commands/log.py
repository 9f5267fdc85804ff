"""kvctl log"""

from __future__ import annotations

import asyncio
import time
from typing import Any

import click

from kvctl import library
from kvctl.cluster.connection import connect_async
from kvctl.cluster.endpoints import answering, authorized, fencing_alarm
from kvctl.cluster.log_comparison import Comparison, Difference, compare
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure, refuse, unavailable_error
from kvctl.groups import CommandGroup
from kvctl.printing.output import print_line, show, warn
from kvctl.printing.progress import bar
from kvctl.process.signals import run as run_async
from kvctl.settings import Command, Settings
from kvctl.sharding.cells import endpoints_of
from kvraft.api import text_files

_PAUSE_S = 0.1


@click.group(cls=CommandGroup)
def log() -> None:
    """Verify the replicated Raft log.

    \b
    kvctl log verify
    """


@log.command(cls=Command)
def verify(settings: Settings) -> None:
    """Compare the logs and states of the nodes.

    Compares hashes of the committed entries that all nodes hold, and the state digests after the last such
    entry. On a mismatch, reports the first differing entry and the members that disagree with the majority,
    and exits with code 1. A member that one of the nodes reports as damaged or diverged is a mismatch too,
    even if it is not among the endpoints. If a node is unreachable, compares the others and exits with code
    3. A single endpoint stands for all members of each cell.

    \b
    kvctl log verify
    kvctl log verify -o json | jq .last_index
    """
    run_async(_verify_all(settings))


async def _verify_all(settings: Settings) -> None:
    if len(text_files.split_list(settings.endpoints)) > 1:
        await _verify(settings, None, None)
        return
    async with connect_async(settings) as client:
        own = await client.cluster.status()
        cells = (await client.cells.shard_map(linearizable=False)).live_cells
    if not cells:
        started = (each.client_address for each in own.members if each.incarnation or not each.learner)
        await _verify(settings, ",".join(filter(None, started)), None)
    incomplete = []
    for cell in cells:
        try:
            await _verify(settings, endpoints_of(cell), cell.cell_id)
        except Failure as failure:
            if failure.exit_code != ExitCode.UNAVAILABLE:
                raise
            incomplete.append(f"cell {cell.cell_id}: {failure}")  # a later cell may have a mismatch
    if incomplete:
        raise unavailable_error("\n".join(incomplete))


async def _verify(settings: Settings, endpoints: str | None, cell_id: int | None) -> None:
    in_cell = {} if cell_id is None else {"cell_id": cell_id}
    if in_cell and not settings.as_json:
        print_line(f"cell {cell_id}:")
    async with connect_async(settings, endpoints=endpoints or None) as client:
        deadline = time.monotonic() + settings.timeout_s
        while True:
            found, silent = _sorted(authorized(await client.cluster.status_of_all()))
            sound = {endpoint: each for endpoint, each in found.items() if not fencing_alarm(each)}
            if len(sound) < 2 or _common_entries(sound) or time.monotonic() > deadline:
                break  # a node that has just started has nothing in common with the others yet
            await asyncio.sleep(_PAUSE_S)
        compared = await _compare(client, found)
        if compared.difference is None and 2 <= len(sound) < len(found):
            # A damaged node applies no further entries, so the others have more in common.
            compared = await _compare(client, sound)
    if compared.difference is not None:
        raise _failure(compared.difference, in_cell)
    _check_alarms(found, in_cell, is_complete=not silent)
    members = sorted(each.header.member_id for each in found.values())
    same = {
        "members": members,
        "first_index": compared.first_index,
        "last_index": compared.compared_until,
        "state_digest": next(iter(compared.digests.values()), None),
    } | in_cell
    show(settings, same, _text(compared, members))
    if silent:
        raise unavailable_error(f"unreachable nodes were not compared: {', '.join(silent)}")


def _common_entries(nodes: dict[str, library.Status]) -> range:
    """Returns the indexes that all these nodes have applied, and none has compacted."""
    first = max(each.first_log_index for each in nodes.values())
    return range(first, min(each.applied_index for each in nodes.values()) + 1)


async def _compare(client: library.Client, nodes: dict[str, library.Status]) -> Comparison:
    entries = _common_entries(nodes)
    first, last = entries.start, entries.stop - 1
    with bar("comparing", lambda: len(entries)) as tell:
        return await compare(
            client, nodes, first, last, lambda until: tell(until - first + 1, f"entry {until:,}")
        )


def _check_alarms(found: dict[str, library.Status], in_cell: dict[str, Any], *, is_complete: bool) -> None:
    """Raises Failure if a member is fenced. Equal digests do not rule that out: a digest covers the rows that
    were written, and not those that the disk still has.

    A node's own report takes precedence over the leader's, which may predate a reseed. Unless all endpoints
    have responded, the leader's is only a warning, because an unreachable node has its own exit code."""
    messages = {each.header.member_id: fencing_alarm(each) for each in found.values()}
    of_others = {
        alarm.member_id: alarm.message
        for status in found.values()
        for alarm in status.alarms
        if alarm.kind == "diverged" and alarm.member_id not in messages
    }
    if is_complete:
        messages |= of_others
    else:
        for member, message in of_others.items():
            warn(f"member {member} was not compared: {message}")
    if fenced := sorted(member for member, message in messages.items() if message):
        problems = "\n".join(f"member {member}: {messages[member]}" for member in fenced)
        refuse(problems, "DIVERGED", members=fenced, **in_cell)


def _sorted(
    answers: dict[str, library.Status | library.KvraftError],
) -> tuple[dict[str, library.Status], list[str]]:
    """Returns the endpoints that answer, one for each member, and the others. Raises Failure if there is
    nothing to compare."""
    reachable = answering(answers)
    found: dict[int, tuple[str, library.Status]] = {}
    for endpoint, answer in reachable.items():
        found.setdefault(answer.header.member_id, (endpoint, answer))
    if len(found) < 2:
        raise unavailable_error("fewer than two nodes are reachable")
    if len({answer.header.cluster_id for _, answer in found.values()}) > 1:
        raise Failure("the endpoints belong to different clusters", exit_code=ExitCode.USAGE, reason="USAGE")
    return dict(found.values()), [each for each in answers if each not in reachable]


def _text(compared: Comparison, members: list[int]) -> str:
    names = ", ".join(map(str, members))
    if not compared.compared_until:
        return f"members {names} have no log entry in common: one is lagging or recently installed a snapshot"
    states = (
        "states are equal" if len(compared.digests) == len(members) else "not every state could be compared"
    )
    return f"members {names}: entries {compared.first_index}..{compared.compared_until} are equal, {states}"


def _failure(difference: Difference, in_cell: dict[str, Any]) -> Failure:
    odd = ", ".join(map(str, difference.odd))
    if not difference.has_majority:
        advice = f"members {odd} differ, and no majority agrees"
    elif difference.what == "state":
        advice = f"member {odd} differs from a majority: reseed it (`kvctl member reseed`)"
    else:
        advice = (
            f"member {odd} differs from a majority: stop it immediately and reseed it (`kvctl member reseed`)"
        )
    where = "entry" if difference.what == "log" else "the state after entry"
    return Failure(
        f"{where} {difference.index} differs between members: {advice}",
        exit_code=ExitCode.NOT_FOUND,
        reason="DIFFERENT",
        differs=difference.what,
        index=difference.index,
        members=list(difference.odd),
        has_majority=difference.has_majority,
        **in_cell,
    )
