from __future__ import annotations

import asyncio
from datetime import UTC, datetime
from typing import Any

import pytest
from google.protobuf.timestamp_pb2 import Timestamp

from kvraft.client import Alarm, AlarmKind, Client, Member, Role, Status, Unavailable
from kvraft.v1 import cluster_pb2
from tests.support.fakes.kv_server import FakeNode, FakeServer, dead_endpoint

Pair = tuple[FakeServer, FakeServer]


def alarm(kind: Any, member_id: int, message: str, since_s: int) -> cluster_pb2.Alarm:
    return cluster_pb2.Alarm(
        kind=kind, member_id=member_id, message=message, since=Timestamp(seconds=since_s)
    )


def test_node_status_is_converted_with_members_and_alarms(server: FakeServer, node: FakeNode) -> None:
    node.alarms.append(alarm(cluster_pb2.ALARM_KIND_NO_SPACE, 2, "free some disk", 1))
    node.alarms.append(alarm(99, 3, "from the future", 2))

    async def run() -> Status:
        async with Client(server.endpoint) as client:
            return await client.cluster.status()

    status = asyncio.run(run())
    assert (status.role, status.version, status.header.member_id) == (Role.LEADER, "9.8.7", 1)
    assert (status.commit_index, status.applied_index, status.last_log_index) == (41, 40, 42)
    assert status.state_digest == 0xFEDCBA9876543210
    assert status.members == (Member(1, "127.0.0.1:7001", "127.0.0.1:7101", False, 42, True),)
    assert status.alarms == (
        Alarm(AlarmKind.NO_SPACE, 2, "free some disk", datetime.fromtimestamp(1, UTC)),
        Alarm(AlarmKind.UNKNOWN, 3, "from the future", datetime.fromtimestamp(2, UTC)),
    )


def test_status_queries_the_named_endpoint_directly(pair: Pair) -> None:
    first, second = pair
    dead = dead_endpoint()

    async def run() -> None:
        async with Client(f"{dead},{first.endpoint},{second.endpoint}") as client:
            assert (await client.cluster.status()).header.member_id == 1
            assert (await client.cluster.status(second.endpoint)).header.member_id == 2
            with pytest.raises(Unavailable):
                await client.cluster.status(dead)
            with pytest.raises(ValueError, match="is not one of the client's endpoints"):
                await client.cluster.status("127.0.0.1:1")

    asyncio.run(run())


def test_status_of_all_endpoints_includes_the_dead_ones_error(pair: Pair) -> None:
    first, second = pair
    dead = dead_endpoint()

    async def run() -> None:
        async with Client(f"{first.endpoint},{dead},{second.endpoint}") as client:
            answers = await client.cluster.status_of_all()
            assert list(answers) == [first.endpoint, dead, second.endpoint]
            leader, missing, follower = answers.values()
            assert isinstance(leader, Status)
            assert isinstance(follower, Status)
            assert (leader.role, follower.role) == (Role.LEADER, Role.FOLLOWER)
            assert isinstance(missing, Unavailable)

    asyncio.run(run())


def test_alarms_of_several_endpoints_are_merged(pair: Pair) -> None:
    leader, follower = pair
    leader.node.alarms.extend(
        [
            alarm(cluster_pb2.ALARM_KIND_NO_SPACE, 2, "node 2 has little room", 30),
            alarm(cluster_pb2.ALARM_KIND_MEMBER_DOWN, 3, "node 3 is silent", 10),
        ]
    )
    follower.node.alarms.append(alarm(cluster_pb2.ALARM_KIND_NO_SPACE, 2, "node 2 has 1 MB", 20))

    async def run() -> list[Alarm]:
        async with Client(f"{leader.endpoint},{dead_endpoint()},{follower.endpoint}") as client:
            return await client.cluster.alarms()

    assert asyncio.run(run()) == [
        Alarm(AlarmKind.MEMBER_DOWN, 3, "node 3 is silent", datetime.fromtimestamp(10, UTC)),
        Alarm(AlarmKind.NO_SPACE, 2, "node 2 has 1 MB", datetime.fromtimestamp(20, UTC)),
    ]


def test_alarm_query_fails_if_no_endpoint_responds() -> None:
    async def run() -> None:
        async with Client(dead_endpoint()) as client:
            with pytest.raises(Unavailable):
                await client.cluster.alarms()

    asyncio.run(run())
