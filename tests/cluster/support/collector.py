"""A collector of spans, as OpenTelemetry sends them by HTTP."""

from __future__ import annotations

import threading
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import TracebackType
from typing import Self

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest


@dataclass(frozen=True, slots=True)
class Span:
    """What is looked at of one."""

    origin: str
    """The program, or the node."""
    name: str
    span_id: bytes
    parent_id: bytes
    trace_id: bytes
    began_ns: int
    ended_ns: int
    trace_state: str
    is_error: bool
    attributes: dict[str, str]
    resource: dict[str, str]


class Collector:
    """Takes spans while it is entered."""

    def __init__(self) -> None:
        self.spans: list[Span] = []
        collector = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["content-length"]))
                collector._take(ExportTraceServiceRequest.FromString(body))
                self.send_response(200)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                """Says nothing."""

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.server_port}"

    def _take(self, request: ExportTraceServiceRequest) -> None:
        for resource in request.resource_spans:
            about = {each.key: each.value.string_value for each in resource.resource.attributes}
            origin = "client" if about["service.name"] == "chat" else f"node {about['service.instance.id']}"
            for scope in resource.scope_spans:
                self.spans += [
                    Span(
                        origin,
                        span.name,
                        span.span_id,
                        span.parent_span_id,
                        span.trace_id,
                        span.start_time_unix_nano,
                        span.end_time_unix_nano,
                        span.trace_state,
                        span.status.code == span.status.STATUS_CODE_ERROR,
                        {
                            each.key: each.value.string_value or str(each.value.int_value)
                            for each in span.attributes
                        },
                        about,
                    )
                    for span in scope.spans
                ]

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, daemon=True).start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._server.shutdown()
        self._server.server_close()
