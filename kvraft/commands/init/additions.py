"""`kvraft init --add`: a further cell, node, gateway or push worker.

The directory is the only record of a deployment. A new process gets the settings of an existing one, so that
an operator's edits carry over. Of the existing files, only the endpoints of kvctl and the services change.
"""

from __future__ import annotations

import asyncio
import re
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any

from kvraft.api import text_files
from kvraft.api.addresses import parse_address
from kvraft.api.invitation import Invitation
from kvraft.api.shards import CELL_ID_MAX
from kvraft.client import Client, Grant, KvraftError
from kvraft.commands.init import env_files, files, variables
from kvraft.commands.init.deployment import (
    BACKUP_KEY,
    ETC,
    HOOK_SECRET,
    POLICY,
    Address,
    Gateway,
    Node,
    Ports,
    PushWorker,
    endpoints_of,
)
from kvraft.config import reader
from kvraft.config.settings import KEYS
from kvraft.config.values import ADDRESS
from kvraft.tls.authority import Authorities, edit_file, hosts_of, node_directory
from kvraft.tls.files import TlsFiles

_TIMEOUT_S = 30.0
_NODE_ADDRESSES = "node-addresses"
"""The file that distinguishes a former node from a load balancer, after its subdirectory is deleted."""
PUSH_PRINCIPAL = "push-worker"
"""Also the name of its role."""
_CHECKED = {
    **{key: KEYS[key] for key in ("node_id", "cell", "join", "initial_members", "ops_address")},
    **dict.fromkeys(("listen", "metrics_address"), ADDRESS),
}
"""The kinds of the settings that identify a process. Its machine checks the others, which may name files."""


