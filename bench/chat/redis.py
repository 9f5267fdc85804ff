"""Redis, a primary and two replicas on loopback, each of which calls fsync for every write."""

from __future__ import annotations

import contextlib
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from bench.peers.system import NODES, Nodes
from bench.processes import START_S, running
from kvraft.local.ports import free_ports


@contextlib.contextmanager
def replicated(directory: Path) -> Iterator[Nodes]:
    """Runs them. The primary is the first."""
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
            "--repl-diskless-sync-delay 0",
            *([f"--replicaof 127.0.0.1 {primary}"] if port in replicas else []),
        ]
        for i, port in enumerate(ports)
    ]
    with running(commands, ports, directory) as pids:
        for port in replicas:
            _await_replication(port)
        yield Nodes(endpoints=[f"127.0.0.1:{port}" for port in ports], pids=pids)


def _await_replication(port: int) -> None:
    """Waits until a replica has finished its initial synchronization."""
    deadline = time.monotonic() + START_S
    command = ["redis-cli", "-h", "127.0.0.1", "-p", str(port), "info", "replication"]
    while b"master_link_status:up" not in subprocess.run(command, capture_output=True, check=False).stdout:
        if time.monotonic() > deadline:
            raise RuntimeError(f"the Redis replica on port {port} did not synchronize")
        time.sleep(0.05)
