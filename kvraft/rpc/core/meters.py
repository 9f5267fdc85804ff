"""Call metrics: counts, outcomes and latencies. Slow calls are logged, and sampled ones are traced."""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Protocol

import structlog

from kvraft.metrics.histogram import COUNTS, REQUEST_SECONDS, Histogram
from kvraft.node.connection_limits import CONNECTION
from kvraft.node.writes.stages import STAGES

_log = structlog.get_logger(__name__)

SUCCEEDED = "OK"
CANCELLED = "CANCELLED"
"""The outcome of a call that the client cancelled or whose deadline passed."""
_IDLE_S = ContextVar("idle_s", default=0.0)
"""The time that the running task's call has spent in `idle`."""


@contextmanager
def idle() -> Iterator[None]:
    """Excludes a wait that the caller requested from the call's latency and from the slow call log."""
    began_s = time.perf_counter()
    try:
        yield
    finally:
        _IDLE_S.set(_IDLE_S.get() + time.perf_counter() - began_s)


class TracedCall(Protocol):
    """A call with spans."""

    def end(self, outcome: str) -> None: ...


class Tracer(Protocol):
    """Creates the spans of calls (`kvraft.server.tracing`)."""

    def begin(self, name: str, parents: Iterable[str]) -> TracedCall | None: ...


@dataclass
class Running:
    """The start time and trace of a call in flight. A call that is not timed has neither."""

    began_s: float | None
    traced: TracedCall | None


class CallMeter:
    """The metrics of one method, or of one kind of Pipeline batch."""

    __slots__ = ("_meters", "_method", "ended", "in_flight", "seconds")

    def __init__(self, method: str, meters: Meters) -> None:
        self._method = method
        self._meters = meters
        self.in_flight = 0
        self.ended: Counter[str] = Counter()
        """Finished calls by outcome: the name of a `Reason`, `SUCCEEDED` or `CANCELLED`."""
        self.seconds = Histogram(REQUEST_SECONDS)
        """The latency of unary calls. A stream lasts as long as its client wants, so it is not timed."""

    def begin(self, parents: Callable[[], Iterable[str]] | None, count: int = 1) -> Running:
        """Counts calls that start, and returns the argument for `end`. `parents` returns their trace parents,
        and is called only if tracing is on. If it is None, they are neither timed nor traced."""
        self.in_flight += count
        tracer = self._meters.tracer
        traced = None if tracer is None or parents is None else tracer.begin(self._method, parents())
        return Running(None if parents is None else time.perf_counter(), traced)

    def end(self, outcome: str, running: Running, count: int = 1) -> None:
        """Counts calls that end. It must run in their context, which holds their idle time, stages and
        connection."""
        self.in_flight -= count
        self.ended[outcome] += count
        if running.began_s is not None:
            took_s = time.perf_counter() - running.began_s - _IDLE_S.get()
            self.seconds.note(took_s, count)
            if took_s >= self._meters.slow_s:
                self._log_slow(outcome, took_s)
        if running.traced is not None:
            running.traced.end(outcome)

    def discard(self, running: Running) -> None:
        """Ends a call without counting it."""
        self.in_flight -= 1
        if running.traced is not None:
            running.traced.end(SUCCEEDED)

    def _log_slow(self, outcome: str, took_s: float) -> None:
        _log.warning(
            "slow call",
            method=self._method,
            reason=outcome,
            took_ms=round(took_s * 1_000),
            **STAGES.get(),
            client=CONNECTION.get(),
        )


class CallMeters(dict[str, CallMeter]):
    """The meters by method name, each created on first use."""

    def __init__(self, meters: Meters) -> None:
        super().__init__()
        self._meters = meters

    def __missing__(self, method: str) -> CallMeter:
        meter = self[method] = CallMeter(method, self._meters)
        return meter


class Meters:
    """The metrics of one client port."""

    __slots__ = ("batch_commands", "calls", "operations", "slow_s", "tracer")

    def __init__(self) -> None:
        self.slow_s = math.inf
        """The latency from which a call is logged as slow."""
        self.tracer: Tracer | None = None
        """None: no call is traced."""
        self.calls = CallMeters(self)
        self.operations: Counter[str] = Counter()
        """Admitted operations by name, including the parts of batches."""
        self.batch_commands = Histogram(COUNTS)
        """The number of commands in each write batch of a Pipeline."""
