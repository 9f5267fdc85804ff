"""kvraft, three nodes on loopback."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from bench import kvraft_cluster
from bench.kvraft_cluster import SENDER
from bench.peers.system import NODES, Nodes, System
from kvraft.client import Client, Grant, TlsFiles
from kvraft.local.certs import LocalCertificates
from kvraft.local.child_nodes import PROGRAM
from kvraft.tls.authority import replace_file

MAILBOXES = 1_000
"""Of one user each. A queue holds 10,000 messages, and nobody receives meanwhile."""
_USERS = [f"user{number}" for number in range(MAILBOXES)]
_GRANTS = ("write:keys:key", "write:users:user", f"write:users:{SENDER}")
"""The least privilege for the load: its keys, its recipients and its sender."""


@contextlib.contextmanager
def _nodes(program: Sequence[str], directory: Path) -> Iterator[Nodes]:
    with kvraft_cluster.cluster(directory, program=program) as cluster:
        asyncio.run(_register(cluster.addresses))
        yield Nodes(endpoints=cluster.addresses, pids=cluster.pids)


@contextlib.contextmanager
def _secured_nodes(program: Sequence[str], directory: Path) -> Iterator[Nodes]:
    """Runs nodes with mTLS on the client and peer ports, and with RBAC enabled."""
    certificates = LocalCertificates(directory / "certs", range(1, NODES + 1))
    tls, token_file = certificates.caller, directory / "load.token"
    with kvraft_cluster.cluster(directory, program=program, flags=certificates.flags) as cluster:
        replace_file(token_file, asyncio.run(_enable_rbac(cluster.addresses, tls)).encode())
        files = {"ca": tls.ca_file, "cert": tls.cert_file, "key": tls.key_file, "token": token_file}
        credentials = [f"--{name}-file={path}" for name, path in files.items()]
        yield Nodes(endpoints=cluster.addresses, pids=cluster.pids, credentials=credentials)


async def _enable_rbac(endpoints: list[str], tls: TlsFiles) -> str:
    """Registers the mailboxes, enables RBAC and returns the load's token."""
    async with Client(",".join(endpoints), tls=tls, timeout_s=30) as client:
        await kvraft_cluster.register(client, _USERS)
        await client.auth.update_role("load", [Grant.parse(grant) for grant in _GRANTS])
        await client.auth.update_principal("load", ["load"])
        await client.auth.update_principal("root", ["admin"])
        token = (await client.auth.create_token("load")).token
        root = (await client.auth.create_token("root")).token
    async with Client(",".join(endpoints), tls=tls, token=root, timeout_s=30) as client:
        await client.auth.enable()
    return token


def before(program: str, *, is_secured: bool = False) -> System:
    """Returns another version, by its `kvraft` command."""
    nodes = partial(_secured_nodes if is_secured else _nodes, [program])
    return System(name="kvraft before", version_command=[program, "--version"], nodes=nodes)


async def _register(endpoints: list[str]) -> None:
    await kvraft_cluster.leader_address(endpoints)
    async with Client(",".join(endpoints), timeout_s=30) as client:
        await kvraft_cluster.register(client, _USERS)


KVRAFT = System(name="kvraft", version_command=[*PROGRAM, "--version"], nodes=partial(_nodes, PROGRAM))
SECURED = System(
    name="kvraft", version_command=KVRAFT.version_command, nodes=partial(_secured_nodes, PROGRAM)
)
WITH_LEASE_READS = replace(KVRAFT, nodes=partial(_nodes, ["env", "KVRAFT_LEASE_READS=true", *PROGRAM]))
ON_GRPCIO = System(
    name="kvraft",
    version_command=KVRAFT.version_command,
    nodes=partial(_nodes, ["env", "KVRAFT_TRANSPORT=grpcio", *PROGRAM]),
)
