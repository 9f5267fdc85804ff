"""Hosts in network namespaces, each with a veth link to a router in another one.

No link, route or rule is made in the machine's own namespace, so no packet can leave. The router drops
packets silently, as a failed switch does: the hosts see only timeouts.
"""

from __future__ import annotations

import ctypes
import os
import signal
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

NODES = ("node1", "node2", "node3")
HOSTS = (*NODES, "cell1", "gateway", "callers", "monitor")
ADDRESSES = {host: f"192.0.2.{number}" for number, host in enumerate(HOSTS, 1)}
_SUBNET, _ROUTER = "192.0.2.0/24", "192.0.2.254"  # reserved for documentation
_CLONE_NEWNET = 0x40000000


class NotPermittedError(Exception):
    """This machine or user cannot create network namespaces."""


class Network(ExitStack):
    """On exit, it kills its processes and deletes its namespaces."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self.directory = directory
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    def create(self) -> None:
        """Raises NotPermittedError."""
        for host in ("router", *HOSTS):
            try:
                subprocess.run(
                    ["ip", "netns", "add", _name(host)], check=True, capture_output=True, text=True
                )
            except (FileNotFoundError, subprocess.CalledProcessError) as error:
                raise NotPermittedError(str(getattr(error, "stderr", error)).strip()) from error
            self.callback(subprocess.run, ["ip", "netns", "delete", _name(host)], check=True)
        subprocess.run(_on("router", "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward"), check=True)
        for host, address in ADDRESSES.items():
            _ip(
                "router",
                f"link add name {host} up type veth peer name eth0 netns {_name(host)}",
                f"address add {_ROUTER} peer {address} dev {host}",
            )
            _ip(
                host,
                "link set lo up",
                "link set eth0 up",
                f"address add {address} peer {_ROUTER} dev eth0",
                f"route add {_SUBNET} via {_ROUTER}",
            )

    def join(self, host: str) -> None:
        """Moves this thread to a host, with the threads and processes that it starts later."""
        assert len(list(Path("/proc/self/task").iterdir())) == 1, "another thread would stay outside"
        with Path("/var/run/netns", _name(host)).open() as namespace:
            if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), _CLONE_NEWNET):
                raise OSError(ctypes.get_errno(), f"cannot join {namespace.name}")

    def start(self, host: str, name: str, *command: str | Path) -> subprocess.Popen[bytes]:
        """Runs a server, whose output goes to NAME.log."""
        with (self.directory / f"{name}.log").open("wb") as log:
            process = subprocess.Popen(
                _on(host, *command), stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0
            )
        self._processes[name] = process
        self.callback(_kill, process)
        return process

    def crashes(self) -> Iterator[str]:
        """Describes the servers' exits and internal errors, which failover would hide."""
        for name, process in self._processes.items():
            if process.poll() is not None:
                yield f"{name} exited with code {process.returncode}"
            lines = (self.directory / f"{name}.log").read_text(errors="replace").splitlines()
            if errors := [each for each in lines if "failed unexpectedly" in each or "Traceback" in each]:
                yield f"{name} logged: {errors[0]}"

    @contextmanager
    def partition(self, host: str, others: Iterable[str]) -> Iterator[None]:
        """Drops the packets between a host and the others, in both directions."""
        pairs = [pair for other in others if other != host for pair in ((host, other), (other, host))]
        rules = [f"from {ADDRESSES[source]} to {ADDRESSES[target]} blackhole" for source, target in pairs]
        _ip("router", *(f"rule add {rule}" for rule in rules))
        try:
            yield
        finally:
            _ip("router", *(f"rule delete {rule}" for rule in rules))


def _name(host: str) -> str:
    return f"kvraft-{os.getpid()}-{host}"


def _on(host: str, *command: str | Path) -> list[str | Path]:
    return ["ip", "netns", "exec", _name(host), *command]


def _ip(host: str, *commands: str) -> None:
    script = "".join(f"{each}\n" for each in commands)
    subprocess.run(["ip", "-netns", _name(host), "-batch", "-"], input=script, text=True, check=True)


def _kill(process: subprocess.Popen[bytes]) -> None:
    if process.returncode is None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
