"""Spans follow W3C Trace Context and OpenTelemetry's semantic conventions for gRPC."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path

import pytest
from opentelemetry.semconv.attributes.error_attributes import ERROR_TYPE
from opentelemetry.semconv.attributes.rpc_attributes import RPC_METHOD, RPC_STATUS_CODE, RPC_SYSTEM_NAME
from opentelemetry.semconv.attributes.server_attributes import SERVER_ADDRESS, SERVER_PORT

from kvraft.api import traces
from kvraft.server.tracing.spans import Tracing
from tests.cluster.support.collector import Collector, Span
from tests.cluster.support.fronts import front
from tests.cluster.support.harness import Cluster, run

SAMPLED = (1).to_bytes(16)
PUT, GET_LEASE = "kvraft.v1.KvService/Put", "kvraft.v1.LeaseService/GetLease"
PIPELINE = "kvraft.v1.PipelineService/Pipeline"


@pytest.fixture(scope="module", params=["node", "gateway"])
def spans(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> list[Span]:
    """The spans of `traced_calls`, and of a node that traces every call without a context."""

    async def story(directory: Path, collector: Collector) -> None:
        flags = [f"--tracing-endpoint={collector.url}", "--tracing-ratio=1"]
        async with Cluster(directory, nodes=1, flags=flags) as cluster:
            await cluster.leader()
            address = cluster.members[1].client_address
            if request.param == "node":
                await run("tests.cluster.programs.traced_calls", collector.url, address)
            else:
                with front(address) as gateway:
                    await run("tests.cluster.programs.traced_calls", collector.url, gateway.address)
            cluster.signal(1, signal.SIGTERM)
            assert await cluster.ended(1) == 0

    with Collector() as collector:
        asyncio.run(story(tmp_path_factory.mktemp("cluster"), collector))
    return sorted(collector.spans, key=lambda span: span.began_ns)


def outcomes(spans: list[Span], origin: str) -> list[tuple[str, str, bool]]:
    return [
        (span.name, span.attributes[RPC_STATUS_CODE], span.is_error)
        for span in spans
        if span.origin == origin and span.trace_id == SAMPLED and span.name in (PUT, GET_LEASE, PIPELINE)
    ]


def test_a_node_does_not_trace_the_calls_of_an_unsampled_span(spans: list[Span]) -> None:
    batches = [span for span in spans if span.attributes.get("kvraft.batch") == "writes"]
    not_found = [span for span in spans if span.attributes.get(RPC_STATUS_CODE) == "NOT_FOUND"]
    assert {span.trace_id for span in batches + not_found} == {SAMPLED}


def test_every_span_of_a_trace_has_its_state(spans: list[Span]) -> None:
    assert {span.trace_state for span in spans if span.trace_id == SAMPLED} == {"vendor=1"}


def test_a_failed_call_is_an_error_of_the_client(spans: list[Span]) -> None:
    expected = [(PUT, "OK", False), (PUT, "NOT_FOUND", True), (GET_LEASE, "NOT_FOUND", True)]
    assert outcomes(spans, "client") == expected
    assert {span.attributes[ERROR_TYPE] for span in spans if span.is_error} == {"NOT_FOUND"}


def test_a_missing_lease_is_no_error_of_the_node(spans: list[Span]) -> None:
    assert outcomes(spans, "node 1")[-1] == (GET_LEASE, "NOT_FOUND", False)


def test_the_span_of_a_call_has_the_required_attributes(spans: list[Span]) -> None:
    calls = [each for each in spans if "/" in each.name]
    assert {each.origin for each in calls} == {"client", "node 1"}
    for span in calls:
        assert span.attributes[RPC_SYSTEM_NAME] == "grpc"
        assert span.attributes[RPC_METHOD] == span.name
        assert span.attributes[SERVER_ADDRESS] == "127.0.0.1"
        assert int(span.attributes[SERVER_PORT]) > 0


def span_of_node(outcome: str, *parents: str) -> Span:
    async def call(tracing: Tracing) -> None:
        tracing.begin("Put", parents).end(outcome)

    with Collector() as collector:
        tracing = Tracing(collector.url, cluster_name="own", node_id=1, client_address="[::1]:7001")
        tracing.ratio = 1
        asyncio.run(call(tracing))
        tracing._provider.shutdown()
    (span,) = collector.spans
    return span


def test_the_standard_variables_override_the_resource(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OTEL_SERVICE_NAME", "store")
    monkeypatch.setenv("OTEL_RESOURCE_ATTRIBUTES", "service.namespace=shop,zone=a")
    expected = {"service.name": "store", "service.namespace": "shop", "service.instance.id": "1", "zone": "a"}
    assert span_of_node("OK").resource.items() >= expected.items()


def test_an_unavailable_node_is_an_error_of_its_span() -> None:
    span = span_of_node("NO_LEADER")
    assert span.is_error
    assert span.attributes[ERROR_TYPE] == "UNAVAILABLE"


def test_a_malformed_parent_starts_a_new_trace() -> None:
    assert span_of_node("OK", "00-nonsense").parent_id == b""


def test_a_long_state_loses_whole_entries() -> None:
    entries = [f"vendor{i}={'x' * 200}" for i in range(4)]
    parent = traces.parent_of({"traceparent": "parent", "tracestate": ",".join(entries)})
    assert traces.headers_of(parent)["tracestate"] == ",".join(entries[:2])
