"""NATS JetStream, three nodes on loopback.

By default it acknowledges **before** fsync: a majority has written the message into files that the
operating system puts on the disk within two minutes (`sync_interval`), so that a power cut of all nodes
loses what was acknowledged since. With `sync_interval: always` each node calls fsync first, as all the
others here do.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from bench.peers.system import NODES, Nodes, System
from bench.processes import running
from kvraft.local.ports import free_ports


@contextlib.contextmanager
def _nodes(directory: Path) -> Iterator[Nodes]:
    ports = free_ports(2 * NODES)
    clients, routes = ports[:NODES], ports[NODES:]
    for i in range(NODES):
        (directory / f"n{i}.conf").write_text("jetstream { sync_interval: always }\n")
    commands = [
        [
            "nats-server",
            f"--config={directory}/n{i}.conf",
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


JETSTREAM = System(name="JetStream", version_command=["nats-server", "--version"], nodes=_nodes)
