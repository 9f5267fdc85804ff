"""Runs the cases of `bench.limits` through the client port of a `CountedNode`."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from pathlib import Path

from bench.limits.catalog import DESTROYS, Case, State
from bench.limits.cell import Cell, RefusedError
from kvraft.media.settings import MediaSettings
from tests.support.fakes.client_port import client_port
from tests.support.fakes.memory_engine import MemoryEngine
from tests.support.fakes.servers import new_server
from tests.unit.rpc.worst_cases.counted_node import CountedNode
from tests.unit.rpc.worst_cases.meter import Meter, StepSelector, Work

STEP_UNITS_MAX = 100_000
COMMAND_UNITS_MAX = 300_000
HELD_BYTES_MAX = 64 << 20
"""They stand for 100 ms, 0.5 s and 128 MiB. The last two leave a margin for replication and for copies."""


@dataclass(frozen=True, slots=True)
class Result:
    """The counts of one case."""

    case: Case
    total: Work
    step: Work
    command: Work
    held_bytes: int
    step_cpu_s: float
    refusal: str

    def excesses(self, factor: float = 1) -> list[str]:
        """Describes each bound that the case exceeds by more than a factor."""
        checks = (
            (self.step.units > factor * STEP_UNITS_MAX, f"a step has {self.step}"),
            (self.command.units > factor * COMMAND_UNITS_MAX, f"a command has {self.command}"),
            (self.held_bytes > factor * HELD_BYTES_MAX, f"it holds {self.held_bytes >> 20} MiB"),
            (self.refusal, f"it fails with {self.refusal}"),
        )
        return [text for is_exceeded, text in checks if is_exceeded]


class _CountedCell(Cell):
    def __init__(self, address: str, scale: float, node: CountedNode) -> None:
        super().__init__(address, scale)
        self.node = node

    def now_ms(self) -> int:
        return self.node.wall_ms

    async def sleep_until(self, time_ms: int) -> None:
        self.node.wall_ms = time_ms + 1
        await self.node.settle()

    async def begin(self) -> None:
        await self.node.settle()
        self.node.meter.begin()


@contextlib.asynccontextmanager
async def _served(
    meter: Meter, engine: MemoryEngine | None, scale: float, media: Path
) -> AsyncIterator[_CountedCell]:
    node, server = CountedNode(meter, engine), new_server()
    port = client_port(server, node, media=MediaSettings(location=str(media)))
    cell = _CountedCell(f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}", scale, node)
    await server.start()
    try:
        yield cell
    finally:
        await cell.close()
        await server.stop(None)
        await node.settle()
        node.stop()
        port.media.keeper.store.close()


def run(state: State, scale: float, directory: Path) -> Iterator[Result]:
    """Builds a state, and runs its cases. `directory` is for the media store."""
    meter, media = Meter(), directory / f"{state.name}-{scale}"
    media.mkdir()
    with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(StepSelector(meter))) as runner:
        results = _results(state, scale, meter, media)
        try:
            while (result := runner.run(_next(results))) is not None:
                yield result
        finally:
            runner.run(results.aclose())
            shutil.rmtree(media)


async def _next(results: AsyncIterator[Result]) -> Result | None:
    return await anext(results, None)


async def _results(state: State, scale: float, meter: Meter, media: Path) -> AsyncIterator[Result]:
    async with _served(meter, None, scale, media) as builder:
        await state.build(builder)
    engine, notes, cases = builder.node.saved(), builder.notes, list(state.cases)
    while cases:
        async with _served(meter, engine, scale, media) as cell:
            cell.notes = notes
            while cases:
                await cell.begin()
                case, refusal = cases.pop(0), ""
                try:
                    await case.run(cell)
                except RefusedError as error:
                    refusal = str(error)
                await cell.node.settle()
                meter.end_step()
                yield Result(
                    case, meter.total, meter.step, meter.command, meter.held_bytes, meter.step_cpu_s, refusal
                )
                if DESTROYS in case.traits:
                    break
