"""Reads a deployment's directory: each process, its machine, and the files that belong there."""

from __future__ import annotations

import hashlib
import re
import shlex
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from kvraft.api import text_files
from kvraft.commands.apply import endpoints, units
from kvraft.commands.apply.agent.checks import GATEWAY_TLS
from kvraft.commands.apply.agent.files import ETC
from kvraft.commands.apply.agent.service import UNITS
from kvraft.commands.apply.wheels import Wheels
from kvraft.commands.init import variables
from kvraft.commands.init.additions import Existing, read_toml
from kvraft.commands.init.deployment import (
    BACKUP_KEY,
    HOOK_SECRET,
    HOST,
    INITIAL_AUTH,
    NEW,
    POLICY,
    STORAGE_KEYS,
    Node,
    destination_of,
)
from kvraft.tls import validation

DATA_DIRECTORY = "/var/lib/kvraft"
"""The usual one, which the unit creates and makes writable."""
_STORAGE_DROP_IN = f"{UNITS}/kvraft.service.d/10-storage.conf"
_PUSH = f"{ETC}/push"
_NOT_FOR_PUSH = {"install.sh", "renew.sh", "kvraft-push.service", HOST}
"""Earlier releases wrote the scripts."""
_RELOADED_BY_PUSH = {"ca.pem", "client.pem", "client-key.pem", "token"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Kind:
    """What nodes, gateways and push workers differ in."""

    unit: str
    owner: str
    """Of its files."""
    config: str
    """The name of its configuration file."""
    environment: str | None = None
    """The name of its environment file, if it has one."""


NODE = Kind(unit="kvraft.service", owner="kvraft", config="kvraft.toml", environment="node.env")
GATEWAY = Kind(unit="kvraft-gateway.service", owner="root", config="gateway.toml", environment="gateway.env")
PUSH = Kind(unit="kvraft-push.service", owner="kvraft-push", config="push.toml")


@dataclass(frozen=True, slots=True, kw_only=True)
class File:
    """A file that belongs on a machine."""

    source: Path | None
    """None if it is generated for the machine."""
    stored: bytes | None
    """The contents of `source`."""
    wanted: bytes
    """The same, except for an outdated unit or list of endpoints, and the encoding of variables."""
    owner: str
    mode: int
    needs_restart: bool
    """False if the process reloads it."""


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Target:
    """A process, as the directory describes it."""

    name: str
    """Its subdirectory, such as cell1/node2."""
    kind: Kind
    directory: Path
    destination: str
    """For ssh."""
    identity: str
    """Distinguishes it from the processes of all deployments."""
    files: dict[str, File]
    """By their path on the machine."""
    config: dict[str, Any]
    """The contents of its configuration file."""
    config_text: str
    """That file as it will be installed, whatever its encoding."""
    variables: dict[str, str]
    """Those of its process. `Plan` adds the ones that only the machine has."""
    node: Node | None
    has_edited_unit: bool

    def __str__(self) -> str:
        return f"{self.name} ({self.destination})"

    def with_storage_in(self, directories: Collection[str]) -> Target:
        """Returns one whose node can write there, with a drop-in if its unit would prevent that."""
        outside = [each for each in directories if not Path(each).is_relative_to(DATA_DIRECTORY)]
        if (text := units.storage_drop_in(self.unit_text, outside)) is None:
            return self
        file = File(
            source=None, stored=None, wanted=text.encode(), owner="root", mode=0o644, needs_restart=True
        )
        return replace(self, files=self.files | {_STORAGE_DROP_IN: file})

    def check_node(self) -> None:
        """Raises ValueError if a node's settings leave its health or its data out of reach."""
        if not self.settings.get("local_socket"):
            raise ValueError('set local_socket = "/run/kvraft/admin.sock", at which its health is checked')
        if not self.data_directory.startswith("/"):
            raise ValueError("data_dir must be an absolute path")

    @property
    def settings(self) -> dict[str, Any]:
        """Its configuration, with its variables and a gateway's flags applied."""
        flags = self.variables.get("FLAGS", "") if self.kind is GATEWAY else ""
        return self.config | variables.settings_in(self.variables) | variables.settings_in_flags(flags)

    def with_places(self, problem: str) -> str:
        """Adds the file and line to each variable that a check's error names."""
        places: dict[str, str] = {}
        for source in (each.source for each in self.files.values()):
            if source is not None and _is_environment(self.kind, source):
                places |= variables.places(source)
        return re.sub(
            r"environment variable (\w+)",
            lambda found: f"{places[found[1]]}: {found[1]}" if found[1] in places else found[0],
            problem,
        )

    @property
    def config_path(self) -> str:
        """That of its configuration file on the machine."""
        return f"{_PUSH if self.kind is PUSH else ETC}/{self.kind.config}"

    @property
    def unit_text(self) -> str:
        """The unit as it will be installed."""
        return self.files[f"{UNITS}/{self.kind.unit}"].wanted.decode(errors="replace")

    @property
    def extras(self) -> list[str]:
        """The optional dependencies that it needs."""
        of_kind = {NODE: [], GATEWAY: ["gateway"], PUSH: ["push"]}[self.kind]
        return [*of_kind, *(["tracing"] if self.settings.get("tracing_endpoint") else [])]

    @property
    def check_arguments(self) -> list[str]:
        """Those with which `kvraft` validates its configuration."""
        if self.kind is NODE:
            return ["config", "check", "--config", self.config_path]
        if self.kind is PUSH:
            return ["push", "check", "--config", self.config_path]
        return ["gateway", *shlex.split(self.variables.get("FLAGS", "")), "--check"]

    @property
    def data_directory(self) -> str:
        """Of a node."""
        return str(self.settings.get("data_dir", DATA_DIRECTORY))

    @property
    def new_marker(self) -> Path:
        """A file that exists until a node has data, so that their loss is not taken for a first start."""
        return self.directory / NEW

    @property
    def machine_file(self) -> Path:
        """Has the ID of a gateway's machine, because its public name may come to lead elsewhere."""
        return self.directory / "machine-id"


class Reader:
    """Reads the targets of a deployment. All methods raise ValueError and OSError."""

    def __init__(self, existing: Existing, ssh_user: str | None, wheels: Sequence[Wheels]) -> None:
        """The units come from the first of the `wheels`. Those of the others also count as unedited."""
        self._existing, self._ssh_user, self._wheels = existing, ssh_user, wheels
        self._known_addresses = existing.known_addresses()
        authority, *_ = validation.certificates_in(text_files.read_pem(existing.directory / "client-ca.pem"))
        key = authority.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        self._deployment = hashlib.sha256(key).hexdigest()[:16]  # a renewal keeps the key

    def targets(self) -> list[Target]:
        """Returns the nodes, and then the other processes."""
        existing = self._existing
        if not existing.nodes[0].uses_systemd:
            raise ValueError(
                f"the processes of {existing.directory} run from that directory, without systemd; "
                "restart them yourself, for example with `kvctl rolling-restart`"
            )
        return [
            *self.nodes(existing.nodes),
            *(self._target(GATEWAY, each.directory, each.address.host) for each in existing.gateways),
            *(self._target(PUSH, each.directory, each.address.host) for each in existing.push_workers),
        ]

    def nodes(self, nodes: Sequence[Node]) -> list[Target]:
        """Returns only these nodes."""
        return [self._target(NODE, each.directory, each.address.host, each) for each in nodes]

    def _target(self, kind: Kind, directory: Path, host: str, node: Node | None = None) -> Target:
        name = directory.relative_to(self._existing.directory).as_posix()
        config, sources = read_toml(directory / kind.config), _sources(kind, directory)
        own: dict[str, str] = {}
        for source in sources.values():
            own |= variables.read(source) if _is_environment(kind, source) else {}
        files = {path: self._file(kind, source) for path, source in sources.items()}
        unit, storage = directory / kind.unit, directories_in(config | variables.settings_in(own))
        stored = text_files.read_bytes(unit, text_files.KEYS_BYTES_MAX) if unit.exists() else None
        is_edited = unit.exists() and units.is_edited(
            kind.unit, text_files.read_settings(unit), self._wheels, storage
        )
        if self._wheels and not is_edited:
            wanted = units.packaged(kind.unit, self._wheels[0]).encode()
        else:
            wanted = stored or b""
        files[f"{UNITS}/{kind.unit}"] = File(
            source=unit, stored=stored, wanted=wanted, owner="root", mode=0o644, needs_restart=True
        )
        return Target(
            name=name,
            kind=kind,
            directory=directory,
            destination=destination_of(directory, host, self._ssh_user),
            identity=f"{name} of deployment {self._deployment}",
            files=files,
            config=config,
            config_text=self._config_text(kind, directory / kind.config),
            variables=own,
            node=node,
            has_edited_unit=is_edited,
        )

    def _config_text(self, kind: Kind, source: Path) -> str:
        text = text_files.read_settings(source)
        return text if kind is NODE else endpoints.updated(text, self._existing.nodes, self._known_addresses)

    def _file(self, kind: Kind, source: Path) -> File:
        stored = wanted = text_files.read_bytes(source, text_files.KEYS_BYTES_MAX)
        if _is_environment(kind, source):  # systemd reads only UTF-8 without a byte order mark
            wanted = text_files.read_settings(source).encode()
        elif source.name == kind.config:
            text = self._config_text(kind, source)
            wanted = stored if text == text_files.read_settings(source) else text.encode()
        is_reloaded = {
            NODE: source.suffix == ".pem",
            GATEWAY: False,  # systemd gives it copies at its start
            PUSH: source.name in _RELOADED_BY_PUSH,
        }[kind]
        # The gateway runs as a dynamic user, and its configuration contains no secret.
        mode = 0o644 if kind is GATEWAY and source.suffix == ".toml" else 0o600
        return File(
            source=source,
            stored=stored,
            wanted=wanted,
            owner=kind.owner,
            mode=mode,
            needs_restart=not is_reloaded,
        )


def directories_in(settings: Mapping[str, object]) -> list[str]:
    """Returns those in which a node stores backups or media."""
    return [path for key in STORAGE_KEYS if (path := str(settings.get(key))).startswith("/")]


def _is_environment(kind: Kind, source: Path) -> bool:
    """Returns whether systemd takes the variables of the process from this file."""
    return kind is not PUSH and source.suffix == ".env"


def _sources(kind: Kind, directory: Path) -> dict[str, Path]:
    """Returns the files of a subdirectory, except for the unit, by their paths on the machine."""
    if kind is PUSH:  # with the providers' keys, whatever their names
        found = {each.relative_to(directory).as_posix(): each for each in sorted(directory.rglob("*"))}
        return {
            f"{_PUSH}/{name}": file
            for name, file in found.items()
            if not file.is_dir() and name not in _NOT_FOR_PUSH
        }
    if kind is NODE:
        private, optional = f"{ETC}/tls", [INITIAL_AUTH, BACKUP_KEY, "media.env"]
    else:
        private, optional = GATEWAY_TLS, [POLICY]
    names = [kind.config, str(kind.environment), *(each for each in optional if (directory / each).exists())]
    secrets = [*sorted(directory.glob("*.pem")), *directory.glob(HOOK_SECRET)]
    return {f"{ETC}/{each}": directory / each for each in names} | {
        f"{private}/{each.name}": each for each in secrets
    }


def select(targets: Sequence[Target], names: Sequence[str], directory: Path) -> list[Target]:
    """Returns the targets in these subdirectories, or all. A name may also be a path. Raises ValueError."""
    chosen: set[Target] = set()
    for name in names:
        paths = (directory / name).resolve(), Path(name).resolve()
        found = {each for each in targets if each.directory in paths or each.directory.parent in paths}
        if not found or directory in paths:
            raise ValueError(f"{name!r} is none of {', '.join(each.name for each in targets)}")
        chosen |= found
    return [each for each in targets if each in chosen or not names]
