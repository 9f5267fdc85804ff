"""The addresses and paths of a new deployment."""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from kvraft.api.addresses import is_loopback, parse_address
from kvraft.config.values import SOCKET_PATH_BYTES_MAX

BACKUP_KEY = "backup.key"
CLIENT_PORT = 7001
HTTPS_PORT = 443
METRICS_OFFSET = 2600
"""From the client port to the default metrics port, so that deployments on one machine do not collide."""
PORT_MAX = 65_535
UNPRIVILEGED_PORT_MIN = 1024


@dataclass(frozen=True, slots=True)
class Address:
    """A host and a port."""

    host: str
    port: int

    @classmethod
    def parse(cls, text: str) -> Address:
        """Parses HOST or HOST:PORT. The port is 0 if it is omitted. Raises ValueError."""
        bracketed = f"[{text}]" if text.count(":") > 1 and "[" not in text else text
        has_port = ":" in bracketed.rpartition("]")[2]
        try:
            host, port = parse_address(bracketed if has_port else f"{bracketed}:1")
        except ValueError:
            host, port = "", 0
        if "" in host.split(".") or host.startswith("-"):
            raise ValueError(f"{text!r} is not a DNS name or IP address with an optional port")
        ip = _ip_of(host)
        if ip is not None and ip.is_unspecified:
            raise ValueError(f"{text} is a wildcard; give the address at which others reach the machine")
        return cls(host.lower() if ip is None else str(ip), port if has_port else 0)

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def peer(self) -> Address:
        """The peer address of the node with this client address."""
        return Address(self.host, self.port + 1)

    @property
    def is_loopback(self) -> bool:
        """Whether only its own machine can reach it."""
        return is_loopback(str(Address(self.host, 1)))

    @property
    def listen(self) -> str:
        """The address to bind. On its own machine, a DNS name often resolves to a loopback address."""
        return str(self) if self.is_loopback or _ip_of(self.host) else f"0.0.0.0:{self.port}"

    @property
    def listen_http(self) -> str:
        """Like `listen`, for HTTP servers. Unlike in gRPC, only this wildcard covers IPv4 and IPv6."""
        return self.listen if self.listen == str(self) else f"[::]:{self.port}"

    @property
    def names(self) -> list[str]:
        """The hosts of its certificate."""
        return ["localhost", "127.0.0.1"] if self.host in ("localhost", "127.0.0.1") else [self.host]


def _ip_of(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(host)
    except ValueError:
        return None


@dataclass(frozen=True, slots=True, kw_only=True)
class Deployment:
    """What `kvraft init` writes, except for the secrets."""

    directory: Path
    """Absolute."""
    cluster_name: str
    nodes: Sequence[Address]
    """The client addresses of the nodes 1 to N."""
    gateway: Address
    uses_systemd: bool
    """Whether the files are installed in /etc/kvraft. Otherwise they are used where they are."""
    origins: Sequence[str]
    media_store: str
    backup_directory: str
    metrics_ports: Sequence[int]
    """Of the nodes, then the gateway. 0: no metrics."""

    @property
    def endpoints(self) -> str:
        """The value of KVRAFT_ENDPOINTS."""
        return ",".join(map(str, self.nodes))

    def admin_socket(self, node_id: int) -> Path | None:
        """Returns a node's `local_socket`, or None if the path is too long for a Unix socket."""
        path = Path("/run/kvraft" if self.uses_systemd else self.directory / f"node{node_id}", "admin.sock")
        return path if len(bytes(path)) <= SOCKET_PATH_BYTES_MAX else None

    @property
    def uses_https(self) -> bool:
        """Browsers trust plain HTTP on loopback, but not a private CA."""
        return self.uses_systemd or not self.gateway.is_loopback

    @property
    def gateway_url(self) -> str:
        """The base URL for browsers and devices."""
        if not self.uses_https:
            return f"http://{self.gateway}"
        return f"https://{self.gateway}".removesuffix(f":{HTTPS_PORT}")


def is_one_machine(nodes: Sequence[Address]) -> bool:
    """Returns whether the hosts are all loopback addresses, or repeat one host."""
    return all(each.is_loopback for each in nodes) or len(nodes) > len({each.host for each in nodes}) == 1


def assign_ports(
    hosts: Sequence[Address], gateway: Address, *, uses_systemd: bool
) -> tuple[list[Address], Address]:
    """Returns the addresses of the nodes and the gateway. An omitted port follows the ports that are already
    assigned on that host. Raises ValueError."""
    taken: list[Address] = []

    def machine(address: Address) -> str:
        return address.names[0]

    def take(address: Address, count: int) -> Address:
        used = [each.port for each in taken if machine(each) == machine(address)]
        first = address.port or max(used, default=CLIENT_PORT - 1) + 1
        for port in range(first, first + count):
            if port in used or port > PORT_MAX:
                problem = "is used twice" if port in used else "is out of range"
                raise ValueError(
                    f"port {port} of {address.host} {problem}; a node takes PORT for clients and PORT+1 for "
                    "peers"
                )
            taken.append(Address(address.host, port))
        return Address(address.host, first)

    if len({each.is_loopback for each in hosts}) > 1:
        raise ValueError("other machines cannot reach a loopback address; use one for all nodes or for none")
    if uses_systemd and len({machine(each) for each in hosts}) < len(hosts):
        raise ValueError("the systemd unit runs one node per machine; use distinct hosts, or --no-systemd")
    nodes = [take(each, 2) for each in hosts]
    if uses_systemd and (lowest := min(each.port for each in nodes)) < UNPRIVILEGED_PORT_MIN:
        raise ValueError(f"the systemd unit cannot bind port {lowest}; use {UNPRIVILEGED_PORT_MIN} or higher")
    # The gateway's host may be another name of a node's machine.
    default = HTTPS_PORT if uses_systemd else max(each.port for each in taken) + 1
    return nodes, take(Address(gateway.host, gateway.port or default), 1)


def assign_metrics_ports(nodes: Sequence[Address], gateway: Address, first: int | None) -> list[int]:
    """Returns the metrics ports of the nodes, then of the gateway: on each machine, the unused ports from
    `first`, or none if that is 0. Raises ValueError."""
    if first is None:
        first = nodes[0].port + METRICS_OFFSET
        first -= 2 * METRICS_OFFSET if first + len(nodes) > PORT_MAX else 0
    if not first:
        return [0] * (len(nodes) + 1)
    taken = [gateway, *nodes, *(each.peer for each in nodes)]
    ports = []
    for address in (*nodes, None):  # the gateway's host may be another name of any node's machine
        used = {each.port for each in taken if address is None or each.names == address.names}
        port = next((each for each in range(first, PORT_MAX + 1) if each not in used), None)
        if port is None:
            raise ValueError(f"--metrics-port {first} leaves too few ports")
        ports.append(port)
        taken.append(Address((address or gateway).host, port))
    return ports
