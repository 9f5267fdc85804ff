"""Redis on loopback: a primary and two replicas, which fsync every write."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from bench.peers.system import NODES, Nodes, System
from bench.processes import running
from kvraft.local.ports import free_ports


@contextlib.contextmanager
def _nodes(directory: Path) -> Iterator[Nodes]:
    ports = free_ports(NODES)
    commands = []
    for port in ports:
        (directory / str(port)).mkdir()
        settings = f"--bind 127.0.0.1 --port {port} --appendonly yes --appendfsync always"
        source = "--repl-diskless-sync-delay 0" if port == ports[0] else f"--replicaof 127.0.0.1 {ports[0]}"
        commands.append(
            ["redis-server", *f"{settings} {source}".split(), "--dir", str(directory / str(port))]
        )
    with running(commands, ports, directory) as pids:
        yield Nodes(endpoints=[f"127.0.0.1:{port}" for port in ports], pids=pids)


REDIS = System(name="Redis", version_command=["redis-server", "--version"], nodes=_nodes)
