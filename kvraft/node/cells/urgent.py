"""Delivers the outbox entries that a client is waiting for, without waiting for the `courier`.

The node that accepted the request reads them from the source's outbox and proposes them in the destination,
which applies them or shows them as pending effects (`kvraft.machine.cells.inbox`). The courier still sends
and confirms every entry, so a failure here only delays them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.cells import inbox
from kvraft.machine.results import Failed
from kvraft.machine.users.commands import declaration_of
from kvraft.machine.users.core import outbox
from kvraft.node.cells.courier import CHANNEL_ENTRIES_MAX, ENTRIES_MAX
from kvraft.node.cells.host import Delivery, RoutingHost, apply_all
from kvraft.node.cells.parts import Part
from kvraft.node.cells.remote_rows import RemoteRows
from kvraft.node.cells.retry import Retries
from kvraft.node.writes.refusals import request_error
from kvraft.storage.interfaces import StateReader

Backlog = dict[tuple[int, int], int]
"""By source and destination shard: the last entry of a channel that holds some."""

_UNCHECKED_MAX = 4
"""Up to this many entries are sent without first reading which of them the other cell has. It drops
duplicates."""


def backlog(state: StateReader, source: int, owners: Iterable[str | int]) -> Backlog:
    """Returns what waits in the channels from a shard to these owners or shards."""
    destinations = (each if isinstance(each, int) else shard_of(each) for each in owners)
    channels = {(source, each): outbox.find(state, source, each) for each in destinations}
    return {ends: channel.last for ends, channel in channels.items() if channel.last > channel.confirmed}


def may_await(command: Command) -> bool:
    """Returns whether the caller of a command may have to wait for its effects."""
    return bool(declaration_of(command.user_data)[0].awaits)


async def deliver_effects(
    host: RoutingHost, parts: list[Part], on_delivered: Callable[[list[Part]], None]
) -> None:
    """Delivers the effects that applied commands await, with one call to each cell. Passes each command to
    `on_delivered` once, also if a cell stays unavailable: the command has succeeded."""

    def read(state: StateReader) -> dict[Part, Backlog]:
        return {part: backlog(state, part.shard, _awaited(state, part.command)) for part in parts}

    async def to_cell(cell_id: int, waiting: Backlog) -> None:
        await deliver(host, waiting, retries)
        for left in cells.values():
            left.discard(cell_id)
        report_delivered()

    def report_delivered() -> None:
        done = [part for part, left in cells.items() if not left]
        for part in done:
            del cells[part]
        on_delivered(done)

    retries, owners, by_cell = Retries(host), host.shard_map().owners, dict[int, Backlog]()
    cells = {part: set[int]() for part in parts}
    await host.read_turns.take()
    with suppress(RequestError):
        backlogs = await retries.run(lambda: RemoteRows(host, is_fresh=True, turns=host.read_turns).run(read))
        for part, waiting in backlogs.items():
            for ends, last in waiting.items():
                by_cell.setdefault(owners[ends[1]], {})[ends] = last
                cells[part].add(owners[ends[1]])
    report_delivered()
    await asyncio.gather(*(to_cell(*each) for each in by_cell.items()))


def _awaited(state: StateReader, command: Command) -> Iterable[str | int]:
    """Returns the owners or shards that must have a command's effects before its caller gets a response."""
    declared, request = declaration_of(command.user_data)
    return () if declared.awaits is None else declared.awaits(state, request)


async def exchange(host: RoutingHost, user_id: str, peer_id: str) -> None:
    """Delivers what waits from a user of this cell to another user, and then the reverse. Raises
    RequestError."""
    for source_id, owner_id in ((user_id, peer_id), (peer_id, user_id)):
        read = partial(backlog, source=shard_of(source_id), owners=[owner_id])
        await _attempt(host, await RemoteRows(host, is_fresh=True).run(read))


async def deliver(host: RoutingHost, waiting: Backlog, retries: Retries) -> None:
    """Returns when the destinations have these entries, or have stayed unavailable."""
    with suppress(RequestError):
        await retries.run(partial(_attempt, host, dict(waiting)))


async def _attempt(host: RoutingHost, waiting: Backlog) -> None:
    """Makes one attempt, and removes from `waiting` what has arrived. Raises RequestError.

    A channel has one urgent delivery at a time, or concurrent requests would each propose its entries."""
    sent: Backlog = {}
    while waiting:
        owners = host.shard_map().owners
        cell_id = owners[next(iter(waiting))[1]]
        wanted = {ends: last for ends, last in waiting.items() if owners[ends[1]] == cell_id}
        if running := {ends: host.deliveries[ends] for ends in wanted if ends in host.deliveries}:
            await asyncio.wait(set(running.values()))
            for ends, delivery in running.items():
                if (reached := delivery.result()) is None:
                    raise RequestError.of(Reason.NO_LEADER)  # its failure counts as ours
                sent[ends] = max(sent.get(ends, 0), reached.get(ends, 0))
        else:
            await _send_alone(host, cell_id, wanted, sent)
        for ends, last in wanted.items():
            if sent.get(ends, 0) >= last:
                del waiting[ends]


async def _send_alone(host: RoutingHost, cell_id: int, wanted: Backlog, sent: Backlog) -> None:
    """Runs `_send` as the only delivery of its channels, and publishes its result to those that wait for
    it."""
    delivery: Delivery = asyncio.get_running_loop().create_future()
    host.deliveries.update(dict.fromkeys(wanted, delivery))
    try:
        await _send(host, cell_id, wanted, sent)
        delivery.set_result(sent)
    finally:
        for ends in wanted:
            del host.deliveries[ends]
        if not delivery.done():
            delivery.set_result(None)


async def _send(host: RoutingHost, cell_id: int, wanted: Backlog, sent: Backlog) -> None:
    """Proposes one batch, and records in `sent` how far each channel has got."""
    await host.read_turns.take()
    commands = await RemoteRows(host, is_fresh=True, turns=host.read_turns).run(
        partial(_batch, host, wanted, sent, host.batch_limit(cell_id).size_bytes)
    )
    if not commands:
        sent.update(wanted)
        return
    for command, answer in zip(commands, await apply_all(host, cell_id, commands), strict=True):
        if isinstance(answer.result, Failed):
            if answer.result.reason is Reason.TOO_MUCH_WORK:
                break  # the rest goes into the next batch
            raise request_error(answer.result)
        sent[command.deliver.source, command.deliver.destination] = command.deliver.seq


def _batch(
    host: RoutingHost, wanted: Backlog, sent: Backlog, bytes_max: int, state: StateReader
) -> list[CellCommand]:
    """Returns the next entries after those that have been `sent`, of the channels that lack wanted ones."""
    commands, size_bytes = list[CellCommand](), 0
    for (source, destination), last in wanted.items():
        channel = outbox.find(state, source, destination)
        after = max(channel.confirmed, sent.get((source, destination), 0))
        if channel.last - after > _UNCHECKED_MAX or host.serves_shard(destination):
            after = max(after, inbox.position(state, source, destination).received)
        count = min(max(last, channel.last) - after, CHANNEL_ENTRIES_MAX) if after < last else 0
        for entry in outbox.entries(state, source, destination, count, after):
            entry.is_urgent = True
            commands.append(CellCommand(deliver=entry))
            size_bytes += entry.ByteSize()
            if len(commands) == ENTRIES_MAX or size_bytes >= bytes_max:
                return commands
    return commands
