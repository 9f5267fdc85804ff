"""kvctl, run in this process as the administrator of a secured, sharded cluster."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from pathlib import Path

from click.testing import CliRunner, Result

from kvraft.restore.commands import restore
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import Cluster, tls_flags
from tests.unit.cli.served import run_at


async def kvctl(cells: Cells, *words: str | Path, exit_code: int = 0, at: int = 0) -> str:
    """Returns stdout, or stderr after a failure. `at` is the cell of the endpoints."""
    flags = tls_flags(cells[0].auth.admin_tls)
    result = await asyncio.to_thread(run_at, cells[at].endpoints, *map(str, words), *flags)
    assert result.exit_code == exit_code, result.output
    return result.stderr if exit_code else result.stdout


async def back_up(cells: Cells, *words: str | Path, exit_code: int = 0, at: int = 0) -> str:
    """Runs `kvctl backup create` in its own process, because it handles signals. Returns like `kvctl`."""
    flags = [f"--endpoints={cells[at].endpoints}", *tls_flags(cells[0].auth.admin_tls)]
    command = [sys.executable, "-m", "kvctl", *flags, "backup", "create", *words]
    result = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, check=False)
    assert result.returncode == exit_code, result.stderr
    return result.stderr if exit_code else result.stdout


def restore_cell(saved: Path, cell_id: int, cluster: Cluster, *flags: str) -> Result:
    """Runs `kvraft restore` for node 1 of a cell."""
    node = [
        f"--cell={cell_id}",
        "--node-id=1",
        "--cluster-name=test",
        f"--data-dir={cluster.data_directory(1)}",
    ]
    members = [
        f"--initial-member={n}={m.client_address},{m.peer_address}" for n, m in cluster.members.items()
    ]
    return CliRunner().invoke(restore, [str(saved), *node, *members, *flags], catch_exceptions=False)
