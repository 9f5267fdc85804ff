"""`make bench-cells`: the cost of sharding, and how capacity grows with the number of cells.

One machine cannot run many cells at full speed. This therefore measures the CPU time per send, and the
throughput with every node limited to the same small share of a core. Sends go in equal batches directly to
the leader of the recipient's cell. One cell is an unsharded cluster.

Every cell has the same number of users and gets the same number of sends, as when a cluster grows with its
load. A shared machine changes its speed from minute to minute, so each cluster is compared with a reference
cluster of one cell that runs at the same time. Comparing one cell with the reference shows the error.
"""

from __future__ import annotations

import asyncio
import itertools
import math
import statistics
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AbstractContextManager, AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from functools import partial

import click
import grpc.aio

from bench import cpu_share
from bench.kvraft_cluster import PERIODIC_FLUSHES, SENDER, Cells, cells, leader_address, register
from bench.load import PATIENCE_S, PAYLOAD_BYTES, machine
from bench.processes import resident_bytes
from kvraft.api.shards import shard_of
from kvraft.client import Client, OutgoingMessage
from kvraft.local.cells import endpoints_of
from kvraft.local.child_nodes import TemporaryDirectory
from kvraft.v1 import message_pb2, message_pb2_grpc

USERS_PER_CELL = 1_024
BATCH = 64
BATCHES_IN_FLIGHT = 2
"""Per cell, while throughput is measured."""
BATCHES_PER_S = 32
"""Sent to each cell for each second of `--seconds`, while CPU time is measured."""
FLUSH_S = 2.5
MOVING_USERS, MOVING_MESSAGES = 100, 2_000
"""In the shard that moves: its share of a cluster with 100,000 users."""
PAUSE_TARGET_MS, FLAT_TARGET, SCALING_TARGET = 250, 0.10, 3.4

Limit = Callable[[Sequence[int]], AbstractContextManager[str]]
"""Limits the CPU of these processes, and names the method."""


@contextmanager
def running(count: int, nodes: int) -> Iterator[Cells]:
    with (
        TemporaryDirectory("kvraft-bench-") as directory,
        cells(directory, [nodes] * count, flags=[PERIODIC_FLUSHES]) as cluster,
    ):
        yield cluster


class Sender:
    """Sends batches to the users of one cell."""

    def __init__(self, channel: grpc.aio.Channel, users: Sequence[str]) -> None:
        self._stub = message_pb2_grpc.MessageServiceStub(channel)
        self._users = itertools.cycle(users)
        self._numbers = itertools.count()
        one = OutgoingMessage(sender_id=SENDER, to=users[0], payload=bytes(PAYLOAD_BYTES)).to_request()
        self._batch = message_pb2.BatchSendMessagesRequest(requests=[one] * BATCH)

    async def send(self) -> None:
        """Sends one batch. Raises ClickException unless every message is accepted."""
        batch = message_pb2.BatchSendMessagesRequest()
        batch.CopyFrom(self._batch)
        for each in batch.requests:
            each.message.user_id, each.message.message_id = next(self._users), f"m{next(self._numbers)}"
        results = (await self._stub.BatchSendMessages(batch, timeout=PATIENCE_S)).results
        errors = [each.error.reason for each in results if each.HasField("error")]
        if errors or len(results) != BATCH:
            raise click.ClickException(
                f"{len(results)} of {BATCH} sends were answered; errors: {set(errors)}"
            )


@asynccontextmanager
async def senders_to(cluster: Cells) -> AsyncIterator[list[Sender]]:
    """Registers the users, and yields a sender for each cell."""
    async with Client(endpoints_of(cluster.cells[0]), timeout_s=PATIENCE_S) as client:
        shard_map, users = await client.cells.shard_map(), []
        for cell in range(len(cluster.cells)):
            ids = (f"user{number}" for number in itertools.count())
            owned = (each for each in ids if shard_map.cell_of(each) == cell)
            users.append(list(itertools.islice(owned, USERS_PER_CELL)))
            await register(client, users[cell])
    async with AsyncExitStack() as stack:
        senders = []
        for cell, members in enumerate(cluster.cells):
            leader = await leader_address(endpoints_of(members).split(","))
            channel = grpc.aio.insecure_channel(leader, options=[("grpc.enable_http_proxy", 0)])
            senders.append(Sender(await stack.enter_async_context(channel), users[cell]))
        yield senders


