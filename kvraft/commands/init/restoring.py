"""`kvraft init --restore`: runs the steps of restore.sh for the nodes of a deployment, over SSH or here.

It first checks every node's configuration and, if any node is running, rehearses the restore. It then stops
the nodes, and restores the first of each cell beside its data. Only when all have succeeded is any data
replaced. The nodes in the directory become the initial members, so that those which joined later need no
invitation.
"""

from __future__ import annotations

import contextlib
import hashlib
import io
import os
import re
import shlex
import subprocess
import sys
import tarfile
from collections.abc import Sequence
from datetime import UTC, datetime
from importlib import resources
from pathlib import Path

import click
import tomlkit

from kvraft.api import text_files
from kvraft.api.authorization import new_token
from kvraft.commands.init.additions import settings_of
from kvraft.commands.init.deployment import NEW, Node, destination_of, is_one_machine
from kvraft.commands.init.secrets import PRINCIPALS
from kvraft.storage.data_directory import is_in_use
from kvraft.tls.authority import edit_file

_SCRIPTS = ("install.sh", "restore.sh")
_SSH_FAILED = 255
_UNPACK = 'd=$(mktemp -d) && trap "rm -r \\"\\$d\\"" EXIT && mkdir "$d/in" && tar -xf - -C "$d/in"'


_Cells = dict[int, list[Node]]


def restore(
    directory: Path,
    every: Sequence[Node],
    flags: Sequence[str],
    cell: int | None,
    ssh_user: str,
    *,
    is_dry_run: bool,
) -> None:
    """Restores all cells or one, with these flags of `kvraft restore`. Raises ValueError, OSError."""
    nodes = [each for each in every if cell in (None, each.cell)]
    if not nodes or (cell is not None and len(nodes) == len(every)):
        raise ValueError(f"--cell needs a deployment with the cell {cell} and others; nothing was changed")
    if not nodes[0].uses_systemd and len(nodes) > 1 and not is_one_machine([each.address for each in nodes]):
        raise ValueError("without systemd, --restore needs all nodes on this machine: use `kvraft restore`")
    cells = {each.cell: [node for node in nodes if node.cell == each.cell] for each in nodes}
    tokens = {role: new_token() for role in PRINCIPALS if cell is None and (directory / role).is_dir()}
    flags = [*flags, *(["--rejoin"] if cell is not None else []), *_token_flags(tokens)]
    machines = _Machines(ssh_user)
    try:
        configs = {node: _founder_config(node, cells[node.cell]) for node in nodes}
        running = [
            node for node in nodes if machines.check(node, cells[node.cell], may_install=not is_dry_run)
        ]
        if running or is_dry_run:
            for cell_id, members in cells.items():
                click.echo(f"Plan for cell {cell_id}: {machines.restore('plan', members, flags)}\n")
        if is_dry_run:
            return
        with contextlib.ExitStack() as undo:
            for node in running:
                machines.stop(node)
                undo.callback(machines.run, node, "start")
            for cell_id, members in cells.items():
                undo.callback(machines.run, members[0], "discard")
                click.echo(f"Cell {cell_id}: {machines.restore('stage', members, flags)}\n")
            undo.pop_all()
    except ValueError as error:
        raise ValueError(f"{error}\nNo data was replaced") from None
    for role, token in tokens.items():
        edit_file(directory / role / "token", token.encode())
    try:
        _replace(machines, cells, configs)
    except ValueError as error:
        raise ValueError(f"{error}. Fix the problem and run this command again") from None


def _replace(machines: _Machines, cells: _Cells, configs: dict[Node, str]) -> None:
    replaced = f"replaced-{datetime.now(UTC):%Y%m%dT%H%M%S.%f}"[:-3] + "Z"
    for node, text in configs.items():
        file = node.directory / "kvraft.toml"
        if text_files.parse_toml(text) == text_files.parse_toml(text_files.read_settings(file)):
            machines.run(node, "swap", replaced)
            continue
        members = " ".join(_members(cells[node.cell]))
        machines.run(node, "swap", replaced, str(node.id), members)
        edit_file(file, text.encode())
        if node.uses_systemd:
            _set_founder_variables(node, members)
    for node in (each for each in configs if each.uses_systemd):
        (node.directory / NEW).unlink(missing_ok=True)
        machines.run(node, "start")


def _set_founder_variables(node: Node, members: str) -> None:
    """Edits node.env as the step `swap` does on the machine, so that `kvraft apply` finds them equal."""
    file = node.directory / "node.env"
    lines = text_files.read_settings(file).rstrip("\n").splitlines()
    kept = [each for each in lines if not re.match("KVRAFT_(JOIN|NODE_ID|INITIAL_MEMBERS)=", each)]
    own = [f"KVRAFT_NODE_ID={node.id}", f'KVRAFT_INITIAL_MEMBERS="{members}"']
    edit_file(file, "".join(f"{each}\n" for each in (*kept, *own)).encode())


