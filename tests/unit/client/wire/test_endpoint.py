from __future__ import annotations

import asyncio
import gc
import weakref
from collections.abc import AsyncIterator
from unittest.mock import Mock

import grpc.aio
import pytest

from kvraft.client.wire import links
from kvraft.client.wire.endpoint import Endpoint, parse_endpoints
from kvraft.client.wire.links import Links
from kvraft.client.wire.method import Method
from kvraft.v1 import cluster_pb2, kv_pb2
from tests.support.fakes.one_node import one_node

STATUS = Method("/kvraft.v1.ClusterService/Status", cluster_pb2.StatusResponse.FromString)
WATCH = Method("/kvraft.v1.KvService/Watch", kv_pb2.WatchResponse.FromString)


def test_endpoint_list_is_parsed() -> None:
    assert parse_endpoints("a:1, 10.0.0.2:7001,[::1]:65535") == ("a:1", "10.0.0.2:7001", "[::1]:65535")


def test_the_path_of_a_socket_may_be_relative(tmp_path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", "/srv/ann")
    found = parse_endpoints("unix:admin.sock,unix:~/admin.sock,unix:7001")
    assert found == (f"unix:{tmp_path}/admin.sock", "unix:/srv/ann/admin.sock", "unix:7001")


@pytest.mark.parametrize("text", ["", "a", "a:", ":1", "a:0", "a:65536", "a:x", ",", "::1:7001", "a:²"])
def test_invalid_endpoint_is_named_in_the_error(text: str) -> None:
    with pytest.raises(ValueError, match=r"is not an endpoint: (expected|write)"):
        parse_endpoints(text)


class RenewedLinks(Links):
    """Whose certificates are others for every call."""

    def __init__(self) -> None:
        super().__init__(None)
        self.channels = weakref.WeakSet[grpc.aio.Channel]()

    @property
    def credentials(self) -> grpc.ChannelCredentials | None:
        return object()  # type: ignore[return-value]

    def channel(self, address: str) -> grpc.aio.Channel:
        channel = super().channel(address)
        self.channels.add(channel)
        return channel


def test_a_stream_outlives_renewals_and_no_other_connection_does() -> None:
    async def watch_key() -> AsyncIterator[kv_pb2.WatchRequest]:
        yield kv_pb2.WatchRequest(create={"watch_id": 1, "range": {"start": b"key", "end": b"key2"}})
        await asyncio.Event().wait()

    async def story() -> None:
        links = RenewedLinks()
        async with one_node() as served:
            endpoint = Endpoint(served.addresses[0], links)
            watch = endpoint.bidirectional(WATCH, watch_key())
            assert (await watch.read()).created
            for _ in range(5):
                await endpoint.unary(STATUS, cluster_pb2.StatusRequest(), 10.0)
            gc.collect()
            assert len(links.channels) == 2, "that of the watch, and the last one"
            assert not watch.done()
            await endpoint.close()
            assert watch.done()

    asyncio.run(story())


@pytest.mark.parametrize("host", ["dns", "unix", "xds"])
def test_a_host_is_not_taken_for_a_scheme_of_grpc(host: str, monkeypatch: pytest.MonkeyPatch) -> None:
    channel = Mock()
    monkeypatch.setattr(grpc.aio, "insecure_channel", channel)
    monkeypatch.setattr(links, "PROCESS", Mock())
    Links(None).channel(f"{host}:7001")
    assert channel.call_args.args == (f"dns:///{host}:7001",)
