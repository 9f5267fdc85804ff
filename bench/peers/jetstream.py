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
def _nodes(directory: Path, *, websocket: bool = False) -> Iterator[Nodes]:
    ports = free_ports(3 * NODES)
    clients, routes, sockets = ports[:NODES], ports[NODES:-NODES], ports[-NODES:]
    for i in range(NODES):
        listener = f'websocket {{ listen: "127.0.0.1:{sockets[i]}", no_tls: true }}\n' if websocket else ""
        (directory / f"n{i}.conf").write_text(f"jetstream {{ sync_interval: always }}\n{listener}")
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
    served = sockets if websocket else clients
    with running(commands, served, directory) as pids:
        yield Nodes(endpoints=[f"127.0.0.1:{port}" for port in served], pids=pids)


_VERSION = ["nats-server", "--version"]
JETSTREAM = System(name="JetStream", version_command=_VERSION, nodes=_nodes)
OVER_WEBSOCKET = System(name="JetStream", version_command=_VERSION, nodes=partial(_nodes, websocket=True))