async def _idle_cores(cluster: Cells, seconds: float) -> float:
    began_s, cpu_s = time.perf_counter(), cluster.cpu_s()
    await asyncio.sleep(seconds)
    return (cluster.cpu_s() - cpu_s) / (time.perf_counter() - began_s)


async def _cpu_per_send_s(
    clusters: Sequence[Cells], senders: Sequence[Sender], batches: int, idle_s: float
) -> list[float]:
    """Sends one batch at a time, to the cells of all clusters in turn. Includes the last flush."""
    idle = await asyncio.gather(*(_idle_cores(each, idle_s) for each in clusters))
    began_s, cpu_s = time.perf_counter(), [each.cpu_s() for each in clusters]
    for sender in [*senders] * batches:
        await sender.send()
    await asyncio.sleep(FLUSH_S)
    elapsed_s = time.perf_counter() - began_s
    return [
        (each.cpu_s() - before_s - cores * elapsed_s) / (BATCH * batches * len(each.cells))
        for each, before_s, cores in zip(clusters, cpu_s, idle, strict=True)
    ]


async def _sends_per_s(senders: Sequence[Sender], seconds: float) -> float:
    start_s = time.perf_counter() + seconds / 4
    end_s, sends = start_s + seconds, 0

    async def loop(sender: Sender) -> None:
        nonlocal sends
        while time.perf_counter() < end_s:
            await sender.send()
            sends += BATCH * (start_s <= time.perf_counter() <= end_s)

    await asyncio.gather(*map(loop, [*senders] * BATCHES_IN_FLIGHT))
    return sends / seconds


@dataclass(slots=True)
class Row:
    """The measurements of one cluster size. Each round is a pair: the reference's, and this cluster's."""

    memory_bytes: int
    idle_cores: float
    cpu_per_send_s: list[Sequence[float]] = field(default_factory=list)
    sends_per_s: list[Sequence[float]] = field(default_factory=list)
    limiter: str = ""


async def _measure(reference: Cells, cluster: Cells, seconds: float, rounds: int, limit: Limit | None) -> Row:
    await asyncio.sleep(seconds / 4)  # the last move is cleaned up
    row = Row(sum(map(resident_bytes, cluster.pids)), await _idle_cores(cluster, seconds / 2))
    pair, batches = (reference, cluster), math.ceil(seconds * BATCHES_PER_S)
    async with senders_to(reference) as one, senders_to(cluster) as many:
        await _cpu_per_send_s(pair, [*one, *many], math.ceil(batches / 4), seconds / 10)  # warm-up
        for _ in range(rounds):
            row.cpu_per_send_s.append(await _cpu_per_send_s(pair, [*one, *many], batches, seconds / 2))
        if limit is not None:
            with limit([*reference.pids, *cluster.pids]) as row.limiter:
                for _ in range(rounds):
                    rates = (_sends_per_s(each, 2 * seconds) for each in (one, many))
                    row.sends_per_s.append(await asyncio.gather(*rates))
    return row


