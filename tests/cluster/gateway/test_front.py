"""Generated clients before the gateway: calls and streams are answered as nodes answer them."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import aclosing
from functools import partial
from types import SimpleNamespace
from typing import Any

import grpc.aio
import pytest
from google.rpc import error_details_pb2
from grpc_status import rpc_status

from kvraft.client import Client, KeyRange
from kvraft.local.ports import free_ports
from kvraft.testing import LocalCluster
from kvraft.tls.credentials import CallerCredentials
from kvraft.v1 import (
    common_pb2,
    kv_pb2,
    kv_pb2_grpc,
    lease_pb2,
    lease_pb2_grpc,
    message_pb2,
    message_pb2_grpc,
    session_pb2,
    session_pb2_grpc,
)
from tests.cluster.support.fronts import Front, front, secured_front
from tests.cluster.support.harness import PATIENCE_S
from tests.support.fakes import fronted


class Stubs:
    """As protoc makes them, with a token on every call."""

    def __init__(self, channel: grpc.aio.Channel, token: str) -> None:
        def authenticated(stub: object) -> Any:
            metadata = (("authorization", f"Bearer {token}"),)
            return SimpleNamespace(
                **{name: partial(call, metadata=metadata) for name, call in vars(stub).items()}
            )

        self.kv = authenticated(kv_pb2_grpc.KvServiceStub(channel))
        self.lease = authenticated(lease_pb2_grpc.LeaseServiceStub(channel))
        self.message = authenticated(message_pb2_grpc.MessageServiceStub(channel))
        self.session = authenticated(session_pb2_grpc.SessionServiceStub(channel))


Ask = Callable[[Stubs], Awaitable[Any]]
STALE = common_pb2.CONSISTENCY_STALE
CALLS: dict[str, Ask] = {
    "put": lambda to: to.kv.Put(kv_pb2.PutRequest(key=b"chat/a", value=b"1", return_previous=True)),
    "get": lambda to: to.kv.Get(kv_pb2.GetRequest(key=b"chat/a")),
    "get stale": lambda to: to.kv.Get(kv_pb2.GetRequest(key=b"chat/a", consistency=STALE)),
    "get nothing": lambda to: to.kv.Get(kv_pb2.GetRequest(key=b"chat/none")),
    "range": lambda to: to.kv.Range(kv_pb2.RangeRequest(range=kv_pb2.KeyRange(prefix=b"chat/a"))),
    "delete": lambda to: to.kv.Delete(kv_pb2.DeleteRequest(key=b"chat/a")),
    "forbidden": lambda to: to.kv.Put(kv_pb2.PutRequest(key=b"config/a")),
    "no key": lambda to: to.kv.Put(kv_pb2.PutRequest(value=b"1")),
    "no lease": lambda to: to.kv.Put(kv_pb2.PutRequest(key=b"chat/b", lease_id=99)),
    "no such lease": lambda to: to.lease.GetLease(lease_pb2.GetLeaseRequest(lease_id=99)),
    "no user": lambda to: to.session.ListDevices(session_pb2.ListDevicesRequest(user_id="nobody")),
    "nobody to send to": lambda to: to.message.SendMessage(message_pb2.SendMessageRequest()),
    "too large": lambda to: to.kv.Put(kv_pb2.PutRequest(key=b"chat/a", value=bytes(2 << 20))),
    "an unknown client": lambda to: to.kv.Put(
        kv_pb2.PutRequest(key=b"chat/a", request_id={"client_id": 1 << 60, "sequence": 1})
    ),
}


def info_of(status: grpc.aio.AioRpcError) -> error_details_pb2.ErrorInfo:
    info = error_details_pb2.ErrorInfo()
    details = rpc_status.from_call(status)  # type: ignore[arg-type]
    assert details is not None, status
    assert any(each.Unpack(info) for each in details.details), status
    return info


async def outcome(ask: Ask, to: Stubs) -> Any:
    """What a caller can tell: the answer without what every revision changes, or the failure."""
    try:
        answer = await ask(to)
    except grpc.aio.AioRpcError as status:
        info = info_of(status)
        return status.code(), info.reason, info.metadata["applied"]
    assert answer.header.revision
    answer.ClearField("header")
    if isinstance(answer, kv_pb2.PutResponse):
        answer.ClearField("previous")
    return answer


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(auth=True) as cluster:
        yield cluster


def test_gateway_responds_to_grpc_calls_like_a_node(cluster: LocalCluster) -> None:
    async def story(address: str) -> list[list[Any]]:
        told = []
        node = grpc.aio.secure_channel(cluster.endpoint(1), CallerCredentials(cluster.tls).current)
        for channel in (node, grpc.aio.insecure_channel(address)):
            async with channel:
                await Stubs(channel, cluster.service_token).kv.Put(
                    kv_pb2.PutRequest(key=b"chat/a", value=b"0")
                )
                told.append(
                    [await outcome(ask, Stubs(channel, cluster.service_token)) for ask in CALLS.values()]
                )
        return told

    with secured_front(cluster) as gateway:
        by_node, by_gateway = asyncio.run(story(gateway.address))
        assert gateway.ask("GET", "/v1/keys?range.prefix=chat/a").status == 200, "REST is there as well"
    for name, one, other in zip(CALLS, by_node, by_gateway, strict=True):
        if isinstance(one, kv_pb2.RangeResponse):
            assert [kv.value for kv in one.kvs] == [kv.value for kv in other.kvs]
        elif isinstance(one, kv_pb2.GetResponse):
            assert (one.kv.key, one.kv.value) == (other.kv.key, other.kv.value)
        else:
            assert one == other, name


SERVICES = [
    "kv/test_watch_service",
    "batching/test_pipeline_service",
    "users/delivery/test_receive_service",
    "users/sessions/test_session_watch",
]
LEFT_OUT = [
    "test_follower_refuses_an_ephemeral_message",  # the gateway sends it to the leader
    "test_follower_names_the_leader",  # a poll of the shard map follows the hint to no node
    "test_a_node_watches_a_limited_number_of_users",  # looks at once at what a caller has left
    "test_a_stop_ends_streams_and_waiting_pulls",  # the gateway looks for another node, for seconds
    "test_an_unhealthy_node_ends_waiting_pulls",  # likewise
    "test_slow_watch_reader",  # has a caller of its own, which reaches no gateway
    "test_stalled_watch_reader",  # likewise
    "test_values_beyond_the_response_limit",  # long, and about what a node counts
]
"""What is left out, as one could tell, or as there is nothing to tell."""


def test_streaming_service_tests_pass_through_the_gateway() -> None:
    """The tests of the services once more, with the gateway in between."""
    (port,) = free_ports(1)
    files = [f"tests/unit/rpc/{name}.py" for name in SERVICES]
    with front(f"127.0.0.1:{port}") as gateway:
        between = {fronted.NODE_PORT: str(port), fronted.FRONT: f"127.0.0.1:{gateway.port}"}
        command = [
            sys.executable,
            "-m",
            "pytest",
            "-q",
            "-k",
            " and ".join(f"not {name}" for name in LEFT_OUT),
        ]
        ran = subprocess.run(
            [*command, *files], env={**os.environ, **between}, capture_output=True, text=True, check=False
        )
    assert ran.returncode == 0, ran.stdout


def test_streams_continue_when_the_leader_dies(cluster: LocalCluster) -> None:
    """To the library the gateway is a cluster of one node that never dies."""

    async def story(address: str) -> None:
        async with (
            Client(address, token=cluster.service_token, timeout_s=PATIENCE_S) as client,
            client.lease.hold(10) as lease,
        ):
            prefix = KeyRange.prefix(b"chat/seen/")
            written = [(await client.kv.put(b"chat/seen/0", b"")).header.revision]
            seen: list[int] = []
            async with aclosing(client.kv.watch(prefix, start_revision=written[0]).batches()) as batches:
                seen.append((await anext(batches)).revision)
                for _ in range(2):
                    victim = cluster.leader()
                    cluster.kill(victim)
                    for _ in range(20):
                        put = await client.kv.put(
                            b"chat/seen/%d" % len(written), b"", lease_id=lease.lease_id
                        )
                        written.append(put.header.revision)
                    cluster.start(victim)
                while len(seen) < len(written):
                    seen.append((await anext(batches)).revision)
            assert seen == written
            assert len([item async for item in client.kv.stream_range(prefix)]) == len(written)
            assert not lease.lost.is_set()

    with secured_front(cluster) as gateway:
        asyncio.run(story(f"127.0.0.1:{gateway.port}"))


def test_gateway_fails_over_from_a_hung_node(cluster: LocalCluster) -> None:
    """It keeps its connections, so that only the gateway can tell."""

    async def story(address: str) -> None:
        async with asyncio.timeout(PATIENCE_S), grpc.aio.insecure_channel(address) as channel:
            receiver = Stubs(channel, cluster.service_token).message.ReceiveMessages()
            attach = {"attachment_id": 1, "user_id": "nobody", "device_id": "phone", "epoch": 1}
            await receiver.write(message_pb2.ReceiveMessagesRequest(commands=[{"attach": attach}]))
            assert (await receiver.read()).events[0].HasField("closed")
            hanging = await asyncio.to_thread(cluster.leader)
            cluster.pause(hanging)
            try:
                with pytest.raises(grpc.aio.AioRpcError) as left:
                    await receiver.read()
                assert info_of(left.value).reason == "CONNECTION_LOST"
                for _ in cluster.node_ids:
                    watch = Stubs(channel, cluster.service_token).kv.Watch()
                    await watch.write(kv_pb2.WatchRequest(create={"range": {"prefix": b"chat/a"}}))
                    assert (await watch.read()).created
            finally:
                cluster.resume(hanging)

    with secured_front(cluster) as gateway:
        asyncio.run(story(f"127.0.0.1:{gateway.port}"))


def test_gateway_accepts_a_compressed_request(cluster: LocalCluster) -> None:
    async def story(address: str) -> None:
        for compression in (grpc.Compression.Gzip, grpc.Compression.Deflate):
            async with grpc.aio.insecure_channel(address, compression=compression) as channel:
                stub = Stubs(channel, cluster.service_token).kv
                await stub.Put(kv_pb2.PutRequest(key=b"chat/packed", value=bytes(10_000)))
                watch = stub.Watch()
                await watch.write(kv_pb2.WatchRequest(create={"range": {"prefix": b"chat/x" * 60}}))
                assert (await watch.read()).created

    with secured_front(cluster) as gateway:
        asyncio.run(story(f"127.0.0.1:{gateway.port}"))


def test_stopping_gateway_ends_streams_and_finishes_calls_in_flight(cluster: LocalCluster) -> None:
    """A watch hears that it has to come again, and an answer that is under way comes."""

    async def story(gateway: Front) -> None:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{gateway.port}") as channel:
            stubs = Stubs(channel, cluster.service_token)
            watch = stubs.kv.Watch()
            await watch.write(kv_pb2.WatchRequest(create={"range": {"prefix": b"chat/a"}}))
            assert (await watch.read()).created
            await stubs.session.RegisterDevice(
                session_pb2.RegisterDeviceRequest(user_id="ann", device_id="phone")
            )
            wait = message_pb2.PullMessagesRequest(user_id="ann", device_id="phone", wait={"seconds": 20})
            pull = stubs.message.PullMessages(wait)
            # The response to a later call on the connection shows that the gateway has received the pull.
            await stubs.kv.Get(kv_pb2.GetRequest(key=b"chat/a"))
            assert not pull.done()
            gateway.process.terminate()
            with pytest.raises(grpc.aio.AioRpcError) as ended:
                await watch.read()
            assert (ended.value.code(), info_of(ended.value).reason) == (
                grpc.StatusCode.UNAVAILABLE,
                "SHUTTING_DOWN",
            )
            assert not (await pull).deliveries
            assert await asyncio.to_thread(gateway.process.wait) == 0

    with secured_front(cluster) as gateway:
        asyncio.run(story(gateway))


def test_callers_that_time_out_or_disconnect_do_not_disturb_the_gateway(
    cluster: LocalCluster, capfd: pytest.CaptureFixture[str]
) -> None:
    """They wait too short, cancel, or end their connection, while others go on."""

    async def story(address: str) -> None:
        async with asyncio.timeout(60), grpc.aio.insecure_channel(address) as channel:
            for _ in range(20):
                hasty = grpc.aio.insecure_channel(address, options=[("grpc.use_local_subchannel_pool", 1)])
                put = Stubs(hasty, cluster.service_token).kv.Put
                calls = [put(kv_pb2.PutRequest(key=b"chat/x"), timeout=0.002 * n) for n in range(1, 20)]
                calls += [put(kv_pb2.PutRequest(key=b"chat/x")) for _ in range(20)]
                for call in calls[::2]:
                    call.cancel()
                streams = [
                    Stubs(hasty, cluster.service_token).kv.StreamRange(
                        kv_pb2.StreamRangeRequest(range={"prefix": b"chat/"})
                    )
                    for _ in range(5)
                ]
                await streams[0].read()
                await hasty.close()
                await asyncio.gather(*calls, return_exceptions=True)
                await Stubs(channel, cluster.service_token).kv.Put(
                    kv_pb2.PutRequest(key=b"chat/y"), timeout=10
                )

    with secured_front(cluster) as gateway:
        asyncio.run(story(f"127.0.0.1:{gateway.port}"))
    assert "Exception" not in capfd.readouterr().err
