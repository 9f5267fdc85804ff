"""Measures a load: callers that ask, wait for their answer, and ask again, so that the load is as high as the
cluster lets it be. All of them share one client, as the tasks of an application do."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import click

from kvctl import library
from kvctl.arguments.options import combined
from kvctl.arguments.parameters import POSITIVE, TTL
from kvctl.benchmark.histogram import Histogram
from kvctl.printing.output import show
from kvctl.printing.progress import polled_bar
from kvctl.settings import Settings

if TYPE_CHECKING:  # a dataclass would look up an annotation in `library`, and so import it
    from kvraft.client import KvraftError

ERROR_PAUSE_S = 0.1
"""The backoff after a rejection without a retry delay."""


load_options = combined(
    click.option(
        "--callers",
        type=click.IntRange(1, 10_000),
        default=64,
        show_default=True,
        metavar="N",
        help="Number of concurrent callers (for 'bench watch': watchers).",
    ),
    click.option(
        "--count",
        type=POSITIVE,
        metavar="N",
        help="Total number of requests; an alternative to --seconds.",
    ),
    click.option("--seconds", type=TTL, help="Duration of the run.  [default: 5]"),
)


@dataclass(slots=True)
class Run:
    """How far a load is."""

    callers: int
    calls_max: int | None
    seconds: float
    """How long calls are begun, if their number is not limited."""
    latencies: Histogram = field(default_factory=Histogram)
    errors: Counter[str] = field(default_factory=Counter)
    last_error: KvraftError | None = None
    begun: int = 0
    """Calls."""
    _began_s: float | None = None
    _ended_s: float | None = None

    @classmethod
    def planned(cls, callers: int, count: int | None, seconds: float | None) -> Run:
        """Returns the run that the options describe."""
        if count is not None and seconds is not None:
            raise click.UsageError("specify --count or --seconds, not both")
        return cls(callers, count, seconds or 5.0)

    @property
    def elapsed_s(self) -> float:
        if self._began_s is None:
            return 0.0
        return (self._ended_s or time.perf_counter()) - self._began_s

    @property
    def per_s(self) -> float:
        return self.latencies.count / self.elapsed_s if self.elapsed_s else 0.0

    def begin(self) -> None:
        """The clock starts: everything is prepared."""
        self._began_s = time.perf_counter()

    def end(self) -> None:
        """The last call was answered, or is not waited for."""
        self._ended_s = time.perf_counter()

    def is_over(self) -> bool:
        """Returns whether no more calls are to be begun."""
        if self.calls_max is not None:
            return self.begun >= self.calls_max
        return self.elapsed_s >= self.seconds

    def next_call(self) -> int:
        """Its number."""
        self.begun += 1
        return self.begun - 1

    async def failed(self, error: library.KvraftError) -> None:
        """Counts it, and waits until it makes sense to ask again."""
        self.errors[error.reason] += 1
        self.last_error = error
        await asyncio.sleep(getattr(error, "retry_after_s", None) or ERROR_PAUSE_S)


async def call_all(run: Run, operation: Callable[[int], Awaitable[object]]) -> None:
    """Every caller asks, waits for the answer, and asks again."""

    async def caller() -> None:
        while not run.is_over():
            number = run.next_call()
            began_s = time.perf_counter()
            try:
                await operation(number)
            except library.KvraftError as error:
                await run.failed(error)
            else:
                run.latencies.add(time.perf_counter() - began_s)

    run.begin()
    async with asyncio.TaskGroup() as group:
        for _ in range(run.callers):
            group.create_task(caller())


async def measure(
    settings: Settings,
    name: str,
    run: Run,
    load: Callable[[], Awaitable[None]],
    *,
    about: Mapping[str, object],
    more: Iterable[str] = (),
) -> None:
    """Runs a load and prints the results, also after Ctrl-C, which cancels this task. `about` has the load's
    parameters for JSON output, and `more` has further lines for text output."""
    total = run.calls_max or run.seconds
    try:
        async with polled_bar(name, lambda: total, lambda: _so_far(run)):
            await load()
    finally:
        run.end()
        if run.begun:
            show(settings, _object(name, run, about), *_lines(name, run), *more)
    if run.last_error is not None:
        run.last_error.add_note(f"This was the last of {run.errors.total():,} errors.")
        raise run.last_error


def _so_far(run: Run) -> tuple[float, str]:
    return (run.begun if run.calls_max else run.elapsed_s), f"{run.per_s:,.0f}/s"


def _latency_ms(latencies: Histogram) -> dict[str, float]:
    return {
        **{f"p{percent}": latencies.percentile_s(percent) * 1e3 for percent in (50, 90, 99)},
        "max": latencies.max_s * 1e3,
    }


def _object(name: str, run: Run, about: Mapping[str, object]) -> dict[str, Any]:
    latencies = run.latencies
    latency_ms = (
        {key: round(ms, 3) for key, ms in _latency_ms(latencies).items()} if latencies.count else None
    )
    return {
        "load": name,
        "callers": run.callers,
        **about,
        "elapsed_s": round(run.elapsed_s, 6),
        "count": latencies.count,
        "per_s": round(run.per_s, 1),
        "latency_ms": latency_ms,
        "histogram": [{"below_ms": bound_ms, "count": count} for bound_ms, count in latencies.rows()],
        "errors": dict(run.errors),
    }


def _lines(name: str, run: Run) -> Iterator[str]:
    latencies = run.latencies
    counted = f"{latencies.count:,} events of" if name == "watch" else f"{latencies.count:,} calls by"
    callers = "watches" if name == "watch" else "callers"
    yield f"{name}: {counted} {run.callers:,} {callers} in {run.elapsed_s:.2f} s, {run.per_s:,.0f}/s"
    if latencies.count:
        yield ", ".join(f"{key} {ms:,.3g} ms" for key, ms in _latency_ms(latencies).items())
        yield ""
        yield from latencies.lines()
    for reason, count in run.errors.most_common():
        yield f"{count:,} failed: {reason}"