async def _pauses_s(cluster: Cells, moves: int) -> list[float]:
    """Moves one shard back and forth. Returns, for each move, the longest latency of a send to the shard."""
    ids = (f"user{number}" for number in itertools.count())
    users = list(itertools.islice((each for each in ids if shard_of(each) == 0), MOVING_USERS))
    payload, pauses_s = bytes(PAYLOAD_BYTES), []
    recipients = itertools.cycle(users)
    async with Client(endpoints_of(cluster.cells[0]), timeout_s=PATIENCE_S) as client:

        async def send() -> None:  # the key keeps the size of the queues constant
            await client.messages.send(SENDER, to=next(recipients), payload=payload, collapse_key="probe")

        async def move(destination: int) -> None:
            await client.cells.move(0, destination)
            await client.cells.wait_for_moves(PATIENCE_S)

        await register(client, users)
        for _ in range(MOVING_MESSAGES // MOVING_USERS):
            await asyncio.gather(*(client.messages.send(SENDER, to=user, payload=payload) for user in users))
        for number in range(moves):
            moving, longest_s = asyncio.create_task(move((number + 1) % 2)), 0.0
            while not moving.done():
                began_s = time.perf_counter()
                await send()
                longest_s = max(longest_s, time.perf_counter() - began_s)
            moving.result()
            pauses_s.append(longest_s)
    return sorted(pauses_s)


def _medians(pairs: Sequence[Sequence[float]]) -> tuple[float, float, float, str]:
    """Returns the medians of the reference, the cluster and their ratio, and the range of the ratio."""
    ratios = [value / reference for reference, value in pairs]
    reference, value = map(statistics.median, zip(*pairs, strict=True))
    return reference, value, statistics.median(ratios), f"{min(ratios):.2f} to {max(ratios):.2f}"


def _verdict(*, is_met: bool) -> str:
    return "met" if is_met else "MISSED"


def _report(rows: dict[int, Row], share: float) -> None:
    deviation = max((_medians(row.cpu_per_send_s)[2] - 1 for row in rows.values()), key=abs)
    verdict = _verdict(is_met=abs(deviation) <= FLAT_TARGET)
    click.echo(f"CPU per send differs from 1 cell by {deviation:+.1%} at most (target 10%: {verdict})")
    if 4 in rows:
        one, four, ratio, spread = _medians(rows[4].sends_per_s)
        click.echo(
            f"with each node limited to {share:.0%} of a core by {rows[4].limiter}: "
            f"1 cell {one:,.0f} sends/s, 4 cells {four:,.0f} sends/s, {ratio:.2f} x ({spread}; "
            f"target {SCALING_TARGET} x: {_verdict(is_met=ratio >= SCALING_TARGET)})"
        )


@click.command()
@click.option("--cells", "sizes", multiple=True, default=(1, 2, 4, 8), type=click.IntRange(1, 16))
@click.option("--nodes", default=3, show_default=True, type=click.IntRange(1, 5), help="Nodes per cell.")
@click.option(
    "--seconds", default=5.0, show_default=True, type=click.FloatRange(0.1), help="Per measurement."
)
@click.option("--rounds", default=3, show_default=True, type=click.IntRange(1), help="Medians are reported.")
@click.option("--moves", default=100, show_default=True, type=click.IntRange(0), help="Moves of one shard.")
@click.option(
    "--share", default=0.1, show_default=True, type=click.FloatRange(0.05, 1), help="Cores per node."
)
@click.option("--cgroups/--signals", default=True, help="How to limit CPU; signals if cgroups are read-only.")
def main(
    *, sizes: Sequence[int], nodes: int, seconds: float, rounds: int, moves: int, share: float, cgroups: bool
) -> None:
    """Measure move pauses, and CPU, throughput and memory by number of cells."""
    click.echo(f"{machine()}; batches of {BATCH} sends of {PAYLOAD_BYTES} bytes")
    click.echo("cells  nodes  idle RSS, MiB  per node  idle CPU, cores  CPU per send, us  reference  ratio")
    rows, limit = {}, partial(cpu_share.limited, share=share, cgroups=cgroups)
    for size in sizes:
        with running(1, nodes) as reference, running(size, nodes) as cluster:
            measuring = _measure(reference, cluster, seconds, rounds, limit if size == 4 else None)
            row = rows[size] = asyncio.run(measuring)
        mib, count = row.memory_bytes / 2**20, size * nodes
        reference_s, cost_s, ratio, spread = _medians(row.cpu_per_send_s)
        click.echo(
            f"{size:5}  {count:5}  {mib:13,.0f}  {mib / count:8.1f}  {row.idle_cores:15.3f}  "
            f"{cost_s * 1e6:16.1f}  {reference_s * 1e6:9.1f}  {ratio:5.2f} ({spread})"
        )
    _report(rows, share)
    if moves:
        with running(2, nodes) as cluster:
            pauses_s = asyncio.run(_pauses_s(cluster, moves))
        p50_ms, p99_ms, most_ms = (pauses_s[math.ceil(moves * rank) - 1] * 1e3 for rank in (0.5, 0.99, 1))
        click.echo(
            f"longest send in each of {moves} moves of a shard with {MOVING_USERS} users and "
            f"{MOVING_MESSAGES:,} messages: p50 {p50_ms:,.0f} ms, p99 {p99_ms:,.0f} ms, "
            f"max {most_ms:,.0f} ms "
            f"(target {PAUSE_TARGET_MS} ms: {_verdict(is_met=p99_ms <= PAUSE_TARGET_MS)})"
        )


if __name__ == "__main__":
    main()
