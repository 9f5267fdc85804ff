"""Concurrent reads leave time for heartbeats and for other users. The clock is simulated."""

from __future__ import annotations

import asyncio
from itertools import pairwise

from kvraft.machine.caller import Caller
from kvraft.node.connection_limits import CALLER
from kvraft.node.reads.read_turns import ReadTurns


def serve(reads: list[tuple[str, float]], cancelled: slice = slice(0)) -> tuple[list[str], list[float]]:
    """Starts reads with these users and durations. Returns their order, and the time of each iteration."""
    clock, served, times = [0.0], [], [0.0]
    turns = ReadTurns(lambda: clock[0])

    async def read(user: str, duration_s: float) -> None:
        CALLER.set(Caller(user))
        await turns.take()
        clock[0] += duration_s
        served.append(user)

    async def story() -> None:
        tasks = [asyncio.create_task(read(*each)) for each in reads]
        while not all(task.done() for task in tasks):
            await asyncio.sleep(0)
            times.append(clock[0])
            for task in tasks[cancelled] if len(times) == 3 else ():
                task.cancel()
            assert len(times) < 10_000

    asyncio.run(story())
    return served, [after - before for before, after in pairwise(times)]


def test_the_reads_of_one_user_stall_neither_the_node_nor_another_user() -> None:
    served, iterations = serve([("ann", 0.04)] * 200 + [("bob", 0.001)])
    assert len(served) == 201
    assert max(iterations) < 0.1
    assert served.index("bob") <= 2


def test_cheap_reads_do_not_wait() -> None:
    assert len(serve([("ann", 0.00005)] * 100)[1]) == 1


def test_reads_continue_when_those_ahead_are_cancelled() -> None:
    assert len(serve([("ann", 0.04)] * 300, slice(1, 290))[0]) == 11
