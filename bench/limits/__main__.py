"""`make bench-limits`: runs the worst case of every method on three nodes that are capped at 512 MiB."""

from __future__ import annotations

import asyncio
import contextlib
import os
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path

import click

from bench.limits import catalog, proxies  # noqa: F401 - declares its cases
from bench.limits.catalog import DESTROYS, PAST_LIMIT, Case, State
from bench.limits.cell import Cell, RefusedError
from bench.limits.nodes import Nodes
from bench.limits.observer import Figures, Observer
from bench.load import machine

ITERATION_S_MAX, DELAY_S_MAX, GROWTH_BYTES_MAX, REFUSAL_S_MAX = 0.1, 0.5, 128 << 20, 0.1
_CASE_S_MAX = 900


class _ObservedCell(Cell):
    def __init__(self, nodes: Nodes, address: str, scale: float) -> None:
        super().__init__(address, scale)
        self.nodes, self.observer = nodes, Observer(nodes, address)

    async def settle(self) -> None:
        await asyncio.to_thread(self.nodes.settle)

    async def begin(self) -> None:
        await self.settle()
        await asyncio.to_thread(os.sync)
        self.observer.begin()

    async def sleep_until(self, time_ms: int) -> None:
        await super().sleep_until(time_ms + 600)  # the leader looks for deadlines twice a second


@contextlib.asynccontextmanager
async def _connected(nodes: Nodes, scale: float) -> AsyncIterator[_ObservedCell]:
    with nodes.running() as address:
        cell = _ObservedCell(nodes, address, scale)
        try:
            await cell.settle()
            yield cell
        finally:
            cell.observer.stop()
            await cell.close()


async def _measure(case: Case, cell: _ObservedCell) -> Figures:
    cell.observer.begin()
    failures = []
    try:
        await asyncio.wait_for(case.run(cell), _CASE_S_MAX)
    except (RefusedError, AssertionError, TimeoutError) as error:
        failures.append(f"{type(error).__name__}: {error}")
    await cell.settle()
    figures = cell.observer.end()
    figures.refusal_s = cell.call_s if PAST_LIMIT in case.traits else 0
    figures.incidents += failures
    return figures


def _report(name: str, figures: Figures) -> bool:
    """Prints a line, and returns whether the figures are within the bounds."""
    is_within = (
        figures.iteration_s <= ITERATION_S_MAX
        and figures.delay_s <= DELAY_S_MAX
        and figures.growth_bytes <= GROWTH_BYTES_MAX
        and figures.refusal_s <= REFUSAL_S_MAX
        and not figures.incidents
    )
    notes = [f"refused in {figures.refusal_s * 1_000:.0f} ms"] * bool(figures.refusal_s) + figures.incidents
    click.echo(
        f"{name:<58}{figures.iteration_s * 1_000:>8.0f}{figures.delay_s * 1_000:>10.0f}"
        f"{figures.growth_bytes >> 20:>12}  {'ok' if is_within else 'FAILED':<8}{'; '.join(notes)}".rstrip()
    )
    return is_within


async def _run(state: State, scale: float, nodes: Nodes) -> list[str]:
    """Builds a state, runs its cases, and returns the names of those that fail."""
    async with _connected(nodes, scale) as builder:
        try:
            await state.build(builder)
        except RefusedError as error:
            _report(state.name, Figures(incidents=[f"cannot be built: {error}", *nodes.exits()]))
            return [state.name]
    nodes.save()
    failed, cases = [], list(state.cases)
    while cases:
        nodes.restore()
        async with _connected(nodes, scale) as cell:
            cell.notes = builder.notes
            while cases:
                figures = await _measure(case := cases.pop(0), cell)
                if not _report(case.name, figures):
                    failed.append(case.name)
                if DESTROYS in case.traits or figures.incidents:
                    break
    return failed


@click.command()
@click.argument("patterns", nargs=-1)
@click.option("--scale", default=1.0, type=click.FloatRange(0.001, 1), help="The fraction of the full size.")
@click.option("--list", "only_lists", is_flag=True, help="Print the names of the cases.")
def main(patterns: tuple[str, ...], scale: float, only_lists: bool) -> None:
    """Measure the cases that match shell patterns, such as '*/EraseUser'. Default: all."""
    if not (states := catalog.states(patterns)):
        raise click.UsageError("no case matches; --list prints their names")
    if only_lists:
        click.echo("\n".join(case.name for state in states for case in state.cases))
        return
    click.echo(f"{machine()}\n{'Case':<58}{'Loop, ms':>8}{'Delay, ms':>10}{'Growth, MiB':>12}")
    failed = []
    for state in states:
        with tempfile.TemporaryDirectory(prefix="kvraft-bench-") as name:
            failed += asyncio.run(_run(state, scale, Nodes(Path(name))))
    if failed:
        raise click.ClickException(f"these exceed a bound: {' '.join(failed)}")


if __name__ == "__main__":
    main()
