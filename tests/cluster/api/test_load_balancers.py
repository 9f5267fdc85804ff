"""The configurations in `deploy/load-balancers`: failover, and many streams of every kind."""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
import ssl
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator
from itertools import count
from pathlib import Path

import grpc.aio
import pytest
from websockets.asyncio.client import ClientConnection, connect

from kvraft.client import Client
from kvraft.local.ports import free_ports
from kvraft.process.descriptors import raise_limit
from kvraft.testing import LocalCluster
from kvraft.v1 import device_pb2, device_pb2_grpc, kv_pb2, kv_pb2_grpc
from tests.cluster.support.fronts import Front, front
from tests.cluster.support.harness import PATIENCE_S, Cluster, until
from tests.support.certificates import issue

CONFIGURATIONS = Path(__file__).parents[3] / "deploy" / "load-balancers"
COMMANDS = {
    "haproxy.cfg": ["haproxy", "-db", "-f"],
    "envoy.yaml": [
        Path(sys.executable).with_name("envoy"),
        "--log-level",
        "error",
        "--concurrency",
        "1",
        "-c",
    ],
    "nginx.conf": [
        "nginx",
        "-e",
        "stderr",
        "-g",
        "daemon off; master_process off; pid pid;",
        "-p",
        ".",
        "-c",
    ],
}
HAPROXY = pytest.param("haproxy.cfg", marks=pytest.mark.needs("haproxy"))
NGINX = pytest.param("nginx.conf", marks=pytest.mark.needs("nginx"))
CALLERS = 8


@contextlib.contextmanager
def balancer(
    name: str, addresses: dict[str, str], directory: Path, edit: Callable[[str], str] = str
) -> Iterator[subprocess.Popen[bytes]]:
    """Runs one with its own file, in which only the addresses and paths are others."""
    text = edit((CONFIGURATIONS / name).read_text())
    for shown, address in addresses.items():
        host, port = address.split(":")
        shown_host, shown_port = shown.split(":")
        found = rf"{re.escape(shown_host)}(:|, port_value: ){shown_port}\b( port 9601)?"
        ops = f" port {addresses.get(f'{shown_host}:9601', ':').split(':')[1]}"
        text = re.sub(found, lambda match: f"{host}{match[1]}{port}{ops if match[2] else ''}", text)  # noqa: B023
    assert "10.0.0." not in text
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    text = text.replace("\nhttp {", "\nhttp {" + "".join(f"{kind}_temp_path {kind};" for kind in kinds))
    text = re.sub("/etc/nginx/tls|/var/log/nginx", str(directory), text)
    file = directory / name
    file.write_text(text)
    process = subprocess.Popen([*COMMANDS[name], file], cwd=directory)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


@pytest.mark.sampled
@pytest.mark.parametrize("name", [HAPROXY, "envoy.yaml"])
def test_no_retryable_call_fails_behind_a_load_balancer(name: str, tmp_path: Path) -> None:
    ops = free_ports(3)
    grpc_port, http_port = free_ports(2)

    async def story() -> None:
        cluster = Cluster(tmp_path)
        for node_id, port in enumerate(ops, 1):
            cluster.own_flags[node_id] = [f"--ops-address=127.0.0.1:{port}"]
        async with cluster, contextlib.AsyncExitStack() as stack:
            gateways = [stack.enter_context(front(cluster.endpoints)) for _ in range(2)]
            addresses = {
                "10.0.0.10:7001": f"127.0.0.1:{grpc_port}",
                "10.0.0.10:8080": f"127.0.0.1:{http_port}",
                **{f"10.0.0.{node_id}:9601": f"127.0.0.1:{port}" for node_id, port in enumerate(ops, 1)},
                **{f"10.0.0.{each}:7001": cluster.members[each].client_address for each in cluster.node_ids},
                **{f"10.0.0.{4 + n}:8080": f"127.0.0.1:{each.port}" for n, each in enumerate(gateways)},
            }
            before = Front(http_port, stack.enter_context(balancer(name, addresses, tmp_path)))
            while not await asyncio.to_thread(before.is_there):
                assert before.process.poll() is None
            client = Client(f"127.0.0.1:{grpc_port}", timeout_s=PATIENCE_S)
            await stack.enter_async_context(client)
            numbers, is_over = count(), asyncio.Event()
            written: list[bytes] = []
            is_enough = asyncio.Event()

            async def by_http() -> None:
                while not is_over.is_set():
                    key = f"http/{next(numbers)}"
                    answer = await asyncio.to_thread(before.ask, "PUT", f"/v1/keys/{key}", "x")
                    assert answer.status == 200, answer.body
                    note(key.encode())

            async def by_grpc() -> None:
                while not is_over.is_set():
                    key = b"grpc/%d" % next(numbers)
                    await client.kv.put(key, b"x")
                    note(key)

            def note(key: bytes) -> None:
                written.append(key)
                if len(written) % 200 == 0:
                    is_enough.set()

            async def more() -> None:
                is_enough.clear()
                await is_enough.wait()

            async with asyncio.TaskGroup() as callers:
                for _ in range(CALLERS):
                    callers.create_task(by_http())
                    callers.create_task(by_grpc())
                await more()
                gateways[0].process.kill()
                await more()
                await cluster.kill(await cluster.leader())
                await more()
                is_over.set()
            for start in range(0, len(written), 100):
                found = await asyncio.gather(*(client.kv.get(key) for key in written[start : start + 100]))
                assert all(each.kv is not None for each in found)

    asyncio.run(story())


