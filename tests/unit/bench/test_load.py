"""The closed loop, and the percentiles of journeys."""

from __future__ import annotations

import asyncio

import pytest

from bench.load import Times, drive

CALLERS = 5
SECONDS = 0.2


def test_each_load_caller_awaits_its_response_before_the_next_call() -> None:
    numbers: list[int] = []
    under_way: set[int] = set()
    most = 0

    async def call(number: int) -> None:
        nonlocal most
        numbers.append(number)
        under_way.add(number)
        most = max(most, len(under_way))
        await asyncio.sleep(0.002)
        under_way.remove(number)

    measured = asyncio.run(drive(call, callers=CALLERS, seconds=SECONDS))
    assert most == CALLERS
    assert not under_way
    assert numbers == list(range(measured.operations))
    assert 0 < measured.operations_per_s * SECONDS < measured.operations
    assert 1 < measured.p50_ms <= measured.p99_ms


def test_a_call_that_fails_fails_the_run() -> None:
    async def call(number: int) -> None:
        await asyncio.sleep(0)
        if number == 0:
            raise ConnectionError("refused")

    with pytest.raises(ConnectionError, match="refused"):
        asyncio.run(drive(call, callers=CALLERS, seconds=SECONDS))


def test_delivery_latency_percentiles_are_in_milliseconds() -> None:
    times = Times.of([number / 1_000 for number in range(1_000, 0, -1)])
    assert times == Times(p50_ms=501, p99_ms=991, p999_ms=1_000, most_ms=1_000)
