"""`kvraft dev` reopens the directory of an earlier release."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from kvraft.local.ports import free_ports
from tests.cluster.support.harness import PATIENCE_S, until
from tests.compat.releases import CURRENT, LAST, Tree, stopped_since
from tests.unit.cli.served import run_at

pytestmark = pytest.mark.needs("releases")


@contextmanager
def dev(tree: Tree, directory: Path, port: int) -> Iterator[Path]:
    """Yields the file with its output."""
    flags = ["--auth", "--cells=2", "--nodes=1", f"--data-dir={directory / 'data'}", f"--base-port={port}"]
    with (output := directory / "output").open("w") as file:
        command = [sys.executable, "-m", "kvraft", "dev", *flags]
        process = subprocess.Popen(command, env=os.environ | tree.environment, stdout=file, stderr=file)
    try:
        yield output
    finally:
        process.terminate()
        process.wait(PATIENCE_S)


@pytest.mark.parametrize("version", [*stopped_since("0.8.0"), LAST])
def test_a_secured_sharded_cluster_starts(releases: dict[str, Tree], tmp_path: Path, version: str) -> None:
    port, admin = free_ports(5)[0], f"unix:{tmp_path}/data/node1/admin.sock"
    with dev(releases[version], tmp_path, port) as output:
        until(lambda: "gateway: started" in output.read_text(), "the release serves")
    with dev(CURRENT, tmp_path, port) as output:
        if version != LAST:
            until(lambda: "kvctl upgrade finalize" in output.read_text(), "it names the next step")
            result = run_at(admin, "upgrade", "finalize", f"--timeout={PATIENCE_S}")
            assert result.exit_code == 0, result.output
        until(lambda: "gateway: started" in output.read_text(), "this version serves")
