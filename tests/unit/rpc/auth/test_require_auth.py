"""`require_auth`: a node serves no data while auth is disabled."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import grpc.aio
import pytest
from google.protobuf.message import Message

from kvraft.machine import features
from kvraft.rpc.auth import open_nodes
from kvraft.rpc.auth.auth_alarms import AuthAlarms
from kvraft.v1 import admin_pb2, auth_pb2, cluster_pb2, kv_pb2, kv_pb2_grpc, pipeline_pb2
from tests.unit.rpc.auth.test_end_users import signed
from tests.unit.rpc.secured_port import SecuredPort, secured_port

GET = kv_pb2.GetRequest(key=b"k")


@pytest.mark.parametrize(
    "request_",
    [
        GET,
        kv_pb2.PutRequest(key=b"k"),
        admin_pb2.EraseUserRequest(user_id="ann"),
        pipeline_pb2.PipelineRequest(),
        pipeline_pb2.BatchCallRequest(),
    ],
    ids=lambda each: type(each).__name__,
)
def test_require_auth_refuses_data_requests_while_auth_is_disabled(request_: Message) -> None:
    async def story() -> None:
        async with secured_port() as port:
            port.port.authority.is_required = True
            port.node.do(disable_auth={})
            for token in ("", "service", signed()):
                assert (await port.ask(token, request_)).reason == "AUTH_DISABLED"

    asyncio.run(story())


def test_status_works_and_only_an_administrator_enables_auth() -> None:
    async def story() -> None:
        async with secured_port() as port:
            port.port.authority.is_required = True
            port.node.do(disable_auth={})
            assert isinstance(await port.ask("", cluster_pb2.StatusRequest()), cluster_pb2.StatusResponse)
            for token in ("", "service", "unknown", signed()):
                assert (await port.ask(token, auth_pb2.EnableAuthRequest())).reason == "AUTH_DISABLED"
            await port.ask("admin", auth_pb2.EnableAuthRequest())
            assert isinstance(await port.ask("service", GET), kv_pb2.GetResponse)

    asyncio.run(story())


def open_beyond_loopback(
    port: SecuredPort, *, verifies_certificates: bool = False, level: int = features.LATEST
) -> None:
    port.node.roster.configuration = replace(port.node.members, level=level)
    port.port.authority.require_credentials(verifies_certificates=verifies_certificates)
    port.node.do(disable_auth={})


@pytest.mark.parametrize("verifies_certificates", [False, True])
@pytest.mark.parametrize(
    ("token", "reason"),
    [
        pytest.param("", "AUTH_DISABLED", id="anonymous caller of a gateway"),
        pytest.param("unknown", "AUTH_DISABLED", id="unknown token"),
        pytest.param(signed(), "AUTH_DISABLED", id="end user"),
        pytest.param("service", "", id="principal"),
    ],
)
def test_beyond_loopback_only_a_principals_token_counts(
    token: str, reason: str, verifies_certificates: bool
) -> None:
    async def story() -> None:
        async with secured_port() as port:
            open_beyond_loopback(port, verifies_certificates=verifies_certificates)
            assert getattr(await port.ask(token, GET), "reason", "") == reason

    asyncio.run(story())


def test_beyond_loopback_a_direct_caller_without_credentials_is_refused() -> None:
    async def story() -> None:
        async with secured_port() as port:
            open_beyond_loopback(port)
            with pytest.raises(grpc.aio.AioRpcError, match="require_auth = false"):
                await kv_pb2_grpc.KvServiceStub(port.channel).Get(GET)

    asyncio.run(story())


def test_an_open_cluster_serves_with_an_alarm_until_it_is_finalized() -> None:
    async def story() -> None:
        async with secured_port() as port:
            open_beyond_loopback(port, level=features.SERVED)
            assert isinstance(await port.ask("", GET), kv_pb2.GetResponse)
            alarms = AuthAlarms(port.node, port.port.authority).find()
            (alarm,) = [each for each in alarms if each.kind == cluster_pb2.ALARM_KIND_AUTH_DISABLED]
            assert "cannot be finalized" in alarm.message

    asyncio.run(story())


@pytest.mark.parametrize("node_id", [1, 3])
def test_finalization_is_refused_while_any_member_is_open(node_id: int) -> None:
    async def story() -> None:
        async with secured_port() as port:
            node = port.node
            node.told.feature_level_max = features.LATEST
            node.do(disable_auth={})
            status = node.told
            if node_id != node.node_id:
                (record,) = (each for each in node.members.records if each.node_id == node_id)
                address = node.cells.endpoint.address_book.addresses_of(record).peer_address
                status = node.peer_statuses[address] = cluster_pb2.StatusResponse()
                status.header.member_id = node_id
            status.advisory_alarms.append(open_nodes.alarm(node_id))
            for dry_run in (True, False):
                refusal = await port.ask("", cluster_pb2.FinalizeUpgradeRequest(dry_run=dry_run))
                assert (refusal.reason, node.members.level) == ("CLUSTER_OPEN", features.SERVED)
            for part in (f"node {node_id}", "kvctl auth enable", "require_auth = false", "gateways"):
                assert part in refusal.metadata["message"]
            node.do(enable_auth={})
            await port.ask("admin", cluster_pb2.FinalizeUpgradeRequest())
            assert node.members.level == features.LATEST

    asyncio.run(story())


def test_finalization_waits_until_a_restarted_member_has_heard_from_the_gateways() -> None:
    async def story() -> None:
        async with secured_port() as port:
            node = port.node
            node.told.feature_level_max = features.LATEST
            node.do(disable_auth={})
            address = node.cells.endpoint.address_book.addresses_of(node.members.records[-1]).peer_address
            status = node.peer_statuses[address] = cluster_pb2.StatusResponse(header={"member_id": 3})
            status.uptime_ms = 2_500
            report = open_nodes.alarm(3, "gateway:8080")
            asyncio.get_running_loop().call_later(0.4, status.advisory_alarms.append, report)
            refusal = await port.ask("", cluster_pb2.FinalizeUpgradeRequest())
            assert node.members.level == features.SERVED
            assert "gateway:8080" in refusal.metadata["message"]

    asyncio.run(story())
