"""A node during a restore: one that systemd runs on its machine, or one that runs from the directory."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Concatenate, ParamSpec, TypeVar

import tomlkit

from kvraft.api import text_files
from kvraft.commands.apply import readiness
from kvraft.commands.apply.agent import files, restore, service, software, storage
from kvraft.commands.apply.agent.system import MachineError, System
from kvraft.commands.apply.plan import Plan
from kvraft.commands.apply.targets import NODE
from kvraft.commands.init import variables
from kvraft.commands.init.additions import settings_of
from kvraft.commands.init.deployment import Node
from kvraft.tls.authority import edit_file

P = ParamSpec("P")
T = TypeVar("T")

_CONFIG, _ENVIRONMENT = f"{files.ETC}/{NODE.config}", f"{files.ETC}/{NODE.environment}"
_MEMBERSHIP = ("KVRAFT_JOIN", "KVRAFT_NODE_ID", "KVRAFT_INITIAL_MEMBERS")
_START_TIMEOUT_S = 300.0


class InstalledNode:
    """A node of `kvraft apply`. Its methods raise MachineError, ValueError and OSError."""

    def __init__(self, plan: Plan, founders: Sequence[Node]) -> None:
        assert plan.target.node is not None
        self._plan, self.node, self.call = plan, plan.target.node, plan.call
        present = plan.target.files[_ENVIRONMENT].wanted.decode()
        self._environment = _founder_environment(present, self.node)
        dropped = variables.parse(present, _ENVIRONMENT).keys() & _MEMBERSHIP
        kept = {name: value for name, value in plan.target.variables.items() if name not in dropped}
        self.setup = restore.Setup(
            program=[f"{software.CURRENT}/bin/kvraft"],
            user=NODE.owner,
            groups=plan.groups,
            config=_founder_config(self.node, founders),
            variables=kept | {"KVRAFT_NODE_ID": str(self.node.id)},
            data_directory=plan.target.data_directory,
        )
        self.is_running = plan.state["is_running"] or plan.state["has_failed"]
        """Also true if systemd may start it again."""

    def __str__(self) -> str:
        return str(self._plan.target)

    def check(self, *, is_dry_run: bool) -> None:
        """Raises an error unless the machine runs the node as the directory describes it."""
        plan, target = self._plan, self._plan.target
        advice = "run `kvraft apply` with --no-start first"
        if not plan.software["version"] or _CONFIG not in plan.found:
            raise MachineError(f"the machine has no node yet; {advice}")
        read_once = [each for each in plan.writes if target.files[each].needs_restart]
        if differing := [each for each in read_once if each.startswith(files.ETC)]:
            raise MachineError(f"{differing[0]} is not the one in {target.directory}; {advice}")
        target.check_node()
        if plan.state["is_started"] and not self.call(restore.is_in_use, self.setup):
            raise MachineError(f"the node is running, but not with the data in {target.data_directory}")
        if not self.is_running and self.call(restore.is_in_use, self.setup):
            raise MachineError(f"another process than {NODE.unit} is using {target.data_directory}")
        self.call(restore.check, self.setup)
        if not is_dry_run:
            self.call(storage.prepare_data, target.data_directory, NODE.owner)

    def stop(self) -> None:
        """Returns when its process has exited."""
        self.call(service.stop, NODE.unit)

    def start(self) -> None:
        """Begins to start it, also at later boots."""
        self.call(service.reload_unit, NODE.unit, is_written=False)
        if not self._plan.state["is_enabled"]:
            self.call(service.enable, NODE.unit)
        self.call(service.start, NODE.unit)

    def become_founder(self) -> None:
        """Writes the new membership to the directory and to the machine, as `kvraft apply` would."""
        plan = self._plan
        for path, text in ((_CONFIG, self.setup["config"]), (_ENVIRONMENT, self._environment)):
            if text != text_files.read_settings(source := plan.target.directory / Path(path).name):
                edit_file(source, text.encode())
                plan.install(path, text.encode())
        plan.target.new_marker.unlink(missing_ok=True)
        plan.record_start()

    def verify(self, cluster_id: str, *, is_first: bool) -> None:  # noqa: ARG002 - every node must have the ID
        """Waits until the running node reports the ID."""
        readiness.wait_for_cluster_id(self._plan, cluster_id, _START_TIMEOUT_S)


class LocalNode:
    """A node without systemd, which the operator stops and starts. It has the methods of `InstalledNode`."""

    is_running = False

    def __init__(self, node: Node, founders: Sequence[Node]) -> None:
        self.node = node
        if names := os.environ.keys() & {"KVRAFT_DATA_DIR", "KVRAFT_CELL", *_MEMBERSHIP}:
            raise ValueError(f"{min(names)} overrides each node's {NODE.config}; set it there, and unset it")
        if not (data := Path(settings_of(node).get("data_dir", "")).expanduser()).is_absolute():
            raise ValueError(f"{node.directory / NODE.config} needs an absolute data_dir")
        self.setup = restore.Setup(
            program=[sys.executable, "-P", "-m", "kvraft"],
            user=None,
            groups=[],
            config=_founder_config(node, founders),
            variables={},
            data_directory=str(data),
        )

    def __str__(self) -> str:
        return f"{self.node.directory.name} ({self.node.address})"

    def call(self, function: Callable[Concatenate[System, P], T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Runs a function of the agent in this process."""
        return function(System(), *args, **kwargs)

    def check(self, *, is_dry_run: bool) -> None:
        """Raises an error unless the configuration is valid and, except in a dry run, the node is stopped."""
        self.call(restore.check, self.setup)
        if not is_dry_run and self.call(restore.is_in_use, self.setup):
            raise MachineError("stop the node first")

    def stop(self) -> None:
        """Does nothing."""

    def start(self) -> None:
        """Does nothing."""

    def become_founder(self) -> None:
        """Writes the new membership to its configuration."""
        if self.setup["config"] != text_files.read_settings(file := self.node.directory / NODE.config):
            edit_file(file, self.setup["config"].encode())

    def verify(self, cluster_id: str, *, is_first: bool) -> None:
        """Checks that the first node of a cell has the cluster's data, and that another has none."""
        if is_first:
            is_restored = self.call(restore.stored_cluster_id, self.setup) == cluster_id
        else:
            is_restored = not self.call(storage.has_data, self.setup["data_directory"])
        if not is_restored:
            raise MachineError(f"{self.setup['data_directory']} has the data of another cluster")


