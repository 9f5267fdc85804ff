"""Which calls are traced, and where their spans go."""

from __future__ import annotations

import logging
import random
import threading
from collections.abc import Iterable
from itertools import islice

from opentelemetry.context import Context
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import OTELResourceDetector, Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.trace import Span, SpanKind, StatusCode, get_current_span, set_span_in_context
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from kvraft.api import traces
from kvraft.node.writes.stages import STAGES, TRACES
from kvraft.server.tracing.entries import EntrySpans
from kvraft.version import __version__

CLOSE_TIMEOUT_S = 1.0
_SERVER_ERRORS = {"UNKNOWN", "DEADLINE_EXCEEDED", "UNIMPLEMENTED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS"}
"""The status codes that are errors of a server's span. The caller has caused the others."""
_W3C = TraceContextTextMapPropagator()

logging.getLogger("opentelemetry.trace").setLevel(logging.ERROR)  # it warns of each malformed header


class Tracing:
    """The spans of one node. A thread exports them, and drops them if the collector is unavailable."""

    def __init__(self, endpoint: str, *, cluster_name: str, node_id: int, client_address: str) -> None:
        """`endpoint`: the URL of a collector that takes OTLP by HTTP."""
        defaults = {
            "service.name": "kvraft",
            "service.namespace": cluster_name,
            "service.instance.id": str(node_id),
            "service.version": __version__,
        }
        resource = Resource.create(defaults).merge(OTELResourceDetector().detect())
        self._provider = TracerProvider(resource=resource, shutdown_on_exit=False)
        self._server_attributes = traces.server_attributes(client_address)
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
        given = [context for each in islice(parents, traces.PARENTS_MAX) if (context := _context_of(each))]
        if given:
            sampled = [
                each for each in given if get_current_span(each).get_span_context().trace_flags.sampled
            ]
        else:
            sampled = [Context()] if random.random() < self.ratio else []
        return TracedCall([self._start(name, each) for each in sampled]) if sampled else None

    def _start(self, name: str, parent: Context) -> Span:
        """Starts the span of a call such as "Get", or of a batch such as "Pipeline.reads"."""
        method, _, batch = name.partition(".")
        attributes = {**traces.method_attributes(method), **self._server_attributes}
        if batch:
            attributes["kvraft.batch"] = batch
        return self._tracer.start_span(traces.span_name(method), parent, SpanKind.SERVER, attributes)

    def _add(self, name: str, parent: str, index: int, began_ns: int) -> None:
        """Adds the span of an entry that ends now."""
        if context := _context_of(parent):
            self._tracer.start_span(
                name, context, attributes={"kvraft.index": index}, start_time=began_ns
            ).end()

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
        TRACES.set(tuple(_parent_of(span) for span in spans))

    def end(self, outcome: str) -> None:
        """Ends its spans. `outcome`: the name of its reason."""
        status = traces.status_attributes(outcome)
        for span in self._spans:
            span.set_attributes(status)
            span.set_attributes({f"kvraft.{stage}": value for stage, value in STAGES.get().items()})
            if (code := status["rpc.status_code"]) in _SERVER_ERRORS:
                span.set_attribute("error.type", code)
                span.set_status(StatusCode.ERROR)
            span.end()


def _parent_of(span: Span) -> str:
    headers: dict[str, str] = {}
    _W3C.inject(headers, set_span_in_context(span))
    return traces.parent_of(headers)


def _context_of(parent: str) -> Context:
    """Returns an empty context if the parent is malformed."""
    return _W3C.extract(traces.headers_of(parent))
