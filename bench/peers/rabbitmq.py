"""RabbitMQ, three nodes on loopback.

So as not to sell it short on cores that all share, it has as many schedulers as are a node's share of them,
and no busy waiting (https://www.rabbitmq.com/docs/runtime#scheduling, #busy-waiting), which gives it up to
half as much again.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from bench.peers.system import NODES, Nodes, System
from bench.processes import running
from kvraft.local.ports import free_ports


@dataclass(frozen=True, slots=True)
class _Erlang:
    """What nodes and tools share to find and to trust each other."""

    directory: Path
    names_port: int
    """Of the Erlang port mapper, which knows where each node listens for the others."""
    cookie: str

    def environment(self) -> dict[str, str]:
        return {
            "HOME": str(self.directory),
            "ERL_EPMD_PORT": str(self.names_port),
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "RABBITMQ_CONF_ENV_FILE": "/dev/null",  # nothing of a server that this machine may run
        }

    def node_command(self, number: int, client_port: int, peer_port: int) -> list[str]:
        base = self.directory / f"n{number}"
        base.mkdir()
        configuration = base / "rabbitmq.conf"
        configuration.write_text(
            f"listeners.tcp.1 = 127.0.0.1:{client_port}\n"
            "cluster_formation.peer_discovery_backend = classic_config\n"
            + "".join(
                f"cluster_formation.classic_config.nodes.{i + 1} = n{i}@localhost\n" for i in range(NODES)
            )
        )
        schedulers = max(1, (os.cpu_count() or 1) // NODES)
        arguments = [
            f"-setcookie {self.cookie}",
            "-kernel inet_dist_use_interface {127,0,0,1}",
            f"+S {schedulers}:{schedulers} +sbwt none +sbwtdcpu none +sbwtdio none",
            "+B i",  # Ctrl-C is for the benchmark, which then stops the node
        ]
        environment = self.environment() | {
            "RUNNING_UNDER_SYSTEMD": "true",  # the script becomes the node, instead of its parent
            "RABBITMQ_NODENAME": f"n{number}@localhost",
            "RABBITMQ_DIST_PORT": str(peer_port),
            "RABBITMQ_CONFIG_FILE": str(configuration),
            "RABBITMQ_ADVANCED_CONFIG_FILE": str(base / "advanced.config"),
            "RABBITMQ_ENABLED_PLUGINS_FILE": str(base / "enabled_plugins"),
            "RABBITMQ_MNESIA_BASE": str(base),
            "RABBITMQ_LOG_BASE": str(base),
            "RABBITMQ_LOGS": "-",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": " ".join(arguments),
        }
        return ["env", *(f"{name}={value}" for name, value in environment.items()), "rabbitmq-server"]

    def control(self, *command: str) -> None:
        """Asks the first node by `rabbitmqctl`; raises CalledProcessError."""
        options = ["--node=n0@localhost", f"--erlang-cookie={self.cookie}", "--timeout=30", "--quiet"]
        subprocess.run(["rabbitmqctl", *options, *command], env=os.environ | self.environment(), check=True)


@contextlib.contextmanager
def _nodes(directory: Path) -> Iterator[Nodes]:
    *ports, names_port = free_ports(2 * NODES + 1)
    clients, peers = ports[:NODES], ports[NODES:]
    erlang = _Erlang(directory, names_port, secrets.token_hex(16))
    (directory / "names").mkdir()
    names = ["epmd", "-port", str(names_port), "-address", "127.0.0.1"]
    commands = [erlang.node_command(i, clients[i], peers[i]) for i in range(NODES)]
    with (
        # A node that finds no port mapper starts one, which outlives it.
        running([names], [names_port], directory / "names"),
        running(commands, clients, directory) as pids,
    ):
        erlang.control("await_online_nodes", str(NODES))
        yield Nodes(endpoints=[f"127.0.0.1:{port}" for port in clients], pids=pids)


RABBITMQ = System(name="RabbitMQ", version_command=["rabbitmqctl", "version"], nodes=_nodes)
