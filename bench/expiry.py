"""`make bench-expiry`: how long after their deadline many leases or keys that fall due together are gone.

Each case has a new cluster of three nodes.
"""

from __future__ import annotations

import asyncio
import tempfile
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing
from pathlib import Path

import click
import grpc.aio

from bench import kvraft_cluster
from bench.kvraft_cluster import DEVICE
from bench.load import PATIENCE_S, machine
from bench.processes import cpu_seconds
from kvraft.client import Client, EventKind, LeaseNotFound, Put
from kvraft.local.child_nodes import PROGRAM
from kvraft.v1 import lease_pb2, lease_pb2_grpc

CALLS_AT_ONCE = 1_000
POLL_S = 0.01
WRITE_INTERVAL_S = 0.025
OWN_TTL = "ttl"
"""The case of keys with their own deadline."""


async def _hold_key(client: Client, lease_id: int) -> None:
    await client.kv.put(b"key/%d" % lease_id, b"", lease_id=lease_id)


async def _hold_session(client: Client, lease_id: int) -> None:
    await client.sessions.register_device(f"user-{lease_id}", DEVICE)
    await client.sessions.open(f"user-{lease_id}", DEVICE, lease_id)


CASES: dict[str, Callable[[Client, int], Awaitable[None]]] = {"key": _hold_key, "session": _hold_session}
"""What each lease holds."""


async def _renew_together(address: str, batches: Sequence[range]) -> None:
    """Gives all leases nearly the same deadline."""
    async with grpc.aio.insecure_channel(address, options=[("grpc.enable_http_proxy", 0)]) as channel:

        async def renew(lease_ids: range) -> None:
            requests = iter([lease_pb2.KeepAliveLeasesRequest(lease_ids=lease_ids)])
            async for response in lease_pb2_grpc.LeaseServiceStub(channel).KeepAliveLeases(requests):
                if not all(each.ttl_ms for each in response.renewals):
                    raise click.ClickException("a lease expired during the preparation: raise --ttl")

        await asyncio.gather(*map(renew, batches))


async def _await_expiry(client: Client, batches: Sequence[range]) -> None:
    """Polls the last lease of each batch. A listing would cost the leader more, so it only confirms."""
    for lease_ids in reversed(batches):
        try:
            while True:
                await client.lease.get(lease_ids[-1])
                await asyncio.sleep(POLL_S)
        except LeaseNotFound:
            continue
    if (await client.lease.list(page_size=1)).leases:
        raise click.ClickException("the leases did not expire in the order of their deadlines")


async def _measure(cluster: kvraft_cluster.Cluster, case: str, count: int, ttl_s: float) -> str:
    leader = await kvraft_cluster.leader_address(cluster.addresses)
    lease_ids = range(1, count + 1)
    batches = [lease_ids[first : first + CALLS_AT_ONCE] for first in range(0, count, CALLS_AT_ONCE)]
    async with Client(leader, timeout_s=PATIENCE_S) as client:
        for batch in batches:
            await asyncio.gather(*(client.lease.grant(ttl_s, lease_id=each) for each in batch))
            await asyncio.gather(*(CASES[case](client, each) for each in batch))
        due_s = time.perf_counter() + ttl_s
        await _renew_together(leader, batches)
        first_index = (await client.cluster.status()).applied_index
        await asyncio.sleep(due_s - time.perf_counter())
        before_s = sum(map(cpu_seconds, cluster.pids))
        await _await_expiry(client, batches)
        late_s, cpu_s = time.perf_counter() - due_s, sum(map(cpu_seconds, cluster.pids)) - before_s
        entries = (await client.cluster.status()).applied_index - first_index
    return f"gone after {late_s:.2f} s, in {entries} log entries and {cpu_s:.2f} s of CPU time on all nodes"


async def _await_deletion(client: Client, key: bytes, since_revision: int) -> None:
    watch = client.kv.watch(key, start_revision=since_revision, exclude=[EventKind.PUT])
    async with aclosing(watch.batches()) as deletions:
        await anext(deletions)


async def _measure_keys(cluster: kvraft_cluster.Cluster, count: int, ttl_s: float) -> str:
    """Keys are deleted in the order of their deadlines, so a watch on a slightly later one shows the end."""
    async with Client(await kvraft_cluster.leader_address(cluster.addresses), timeout_s=PATIENCE_S) as client:
        due_s = time.perf_counter() + ttl_s
        for first in range(0, count, CALLS_AT_ONCE):
            if (left_s := due_s - time.perf_counter()) < 1:
                raise click.ClickException("the preparation took too long: raise --ttl")
            numbers = range(first, min(count, first + CALLS_AT_ONCE))
            await client.kv.batch_write([Put(b"key/%d" % each, bytes(256), ttl_s=left_s) for each in numbers])
        last = await client.kv.put(b"last", b"", ttl_s=due_s + 0.25 - time.perf_counter())
        ending = asyncio.create_task(_await_deletion(client, b"last", last.header.revision))
        await asyncio.sleep(due_s - time.perf_counter())
        longest_s = 0.0
        while not ending.done():
            began_s = time.perf_counter()
            await client.kv.put(b"other", b"")
            longest_s = max(longest_s, time.perf_counter() - began_s)
            await asyncio.wait([ending], timeout=WRITE_INTERVAL_S)
        await ending
    return f"gone after {time.perf_counter() - due_s:.2f} s; the longest put took {longest_s * 1e3:.0f} ms"


@click.command()
@click.option(
    "--case", "cases", multiple=True, default=[*CASES, OWN_TTL], type=click.Choice([*CASES, OWN_TTL])
)
@click.option("--count", default=10_000, show_default=True, type=click.IntRange(1))
@click.option("--ttl", "ttl_s", default=15.0, show_default=True, help="Must outlast the preparation.")
@click.option("--program", help="The `kvraft` command of another installation, to measure instead.")
def main(cases: Sequence[str], count: int, ttl_s: float, program: str | None) -> None:
    """Measure the expiry of leases or keys that are due together."""
    click.echo(machine())
    for case in cases:
        with (
            tempfile.TemporaryDirectory(prefix="kvraft-bench-") as name,
            kvraft_cluster.cluster(Path(name), [program] if program else PROGRAM) as cluster,
        ):
            if case == OWN_TTL:
                what, result = "keys with a TTL", asyncio.run(_measure_keys(cluster, count, ttl_s))
            else:
                what, result = (
                    f"leases with a {case} each",
                    asyncio.run(_measure(cluster, case, count, ttl_s)),
                )
        click.echo(f"{count:,} {what}: {result}")


if __name__ == "__main__":
    main()
