"""The Lock and Election services, for clients without their own recipes, such as jetcd.

Each waiter puts a key under the name, attached to its lease. The key with the lowest create revision holds
the lock. Go's `concurrency` package and `etcdctl lock` use the same keys, so all clients exclude one another.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import aclosing
from dataclasses import replace
from typing import Any

import grpc

from kvraft.etcd import keys, leases, ranges
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.errors import EtcdError
from kvraft.etcd.txn import txn
from kvraft.etcd.v3 import election_pb2, lock_pb2, rpc_pb2
from kvraft.etcd.wait_queues import WaitQueue, waiter_range

_TTL_S = 60
"""The TTL of the lease for a caller without one. It is never renewed."""


async def lock(call: EtcdCall, request: lock_pb2.LockRequest) -> lock_pb2.LockResponse:
    """Serves Lock. Returns when the lock is acquired. Raises KvraftError, EtcdError."""
    header, waiter = await _acquire(call, request.name, request.lease, b"")
    return lock_pb2.LockResponse(header=header, key=waiter.key)


async def unlock(call: EtcdCall, request: lock_pb2.UnlockRequest) -> lock_pb2.UnlockResponse:
    """Serves Unlock. Raises KvraftError, EtcdError."""
    deleted = await keys.delete_range(call, rpc_pb2.DeleteRangeRequest(key=request.key))
    return lock_pb2.UnlockResponse(header=deleted.header)


async def campaign(call: EtcdCall, request: election_pb2.CampaignRequest) -> election_pb2.CampaignResponse:
    """Serves Campaign. Returns when the caller is elected. Raises KvraftError, EtcdError."""
    header, waiter = await _acquire(call, request.name, request.lease, request.value)
    return election_pb2.CampaignResponse(header=header, leader=waiter)


async def proclaim(call: EtcdCall, request: election_pb2.ProclaimRequest) -> election_pb2.ProclaimResponse:
    """Serves Proclaim. Raises KvraftError, EtcdError."""
    put = rpc_pb2.PutRequest(key=request.leader.key, value=request.value, lease=request.leader.lease)
    result = await _if_held(call, request.leader, rpc_pb2.RequestOp(request_put=put))
    if not result.succeeded:
        raise _unknown_error("election: not leader")
    return election_pb2.ProclaimResponse(header=result.header)


async def resign(call: EtcdCall, request: election_pb2.ResignRequest) -> election_pb2.ResignResponse:
    """Serves Resign. Raises KvraftError, EtcdError."""
    deletion = rpc_pb2.DeleteRangeRequest(key=request.leader.key)
    result = await _if_held(call, request.leader, rpc_pb2.RequestOp(request_delete_range=deletion))
    return election_pb2.ResignResponse(header=result.header)


async def leader(call: EtcdCall, request: election_pb2.LeaderRequest) -> election_pb2.LeaderResponse:
    """Serves Leader. Raises KvraftError, EtcdError."""
    waiters, by = waiter_range(request.name), rpc_pb2.RangeRequest
    first = await _read(
        call, key=waiters.start, range_end=waiters.end, limit=1, sort_target=by.CREATE, sort_order=by.ASCEND
    )
    if not first.kvs:
        raise _unknown_error("election: no leader")
    return election_pb2.LeaderResponse(header=first.header, kv=first.kvs[0])


async def observe(
    call: EtcdCall,
    request: election_pb2.LeaderRequest,
    send: Callable[[election_pb2.LeaderResponse], Awaitable[None]],
) -> None:
    """Serves Observe: sends each new leader and proclaimed value. Raises KvraftError, EtcdError."""
    sent_revision = 0
    with WaitQueue.joined(call, request.name) as queue:
        async with aclosing(queue.holders()) as holders:
            async for key, create_revision in holders:
                found = await _read(call, key=key)
                # The key may have been replaced since, by one at the end of the queue.
                for kv in found.kvs:
                    if kv.create_revision == create_revision and kv.mod_revision != sent_revision:
                        sent_revision = kv.mod_revision
                        await send(election_pb2.LeaderResponse(header=found.header, kv=kv))


async def _acquire(
    call: EtcdCall, name: bytes, lease: int, value: bytes
) -> tuple[rpc_pb2.ResponseHeader, election_pb2.LeaderKey]:
    """Joins the waiters, and returns when the caller is the oldest. A failure or cancellation deletes its
    key, which would otherwise block later waiters until the lease expires."""
    if not lease:
        lease = (await leases.grant(call, rpc_pb2.LeaseGrantRequest(TTL=_TTL_S))).ID
    key = waiter_range(name).start + b"%x" % lease
    put = rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=key, value=value, lease=lease))
    is_new = rpc_pb2.Compare(key=key, target=rpc_pb2.Compare.CREATE, create_revision=0)
    read = rpc_pb2.RequestOp(request_range=rpc_pb2.RangeRequest(key=key))
    taken = await txn(call, rpc_pb2.TxnRequest(compare=[is_new], success=[put], failure=[read, put]))
    revision = taken.header.revision
    if not taken.succeeded:  # a retry keeps its position
        revision = taken.responses[0].response_range.kvs[0].create_revision
    waiter = election_pb2.LeaderKey(name=name, key=key, rev=revision, lease=lease)
    try:
        return await _until_first(call, waiter), waiter
    except BaseException:
        await keys.delete_range(replace(call, timeout_s=None), rpc_pb2.DeleteRangeRequest(key=key))
        raise


async def _until_first(call: EtcdCall, waiter: election_pb2.LeaderKey) -> rpc_pb2.ResponseHeader:
    """Waits until no older waiter remains."""
    with WaitQueue.joined(call, waiter.name) as queue:
        await queue.until_first(waiter.rev)
    # The caller's own lease may have expired during the wait.
    own = await _read(call, key=waiter.key)
    if not own.kvs:
        raise _unknown_error("mutex: session is expired")
    return own.header


async def _read(call: EtcdCall, **fields: Any) -> rpc_pb2.RangeResponse:
    return rpc_pb2.RangeResponse.FromString(await ranges.read(call, rpc_pb2.RangeRequest(**fields)))


async def _if_held(
    call: EtcdCall, waiter: election_pb2.LeaderKey, operation: rpc_pb2.RequestOp
) -> rpc_pb2.TxnResponse:
    is_held = rpc_pb2.Compare(key=waiter.key, target=rpc_pb2.Compare.CREATE, create_revision=waiter.rev)
    return await txn(call, rpc_pb2.TxnRequest(compare=[is_held], success=[operation]))


def _unknown_error(text: str) -> EtcdError:
    """Returns an error with the status UNKNOWN, which etcd uses for the errors of its recipes."""
    return EtcdError(grpc.StatusCode.UNKNOWN, text)
