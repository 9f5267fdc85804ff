"""Spans of calls, for programs that trace themselves with OpenTelemetry. Other programs never import it.

A call within a sampled span gets its own, which nodes continue. Within any other span, it tells the nodes not
to trace it (docs/operating/observability.md). A gateway has no spans, and passes on those of its callers.
"""

from __future__ import annotations

import asyncio
import re
import sys
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, TypeVar

import grpc.aio

from kvraft.api import traces
from kvraft.client.errors import KvraftError
from kvraft.client.wire.status import error_from_status

if TYPE_CHECKING:
    from opentelemetry import trace

ResultT = TypeVar("ResultT")

_SAMPLED = re.compile(r"[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f][13579bdf]")
_HEADER_VALUES = {b"traceparent": re.compile(rb"[!-~]{1,512}"), b"tracestate": re.compile(rb"[ -~]+")}
"""gRPC's metadata is printable ASCII."""
_PASSED_ON: ContextVar[Sequence[Span]] = ContextVar("passed_on", default=())


class Span(ABC):
    """The trace context of a call. Only `_Recorded` records anything."""

    is_sampled = False

    @abstractmethod
    def parent(self) -> str:
        """Returns the context for the node, as in `kvraft.api.traces`."""

    def sent_to(self, address: str) -> None:  # noqa: B027
        """Records the endpoint of the latest attempt."""

    def around(self, call: Awaitable[ResultT]) -> Awaitable[ResultT]:
        """Returns the call, with whose outcome the span ends."""
        return call


class _PassedOn(Span):
    """The span of a gateway's caller."""

    def __init__(self, parent: str) -> None:
        self._parent = parent
        self.is_sampled = _SAMPLED.match(parent) is not None

    def parent(self) -> str:
        return self._parent


class _Local(Span):
    """A span of this process, whose context is passed on unchanged."""

    def __init__(self, span: trace.Span) -> None:
        self._span = span
        self.is_sampled = span.get_span_context().trace_flags.sampled

    def parent(self) -> str:
        from opentelemetry.trace import set_span_in_context
        from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

        headers: dict[str, str] = {}
        TraceContextTextMapPropagator().inject(headers, set_span_in_context(self._span))
        return traces.parent_of(headers)


class _Recorded(_Local):
    """The call's own span."""

    def sent_to(self, address: str) -> None:
        self._span.set_attributes(traces.server_attributes(address))

    async def around(self, call: Awaitable[ResultT]) -> ResultT:
        try:
            result = await call
        except BaseException as error:
            self._end(error)
            raise
        self._end(None)
        return result

    def _end(self, error: BaseException | None) -> None:
        from opentelemetry.trace import StatusCode

        status = traces.status_attributes(_outcome_of(error))
        self._span.set_attributes(status)
        if error is not None:
            self._span.set_attribute("error.type", status["rpc.status_code"])
            self._span.set_status(StatusCode.ERROR)
        self._span.end()


def begin(name: str) -> Span | None:
    """Begins the span of a call, or returns None if it has no trace context."""
    if passed := _PASSED_ON.get():
        return passed[0]
    trace = sys.modules.get("opentelemetry.trace")
    if trace is None or not (context := (current := trace.get_current_span()).get_span_context()).is_valid:
        return None
    if not context.trace_flags.sampled:
        return _Local(current)
    if not (current.is_recording() or context.is_remote):
        return None  # it has ended, and a task that outlives it, such as a lease's, would extend it forever
    return _Recorded(
        trace.get_tracer("kvraft").start_span(
            traces.span_name(name), kind=trace.SpanKind.CLIENT, attributes=traces.method_attributes(name)
        )
    )


def parents_of(spans: Sequence[Span]) -> list[str]:
    """Returns the parents for a batch: the sampled ones, or else one that keeps the node from sampling it."""
    sampled = [each for each in spans if each.is_sampled]
    return [each.parent() for each in sampled[: traces.PARENTS_MAX] or spans[:1]]


def _outcome_of(error: BaseException | None) -> str:
    match error:
        case None:
            return "OK"
        case grpc.aio.AioRpcError():
            return error_from_status(error, call="", writes=False, endpoint="").reason
        case KvraftError():
            return error.reason
        case asyncio.CancelledError():
            return "CANCELLED"
    return "UNKNOWN"


@contextmanager
def passing_on(headers: Sequence[tuple[bytes, bytes]]) -> Iterator[None]:
    """Gives this task's calls the trace context of a request's headers. The node validates it."""
    valid = [(name.decode(), value.decode()) for name, value in headers if _is_trace_header(name, value)]
    parent = next((value for name, value in valid if name == "traceparent"), "")
    state = ",".join(value for name, value in valid if name == "tracestate")
    passed = [_PassedOn(traces.parent_of({"traceparent": parent, "tracestate": state}))] if parent else []
    before = _PASSED_ON.set(passed)
    try:
        yield
    finally:
        passed.clear()  # also for tasks that were started meanwhile and outlive this call
        _PASSED_ON.reset(before)


def _is_trace_header(name: bytes, value: bytes) -> bool:
    return name in _HEADER_VALUES and _HEADER_VALUES[name].fullmatch(value) is not None


def passed_on() -> str:
    """Returns the parent that is passed on, or an empty string."""
    return "".join(each.parent() for each in _PASSED_ON.get())
