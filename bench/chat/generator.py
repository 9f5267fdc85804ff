"""Controls the load generator. `bench/generator/chat` documents its commands and the fields of a report."""

from __future__ import annotations

import json
import random
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime

import click

from bench import failure_reports
from bench.chat.servers import Servers


class GeneratorError(Exception):
    """The generator has exited. It has printed the reason."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Latency:
    count: int
    p50_ms: float
    p99_ms: float
    max_ms: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """The interval since the last `reset`. `online` is current, and `verdict` is cumulative."""

    seconds: float
    online: int
    crossing: int
    disconnects: int
    failures: Mapping[str, int]
    longest_gap_ms: float
    delivered: Latency
    completed: Latency
    verdict: Mapping[str, int]
    findings: Sequence[str] = ()
    """Describes the first violations of `verdict`."""

    @property
    def messages_per_s(self) -> float:
        return self.completed.count / self.seconds


class Generator:
    """A running generator."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self._process = process
        self._counted: Mapping[str, int] = {}
        self.pid = process.pid
        self.script: list[str] = []
        """The commands so far, with their times."""
        self.findings: Sequence[str] = ()
        """Why the run has failed, if it has."""

    def do(self, command: str, **arguments: float | str) -> Report:
        """Executes a command. Raises GeneratorError."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self.script.append(f"{datetime.now(UTC):%X}Z {command} {arguments}")
        with suppress(BrokenPipeError):
            self._process.stdin.write(json.dumps({"do": command, **arguments}).encode() + b"\n")
        if not (line := self._process.stdout.readline()):
            self.findings = [*self.findings, f"the generator exited during `{command}`"]
            raise GeneratorError(self.findings[-1])
        fields = json.loads(line)
        latencies = {name: Latency(**fields[name]) for name in ("delivered", "completed")}
        report = Report(**fields | latencies)
        self.findings = report.findings
        return report

    def take_verdict(self) -> dict[str, int]:
        """Returns the verification's counts since the previous call. Raises GeneratorError."""
        before, self._counted = self._counted, self.do("report").verdict
        return {name: count - before.get(name, 0) for name, count in self._counted.items()}


def user_ids(count: int, prefix: str = "user") -> list[str]:
    """Returns IDs in a fixed random order. Neighbours chat, and consecutive IDs have correlated shards."""
    return random.Random(1).sample([f"{prefix}{number}" for number in range(count)], count)


@contextmanager
def running(
    command: Sequence[str], servers: Servers, users: Sequence[str], *, has_tablets: bool = False
) -> Iterator[Generator]:
    """Runs a generator whose users are not connected yet. With `has_tablets`, each has a second device that
    only receives. The report of a failed run is saved."""
    with tempfile.NamedTemporaryFile("w", prefix="kvraft-bench-") as file:
        for user in users:
            tablet = [servers.tablet_token(user)] if has_tablets else []
            print(user, servers.cell_of(user), servers.token(user), *tablet, file=file)
        file.flush()
        flags = [f"--endpoints={','.join(servers.endpoints)}", f"--users={file.name}"]
        pipe = subprocess.PIPE
        with subprocess.Popen([*command, *flags], stdin=pipe, stdout=pipe, bufsize=0) as process:
            load = Generator(process)
            try:
                yield load
            finally:
                process.kill()
                if load.findings:
                    text = "\n".join([" ".join(command), *load.script, "", *load.findings])
                    click.echo(failure_reports.save("chat load", text, servers.log_directories), err=True)
