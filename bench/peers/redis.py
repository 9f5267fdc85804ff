"""Redis, a primary and two replicas on loopback, each of which calls fsync for every write."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from bench.peers.system import NODES, Nodes, System
from bench.processes import running
from kvraft.local.ports import free_ports


@contextlib.contextmanager
def _nodes(directory: Path) -> Iterator[Nodes]:
    primary, *replicas = ports = free_ports(NODES)
    for i in range(NODES):
        (directory / f"n{i}").mkdir()
    commands = [
        [
            "redis-server",
            f"--port {port}",
            "--bind 127.0.0.1",
            f"--dir {directory}/n{i}",
            "--save",
            "",
            "--appendonly yes",
            "--appendfsync always",
            *([f"--replicaof 127.0.0.1 {primary}"] if port in replicas else []),
        ]
        for i, port in enumerate(ports)
    ]
    with running(commands, ports, directory) as pids:
        yield Nodes(endpoints=[f"127.0.0.1:{port}" for port in ports], pids=pids)


REDIS = System(name="Redis", version_command=["redis-server", "--version"], nodes=_nodes)
