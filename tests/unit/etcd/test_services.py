"""Leases, locks, elections, members, rights, and what is not served."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest

from kvraft.api.limits import CLIENT_MESSAGE_BYTES_MAX
from kvraft.client import Client
from kvraft.client.errors import (
    DeadlineExceeded,
    InvalidArgument,
    KvraftError,
    OutcomeUnknown,
    ResourceExhausted,
    Unavailable,
)
from kvraft.etcd.errors import etcd_error_of
from kvraft.etcd.v3 import election_pb2, lock_pb2, rpc_pb2
from kvraft.v1 import cluster_pb2
from tests.unit.etcd.conftest import URL, Etcd, Tell, refusal

Grant = rpc_pb2.LeaseGrantRequest
Put = rpc_pb2.PutRequest
Range = rpc_pb2.RangeRequest


def test_a_lease_is_granted_renewed_shown_and_ended(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        lease = etcd.lease
        chosen = await lease.LeaseGrant(Grant(TTL=7, ID=-5))
        assert (chosen.ID, chosen.TTL) == (-5, 7)
        exists = "FAILED_PRECONDITION", "etcdserver: lease already exists"
        assert await refusal(lease.LeaseGrant(Grant(TTL=7, ID=-5))) == exists
        too_long = "OUT_OF_RANGE", "etcdserver: too large lease TTL"
        assert await refusal(lease.LeaseGrant(Grant(TTL=400 * 86_400))) == too_long
        given = (await lease.LeaseGrant(Grant())).ID
        await etcd.kv.Put(Put(key=b"a", lease=-5))
        assert (await etcd.kv.Range(Range(key=b"a"))).kvs[0].lease == -5

        shown = await lease.LeaseTimeToLive(rpc_pb2.LeaseTimeToLiveRequest(ID=-5, keys=True))
        assert (shown.TTL, shown.grantedTTL, list(shown.keys)) == (7, 7, [b"a"])
        listed = await lease.LeaseLeases(rpc_pb2.LeaseLeasesRequest())
        assert {each.ID for each in listed.leases} == {-5, given}

        async def asked() -> AsyncIterator[rpc_pb2.LeaseKeepAliveRequest]:
            for lease_id in (0, -5, given, 99):
                yield rpc_pb2.LeaseKeepAliveRequest(ID=lease_id)

        renewed = {each.ID: each.TTL async for each in lease.LeaseKeepAlive(asked())}
        assert renewed == {0: 0, -5: 7, given: 1, 99: 0}

        await lease.LeaseRevoke(rpc_pb2.LeaseRevokeRequest(ID=-5))
        assert not (await etcd.kv.Range(Range(key=b"a"))).kvs
        gone = "NOT_FOUND", "etcdserver: requested lease not found"
        for nothing in (-5, 0):
            assert await refusal(lease.LeaseRevoke(rpc_pb2.LeaseRevokeRequest(ID=nothing))) == gone
            assert (await lease.LeaseTimeToLive(rpc_pb2.LeaseTimeToLiveRequest(ID=nothing))).TTL == -1
        assert await refusal(etcd.kv.Put(Put(key=b"a", lease=-5))) == gone

    tell(story)


def test_concurrent_keep_alive_streams_each_get_their_own_lease(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        async def renew(lease_id: int) -> list[tuple[int, int]]:
            responses = etcd.lease.LeaseKeepAlive(iter([rpc_pb2.LeaseKeepAliveRequest(ID=lease_id)]))
            return [(each.ID, each.TTL) async for each in responses]

        lease_ids = range(1, 21)
        for each in lease_ids:
            await etcd.lease.LeaseGrant(rpc_pb2.LeaseGrantRequest(ID=each, TTL=100 + each))
        renewed = await asyncio.gather(*map(renew, lease_ids))
        assert renewed == [[(each, 100 + each)] for each in lease_ids]

    tell(story)


def test_a_request_above_the_limit_of_the_transport_is_refused(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        code, _ = await refusal(etcd.kv.Put(Put(key=b"a", value=bytes(CLIENT_MESSAGE_BYTES_MAX))))
        assert code == "RESOURCE_EXHAUSTED"

    tell(story)


def test_a_lock_goes_to_the_next_caller_that_still_waits(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        first = await etcd.lock.Lock(lock_pb2.LockRequest(name=b"l"))
        waiting = []
        for count in range(2, 5):
            waiting.append(asyncio.ensure_future(etcd.lock.Lock(lock_pb2.LockRequest(name=b"l"))))
            await places(etcd, b"l/", count)
        gives_up, second, third = waiting
        gives_up.cancel()
        await places(etcd, b"l/", 3)
        assert not second.done()
        await etcd.lock.Unlock(lock_pb2.UnlockRequest(key=first.key))
        held = await second
        assert not third.done()
        await etcd.lock.Unlock(lock_pb2.UnlockRequest(key=held.key))
        await third

    tell(story)


async def places(etcd: Etcd, prefix: bytes, count: int) -> None:
    """Waits until so many hold or want it."""
    end = prefix[:-1] + b"0"
    while (await etcd.kv.Range(Range(key=prefix, range_end=end, count_only=True))).count != count:
        pass


def test_election_supports_campaign_observe_and_resign(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        stub = etcd.election
        name = election_pb2.LeaderRequest(name=b"e")
        assert await refusal(stub.Leader(name)) == ("UNKNOWN", "election: no leader")
        told = stub.Observe(name)
        won = await stub.Campaign(election_pb2.CampaignRequest(name=b"e", value=b"ann"))
        assert (await told.read()).kv.value == b"ann"
        await stub.Proclaim(election_pb2.ProclaimRequest(leader=won.leader, value=b"ann!"))
        assert (await told.read()).kv.value == b"ann!"
        assert (await stub.Leader(name)).kv.key == won.leader.key
        next_one = asyncio.ensure_future(stub.Campaign(election_pb2.CampaignRequest(name=b"e", value=b"bob")))
        await places(etcd, b"e/", 2)
        await stub.Resign(election_pb2.ResignRequest(leader=won.leader))
        await next_one
        assert (await told.read()).kv.value == b"bob"
        late = stub.Proclaim(election_pb2.ProclaimRequest(leader=won.leader))
        assert await refusal(late) == ("UNKNOWN", "election: not leader")

    tell(story)


def test_member_list_advertises_the_etcd_endpoints(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        etcd.served.node.told.alarms.add(kind=cluster_pb2.ALARM_KIND_NO_SPACE, member_id=2, message="full")
        members = (await etcd.cluster.MemberList(rpc_pb2.MemberListRequest())).members
        assert [(each.ID, each.name, list(each.clientURLs)) for each in members] == [
            (1, "node1", [URL]),
            (2, "node2", [URL]),
            (3, "node3", [URL]),
        ]
        status = await etcd.maintenance.Status(rpc_pb2.StatusRequest())
        assert (status.leader, list(status.errors)) == (3, ["full"])
        alarm = await etcd.maintenance.Alarm(rpc_pb2.AlarmRequest())
        assert [(each.memberID, each.alarm) for each in alarm.alarms] == [(2, rpc_pb2.NOSPACE)]
        cleared = rpc_pb2.AlarmRequest(action=rpc_pb2.AlarmRequest.DEACTIVATE)
        assert not (await etcd.maintenance.Alarm(cleared)).alarms
        await etcd.maintenance.Defragment(rpc_pb2.DefragmentRequest())

    tell(story)


def test_a_token_is_the_password_of_its_principal(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        login = rpc_pb2.AuthenticateRequest(name="root", password="x")
        not_enabled = "FAILED_PRECONDITION", "etcdserver: authentication is not enabled"
        assert await refusal(etcd.auth.Authenticate(login)) == not_enabled
        etcd.served.node.wall_ms = time.time_ns() // 1_000_000  # by which tokens end
        async with Client(etcd.served.endpoints) as client:
            await client.auth.update_principal("root", ["admin"])
            token = (await client.auth.create_token("root")).token
            await client.auth.enable()
        assert (await etcd.auth.AuthStatus(rpc_pb2.AuthStatusRequest())).enabled
        wrong = "INVALID_ARGUMENT", "etcdserver: authentication failed, invalid user ID or password"
        assert await refusal(etcd.auth.Authenticate(login)) == wrong
        other = rpc_pb2.AuthenticateRequest(name="ann", password=token)
        assert await refusal(etcd.auth.Authenticate(other)) == wrong

        login.password = token
        shown = [("token", (await etcd.auth.Authenticate(login)).token)]
        await etcd.kv.Put(Put(key=b"a"), metadata=shown)
        nobody = "INVALID_ARGUMENT", "etcdserver: user name is empty"
        assert await refusal(etcd.kv.Put(Put(key=b"a"))) == nobody
        unknown = "UNAUTHENTICATED", "etcdserver: invalid auth token"
        assert await refusal(etcd.kv.Put(Put(key=b"a"), metadata=[("token", "x")])) == unknown

    tell(story)


def test_unimplemented_call_names_its_kvctl_equivalent(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        code, text = await refusal(etcd.channel.unary_unary("/etcdserverpb.Cluster/MemberAdd")(b""))
        assert (code, "kvctl member" in text) == ("UNIMPLEMENTED", True)
        streamed = etcd.channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")(b"")
        assert "kvctl backup create" in (await refusal(streamed.read()))[1]
        assert (await refusal(etcd.channel.unary_unary("/else.Where/To")(b"")))[0] == "UNIMPLEMENTED"

    tell(story)


@pytest.mark.parametrize(
    ("error", "code", "text"),
    [
        (Unavailable("", reason="NO_LEADER"), "UNAVAILABLE", "etcdserver: no leader"),
        (
            Unavailable("gone", reason="CONNECT_FAILED"),
            "UNAVAILABLE",
            "the cluster is unavailable [CONNECT_FAILED]; nothing was applied",
        ),
        (
            Unavailable("gone", reason="UNAVAILABLE"),
            "UNAVAILABLE",
            "the cluster is unavailable [UNAVAILABLE]; nothing was applied",
        ),
        (DeadlineExceeded("", reason="DEADLINE_EXCEEDED"), "UNAVAILABLE", "etcdserver: request timed out"),
        (
            OutcomeUnknown("", reason="NO_LEADER"),
            "UNAVAILABLE",
            "etcdserver: request timed out, possibly due to connection lost",
        ),
        (
            ResourceExhausted("", reason="NO_SPACE", retry_after_s=1.0),
            "RESOURCE_EXHAUSTED",
            "etcdserver: mvcc: database space exceeded",
        ),
        (InvalidArgument("the key", reason="INVALID_ARGUMENT", violations=()), "INVALID_ARGUMENT", "the key"),
    ],
)
def test_errors_use_etcds_messages_where_they_exist(error: KvraftError, code: str, text: str) -> None:
    told = etcd_error_of(error)
    assert (told.code, told.text) == (grpc.StatusCode[code], text)


def test_a_value_that_is_too_large_is_refused_as_etcd_does(tell: Tell) -> None:
    async def story(etcd: Etcd) -> Any:
        return await refusal(etcd.kv.Put(Put(key=b"a", value=bytes(1_100_000))))

    assert tell(story) == ("INVALID_ARGUMENT", "etcdserver: request is too large")
