"""etcd, three nodes on loopback."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from bench.peers.system import NODES, Nodes, System
from bench.processes import running
from kvraft.local.ports import free_ports


@contextlib.contextmanager
def nodes(directory: Path, count: int = NODES) -> Iterator[Nodes]:
    """Runs nodes with their data in `directory`/n0 and so on."""
    ports = free_ports(2 * count)
    clients, peers = ports[:count], ports[count:]
    members = ",".join(f"n{i}=http://127.0.0.1:{port}" for i, port in enumerate(peers))
    commands = [
        [
            "etcd",
            f"--name=n{i}",
            f"--data-dir={directory}/n{i}",
            f"--listen-client-urls=http://127.0.0.1:{clients[i]}",
            f"--advertise-client-urls=http://127.0.0.1:{clients[i]}",
            f"--listen-peer-urls=http://127.0.0.1:{peers[i]}",
            f"--initial-advertise-peer-urls=http://127.0.0.1:{peers[i]}",
            f"--initial-cluster={members}",
            "--log-level=error",
        ]
        for i in range(count)
    ]
    with running(commands, clients, directory) as pids:
        yield Nodes(endpoints=[f"127.0.0.1:{port}" for port in clients], pids=pids)


ETCD = System(name="etcd", version_command=["etcd", "--version"], nodes=nodes)