@pytest.fixture(scope="module")
def backends() -> Iterator[dict[str, str]]:
    """One node and one gateway stand in for all that a configuration lists."""
    raise_limit()
    ops = f"127.0.0.1:{free_ports(1)[0]}"
    with LocalCluster(1, flags=[f"--ops-address={ops}"]) as cluster, front(cluster.endpoints) as gateway:
        yield {
            **{f"10.0.0.{each}:7001": cluster.endpoints for each in (1, 2, 3)},
            **{f"10.0.0.{each}:9601": ops for each in (1, 2, 3)},
            **dict.fromkeys(("10.0.0.4:8080", "10.0.0.5:8080", "10.0.0.6:8000"), gateway.address),
        }


async def for_each(items: range, function: Callable[[int], Awaitable[object]]) -> list:
    """Runs few at a time, so that the gateway's admission control refuses none."""
    slots = asyncio.Semaphore(25)

    async def run(item: int) -> object:
        async with slots, asyncio.timeout(PATIENCE_S):
            return await function(item)

    return await asyncio.gather(*map(run, items))


async def receive(socket: ClientConnection, field: str) -> None:
    while field not in (frame := json.loads(await socket.recv())):
        assert "close" not in frame


@pytest.mark.parametrize("name", [HAPROXY, "envoy.yaml", NGINX])
@pytest.mark.parametrize(
    ("sockets", "streams"), [(10, 10), pytest.param(5_000, 1_000, marks=pytest.mark.nightly)]
)
def test_devices_stay_connected_by_every_protocol(
    name: str, sockets: int, streams: int, backends: dict[str, str], tmp_path: Path
) -> None:
    """Each device receives a message while all the others are connected."""
    grpc_port, port = free_ports(2)
    address, user = f"127.0.0.1:{port}", f"{name[:5]}-{sockets}-{{}}".format
    own = {"10.0.0.10:7001": f"127.0.0.1:{grpc_port}", "10.0.0.10:8080": address, "10.0.0.10:443": address}
    ca = issue(None, ca_name="ca")
    leaf = issue(ca)
    (tmp_path / "cert.pem").write_bytes(leaf.pem)
    (tmp_path / "key.pem").write_bytes(leaf.key_pem)
    tls = ssl.create_default_context(cadata=ca.pem.decode()) if name == "nginx.conf" else None
    if tls is not None:
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    url, options = f"{'wss' if tls else 'ws'}://{address}", [("grpc.enable_http_proxy", 0)]

    async def story(proxy: Front) -> None:
        async with contextlib.AsyncExitStack() as stack:
            client = await stack.enter_async_context(Client(backends["10.0.0.1:7001"], timeout_s=PATIENCE_S))
            channel = await stack.enter_async_context(
                grpc.aio.secure_channel(address, grpc.ssl_channel_credentials(ca.pem), options)
                if tls
                else grpc.aio.insecure_channel(address, options)
            )

            async def open_socket(path: str, first: object) -> ClientConnection:
                socket = await connect(
                    url + path, ssl=tls, proxy=None, ping_interval=None, open_timeout=PATIENCE_S
                )
                stack.callback(socket.transport.abort)
                await socket.send(json.dumps(first))
                return socket

            async def by_socket(number: int) -> Callable[[], Awaitable[None]]:
                socket = await open_socket("/v1/device", {"hello": {"userId": user(number), "deviceId": "d"}})
                await receive(socket, "ready")
                return lambda: receive(socket, "deliveries")

            async def by_grpc(number: int) -> Callable[[], Awaitable[None]]:
                call = device_pb2_grpc.DeviceServiceStub(channel).ConnectDevice()
                hello = {"user_id": user(number), "device_id": "d"}
                await call.write(device_pb2.ConnectDeviceRequest(hello=hello))
                assert (await call.read()).HasField("ready")

                async def delivered() -> None:
                    while not (await call.read()).deliveries:
                        pass

                return delivered

            async def deliver(number: int) -> None:
                await client.messages.send("sender", to=user(number), text="hello")
                await devices[number]()

            devices = await for_each(range(sockets), by_socket)
            devices += await for_each(range(sockets, sockets + streams), by_grpc)
            await client.sessions.register_device("sender", "d")
            await for_each(range(len(devices)), deliver)

            events = stack.enter_context(proxy.events(f"/v1/users/{user(0)}/devices/d/messages"))
            assert "message" in (await asyncio.to_thread(events.get, timeout=PATIENCE_S))[1]
            attach = {"attachmentId": 1, "userId": "sender", "deviceId": "unknown", "epoch": 1}
            async with asyncio.timeout(PATIENCE_S):
                await receive(await open_socket("/v1/socket", {"commands": [{"attach": attach}]}), "events")

    with balancer(name, backends | own, tmp_path) as process:
        proxy = Front(port, process, tls)
        until(lambda: proxy.is_there() or process.poll() is not None, "the proxy serves")
        asyncio.run(story(proxy))


