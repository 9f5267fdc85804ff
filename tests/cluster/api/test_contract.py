"""The contract without our library: reflection, health, and a client made by plain protoc."""

from __future__ import annotations

import asyncio
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import grpc
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.json_format import MessageToJson
from google.protobuf.message import Message
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

from kvraft.api.limits import NUMBER_MAX
from kvraft.v1 import client_pb2, client_pb2_grpc, cluster_pb2, cluster_pb2_grpc
from tests.cluster.support.fronts import Reach, either_way
from tests.cluster.support.harness import Cluster, eventually

PROTOS = Path(__file__).parents[3] / "protos"

FOREIGN_CLIENT = """
import os, sys
sys.path.append(os.environ["LIBRARIES"])
import grpc
from kvraft.v1 import kv_pb2, kv_pb2_grpc
assert "generated" in kv_pb2.__file__, kv_pb2.__file__
first, second = sys.argv[1:]
options = [("grpc.enable_http_proxy", 0)]
with grpc.insecure_channel(first, options=options) as channel:
    put = kv_pb2_grpc.KvServiceStub(channel).Put(kv_pb2.PutRequest(key=b"foreign", value=b"client"))
with grpc.insecure_channel(second, options=options) as channel:
    got = kv_pb2_grpc.KvServiceStub(channel).Get(kv_pb2.GetRequest(key=b"foreign"))
assert got.kv.value == b"client" and got.kv.mod_revision == put.header.revision, (put, got)
"""


@either_way
def test_reflection_lists_the_services_and_describes_them(tmp_path: Path, reach: Reach) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, nodes=1) as cluster:
            with reach(cluster.endpoints) as address:
                await asyncio.to_thread(_reflect, address)

    asyncio.run(story())


def _reflect(address: str) -> None:
    with grpc.insecure_channel(address, options=[("grpc.enable_http_proxy", 0)]) as channel:
        database = ProtoReflectionDescriptorDatabase(channel)
        services = set(database.get_services())
        assert {"kvraft.v1.KvService", "kvraft.v1.ClusterService", "grpc.health.v1.Health"} <= services
        assert "kvraft.internal.v1.RaftService" not in services, "peers' business is not for the client port"
        service = DescriptorPool(database).FindServiceByName("kvraft.v1.KvService")
        assert {"Put", "Get", "Range"} <= {method.name for method in service.methods}
        health = health_pb2_grpc.HealthStub(channel)
        for name in ("", "kvraft.v1.KvService"):
            answers = health.Watch(health_pb2.HealthCheckRequest(service=name), timeout=10)
            assert any(answer.status == health_pb2.HealthCheckResponse.SERVING for answer in answers), name
            answers.cancel()


def test_status_and_client_ids_fit_in_javascript_numbers(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, nodes=1) as cluster:
            address = cluster.members[1].client_address
            async with grpc.aio.insecure_channel(address, options=[("grpc.enable_http_proxy", 0)]) as channel:
                registering = client_pb2_grpc.ClientServiceStub(channel).RegisterClient
                client = await registering(client_pb2.RegisterClientRequest())
                stub = cluster_pb2_grpc.ClusterServiceStub(channel)

                async def is_known() -> bool:
                    return (await stub.Status(cluster_pb2.StatusRequest())).members[0].incarnation > 0

                await eventually(is_known, "the leader has written down which incarnation it is")
                status = await stub.Status(cluster_pb2.StatusRequest())
        assert status.header.cluster_id
        assert status.state_digest
        assert max(_numbers(status) + _numbers(client)) <= NUMBER_MAX

    asyncio.run(story())


def _numbers(answer: Message) -> list[int]:
    """Returns all that an answer holds: what protobuf's JSON has as texts, as JavaScript would lose some."""
    return [int(number) for number in re.findall(r'"([0-9]+)"', MessageToJson(answer))]


@either_way
def test_a_client_generated_by_plain_protoc_puts_and_gets(tmp_path: Path, reach: Reach) -> None:
    """In a directory of its own, so that nothing of the installed package is used."""
    generated = tmp_path / "generated"
    shutil.copytree(PROTOS / "kvraft", generated / "protos" / "kvraft")
    files = [f"protos/kvraft/v1/{name}.proto" for name in ("kv", "common", "operation")]
    command = [
        sys.executable,
        "-m",
        "grpc_tools.protoc",
        "-I",
        "protos",
        "--python_out=.",
        "--grpc_python_out=.",
    ]
    subprocess.run([*command, *files], cwd=generated, check=True)
    (generated / "client.py").write_text(FOREIGN_CLIENT)

    async def story() -> None:
        async with Cluster(tmp_path) as cluster:
            followers = [cluster.members[each].client_address for each in await cluster.followers()]
            with reach(",".join(followers)) as endpoints:
                first, *others = endpoints.split(",")
                # -S: no .pth files, so that the installed kvraft is not found; grpc is, by LIBRARIES.
                await asyncio.to_thread(
                    subprocess.run,
                    [sys.executable, "-S", "client.py", first, *(others or [first])],
                    cwd=generated,
                    env={"LIBRARIES": sysconfig.get_path("platlib")},
                    check=True,
                )

    asyncio.run(story())