def _founder_config(node: Node, founders: Sequence[Node]) -> str:
    """Returns a node's file with these initial members, and all its other settings and comments."""
    document = tomlkit.parse(text_files.read_settings(node.directory / NODE.config))
    names = {key.lower(): key for key in document}
    if "join" in names:
        del document[names["join"]]
        document[names.get("node_id", "node_id")] = node.id
        if "cluster_name" not in names:
            raise ValueError(f"{node.directory / NODE.config} lacks cluster_name")
    members = [
        {"id": n.id, "client_address": str(n.address), "peer_address": str(n.address.peer)} for n in founders
    ]
    if document.unwrap().get(name := names.get("initial_members", "initial_members")) != members:
        listed = tomlkit.array().multiline(True)
        listed.extend(members)
        document.pop(name, None)  # it may be an array of tables, which must follow all other keys
        document[name] = listed
    return tomlkit.dumps(document)


def _founder_environment(text: str, node: Node) -> str:
    """Returns a node.env that has the node's ID, and neither an invitation nor a list of members."""
    if variables.parse(text, _ENVIRONMENT).keys() & _MEMBERSHIP <= {"KVRAFT_NODE_ID"}:
        return text
    kept = re.sub(rf"(?m)^\s*({'|'.join(_MEMBERSHIP)}) *=.*\n?", "", text)
    return f"KVRAFT_NODE_ID={node.id}\n{kept}"
