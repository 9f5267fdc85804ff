"""Drives the clients in Go. `bench/generator/features` documents its commands."""

from __future__ import annotations

import json
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import IO

from bench.features.rows import Load
from bench.features.samples import Meter, Round, Sample, WrongResult, expect
from bench.features.servers import Site


class _Program:
    """A running `features`."""

    def __init__(self, process: subprocess.Popen[bytes], log: IO[bytes]) -> None:
        self._process = process
        self._log = log

    def do(self, command: str) -> bytes:
        assert self._process.stdin is not None
        with suppress(BrokenPipeError):
            self._process.stdin.write(f"{command}\n".encode())
        return self.read()

    def read(self) -> bytes:
        """Returns the next line. Raises WrongResult if the program has exited."""
        assert self._process.stdout is not None
        if not (line := self._process.stdout.readline()):
            status = self._process.wait()
            self._log.seek(0)
            raise WrongResult(
                f"exit status {status}: {self._log.read().decode(errors='replace')[-1_000:].strip()}"
            )
        return bytes(line)


@contextmanager
def driver(client: str, site: Site, load: Load) -> Iterator[Round]:
    """`client` is a route of the program."""
    command = [
        "features",
        f"--client={client}",
        f"--endpoints={','.join(site.endpoints)}",
        f"--front={site.front}",
        *site.credentials,
        f"--work={load.work}",
        f"--size={load.size}",
        f"--callers={load.callers}",
        f"--value-bytes={load.value_bytes}",
        f"--duration={load.seconds:f}s",
    ]
    with (
        tempfile.TemporaryFile() as log,
        subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, bufsize=0
        ) as process,
    ):
        try:
            program = _Program(process, log)
            program.read()
            yield partial(_round, program, site)
        except BaseException:
            process.kill()
            raise


def _round(program: _Program, site: Site) -> Sample:
    program.do("prepare")
    meter = Meter(site.pids)
    result = json.loads(program.do("run"))
    sample = replace(meter.sample(result["operations"]), **result)
    program.do("verify")
    return sample


def shared_range(client: str, site: Site, load: Load) -> str:
    """Returns the prefix of `load.size` keys, which `client` writes unless they exist."""
    with driver(client, site, replace(load, work="range")):
        return f"key/range/{load.size}/"


@contextmanager
def worker_pool(system: str, site: Site, load: Load) -> Iterator[Round]:
    """Runs the load of `make bench-jobs`, with a worker for each caller."""
    command = ["jobs-generator", f"--system={system}", f"--endpoints={','.join(site.endpoints)}"]
    command += [f"--jobs={load.size}", f"--workers={load.callers}", "--batch=64"]

    def perform() -> Sample:
        meter = Meter(site.pids)
        result = json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)
        sample = replace(meter.sample(load.size), seconds=result["seconds"])
        expect("runs", result["runs"], load.size)
        return sample

    yield perform
