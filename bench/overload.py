"""`make bench-overload`: the goodput of a secured cluster at a multiple of its capacity, and its recovery."""

from __future__ import annotations

import asyncio
import json
import subprocess
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any

import click

from bench import cpu_share, kvraft_cluster
from bench.load import machine
from bench.peers.system import NODES
from bench.processes import START_S
from kvraft.api.shards import shard_of
from kvraft.client import Client, KvraftError, SyncClient
from kvraft.local.auth import LocalAuth
from kvraft.local.cells import endpoints_of
from kvraft.local.certs import LocalCertificates
from kvraft.local.child_nodes import PROGRAM, TemporaryDirectory
from kvraft.tls.files import TlsFiles

_RECIPIENTS = 10_000
"""No queue may reach QUEUE_UNCOUNTED_MESSAGES_MAX, which would lower the capacity during a round."""
_LOADS = ("put", "txn", "send", "group10", "group120", "group1000", "remote120")
_PUTS = {"put": 1, "send": 2, "txn": 20}
"""Roughly how many puts cost as much as each operation."""
_CLIENTS = ("generated", "library", "device")


@dataclass(frozen=True)
class _Setting:
    generator: Sequence[str]
    program: Sequence[str]
    cells: int
    share: float


async def _set_up(endpoints: str, auth: LocalAuth, senders: Sequence[str], group_size: int) -> None:
    users = [f"user{number}" for number in range(_RECIPIENTS)]
    async with Client(endpoints, tls=auth.admin_tls, timeout_s=START_S) as admin:
        await kvraft_cluster.register(admin, [*users, *senders])
        for number, sender in enumerate(senders if group_size else ()):
            members = [users[(number * group_size + each) % _RECIPIENTS] for each in range(group_size - 1)]
            await admin.groups.create(sender, sender, member_ids=members)


async def _set_up_remote_group(endpoints: str, auth: LocalAuth, members: Sequence[str]) -> str:
    """Creates one group outside cell 0, and returns its ID. The Go clients call only cell 0."""
    async with Client(endpoints, tls=auth.admin_tls, timeout_s=START_S) as admin:
        await kvraft_cluster.register(admin, members)
        owners = (await admin.cells.shard_map()).owners
        group_id = next(each for each in map("group{}".format, count()) if owners[shard_of(each)])
        await admin.groups.create(group_id, members[0], member_ids=members[1:])
    return group_id


def _alarms(addresses: Sequence[str], auth: LocalAuth) -> set[str]:
    found = set[str]()
    for address in addresses:
        try:
            with SyncClient(address, tls=auth.admin_tls) as node:
                status = node.cluster.status()
        except KvraftError:
            found.add("no response")
        else:
            found |= {alarm.kind.value for alarm in status.alarms}
    return found


