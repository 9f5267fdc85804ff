"""Leases: etcd counts them in seconds."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable

from kvraft.api.limits import LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN
from kvraft.client.errors import LeaseNotFound
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.errors import EtcdError, Refusal
from kvraft.etcd.v3 import rpc_pb2
from kvraft.etcd.values import header, to_signed, to_unsigned
from kvraft.v1 import auth_pb2, lease_pb2

_RENEWED_MAX = 1_000
"""Leases that are renewed together."""
_PAGE_SIZE = 1_000


async def grant(call: EtcdCall, request: rpc_pb2.LeaseGrantRequest) -> rpc_pb2.LeaseGrantResponse:
    """Answers LeaseGrant. Raises KvraftError, EtcdError."""
    ttl_ms = max(LEASE_TTL_MS_MIN, request.TTL * 1_000)
    if ttl_ms > LEASE_TTL_MS_MAX:
        raise EtcdError.of(Refusal.LEASE_TTL_TOO_LARGE)
    question = lease_pb2.GrantLeaseRequest(ttl_ms=ttl_ms, lease_id=to_unsigned(request.ID))
    answer = await call.ask(question, lease_pb2.GrantLeaseResponse)
    return rpc_pb2.LeaseGrantResponse(
        header=header(answer.header), ID=to_signed(answer.lease.lease_id), TTL=ttl_ms // 1_000
    )


async def revoke(call: EtcdCall, request: rpc_pb2.LeaseRevokeRequest) -> rpc_pb2.LeaseRevokeResponse:
    """Answers LeaseRevoke. Raises KvraftError, EtcdError."""
    if not request.ID:
        raise EtcdError.of(Refusal.LEASE_NOT_FOUND)
    question = lease_pb2.RevokeLeaseRequest(lease_id=to_unsigned(request.ID))
    answer = await call.ask(question, lease_pb2.RevokeLeaseResponse)
    return rpc_pb2.LeaseRevokeResponse(header=header(answer.header))


async def keep_alive(
    call: EtcdCall,
    requests: AsyncIterator[rpc_pb2.LeaseKeepAliveRequest],
    send: Callable[[rpc_pb2.LeaseKeepAliveResponse], Awaitable[None]],
) -> None:
    """Serves LeaseKeepAlive. What was asked for while others were renewed is renewed together. Raises
    KvraftError, in a group."""
    waiting = asyncio.Queue[int | None](_RENEWED_MAX)

    async def listen() -> None:
        async for request in requests:
            await waiting.put(to_unsigned(request.ID))
        await waiting.put(None)

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(listen())
        asked: list[int | None] = [0]
        while asked[-1] is not None:
            asked = [await waiting.get()]
            while not waiting.empty():
                asked.append(waiting.get_nowait())
            if 0 in asked:  # no lease has it, and nodes refuse to look
                await send(rpc_pb2.LeaseKeepAliveResponse(header=await _now(call)))
            if lease_ids := [each for each in asked if each]:
                answer = await call.renew(lease_ids)
                for renewal in answer.renewals:
                    await send(_renewed(answer, renewal))


def _renewed(
    answer: lease_pb2.KeepAliveLeasesResponse, renewal: lease_pb2.KeepAliveLeasesResponse.Renewal
) -> rpc_pb2.LeaseKeepAliveResponse:
    return rpc_pb2.LeaseKeepAliveResponse(
        header=header(answer.header), ID=to_signed(renewal.lease_id), TTL=renewal.ttl_ms // 1_000
    )


async def time_to_live(
    call: EtcdCall, request: rpc_pb2.LeaseTimeToLiveRequest
) -> rpc_pb2.LeaseTimeToLiveResponse:
    """Answers LeaseTimeToLive. Raises KvraftError."""
    question = lease_pb2.GetLeaseRequest(lease_id=to_unsigned(request.ID), keys=request.keys)
    try:
        if not request.ID:
            raise LeaseNotFound("0 is not a valid lease ID")
        answer = await call.ask(question, lease_pb2.GetLeaseResponse)
    except LeaseNotFound:
        return rpc_pb2.LeaseTimeToLiveResponse(header=await _now(call), ID=request.ID, TTL=-1)
    return rpc_pb2.LeaseTimeToLiveResponse(
        header=header(answer.header),
        ID=request.ID,
        TTL=answer.lease.remaining_ms // 1_000,
        grantedTTL=answer.lease.ttl_ms // 1_000,
        keys=answer.keys,
    )


async def _now(call: EtcdCall) -> rpc_pb2.ResponseHeader:
    """Returns the header of an answer that no node gives. Raises KvraftError."""
    who = await call.ask(auth_pb2.WhoAmIRequest(), auth_pb2.WhoAmIResponse)
    return header(who.header)


async def leases(call: EtcdCall, _: rpc_pb2.LeaseLeasesRequest) -> rpc_pb2.LeaseLeasesResponse:
    """Answers LeaseLeases. Raises KvraftError."""
    found: list[rpc_pb2.LeaseStatus] = []
    token = ""
    while True:
        question = lease_pb2.ListLeasesRequest(page_size=_PAGE_SIZE, page_token=token)
        answer = await call.ask(question, lease_pb2.ListLeasesResponse)
        found += [rpc_pb2.LeaseStatus(ID=to_signed(lease.lease_id)) for lease in answer.leases]
        token = answer.next_page_token
        if not token:
            return rpc_pb2.LeaseLeasesResponse(header=header(answer.header), leases=found)
