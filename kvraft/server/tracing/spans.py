"""Which calls are traced, and where their spans go."""

from __future__ import annotations

import random
import threading
from collections.abc import Iterable
from itertools import islice

from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.trace import (
    NonRecordingSpan,
    Span,
    SpanContext,
    SpanKind,
    Status,
    StatusCode,
    get_current_span,
    set_span_in_context,
)
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from kvraft.node.writes.stages import STAGES, TRACES
from kvraft.rpc.core.meters import SUCCEEDED
from kvraft.server.tracing.entries import EntrySpans
from kvraft.version import __version__

CLOSE_TIMEOUT_S = 1.0
PARENTS_MAX = 16
"""Callers of one batch whose traces are gone on with."""
_W3C = TraceContextTextMapPropagator()
_HEADER = "traceparent"


class Tracing:
    """The spans of one node. A thread exports them, and drops them if the collector is unavailable."""

    def __init__(self, endpoint: str, *, cluster_name: str, node_id: int) -> None:
        """`endpoint`: the URL of a collector that takes OTLP by HTTP."""
        origin = {
            "service.name": "kvraft",
            "service.namespace": cluster_name,
            "service.instance.id": str(node_id),
            "service.version": __version__,
        }
        self._provider = TracerProvider(resource=Resource.create(origin), shutdown_on_exit=False)
        exporter = OTLPSpanExporter(endpoint=f"{endpoint.rstrip('/')}/v1/traces")
        self._provider.add_span_processor(BatchSpanProcessor(exporter))
        self._tracer = self._provider.get_tracer("kvraft", __version__)
        self.entry_traces = EntrySpans(self._add)
        """Receives the progress of entries."""
        self.ratio = 0.0
        """The sampling ratio for calls without a trace context."""

    def begin(self, name: str, parents: Iterable[str]) -> TracedCall | None:
        """Starts the spans of a call or a batch, if it is sampled. A caller's own sampling decision takes
        precedence."""
        given = list(islice(parents, PARENTS_MAX))
        if not given:
            if random.random() >= self.ratio:
                return None
            spans = [self._tracer.start_span(name, kind=SpanKind.SERVER)]
        else:
            found = [context for parent in given if (context := _context_of(parent)) is not None]
            spans = [
                self._tracer.start_span(name, set_span_in_context(NonRecordingSpan(each)), SpanKind.SERVER)
                for each in found
            ]
            if not spans:
                return None
        return TracedCall(spans)

    def _add(self, name: str, parent: str, index: int, began_ns: int) -> None:
        """Adds the span of an entry that ends now."""
        context = _context_of(parent)
        if context is not None:
            above, attributes = set_span_in_context(NonRecordingSpan(context)), {"kvraft.index": index}
            self._tracer.start_span(name, above, attributes=attributes, start_time=began_ns).end()

    def close(self) -> None:
        """Sends what is left, if the collector takes it within `CLOSE_TIMEOUT_S`."""
        closing = threading.Thread(target=self._provider.shutdown, name="kvraft-spans", daemon=True)
        closing.start()
        closing.join(CLOSE_TIMEOUT_S)


class TracedCall:
    """A call in flight. Its task's requests to the node are traced with it."""

    __slots__ = ("_spans",)

    def __init__(self, spans: list[Span]) -> None:
        self._spans = spans
        TRACES.set(tuple(parent_of(span) for span in spans))

    def end(self, outcome: str) -> None:
        """Ends its spans. `outcome`: the name of its reason."""
        for span in self._spans:
            span.set_attribute("kvraft.reason", outcome)
            span.set_attributes({f"kvraft.{stage}": value for stage, value in STAGES.get().items()})
            if outcome != SUCCEEDED:
                span.set_status(Status(StatusCode.ERROR, outcome))
            span.end()


def parent_of(span: Span) -> str:
    """Returns a span's `traceparent` value."""
    headers: dict[str, str] = {}
    _W3C.inject(headers, set_span_in_context(span))
    return headers[_HEADER]


def _context_of(parent: str) -> SpanContext | None:
    """Returns the context of a parent span, or None if it is invalid or not sampled."""
    context = get_current_span(_W3C.extract({_HEADER: parent})).get_span_context()
    return context if context.trace_flags.sampled else None
