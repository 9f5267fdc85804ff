"""Drives kvctl and etcdctl. Each operation is a new process, whose output goes to a file."""

from __future__ import annotations

import json
import os
import secrets
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.features import go_clients
from bench.features.rows import Load
from bench.features.samples import Meter, Round, Sample, WrongResult, expect
from bench.features.servers import Site, scratch
from bench.processes import children_cpu_s
from kvraft.local.child_nodes import environment
from kvraft.process import children


@dataclass(frozen=True, slots=True, kw_only=True)
class Tool:
    """A program and its arguments for each task. `{key}`, `{value}`, `{prefix}` and `{file}` are replaced."""

    program: Sequence[str]
    go_client: str
    """Writes large ranges to the same system."""
    arguments: Mapping[str, str]
    lines_per_key: int
    """In the output of `list`."""
    exported_keys: Callable[[bytes], int]
    """Counts the keys in the output of `export`."""


KVCTL = Tool(
    program=children.command("kvctl"),
    go_client="grpc",
    arguments={
        "put": "put {key} {value}",
        "get": "get {key}",
        "list": "ls {prefix}",
        "export": "export --prefix {prefix}",
        "import": "import {file}",
        "count": "ls --count {prefix}",
        "clear": "delete --yes --prefix {prefix}",
        "backup": "backup create {file}",
    },
    lines_per_key=1,
    exported_keys=lambda output: output.count(b"\n"),
)
ETCDCTL = Tool(
    program=["etcdctl"],
    go_client="etcd",
    arguments={
        "put": "put {key} {value}",
        "get": "get --print-value-only {key}",
        "list": "get --prefix {prefix}",
        "export": "get --prefix {prefix} --write-out json",
        "backup": "snapshot save {file}",
    },
    lines_per_key=2,
    exported_keys=lambda output: len(json.loads(output)["kvs"]),
)


class Shell:
    """Runs a tool against one site."""

    def __init__(self, tool: Tool, site: Site, load: Load, directory: Path) -> None:
        self.tool = tool
        self.load = load
        self.file = directory / "file"
        self.key = f"key/{secrets.token_hex(4)}/"
        self.value = secrets.token_hex(load.value_bytes // 2)
        self._site = site
        self._output = directory / "output"
        self.prefix = self.key

    def use_shared_range(self) -> None:
        self.prefix = go_clients.shared_range(self.tool.go_client, self._site, self.load)

    def run(self, task: str) -> None:
        """Raises WrongResult."""
        words = {"key": self.key, "value": self.value, "prefix": self.prefix, "file": self.file}
        arguments = [each.format_map(words) for each in self.tool.arguments[task].split()]
        # Only the leader is named, as for the other clients, unless it is unknown.
        endpoints = self._site.endpoints if self._site.credentials else self._site.endpoints[:1]
        command = [*self.tool.program, f"--endpoints={','.join(endpoints)}", *self._site.credentials]
        with self._output.open("wb") as output:
            ran = subprocess.run(
                [*command, *arguments], stdout=output, stderr=subprocess.PIPE, env=environment(), check=False
            )
        if ran.returncode:
            raise WrongResult(f"{task} exited with {ran.returncode}: {os.fsdecode(ran.stderr).strip()}")

    @property
    def output(self) -> bytes:
        """Of the last run."""
        return self._output.read_bytes()

    def repeat(self, task: str) -> Sample:
        meter, runs = Meter(self._site.pids, children_cpu_s), 0
        while not runs or meter.elapsed_s < self.load.seconds:
            self.run(task)
            runs += 1
        return meter.sample(runs)

    def once(self, task: str) -> Sample:
        meter = Meter(self._site.pids, children_cpu_s)
        self.run(task)
        return meter.sample(1)


def _put(shell: Shell) -> Sample:
    sample = shell.repeat("put")
    shell.run("get")
    expect("value", shell.output.decode().strip(), shell.value)
    return sample


def _get(shell: Shell) -> Sample:
    sample = shell.repeat("get")
    expect("value", shell.output.decode().strip(), shell.value)
    return sample


def _list(shell: Shell) -> Sample:
    sample = shell.repeat("list")
    expect("lines", shell.output.count(b"\n"), shell.load.size * shell.tool.lines_per_key)
    return sample


def _export(shell: Shell) -> Sample:
    sample = shell.repeat("export")
    expect("keys", shell.tool.exported_keys(shell.output), shell.load.size)
    return sample


def _import(shell: Shell) -> Sample:
    shell.run("clear")
    sample = shell.once("import")
    shell.run("count")
    expect("keys", int(shell.output), shell.load.size)
    return sample


def _write_keys(shell: Shell) -> None:
    with shell.file.open("w") as file:
        for number in range(shell.load.size):
            print(json.dumps({"key": f"{shell.key}{number:08}", "value": shell.value}), file=file)


def _backup(shell: Shell) -> Sample:
    """Both tools verify a checksum. The work `restore` counts the keys of such a file."""
    shell.file.unlink(missing_ok=True)
    sample = shell.once("backup")
    # Consecutive keys with equal values compress to less than a byte each, so the size says no more.
    expect("the file has content", shell.file.stat().st_size > 0, True)
    return sample


_WORKS: Mapping[str, tuple[Callable[[Shell], None], Callable[[Shell], Sample]]] = {
    "put": (lambda _: None, _put),
    "get": (lambda shell: shell.run("put"), _get),
    "range": (Shell.use_shared_range, _list),
    "export": (Shell.use_shared_range, _export),
    "import": (_write_keys, _import),
    "backup": (Shell.use_shared_range, _backup),
}
"""The setup and the round of each work."""


@contextmanager
def driver(tool: Tool, site: Site, load: Load) -> Iterator[Round]:
    set_up, perform = _WORKS[load.work]
    with scratch() as directory:
        shell = Shell(tool, site, load, directory)
        set_up(shell)
        yield lambda: perform(shell)