class Existing:
    """The directory of a deployment. After a ValueError or OSError from any method, it is unchanged."""

    def __init__(self, directory: Path, metrics_port: int | None, planned: Sequence[Address] = ()) -> None:
        """`metrics_port` is the first one for new processes; None: as for the existing nodes. For
        `planned`, see `Ports`."""
        self.directory = directory
        found = _find(directory, r"(cell\d+/)?node\d+/kvraft\.toml")
        self.nodes = sorted(map(_read_node, found), key=lambda each: (each.cell, each.id))
        if not self.nodes:
            raise ValueError(
                f"{directory} is not a deployment from `kvraft init`: it has no nodeN/kvraft.toml"
            )
        self.gateways = [_read_gateway(each) for each in _find(directory, r"gateway\d*/gateway\.toml")]
        self._authorities = Authorities(directory)
        self._uses_systemd = self.nodes[0].uses_systemd
        self.push_workers = [
            _read_push_worker(each, uses_systemd=self._uses_systemd)
            for each in _find(directory, r"push\d*/push\.toml")
        ]
        self.env_files = [
            file for role in ("admin", "service") if (file := directory / role / "env").exists()
        ]
        reserved = [each.metrics_port for each in self.push_workers]
        self._ports = Ports(
            uses_systemd=self._uses_systemd,
            nodes=self.nodes,
            gateways=self.gateways,
            reserved=reserved,
            planned=planned,
        )
        lowest = min(filter(None, (each.metrics_port for each in self.nodes)), default=0)
        self._metrics_port = lowest if metrics_port is None else metrics_port

    def add_cell(self, hosts: Sequence[Address], cell: int | None) -> list[Node]:
        """Writes the founders of a cell. By default its ID follows all others, such as that of cell1.old."""
        names = (re.match(r"cell(\d+)\b", each.name) for each in self.directory.iterdir() if each.is_dir())
        used = {0, *(int(each[1]) for each in names if each), *(each.cell for each in self.nodes)}
        cell = max(used) + 1 if cell is None else cell
        if cell in used or not 0 < cell <= CELL_ID_MAX:
            raise ValueError(f"cell {cell} already exists or is out of range; choose another with --cell")
        nodes = [
            self._node(number, each, cell) for number, each in enumerate(self._ports.for_nodes(hosts), 1)
        ]
        settings, copies = _inherited(self.nodes[0])
        with _creating(nodes[0].directory.parent):
            for node in nodes:
                files.write_node(self._authorities, node, settings, copies, founders=nodes)
        return nodes

    def add_node(self, host: Address, cell: int) -> Node:
        """Adds a member to the running cell, which assigns its ID, and writes its directory."""
        if not (members := self._of_cell(cell)):
            raise ValueError(f"{self.directory} has no node of cell {cell}")
        (address,) = self._ports.for_nodes([host])
        self.nodes.append(asyncio.run(self._invite(self._node(0, address, cell), members)))
        return self.nodes[-1]

    def endpoint_updates(self) -> dict[Path, str]:
        """Returns the new text of each file that must change for the env files to list cell 0's nodes."""
        wanted, known = [str(each.address) for each in self._of_cell(0)], self.known_addresses()
        return {
            file: text
            for env in self.env_files
            for file, text in env_files.updates(env, wanted, known).items()
        }

    def outdated_env_files(self) -> list[str]:
        """Returns a problem for each env file in which a line of the operator names a former node."""
        former = self.known_addresses() - {str(each.address) for each in self.nodes}
        updates, problems = self.endpoint_updates(), []
        for file in self.env_files:
            if numbers := env_files.lines_naming(updates.get(file) or text_files.read_settings(file), former):
                problems.append(f"line {numbers[0]} of {file} names a former node; edit it by hand")
        return problems

    def known_addresses(self) -> set[str]:
        """Returns the client addresses of all current and former nodes."""
        record = self.directory / _NODE_ADDRESSES
        founders = (each for node in self.nodes for each in settings_of(node).get("initial_members", ()))
        return {
            *(str(each.address) for each in self.nodes),
            *(each["client_address"] for each in founders),
            *(text_files.read_settings(record).split() if record.exists() else ()),
        }

    def remember_addresses(self) -> None:
        """Keeps the `known_addresses` known after their subdirectories are deleted."""
        record = self.directory / _NODE_ADDRESSES
        text = "".join(f"{each}\n" for each in sorted(self.known_addresses()))
        if not record.exists() or text_files.read_settings(record) != text:
            edit_file(record, text.encode())

    def add_gateway(self, host: Address) -> Gateway:
        """Writes a gateway."""
        if not self.gateways:
            raise ValueError(f"{self.directory} has no gateway/gateway.toml to copy")
        model = self.gateways[0]
        directories = (self.directory / f"gateway{number}" for number in count(2))
        gateway = Gateway(
            directory=next(each for each in directories if not each.exists()),
            address=self._ports.for_gateway(host),
            metrics_port=self._ports.for_metrics(self._metrics_port),
            uses_systemd=self._uses_systemd,
        )
        settings, copies = _inherited(model)
        copies |= _hook_secret(model, settings)
        settings["endpoints"], hosts = self._endpoints(), hosts_of(model.directory / "server.pem")
        with _creating(gateway.directory):
            files.write_gateway(self._authorities, gateway, settings, copies, hosts)
        return gateway

    def add_push_worker(self, host: Address, token_days: float) -> PushWorker:
        """Writes a push worker, with a new token from the running cluster."""
        if host.port:
            raise ValueError("a push worker serves only metrics; set their port with --metrics-port")
        directories = (self.directory / f"push{number if number > 1 else ''}" for number in count(1))
        worker = PushWorker(
            directory=next(each for each in directories if not each.exists()),
            address=host,
            metrics_port=self._ports.for_metrics(self._metrics_port),
            uses_systemd=self._uses_systemd,
        )
        model = self.push_workers[0].directory if self.push_workers else None
        contact = f"https://{(self.gateways[0] if self.gateways else worker).address}".rpartition(":")[0]
        with _creating(worker.directory):
            files.write_push_worker(self._authorities, worker, self._endpoints(), model, contact=contact)
            files.write_token(worker, asyncio.run(self._push_token(worker, token_days)))
        return worker

    async def _push_token(self, worker: PushWorker, days: float) -> str:
        """Keeps an existing role and principal, which an operator may have edited."""
        async with self._admin(self._of_cell(0)) as client:
            try:
                state = await client.auth.get()
                if all(each.name != PUSH_PRINCIPAL for each in state.roles):
                    await client.auth.update_role(PUSH_PRINCIPAL, [Grant.parse("write:push-feed")])
                if all(each.name != PUSH_PRINCIPAL for each in state.principals):
                    await client.auth.update_principal(PUSH_PRINCIPAL, [PUSH_PRINCIPAL])
                note = f"kvraft init: {worker.directory.name}"
                return (await client.auth.create_token(PUSH_PRINCIPAL, days=days, note=note)).token
            except KvraftError as error:
                admin = self.directory / "admin"
                raise ValueError(f"cannot create a token with the credentials in {admin}: {error}") from None

    def _endpoints(self) -> str:
        """Includes the nodes of a second cell, so that a process can start while cell 0 is down."""
        cells = sorted({each.cell for each in self.nodes})[:2]
        return endpoints_of([each for each in self.nodes if each.cell in cells])

    def _admin(self, members: Sequence[Node]) -> Client:
        admin = self.directory / "admin"
        tls = TlsFiles(
            ca_file=admin / "ca.pem", cert_file=admin / "client.pem", key_file=admin / "client-key.pem"
        )
        return Client(endpoints_of(members), tls=tls, token=admin / "token", timeout_s=_TIMEOUT_S)

    async def _invite(self, node: Node, members: Sequence[Node]) -> Node:
        admin = self.directory / "admin"
        settings, copies = _inherited(members[0])
        async with self._admin(members) as client:
            try:
                added = await client.cluster.add_member(str(node.address), str(node.address.peer))
            except KvraftError as error:
                raise ValueError(
                    f"cannot add the member with the credentials in {admin}: {error}. If `kvctl member list` "
                    "shows it, remove it before you retry"
                ) from None
            member_id = added.member.id
            node = replace(node, id=member_id, directory=node_directory(self.directory, member_id, node.cell))
            try:
                with _creating(node.directory):
                    files.write_node(self._authorities, node, settings, copies, invitation=added.invitation)
            except (ValueError, OSError) as error:
                try:
                    await client.cluster.remove_member(member_id)
                except KvraftError:
                    raise ValueError(f"{error}. Run `kvctl member remove {member_id}`") from None
                raise
        return node

    def _of_cell(self, cell: int) -> list[Node]:
        return [each for each in self.nodes if each.cell == cell]

    def _node(self, node_id: int, address: Address, cell: int) -> Node:
        return Node(
            directory=node_directory(self.directory, node_id, cell),
            address=address,
            metrics_port=self._ports.for_metrics(self._metrics_port, address),
            uses_systemd=self._uses_systemd,
            id=node_id,
            cell=cell,
        )


