"""The Lease service. etcd's TTLs are in seconds, and kvraft's in milliseconds."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace

from kvraft.api.limits import LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN
from kvraft.client.errors import LeaseNotFound
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.errors import ErrorKind, EtcdError
from kvraft.etcd.limits import exceeded
from kvraft.etcd.v3 import rpc_pb2
from kvraft.etcd.values import header, to_signed, to_unsigned
from kvraft.v1 import auth_pb2, lease_pb2

_RENEWAL_BATCH_MAX = 1_000
"""The maximum number of leases in one KeepAliveLeases request."""
_GATHER_S = 0.002
"""How long such a request waits for further leases."""
_PAGE_SIZE = 1_000


async def grant(call: EtcdCall, request: rpc_pb2.LeaseGrantRequest) -> rpc_pb2.LeaseGrantResponse:
    """Serves LeaseGrant. Raises KvraftError, EtcdError."""
    ttl_ms = max(LEASE_TTL_MS_MIN, request.TTL * 1_000)
    if ttl_ms > LEASE_TTL_MS_MAX:
        raise EtcdError.of(ErrorKind.LEASE_TTL_TOO_LARGE)
    query = lease_pb2.GrantLeaseRequest(ttl_ms=ttl_ms, lease_id=to_unsigned(request.ID))
    result = await call.invoke(query, lease_pb2.GrantLeaseResponse)
    return rpc_pb2.LeaseGrantResponse(
        header=header(result.header), ID=to_signed(result.lease.lease_id), TTL=ttl_ms // 1_000
    )


async def revoke(call: EtcdCall, request: rpc_pb2.LeaseRevokeRequest) -> rpc_pb2.LeaseRevokeResponse:
    """Serves LeaseRevoke. Raises KvraftError, EtcdError."""
    if not request.ID:
        raise EtcdError.of(ErrorKind.LEASE_NOT_FOUND)
    query = lease_pb2.RevokeLeaseRequest(lease_id=to_unsigned(request.ID))
    result = await call.invoke(query, lease_pb2.RevokeLeaseResponse)
    return rpc_pb2.LeaseRevokeResponse(header=header(result.header))


async def keep_alive(
    call: EtcdCall,
    requests: AsyncIterator[rpc_pb2.LeaseKeepAliveRequest],
    send: Callable[[rpc_pb2.LeaseKeepAliveResponse], Awaitable[None]],
) -> None:
    """Serves LeaseKeepAlive. Requests that arrive during a renewal form the next batch. Raises KvraftError in
    an exception group."""
    waiting = asyncio.Queue[int | None](_RENEWAL_BATCH_MAX)

    async def listen() -> None:
        async for request in requests:
            await waiting.put(to_unsigned(request.ID))
        await waiting.put(None)

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(listen())
        batch: list[int | None] = [0]
        while batch[-1] is not None:
            batch = [await waiting.get()]
            while not waiting.empty():
                batch.append(waiting.get_nowait())
            if 0 in batch:  # an invalid ID, for which a node would reject the whole batch
                await send(rpc_pb2.LeaseKeepAliveResponse(header=await _current_header(call)))
            if lease_ids := [lease_id for lease_id in batch if lease_id]:
                renewal = call.shared.renewals.get(call.caller)
                if renewal is None or len(renewal.lease_ids) + len(lease_ids) > _RENEWAL_BATCH_MAX:
                    renewal = call.shared.renewals[call.caller] = _Renewal(call)
                for response in await renewal.include(lease_ids):
                    await send(response)


class _Renewal:
    """One request that renews the leases of several streams of a caller."""

    def __init__(self, call: EtcdCall) -> None:
        self.lease_ids: list[int] = []
        # The deadline of one stream must not fail the others.
        self._task = asyncio.create_task(self._renew(replace(call, timeout_s=None)))
        self._task.add_done_callback(lambda task: task.cancelled() or task.exception())  # all may have left

    async def include(self, lease_ids: list[int]) -> list[rpc_pb2.LeaseKeepAliveResponse]:
        """Adds leases to the request, and returns their responses. Raises KvraftError."""
        first = len(self.lease_ids)
        self.lease_ids += lease_ids
        await asyncio.wait([self._task])
        result = self._task.result()
        return [
            rpc_pb2.LeaseKeepAliveResponse(
                header=header(result.header), ID=to_signed(each.lease_id), TTL=each.ttl_ms // 1_000
            )
            for each in result.renewals[first : first + len(lease_ids)]
        ]

    async def _renew(self, call: EtcdCall) -> lease_pb2.KeepAliveLeasesResponse:
        await asyncio.sleep(_GATHER_S)
        if call.shared.renewals.get(call.caller) is self:
            del call.shared.renewals[call.caller]
        return await call.renew(self.lease_ids)


async def time_to_live(
    call: EtcdCall, request: rpc_pb2.LeaseTimeToLiveRequest
) -> rpc_pb2.LeaseTimeToLiveResponse:
    """Serves LeaseTimeToLive. Raises KvraftError, EtcdError."""
    query = lease_pb2.GetLeaseRequest(lease_id=to_unsigned(request.ID), keys=request.keys)
    try:
        if not request.ID:
            raise LeaseNotFound("0 is not a valid lease ID")
        result = await call.invoke(query, lease_pb2.GetLeaseResponse)
    except LeaseNotFound:
        return rpc_pb2.LeaseTimeToLiveResponse(header=await _current_header(call), ID=request.ID, TTL=-1)
    if result.more_keys:  # etcd's response cannot say that it is incomplete
        raise exceeded(f"the lease has more than {len(result.keys):,} keys, too many to list")
    return rpc_pb2.LeaseTimeToLiveResponse(
        header=header(result.header),
        ID=request.ID,
        TTL=result.lease.remaining_ms // 1_000,
        grantedTTL=result.lease.ttl_ms // 1_000,
        keys=result.keys,
    )


async def _current_header(call: EtcdCall) -> rpc_pb2.ResponseHeader:
    """Fetches a header for a response that the proxy creates itself. Raises KvraftError."""
    who = await call.invoke(auth_pb2.WhoAmIRequest(), auth_pb2.WhoAmIResponse)
    return header(who.header)


async def leases(call: EtcdCall, _: rpc_pb2.LeaseLeasesRequest) -> rpc_pb2.LeaseLeasesResponse:
    """Serves LeaseLeases. Raises KvraftError."""
    response, token = rpc_pb2.LeaseLeasesResponse(), ""
    while True:
        query = lease_pb2.ListLeasesRequest(page_size=_PAGE_SIZE, page_token=token)
        result = await call.invoke(query, lease_pb2.ListLeasesResponse)
        for lease in result.leases:
            response.leases.add(ID=to_signed(lease.lease_id))
        token = result.next_page_token
        if not token:
            response.header.CopyFrom(header(result.header))
            return response
