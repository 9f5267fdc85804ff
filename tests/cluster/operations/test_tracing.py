"""A trace of a call names every node that had to do with it."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path

import grpc.aio

from kvraft.v1 import kv_pb2, kv_pb2_grpc
from tests.cluster.support.collector import Collector, Span
from tests.cluster.support.devices import Device, text
from tests.cluster.support.fronts import front
from tests.cluster.support.harness import Cluster, run

SEND = "kvraft.v1.MessageService/SendMessage"


def traced_send(directory: Path) -> list[Span]:
    """The spans of a program that sends a message to a follower, of the nodes, and no others."""

    async def story(collector: Collector) -> None:
        flags = [f"--tracing-endpoint={collector.url}", "--tracing-ratio=0"]
        async with Cluster(directory, flags=flags) as cluster:
            leader = await cluster.leader()
            follower = next(each for each in cluster.node_ids if each != leader)
            await run(
                "tests.cluster.programs.traced_send", collector.url, cluster.members[follower].client_address
            )
            for node_id in cluster.node_ids:
                cluster.signal(node_id, signal.SIGTERM)
            for node_id in cluster.node_ids:
                assert await cluster.ended(node_id) == 0

    with Collector() as collector:
        asyncio.run(story(collector))
        return collector.spans


def test_send_is_traced_from_the_call_to_every_disk(tmp_path: Path) -> None:
    spans = traced_send(tmp_path)
    assert len({span.trace_id for span in spans}) == 1
    by_id = {span.span_id: span for span in spans}

    def above(span: Span) -> list[str]:
        names = []
        while (parent := by_id.get(span.parent_id)) is not None:
            names.append(f"{parent.origin}: {parent.name}")
            span = parent
        return names

    (send,) = (span for span in spans if span.name == SEND)
    assert above(send) == ["client: a user presses a key"]
    (served,) = (span for span in spans if span.attributes.get("kvraft.batch") == "writes")
    assert served.parent_id == send.span_id
    assert served.origin != "client"
    written = {span.origin for span in spans if span.name == "write log" and span.parent_id == served.span_id}
    assert written == {"node 1", "node 2", "node 3"}
    assert sum(span.name.startswith("replicate to node") for span in spans) == 2
    assert any(span.name.endswith("/Status") and span.origin != "client" for span in spans)
    assert all(span.began_ns <= span.ended_ns for span in spans)


def test_trace_propagates_through_the_gateway_on_every_route(tmp_path: Path) -> None:
    def traced(number: int, flags: str = "01") -> tuple[tuple[str, str], ...]:
        return (("traceparent", f"00-{number:032x}-{number:016x}-{flags}"), ("tracestate", "vendor=1"))

    async def story(collector: Collector) -> None:
        flags = [f"--tracing-endpoint={collector.url}", "--tracing-ratio=0"]
        async with Cluster(tmp_path, nodes=1, flags=flags) as cluster:
            await cluster.leader()
            with front(cluster.members[1].client_address) as gateway:
                async with grpc.aio.insecure_channel(f"127.0.0.1:{gateway.port}") as channel:
                    kv = kv_pb2_grpc.KvServiceStub(channel)
                    await kv.Get(kv_pb2.GetRequest(key=b"a"), metadata=traced(1))
                    await kv.Put(kv_pb2.PutRequest(key=b"a"), metadata=traced(2, "00"))
                    await asyncio.gather(
                        *(kv.Range(kv_pb2.RangeRequest(), metadata=traced(n)) for n in range(3, 23))
                    )
                assert gateway.ask("PUT", "/v1/keys/a", "", dict(traced(23))).status == 200
                assert gateway.ask("GET", "/v1/keys", None, {"traceparent": "\xfc"}).status == 200
            cluster.signal(1, signal.SIGTERM)
            assert await cluster.ended(1) == 0

    with Collector() as collector:
        asyncio.run(story(collector))
    calls = [span for span in collector.spans if "rpc.method" in span.attributes]
    assert sorted(span.name.rpartition("/")[2] for span in calls) == [*["Pipeline"] * 2, *["Range"] * 20]
    assert {span.trace_state for span in collector.spans} == {"vendor=1"}
    assert len({span.trace_id for span in calls}) == len(calls)


def test_the_write_of_a_device_has_a_trace_and_the_stages_of_a_slow_call(tmp_path: Path) -> None:
    async def story(collector: Collector) -> str:
        flags = [f"--tracing-endpoint={collector.url}", "--tracing-ratio=1", "--slow-call-ms=1"]
        async with Cluster(tmp_path, nodes=1, flags=flags) as cluster:
            await cluster.leader()
            with (
                front(cluster.members[1].client_address) as gateway,
                Device(gateway.address, "", user_id="ann", device_id="phone") as phone,
            ):
                phone.ready()
                calls = [phone.start(text("ann", str(each), payload=bytes(60_000))) for each in range(10)]
                assert all(phone.result(each).header.revision for each in calls)
            cluster.signal(1, signal.SIGTERM)
            assert await cluster.ended(1) == 0
            return cluster.log(1)

    with Collector() as collector:
        log = asyncio.run(story(collector))
    sends = {span.span_id for span in collector.spans if span.name == SEND}
    assert len(sends) == 10
    assert sends & {span.parent_id for span in collector.spans if span.name == "write log"}
    slow = next(line for line in log.splitlines() if "slow call" in line and "SendMessage" in line)
    assert "committed_ms=" in slow
    assert "client=ipv4:" in slow