@contextmanager
def _creating(directory: Path) -> Iterator[None]:
    """Creates a directory that must not exist, and removes it on failure."""
    directory.mkdir(mode=0o700)
    try:
        yield
    except BaseException:
        shutil.rmtree(directory)
        raise


def _find(directory: Path, pattern: str) -> list[Path]:
    """Returns the configuration files, without those in an operator's copies such as node1.bak."""
    found = (*directory.glob("*/*.toml"), *directory.glob("cell*/*/*.toml"))
    return sorted(each for each in found if re.fullmatch(pattern, each.relative_to(directory).as_posix()))


def settings_of(process: Node | Gateway) -> dict[str, Any]:
    """Reads its configuration file. Raises ValueError, OSError."""
    return read_toml(process.directory / ("kvraft.toml" if isinstance(process, Node) else "gateway.toml"))


def _inherited(model: Node | Gateway) -> tuple[dict[str, Any], dict[str, bytes]]:
    """Returns its settings, and its backup key or policy if they name the one in its directory."""
    key, name = ("backup_key_file", BACKUP_KEY) if isinstance(model, Node) else ("policy_file", POLICY)
    settings, file = settings_of(model), model.directory / name
    is_own = settings.get(key) == str(ETC / name if model.uses_systemd else file) and file.exists()
    return settings, {name: text_files.read_key(file)} if is_own else {}