def _members(nodes: Sequence[Node]) -> list[str]:
    return [f"{each.id}={each.address},{each.address.peer}" for each in nodes]


def _identity_flags(node: Node, founders: Sequence[Node]) -> list[str]:
    return [f"--node-id={node.id}", *(f"--initial-member={each}" for each in _members(founders))]


def _token_flags(tokens: dict[str, str]) -> list[str]:
    return [
        f"--new-token={PRINCIPALS[r]}={hashlib.sha256(t.encode()).hexdigest()}" for r, t in tokens.items()
    ]


def _founder_config(node: Node, founders: Sequence[Node]) -> str:
    """Returns a node's file with these initial members, and all its other settings and comments."""
    document = tomlkit.parse(text_files.read_settings(node.directory / "kvraft.toml"))
    names = {key.lower(): key for key in document}
    if "join" in names:
        del document[names["join"]]
        document[names.get("node_id", "node_id")] = node.id
        if "cluster_name" not in names:
            raise ValueError(f"{node.directory}/kvraft.toml lacks cluster_name")
    members = [
        {"id": n.id, "client_address": str(n.address), "peer_address": str(n.address.peer)} for n in founders
    ]
    if document.unwrap().get(name := names.get("initial_members", "initial_members")) != members:
        listed = tomlkit.array().multiline(True)
        listed.extend(members)
        document.pop(name, None)  # it may be an array of tables, which must follow all other keys
        document[name] = listed
    return tomlkit.dumps(document)


class _Machines:
    """All methods raise ValueError and OSError."""

    def __init__(self, ssh_user: str) -> None:
        self._ssh_user = ssh_user
        self._scripts = {name: (resources.files(__package__) / name).read_bytes() for name in _SCRIPTS}

    def check(self, node: Node, founders: Sequence[Node], *, may_install: bool) -> bool:
        """Checks a node's configuration, and returns whether it is running. A machine without the node gets
        it installed."""
        status = self.run(node, "status").split() if node.uses_systemd else []
        if "missing" in status and not may_install:
            raise ValueError(f"--dry-run installs nothing, and {node.address.host} has no node yet")
        if "missing" in status:
            self.run(node, "install")
        self.run(node, "check", *_identity_flags(node, founders))
        return "running" in status if node.uses_systemd else is_in_use(_data_directory(node))

    def stop(self, node: Node) -> None:
        if not node.uses_systemd:
            raise ValueError(f"stop the node {node.address} first")
        self.run(node, "stop")

    def restore(self, step: str, members: Sequence[Node], flags: Sequence[str]) -> str:
        """Restores a cell beside the data of its first node. Returns the summary, without the steps that
        `kvraft restore` lists, which are taken here."""
        printed = self.run(members[0], step, *_identity_flags(members[0], members), *flags)
        return printed.partition("\n\n")[0]

    def run(self, node: Node, *words: str) -> str:
        """Runs a step, and returns its output. Its errors go to stderr."""
        if node.uses_systemd:
            script = f'{_UNPACK} && sh "$d/in/restore.sh" {shlex.join(words)}'
            command = ["ssh", destination_of(node.directory, node.address.host, self._ssh_user), script]
            given, variables = self._tar(node), {}
        else:
            command, given = ["sh", "-s", *words], self._scripts["restore.sh"]
            config = _founder_config(node, [node])  # the flags name the members
            variables = {"data": str(_data_directory(node)), "config": config, "python": sys.executable}
        variables = {**os.environ, **variables}
        ran = subprocess.run(command, input=given, stdout=subprocess.PIPE, env=variables, check=False)  # noqa: S603
        if node.uses_systemd and ran.returncode == _SSH_FAILED:
            raise ValueError(
                f"the step `{words[0]}` failed on {node.address}, because `ssh {command[1]}` did. "
                "--ssh-user selects another user"
            )
        if ran.returncode:
            raise ValueError(
                f"the step `{words[0]}` failed on {node.address} with exit code {ran.returncode}"
            )
        return ran.stdout.decode(errors="replace")

    def _tar(self, node: Node) -> bytes:
        files = filter(Path.is_file, node.directory.iterdir())
        own = {each.name: text_files.read_bytes(each, text_files.KEYS_BYTES_MAX) for each in files}
        packed = io.BytesIO()
        with tarfile.open(fileobj=packed, mode="w") as tar:
            for name, data in (own | self._scripts).items():
                member = tarfile.TarInfo(name)
                member.size, member.mode = len(data), 0o600
                tar.addfile(member, io.BytesIO(data))
        return packed.getvalue()


def _data_directory(node: Node) -> Path:
    if not (path := Path(settings_of(node).get("data_dir", "")).expanduser()).is_absolute():
        raise ValueError(f"{node.directory}/kvraft.toml needs an absolute data_dir")
    return path
