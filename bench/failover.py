"""`make bench-failover`: how long it takes from the death of a leader under load to the next write.

Each time a new cluster with the default timeouts, callers that put without a pause, and SIGKILL. What counts
is the first answer from a later term.
"""

from __future__ import annotations

import asyncio
import os
import signal
import tempfile
import time
from pathlib import Path
from statistics import median

import click

from bench import kvraft_cluster
from bench.load import PATIENCE_S, PAYLOAD_BYTES, machine
from kvraft.client import Client
from kvraft.raft.settings import Settings

CALLERS = 16
LOAD_S = 1.0
"""Before the leader dies."""


async def _outage_s(cluster: kvraft_cluster.Cluster) -> float:
    leader = await kvraft_cluster.leader_address(cluster.addresses)
    async with Client(",".join(cluster.addresses), timeout_s=PATIENCE_S) as client:

        async def term_of_a_put() -> int:
            return (await client.kv.put(b"key", bytes(PAYLOAD_BYTES))).header.term

        async def caller(term: int) -> float:
            while await term_of_a_put() == term:
                pass
            return time.perf_counter()

        first_term = await term_of_a_put()
        callers = asyncio.gather(*(caller(first_term) for _ in range(CALLERS)))
        await asyncio.sleep(LOAD_S)
        killed_s = time.perf_counter()
        os.kill(cluster.pids[cluster.addresses.index(leader)], signal.SIGKILL)
        outage_s = min(await callers) - killed_s
    if outage_s < 0:
        raise click.ClickException("there was an election before the leader died: the machine is too busy")
    return outage_s


@click.command()
@click.option("--kills", default=30, show_default=True, type=click.IntRange(1))
def main(kills: int) -> None:
    """Measure the time without writes when a leader is killed."""
    click.echo(machine())
    outages_s = []
    for number in range(kills):
        with (
            tempfile.TemporaryDirectory(prefix="kvraft-bench-") as name,
            kvraft_cluster.cluster(Path(name)) as cluster,
        ):
            outages_s.append(asyncio.run(_outage_s(cluster)))
        click.echo(f"{number + 1}/{kills}: {outages_s[-1] * 1e3:,.0f} ms")
    click.echo(f"median {median(outages_s) * 1e3:,.0f} ms, longest {max(outages_s) * 1e3:,.0f} ms")
    click.echo(f"the election timeout is {Settings().election_timeout_ms} ms")


if __name__ == "__main__":
    main()