def _hook_secret(model: Gateway, settings: dict[str, Any]) -> dict[str, bytes]:
    """Returns the secret if it is in the gateway's directory. With systemd, the setting names its copy."""
    named = Path(str(settings.get("hook_secret_file", "")))
    file = model.directory / (named.name if model.uses_systemd else named)
    return (
        {HOOK_SECRET: text_files.read_key(file)} if file.is_file() and file.parent == model.directory else {}
    )


@contextmanager
def _reading(file: Path) -> Iterator[None]:
    try:
        yield
    except KeyError as error:
        raise ValueError(f"{file} lacks {error}") from None
    except (ValueError, TypeError) as error:
        raise ValueError(f"{file}: {error}") from None


def read_toml(file: Path) -> dict[str, Any]:
    """Returns the values of a configuration as they are written, by keys in lower case. Raises ValueError."""
    settings = {}
    for key, (value, place) in reader.entries(*reader.read_file(file)).items():
        if key in _CHECKED:
            reader.parse_value(_CHECKED[key], value, place)
        settings[key] = value
    if members := settings.get("initial_members"):
        settings["initial_members"] = [{key.lower(): each[key] for key in each} for each in members]
    return settings


def effective_settings(directory: Path) -> dict[str, Any]:
    """Returns the settings of a node's directory, with its variables applied. Raises ValueError, OSError."""
    settings = read_toml(directory / "kvraft.toml")
    for file in filter(Path.exists, (directory / "node.env", directory / "media.env")):
        overrides = variables.settings_in(variables.read(file))
        overrides.pop("initial_members", None)  # the restore of 0.9.0 also wrote the list to kvraft.toml
        for key in overrides.keys() & _CHECKED:
            reader.parse_value(_CHECKED[key], overrides[key], f"{file}: {reader.environment_variable(key)}")
        settings |= overrides
    return settings


def _read_node(file: Path) -> Node:
    settings = effective_settings(file.parent)
    with _reading(file):
        if "join" in settings:
            invitation = Invitation.decode(str(settings["join"]))
            node_id, address = invitation.node_id, invitation.client_address
        else:
            node_id = int(settings["node_id"])
            members = {each["id"]: each["client_address"] for each in settings["initial_members"]}
            if (address := members.get(node_id, "")) == "":
                raise ValueError(f"node {node_id} is not in initial_members")
        return Node(
            directory=file.parent,
            address=Address.parse(str(address)),
            metrics_port=_port(settings.get("ops_address")),
            uses_systemd=file.with_name("node.env").exists(),
            id=node_id,
            cell=int(settings.get("cell", 0)),
        )


def _read_gateway(file: Path) -> Gateway:
    settings = read_toml(file)
    with _reading(file):
        host, port = parse_address(settings["listen"])
        if host in ("::", "0.0.0.0"):  # noqa: S104 - only its certificate has its name
            host = next(iter(hosts_of(file.with_name("server.pem"))), host)
        return Gateway(
            directory=file.parent,
            address=Address(host, port),
            metrics_port=_port(settings.get("metrics_address")),
            uses_systemd=file.with_name("gateway.env").exists(),
        )


def _read_push_worker(file: Path, *, uses_systemd: bool) -> PushWorker:
    """Reads a worker. Its host is empty or a wildcard, unless it serves metrics at an IP address."""
    address = read_toml(file).get("metrics_address")
    host, port = ("", 0) if address is None else parse_address(address)
    return PushWorker(
        directory=file.parent,
        address=Address(host, 0),
        metrics_port=port,
        uses_systemd=uses_systemd,
    )


def _port(address: str | None) -> int:
    return 0 if address is None else parse_address(address)[1]
