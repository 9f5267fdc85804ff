"""The addresses and paths of nodes and gateways."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from kvraft.api import text_files
from kvraft.api.addresses import is_loopback, parse_address
from kvraft.config.values import SOCKET_PATH_BYTES_MAX

BACKUP_KEY = "backup.key"
HOOK_SECRET = "hook.secret"  # noqa: S105 - a file name
HOST = "host"
"""The file with the SSH destination of a process. A node needs none, because it has an address."""
INITIAL_AUTH = "initial-auth.json"
NEW = "new"
"""The file that lets a node start without data and without a leader. Its first start removes it."""
POLICY = "policy.toml"
STORAGE_KEYS = ("backup_directory", "backup_archive_store", "media_store")
"""The settings that name a node's stores."""
WHEELS = "wheels"
"""The subdirectory with the software that `kvraft apply` installs."""
ETC = Path("/etc/kvraft")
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
class Process:
    """A node, a gateway or a push worker."""

    directory: Path
    """Absolute."""
    address: Address
    """For clients."""
    metrics_port: int
    """0: no metrics."""
    uses_systemd: bool
    """Whether the files are installed in /etc/kvraft. Otherwise they are used where they are."""

    @property
    def metrics(self) -> Address:
        """The address to scrape."""
        return Address(self.address.host, self.metrics_port)


@dataclass(frozen=True, slots=True, kw_only=True)
class Node(Process):
    """A member of a cell."""

    id: int
    cell: int = 0

    @property
    def admin_socket(self) -> Path | None:
        """Its `local_socket`, or None for the default if the path is too long for that setting."""
        path = Path("/run/kvraft" if self.uses_systemd else self.directory, "admin.sock")
        return path if len(bytes(path)) <= SOCKET_PATH_BYTES_MAX else None


@dataclass(frozen=True, slots=True, kw_only=True)
class Gateway(Process):
    """A gateway."""

    @property
    def metrics(self) -> Address:
        """On loopback, because its host is public."""
        return Address("127.0.0.1", self.metrics_port)

    @property
    def uses_https(self) -> bool:
        """Browsers trust plain HTTP on loopback, but not a private CA."""
        return self.uses_systemd or not self.address.is_loopback

    @property
    def url(self) -> str:
        """The base URL for browsers and devices."""
        if not self.uses_https:
            return f"http://{self.address}"
        return f"https://{self.address}".removesuffix(f":{HTTPS_PORT}")


