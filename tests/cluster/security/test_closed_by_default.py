"""With no setting, no process serves an anonymous caller beyond loopback."""

from __future__ import annotations

import asyncio
import stat
import sys
from pathlib import Path

import grpc
import pytest

from kvraft.client import Client, KvraftError
from kvraft.etcd.v3 import rpc_pb2
from kvraft.local.ports import free_ports
from tests.cluster.support.fronts import front, secured_front
from tests.cluster.support.harness import PATIENCE_S, Cluster, eventually, run, until

WILDCARD = "0.0.0.0"
"""The tests listen there, and connect over loopback."""


def test_a_node_is_closed_until_its_admin_socket_creates_a_principal(tmp_path: Path) -> None:
    async def story() -> None:
        cluster = Cluster(tmp_path / ("deep" * 25), nodes=1)
        port = cluster.endpoints.rpartition(":")[2]
        cluster.own_flags[1] = [f"--client-address={WILDCARD}:{port}", "--insecure"]
        async with cluster, Client(cluster.endpoints, timeout_s=1) as anonymous:
            socket = cluster.data_directory(1) / "admin.sock"
            local = f"--endpoints=unix:{socket}", f"--timeout={PATIENCE_S}"
            await run("kvctl", *local, "principal", "set", "root", "admin")
            token = (await run("kvctl", *local, "token", "add", "root")).strip()
            assert stat.S_IMODE(socket.stat().st_mode) == 0o600
            with pytest.raises(KvraftError) as refused:
                await anonymous.kv.get(b"k")
            assert refused.value.reason == "AUTH_DISABLED"
            async with Client(cluster.endpoints, token=token, timeout_s=PATIENCE_S) as root:
                await root.kv.put(b"k", b"v")

            await cluster.kill(1)
            cluster.own_flags[1].append("--no-require-auth")
            cluster.start(1)
            async with cluster.client() as admitted:
                assert (await admitted.kv.get(b"k")).kv.value == b"v"
            assert (await run("kvctl", *local, "get", "k")).strip() == "v"

    asyncio.run(story())


@pytest.mark.parametrize(
    ("command", "path", "cause"),
    [("gateway", "/v1/users/ann/devices", b"AUTH_DISABLED"), ("console", "/", b"require_auth = false")],
)
def test_a_web_server_is_closed(tmp_path: Path, command: str, path: str, cause: bytes) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, nodes=1) as cluster, cluster.client() as client:
            await client.sessions.register_device("ann", "phone")
            with front(cluster.endpoints, "--insecure", command=command, host=WILDCARD) as closed:
                assert closed.ask("GET", path).status == 503
                until(lambda: cause in closed.ask("GET", path).body, "it names the cause")
            flags = "--insecure", "--no-require-auth"
            with front(cluster.endpoints, *flags, command=command, host=WILDCARD) as opened:
                assert opened.ask("GET", path).status == 200

    asyncio.run(story())


@pytest.mark.parametrize(("flags", "expected"), [([], "AUTH_DISABLED"), (["--no-require-auth"], "served")])
def test_the_etcd_proxy_is_closed(tmp_path: Path, flags: list[str], expected: str) -> None:
    (port,) = free_ports(1)

    async def responds_as_expected() -> bool:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            try:
                await channel.unary_unary("/etcdserverpb.KV/Range")(
                    rpc_pb2.RangeRequest(key=b"k").SerializeToString()
                )
            except grpc.aio.AioRpcError as error:
                return expected in str(error.details())
        assert expected == "served"
        return True

    async def story() -> None:
        async with Cluster(tmp_path, nodes=1) as cluster:
            words = ["etcd", f"--listen={WILDCARD}:{port}", f"--endpoints={cluster.endpoints}", "--insecure"]
            proxy = await asyncio.create_subprocess_exec(sys.executable, "-m", "kvraft", *words, *flags)
            try:
                await eventually(responds_as_expected, "the proxy responds")
            finally:
                proxy.terminate()
                await proxy.wait()

    asyncio.run(story())


def test_a_gateways_certificate_admits_none_of_its_callers(tmp_path: Path) -> None:
    async def story() -> None:
        cluster = Cluster(tmp_path, nodes=1, auth=True)
        cluster.own_flags[1] = [f"--client-address={WILDCARD}:{cluster.endpoints.rpartition(':')[2]}"]
        async with cluster, cluster.admin() as admin:
            await admin.auth.disable()
            await admin.sessions.register_device("ann", "phone")  # a direct caller's certificate counts
            with secured_front(cluster, "--timeout=1") as gateway:
                gateway.token = ""
                refused = gateway.ask("GET", "/v1/users/ann/devices")
            assert (refused.status, refused.json["reason"]) == (503, "AUTH_DISABLED")

    asyncio.run(story())
