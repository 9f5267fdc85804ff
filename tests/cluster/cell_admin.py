"""kvctl, run in this process as the administrator of a secured, sharded cluster."""

from __future__ import annotations

import asyncio
from pathlib import Path

from tests.cli.served import run_at
from tests.cluster.cells import Cells
from tests.cluster.harness import tls_flags


async def kvctl(cells: Cells, *words: str | Path, exit_code: int = 0) -> str:
    """Returns stdout, or stderr after a failure."""
    flags = tls_flags(cells[0].auth.admin_tls)
    result = await asyncio.to_thread(run_at, cells.endpoints, *map(str, words), *flags)
    assert result.exit_code == exit_code, result.output
    return result.stderr if exit_code else result.stdout