@dataclass(frozen=True, slots=True, kw_only=True)
class PushWorker(Process):
    """A process of `kvraft push`. It has no clients, so its address has no port."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Deployment:
    """A new deployment, except for the secrets."""

    directory: Path
    """Absolute."""
    cluster_name: str
    nodes: Sequence[Node]
    gateway: Gateway
    uses_systemd: bool
    origins: Sequence[str]
    media_store: str
    backup_directory: str

    @property
    def backup_marker(self) -> Path:
        """The file without which a node writes no backups."""
        return Path(self.backup_directory, f".{self.cluster_name}.location")


def endpoints_of(nodes: Sequence[Node]) -> str:
    """Returns the value of KVRAFT_ENDPOINTS."""
    return ",".join(str(each.address) for each in nodes)


def destination_of(directory: Path, host: str, ssh_user: str | None) -> str:
    """Returns the SSH destination of a process: that in its `HOST` file, or else `host`. Raises ValueError,
    OSError."""
    file = directory / HOST
    if file.exists():
        host = text_files.read_settings(file).strip()
    if not re.fullmatch(r"\w[^\s*]*", host) or host == "0.0.0.0":  # noqa: S104
        raise ValueError(f"the machine of {directory.name} is unknown: write its [USER@]HOST to {file}")
    return host if ssh_user is None or "@" in host else f"{ssh_user}@{host}"


def is_one_machine(nodes: Sequence[Address]) -> bool:
    """Returns whether the hosts are all loopback addresses, or repeat one host."""
    return all(each.is_loopback for each in nodes) or len(nodes) > len({each.host for each in nodes}) == 1


class Ports:
    """Assigns ports to new processes. An omitted port follows those that are already assigned on that host.
    A gateway's host may be another name of any node's machine. All methods raise ValueError."""

    def __init__(
        self,
        *,
        uses_systemd: bool,
        nodes: Sequence[Node] = (),
        gateways: Sequence[Gateway] = (),
        reserved: Sequence[int] = (),
        planned: Sequence[Address] = (),
    ) -> None:
        """`nodes` and `gateways` exist already. `reserved` are further metrics ports. No omitted port takes
        those of the `planned` nodes, which are assigned later."""
        self._planned = [address for each in planned if each.port for address in (each, each.peer)]
        self._uses_systemd = uses_systemd
        self._nodes = [each.address for each in nodes]
        self._gateways = [each.address for each in gateways]
        self._node_metrics = [each.metrics for each in nodes]
        self._gateway_metrics = [each.metrics for each in gateways]
        self._gateway_metrics += [Address("127.0.0.1", each) for each in reserved]

    def for_nodes(self, hosts: Sequence[Address]) -> list[Address]:
        """Returns the client addresses of nodes."""
        everyone = [*self._nodes, *hosts]
        if len({each.is_loopback for each in everyone}) > 1:
            raise ValueError(
                "other machines cannot reach a loopback address; use one for all nodes or for none"
            )
        if self._uses_systemd and len({each.names[0] for each in everyone}) < len(everyone):
            hint = "delete the directory of a removed member" if self._nodes else "--no-systemd"
            raise ValueError(f"the systemd unit runs one node per machine; use distinct hosts, or {hint}")
        for host in hosts:
            used = _ports(self._served, host)
            used |= _ports(self._gateways) if used and not self._uses_systemd else set()
            default = max(used, default=CLIENT_PORT - 1) + 1
            if self._uses_systemd and default < UNPRIVILEGED_PORT_MIN:  # after a gateway's 443
                default = CLIENT_PORT
            self._nodes.append(self._take(host, 2, default, _ports(self._planned, host)))
            self._check_unprivileged(self._nodes[-1].port)
        return self._nodes[-len(hosts) :]

    def for_gateway(self, host: Address) -> Address:
        """Returns the address of a gateway."""
        default = HTTPS_PORT if self._uses_systemd else max(_ports(self._served)) + 1
        self._gateways.append(self._take(host, 1, default, _ports(self._planned)))
        return self._gateways[-1]

    def for_metrics(self, first: int | None, node: Address | None = None) -> int:
        """Returns the first unused port from `first`, or 0 if that is 0, for a node or else a gateway."""
        if first is None:
            first = self._nodes[0].port + METRICS_OFFSET
            first -= 2 * METRICS_OFFSET if first + len(self._nodes) > PORT_MAX else 0
        if not first:
            return 0
        self._check_unprivileged(first)
        used = _ports([*self._served, *self._node_metrics, *self._planned], node)
        used |= _ports([*self._gateways, *self._gateway_metrics])
        port = next((each for each in range(first, PORT_MAX + 1) if each not in used), None)
        if port is None:
            raise ValueError(f"--metrics-port {first} leaves too few ports")
        if node is None:
            self._gateway_metrics.append(Address("127.0.0.1", port))
        else:
            self._node_metrics.append(Address(node.host, port))
        return port

    @property
    def _served(self) -> list[Address]:
        return [*self._nodes, *(each.peer for each in self._nodes), *self._gateways]

    def _take(self, host: Address, count: int, default: int, planned: set[int]) -> Address:
        used = _ports([*self._served, *self._node_metrics, *self._gateway_metrics], host)
        first, taken = host.port or default, used | planned
        while not host.port and not self._uses_systemd and not taken.isdisjoint(range(first, first + count)):
            first += 1
        for port in range(first, first + count):
            if port in used or port > PORT_MAX:
                problem = "is used twice" if port in used else "is out of range"
                raise ValueError(
                    f"port {port} of {host.host} {problem}; a node takes PORT for clients and PORT+1 for "
                    "peers"
                )
        return Address(host.host, first)

    def _check_unprivileged(self, port: int) -> None:
        if self._uses_systemd and port < UNPRIVILEGED_PORT_MIN:
            raise ValueError(
                f"the systemd unit cannot bind port {port}; use {UNPRIVILEGED_PORT_MIN} or higher"
            )


def _ports(addresses: Sequence[Address], machine: Address | None = None) -> set[int]:
    """Returns the ports on one machine, or on all."""
    return {each.port for each in addresses if machine is None or each.names == machine.names}
