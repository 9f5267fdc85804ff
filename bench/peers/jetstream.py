"""NATS JetStream, three nodes on loopback.

By default it acknowledges **before** fsync: a majority has written the message into files that the
operating system puts on the disk within two minutes (`sync_interval`), so that a power cut of all nodes
loses what was acknowledged since. With `sync_interval: always` each node calls fsync first, as all the
others here do.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from bench.peers.system import NODES, Nodes, System
from bench.processes import running
from kvraft.local.ports import free_ports


@contextlib.contextmanager
def _nodes(directory: Path, *, sync_interval: str) -> Iterator[Nodes]:
    ports = free_ports(2 * NODES)
    clients, routes = ports[:NODES], ports[NODES:]
    configuration = directory / "nats.conf"
    configuration.write_text(f"jetstream {{ sync_interval: {sync_interval} }}\n")
    commands = [
        [
            "nats-server",
            f"--config={configuration}",
            f"--name=n{i}",
            "--addr=127.0.0.1",
            f"--port={clients[i]}",
            "--jetstream",
            f"--store_dir={directory}/n{i}",
            "--cluster_name=bench",
            f"--cluster=nats://127.0.0.1:{routes[i]}",
            "--routes=" + ",".join(f"nats://127.0.0.1:{port}" for port in routes),
        ]
        for i in range(NODES)
    ]
    with running(commands, clients, directory) as pids:
        yield Nodes(endpoints=[f"127.0.0.1:{port}" for port in clients], pids=pids)


_VERSION = ["nats-server", "--version"]
FSYNCED = System(name="JetStream", version_command=_VERSION, nodes=partial(_nodes, sync_interval="always"))
BY_DEFAULT = System(name="JetStream", version_command=_VERSION, nodes=partial(_nodes, sync_interval="2m"))
