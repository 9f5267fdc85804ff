"""Nodes and gateways of kvraft on loopback."""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from itertools import islice
from pathlib import Path

import grpc.aio

from bench.processes import START_S, running
from kvraft.api.addresses import MemberAddresses
from kvraft.client import Client
from kvraft.local.cells import Members, join_cells
from kvraft.local.certs import LocalCertificates
from kvraft.local.child_nodes import PROGRAM, loopback_members, serve_command, start_node
from kvraft.local.ports import free_ports
from kvraft.v1 import cluster_pb2, cluster_pb2_grpc

DEVICE = "phone"
SENDER = "sender"
PERIODIC_FLUSHES = "--flush-interval-ms=2000"
"""For a benchmark that waits for a flush, which a node postpones by default."""


@dataclass(frozen=True, slots=True)
class Cluster:
    """Three running nodes."""

    addresses: list[str]
    pids: list[int]


@dataclass(frozen=True, slots=True)
class Cells:
    """The nodes of a cluster with any number of cells."""

    cells: Sequence[Members]
    pids: Sequence[int]


@cache
def release_flags(*program: str) -> tuple[str, ...]:
    """Returns the flags that give a node or gateway of 0.9.0 today's defaults, for a fair comparison."""
    if program == PROGRAM or " 0.9.0" not in subprocess.check_output([*program, "--version"], text=True):
        return ()
    return ("--defaults=0.9", "--no-require-auth")


@contextlib.contextmanager
def cluster(
    directory: Path,
    program: Sequence[str] = PROGRAM,
    flags: Callable[[int], Sequence[str]] = lambda _: (),
) -> Iterator[Cluster]:
    """Runs three nodes. `program` is the `kvraft` command. `flags` returns further flags for a node ID."""
    ports = free_ports(6)
    ops_addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
    members = {i + 1: MemberAddresses(f"127.0.0.1:{ports[i]}", f"127.0.0.1:{ports[i + 3]}") for i in range(3)}
    commands = [
        [
            *serve_command(
                node_id=node_id,
                cluster_name="bench",
                data_directory=directory / f"n{node_id}",
                members=members,
                program=program,
            ),
            f"--ops-address={ops_address}",
            *release_flags(*program),
            *flags(node_id),
        ]
        for node_id, ops_address in zip(members, ops_addresses, strict=True)
    ]
    with running(commands, ports[:3], directory) as pids:
        yield Cluster([f"127.0.0.1:{port}" for port in ports[:3]], pids)


@contextlib.contextmanager
def cells(
    directory: Path,
    sizes: Sequence[int],
    certificates: LocalCertificates | None = None,
    program: Sequence[str] = PROGRAM,
    *,
    flags: Sequence[str] = (),
) -> Iterator[Cells]:
    """Runs cells with these numbers of nodes, whose shards are spread evenly. `certificates` enable mTLS."""
    every = iter(loopback_members(sum(sizes)).items())
    layout = [dict(islice(every, size)) for size in sizes]
    processes = [
        start_node(
            node_id=node_id,
            cluster_name="bench",
            cell=cell,
            directory=directory,
            members=members,
            flags=[
                *(certificates.flags(node_id) if certificates else ()),
                *release_flags(*program),
                *flags,
            ],
            program=program,
        )
        for cell, members in enumerate(layout)
        for node_id in members
    ]
    try:
        # A new cell takes the highest level of its version in one step.
        join_cells(layout, certificates.caller if certificates else None, timeout_s=2 * START_S)
        yield Cells(layout, [process.pid for process in processes])
    finally:
        for process in processes:
            process.kill()
        for process in processes:
            process.communicate()


@contextlib.contextmanager
def gateway(
    directory: Path,
    addresses: Sequence[str],
    flags: Sequence[str] = (),
    port: int | None = None,
    program: Sequence[str] = PROGRAM,
    *,
    subcommand: str = "gateway",
) -> Iterator[tuple[str, int]]:
    """Runs a gateway in front of nodes, by default on a free port. Yields its address and its PID. The
    subcommand `etcd` runs the etcd proxy instead."""
    port = port or free_ports(1)[0]
    address, logs = f"127.0.0.1:{port}", directory / f"{subcommand}-{port}"
    logs.mkdir(exist_ok=True)
    command = [*program, subcommand, f"--listen={address}", f"--endpoints={','.join(addresses)}", *flags]
    with running([command], [port], logs) as (pid,):
        yield address, pid


def archive_flags(directory: Path) -> list[str]:
    """Creates a key, and returns the flags with which nodes archive their log."""
    (key := directory / "backup.key").write_bytes(bytes(range(32)))
    return [f"--backup-key-file={key}", f"--backup-archive-store={directory}", "--backup-volume=test"]


async def leader_address(addresses: Sequence[str]) -> str:
    """Waits for a leader and says where it serves."""
    deadline = time.monotonic() + 20
    while time.monotonic() < deadline:
        for address in addresses:
            async with grpc.aio.insecure_channel(address, options=[("grpc.enable_http_proxy", 0)]) as channel:
                status = await cluster_pb2_grpc.ClusterServiceStub(channel).Status(
                    cluster_pb2.StatusRequest()
                )
            if status.role == cluster_pb2.ROLE_LEADER:
                return address
        await asyncio.sleep(0.1)
    raise RuntimeError("no leader was elected within 20 s")


async def register(client: Client, users: Sequence[str]) -> None:
    """Gives each user a device, and so a mailbox."""
    await asyncio.gather(*(client.sessions.register_device(user, DEVICE) for user in users))
