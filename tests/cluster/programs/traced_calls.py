"""python -m tests.cluster.programs.traced_calls COLLECTOR ENDPOINTS    calls within the traces of callers

The trace's ID is the position of its flags in `FLAGS`, from 1.
"""

from __future__ import annotations

import sys
from contextlib import suppress

from opentelemetry import context, propagate, trace
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor

from kvraft.client import LeaseNotFound, SyncClient

FLAGS = ("01", "00")


def main(collector: str, endpoints: str) -> None:
    provider = TracerProvider(resource=Resource.create({"service.name": "chat"}))
    provider.add_span_processor(SimpleSpanProcessor(OTLPSpanExporter(endpoint=f"{collector}/v1/traces")))
    trace.set_tracer_provider(provider)
    with SyncClient(endpoints) as client:
        for trace_id, flags in enumerate(FLAGS, 1):
            headers = {"traceparent": f"00-{trace_id:032x}-{1:016x}-{flags}", "tracestate": "vendor=1"}
            context.attach(propagate.extract(headers))
            client.kv.put(b"key", b"value")
            with suppress(LeaseNotFound):
                client.kv.put(b"key", b"value", lease_id=7)
            with suppress(LeaseNotFound):
                client.lease.get(7)


if __name__ == "__main__":
    main(*sys.argv[1:])