@pytest.mark.needs("haproxy")
def test_haproxy_with_an_http2_backend_forwards_websockets_with_ws_h1(
    backends: dict[str, str], tmp_path: Path
) -> None:
    grpc_port, port = free_ports(2)
    own = {"10.0.0.10:7001": f"127.0.0.1:{grpc_port}", "10.0.0.10:8080": f"127.0.0.1:{port}"}

    def only_http2(text: str) -> str:
        assert "default_backend gateways" in text
        text = text.replace("proto h2", "proto h2 ws h1")
        return text.replace("default_backend gateways", "default_backend grpc_gateways")

    async def story() -> None:
        async with contextlib.AsyncExitStack() as stack, asyncio.timeout(PATIENCE_S):
            client = await stack.enter_async_context(Client(backends["10.0.0.1:7001"], timeout_s=PATIENCE_S))

            async def open_socket(path: str, first: object) -> ClientConnection:
                socket = await connect(f"ws://127.0.0.1:{port}{path}", proxy=None, ping_interval=None)
                stack.callback(socket.transport.abort)
                await socket.send(list(json.dumps(first) + " " * 500))  # a fragment for each character
                return socket

            device = await open_socket("/v1/device", {"hello": {"userId": "h2-ann", "deviceId": "d"}})
            await receive(device, "ready")
            await client.sessions.register_device("h2-bob", "d")
            await client.messages.send("h2-bob", to="h2-ann", text="hello")
            await receive(device, "deliveries")

            attach = {"attachmentId": 1, "userId": "h2-bob", "deviceId": "unknown", "epoch": 1}
            await receive(await open_socket("/v1/socket", {"commands": [{"attach": attach}]}), "events")

    with balancer("haproxy.cfg", backends | own, tmp_path, only_http2) as process:
        until(lambda: Front(port, process).is_there() or process.poll() is not None, "the proxy serves")
        asyncio.run(story())


def test_envoy_passes_more_streams_to_the_nodes_than_one_connection_carries(
    backends: dict[str, str], tmp_path: Path
) -> None:
    grpc_address, address = (f"127.0.0.1:{port}" for port in free_ports(2))

    async def story() -> None:
        async with grpc.aio.insecure_channel(grpc_address, [("grpc.enable_http_proxy", 0)]) as channel:
            stub = kv_pb2_grpc.KvServiceStub(channel)

            async def watch(_: int) -> object:
                call = stub.Watch()
                await call.write(kv_pb2.WatchRequest(create={"watch_id": 1, "range": {"prefix": b"k"}}))
                await call.read()
                return call

            watches = await for_each(range(2_000), watch)
            await stub.Put(kv_pb2.PutRequest(key=b"k", value=b"v"), timeout=PATIENCE_S)
            assert not any(each.done() for each in watches)

    with balancer(
        "envoy.yaml", backends | {"10.0.0.10:7001": grpc_address, "10.0.0.10:8080": address}, tmp_path
    ) as process:
        until(Front(int(address.rpartition(":")[2]), process).is_there, "the proxy serves")
        asyncio.run(story())
