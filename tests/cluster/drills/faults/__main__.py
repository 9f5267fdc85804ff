"""The drill's command line."""

from __future__ import annotations

import asyncio
import itertools
import os
import shutil
import signal
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import click

from bench.load import machine
from tests.cluster.drills.faults import etcd, saturation, trial
from tests.cluster.drills.faults.deployment import Deployment
from tests.cluster.drills.faults.network import NODES, Network, NotPermittedError
from tests.cluster.drills.faults.scenarios import FAULTS, Fault
from tests.docs.blocks import ROOT

LOGS = ROOT / "dist" / "fault-drill"


async def drill(
    deployment: Deployment, faults: Sequence[Fault], minutes: float | None, *, with_etcd: bool
) -> list[str]:
    """Returns the failures."""
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(16))  # a thread for each blocking call
    peer = etcd.Etcd(deployment.network) if with_etcd else None
    await deployment.start()
    if minutes:
        return await saturation.run(deployment, minutes)
    results: list[trial.Result] = []
    try:
        # The host changes, so that the gateway does not still avoid it after the previous fault.
        for fault, host in zip(faults, itertools.cycle(NODES)):
            results.append(await trial.run(fault, host, deployment, peer))
    finally:
        print(f"\nSeconds until normal service, on {machine()}\n")
        print(trial.table(results), end="\n\n", flush=True)
    return [failure for each in results for failure in each.failures()]


def keep_logs(directory: Path) -> None:
    shutil.rmtree(LOGS, ignore_errors=True)
    LOGS.mkdir(parents=True)
    for log in directory.glob("*.log"):
        shutil.copy(log, LOGS)


@click.command()
@click.argument("names", nargs=-1, type=click.Choice(list(FAULTS)))
@click.option("--one-cell", is_flag=True, help="Do not add a second cell.")
@click.option(
    "--etcd/--no-etcd", "with_etcd", default=True, help="Compare with etcd, which needs Go and strace."
)
@click.option(
    "--saturate",
    "minutes",
    type=click.FloatRange(0, min_open=True),
    metavar="MINUTES",
    help="Inject no fault, but saturate the nodes, and fail on a leader change or an alarm.",
)
def main(*, names: tuple[str, ...], one_cell: bool, with_etcd: bool, minutes: float | None) -> None:
    """Inject the named faults, or all, and fail on a missed target. Logs are kept in dist/fault-drill."""
    if names and minutes:
        raise click.UsageError("--saturate takes no faults")
    faults = [FAULTS[name] for name in names or FAULTS if not (one_cell and FAULTS[name].needs_cells)]
    if len(faults) < len(names):
        raise click.UsageError("a fault between cells cannot run with --one-cell")
    with_etcd = with_etcd and not minutes
    with tempfile.TemporaryDirectory(prefix="kvraft-") as directory, Network(Path(directory)) as network:
        try:
            network.create()
        except NotPermittedError as error:
            click.echo(f"SKIPPED: the fault drill needs root and `ip netns`: {error}")
            if os.environ.get("KVRAFT_TEST_STRICT") == "1":
                raise click.ClickException("KVRAFT_TEST_STRICT forbids this skip") from error
            return
        programs = ["cc", "prometheus", *(["go", "strace"] if with_etcd else [])]
        if missing := [each for each in programs if not shutil.which(each)]:
            raise click.ClickException(f"not installed: {', '.join(missing)}; run `.ci/tools --release`")
        if with_etcd:
            etcd.build(network.directory)
        network.callback(keep_logs, network.directory)
        network.join("callers")
        deployment = Deployment(network, is_sharded=not one_cell)
        failures = asyncio.run(drill(deployment, faults, minutes, with_etcd=with_etcd))
        failures += network.crashes()
    if failures:
        raise click.ClickException("\n".join([f"the drill failed; see the logs in {LOGS}", *failures]))
    print("The drill passed.")


if __name__ == "__main__":
    for number in (signal.SIGTERM, signal.SIGHUP):  # namespaces would outlive the process
        signal.signal(number, signal.default_int_handler)
    main()
