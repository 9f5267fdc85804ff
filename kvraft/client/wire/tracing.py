"""Spans of calls, for programs that trace themselves with OpenTelemetry: nothing of it is imported here.

A call has a span if that of its caller is recorded, and nodes that trace continue it
(docs/operating/observability.md). A gateway has no spans of its own, and passes on those of its callers.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import NamedTuple

_RECORDED = re.compile(r"00-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f][13579bdf]")
_PASSED_ON: ContextVar[Sequence[str]] = ContextVar("trace_parent", default=())


class Span(NamedTuple):
    """The span of one call."""

    parent: str
    """Its W3C trace parent."""
    end: Callable[[], None]


def begin(name: str) -> Span | None:
    """Begins the span of a call, or returns None if the call is not traced."""
    if passed := _PASSED_ON.get():
        return Span(passed[0], lambda: None)
    trace = sys.modules.get("opentelemetry.trace")
    if trace is None or not trace.get_current_span().is_recording():
        return None
    span = trace.get_tracer("kvraft").start_span(name, kind=trace.SpanKind.CLIENT)
    context = span.get_span_context()
    return Span(f"00-{context.trace_id:032x}-{context.span_id:016x}-01", span.end)


@contextmanager
def passing_on(parent: str) -> Iterator[None]:
    """Makes this task's calls children of the span `parent`, if that is sampled."""
    passed = [parent] if _RECORDED.fullmatch(parent) else []
    before = _PASSED_ON.set(passed)
    try:
        yield
    finally:
        passed.clear()  # also for tasks that were started meanwhile and outlive this call
        _PASSED_ON.reset(before)


def passed_on() -> str:
    """Returns the trace parent that is passed on; empty: none."""
    return "".join(_PASSED_ON.get())
