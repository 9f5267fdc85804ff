"""A node rarely collects garbage, so a connection that is lost must be freed without that."""

from __future__ import annotations

import asyncio
import gc

import grpc.aio
import pytest

from kvraft.v1 import kv_pb2, lease_pb2, message_pb2, pipeline_pb2
from tests.support.fakes.client_port import client_port
from tests.support.fakes.servers import needs_nghttp2, new_server
from tests.unit.rpc.fake_node import FakeNode
from tests.unit.rpc.secured_port import until

PUT = pipeline_pb2.PipelineRequest(tag=1, writes={"commands": [{"put": {"key": b"k"}}]})
STREAMS = {
    "idle pipeline": ("PipelineService/Pipeline", None),
    "pipeline": ("PipelineService/Pipeline", PUT),
    "batch call": (
        "PipelineService/BatchCall",
        pipeline_pb2.BatchCallRequest(calls=[{"method": "/kvraft.v1.KvService/Put", "request": b"\n\x01k"}]),
    ),
    "watch": ("KvService/Watch", kv_pb2.WatchRequest(create={})),
    "keep-alive": ("LeaseService/KeepAliveLeases", lease_pb2.KeepAliveLeasesRequest(lease_ids=[1])),
    "receive": ("MessageService/ReceiveMessages", message_pb2.ReceiveMessagesRequest()),
    "multiplex": ("GatewayService/Multiplex", None),
    "unsent request": ("KvService/Put", None),
    "range": ("KvService/StreamRange", kv_pb2.StreamRangeRequest()),
}


def connections() -> list:
    """Returns those created since the last collection. A scan of all objects would take a second."""
    return [each for each in gc.get_objects(generation=0) if type(each).__name__ == "ServerConnection"]


@needs_nghttp2
@pytest.mark.parametrize("hangs", [False, True], ids=["answered", "in flight"])
@pytest.mark.parametrize(("path", "request_"), STREAMS.values(), ids=STREAMS)
def test_a_lost_connection_is_freed_without_garbage_collection(path, request_, hangs) -> None:
    async def story() -> int:
        server, node = new_server("nghttp2"), FakeNode()
        gate = client_port(server, node).gate
        if hangs:
            node.write = lambda *_, **__: asyncio.Event().wait()
        address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        await server.start()
        async with grpc.aio.insecure_channel(address, [("grpc.use_local_subchannel_pool", 1)]) as channel:
            call = channel.stream_stream(f"/kvraft.v1.{path}")(timeout=60)
            await channel.channel_ready()
            if request_ is not None:
                await call.write(request_.SerializeToString())
            await asyncio.sleep(0.05)
            connections()[0].abort("lost")
        await until(lambda: not gate.calls.in_flight.taken)
        await asyncio.sleep(0.01)
        await server.stop(None)
        return len(connections())

    gc.collect(0)
    gc.disable()
    try:
        assert asyncio.run(story()) == 0
    finally:
        gc.enable()
