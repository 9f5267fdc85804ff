"""The part of `CheckState` that compares a cell with the others."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator

from kvraft.machine.users.core.invariants import Finding
from kvraft.node.cells import references
from kvraft.node.cells.cells import Cells

WAIT_S = 0.25


async def compare_cells(cells: Cells, is_wanted: bool) -> AsyncGenerator[list[Finding], None]:
    """Yields the findings, and an empty list every `WAIT_S` so that the caller can report progress. Raises
    RequestError."""
    if not is_wanted:
        return
    findings = references.check(cells)
    while True:
        # A task, because cancelling the wait for one finding would end the generator.
        step = asyncio.ensure_future(anext(findings, None))
        try:
            while not (await asyncio.wait((step,), timeout=WAIT_S))[0]:
                yield []
        finally:
            step.cancel()
        if (finding := step.result()) is None:
            return
        yield [finding]