def _round(setting: _Setting, directory: Path, client: str, load: str) -> dict[str, Any]:
    operation = load.rstrip("0123456789")
    group_size = int(load.removeprefix(operation) or 0)
    is_remote = operation == "remote"
    sender_count = group_size if is_remote else min(500, 50_000 // max(1, group_size))
    senders = [f"sender{number}" for number in range(sender_count)]
    sizes = [NODES] * (max(2, setting.cells) if is_remote else setting.cells)
    certificates = LocalCertificates(directory / "certs", range(1, sum(sizes) + 1))
    with ExitStack() as stack:
        nodes = stack.enter_context(kvraft_cluster.cells(directory, sizes, certificates, setting.program))
        auth, endpoints = LocalAuth(directory, certificates), endpoints_of(nodes.cells[0])
        auth.provision(endpoints, timeout_s=START_S, user_rate=0)  # it would prevent the overload
        group_id = ""
        if is_remote:
            operation, group_id = "group", asyncio.run(_set_up_remote_group(endpoints, auth, senders))
        else:
            asyncio.run(_set_up(endpoints, auth, senders, group_size))
        lines = [f"{each} {auth.issuer.mint(each, device_id=kvraft_cluster.DEVICE)}\n" for each in senders]
        (directory / "senders").write_text("".join(lines))
        target = endpoints
        if client == "device":
            flags = _tls_flags(certificates.caller)
            gateway = kvraft_cluster.gateway(directory, endpoints.split(","), flags, None, setting.program)
            target, _ = stack.enter_context(gateway)
        share = 0.1 if operation == "put" else 0.4 if group_size >= 100 and not is_remote else 0.2
        stack.enter_context(cpu_share.limited(nodes.pids, setting.share or share))
        command = [
            *setting.generator[:1],
            *_tls_flags(auth.admin_tls),
            f"--client={client}",
            f"--operation={operation}",
            f"--group={group_id}",
            f"--endpoints={target}",
            f"--senders={directory / 'senders'}",
            f"--recipients={_RECIPIENTS}",
            f"--callers={max(8, 500 // (group_size or _PUTS[operation]))}",  # all are served in time
            f"--timeout={5 if client == 'device' else 2}s",  # a device has the gateway's timeout
            *setting.generator[1:],
        ]
        alarms, addresses = set[str](), ",".join(map(endpoints_of, nodes.cells)).split(",")
        with subprocess.Popen(command, stdout=subprocess.PIPE) as generator:
            while generator.poll() is None:
                time.sleep(5)
                alarms |= _alarms(addresses, auth)
            output, _ = generator.communicate()
        if generator.returncode:
            raise click.ClickException(f"the generator has failed with {client} clients and {load}")
        return {**json.loads(output), "alarms": sorted(alarms)}


def _tls_flags(tls: TlsFiles) -> list[str]:
    return [f"--ca-file={tls.ca_file}", f"--cert-file={tls.cert_file}", f"--key-file={tls.key_file}"]


@click.command(context_settings={"show_default": True, "ignore_unknown_options": True})
@click.option("--generator", required=True, type=click.Path(exists=True, dir_okay=False))
@click.option("--before", type=click.Path(exists=True, dir_okay=False), help="The `kvraft` command to run.")
@click.option("--client", "clients", multiple=True, default=_CLIENTS, type=click.Choice(_CLIENTS))
@click.option(
    "--load",
    "loads",
    multiple=True,
    default=_LOADS,
    help="`remote` is one group in another cell. It and `group` take any size.",
)
@click.option("--cells", default=1, type=click.IntRange(1, 4), help="Cells of three nodes.")
@click.option("--share", default=0.0, help="Each node's share of a core. [default: 0.1 to 0.4, by load]")
@click.argument("generator_flags", nargs=-1)
def main(  # noqa: PLR0917 - click passes them by name
    generator: str,
    before: str | None,
    clients: Sequence[str],
    loads: Sequence[str],
    cells: int,
    share: float,
    generator_flags: Sequence[str],
) -> None:
    """Offer 6 times the capacity for 60 s. GENERATOR_FLAGS, such as --duration=20s, change that."""
    setting = _Setting([generator, *generator_flags], [before] if before else PROGRAM, cells, share)
    click.echo(f"{machine()}\n")
    click.echo("| Client | Load | Capacity, 1/s | Offered | Goodput | Recovery, s | Alarms | Failures |")
    click.echo("|---|---|--:|--:|--:|--:|---|---|")
    for client in clients:
        for load in loads:
            if client == "device" and load in ("put", "txn"):
                continue
            with TemporaryDirectory("kvraft-bench-") as directory:
                found = _round(setting, directory, client, load)
            if not (capacity := found["capacity"]):
                raise click.ClickException(f"no write has succeeded with {client} clients and {load}")
            failures = [f"{calls:,} {reason}" for reason, calls in found["failures"].items()]
            if found["refused"]:
                failures.append(f"**{found['refused']:,} before the overload**")
            click.echo(
                f"| {client} | {load} | {capacity:,.0f} | {found['offered'] / capacity:.1f} x "
                f"| {found['goodput'] / capacity:.0%} | {found['recovery_s']:.1f} "
                f"| {', '.join(found['alarms'])} | {', '.join(failures)} |"
            )


if __name__ == "__main__":
    main()
