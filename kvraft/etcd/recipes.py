"""The Lock and Election services, for clients without their own recipes, such as jetcd.

Each waiter puts a key under the name, attached to its lease. The key with the lowest create revision holds
the lock. Go's `concurrency` package and `etcdctl lock` use the same keys, so all clients exclude one another.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import aclosing
from dataclasses import replace

import grpc

from kvraft.client.kv.keys import KeyRange
from kvraft.client.kv.watch import EventKind
from kvraft.etcd import keys, leases, ranges
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.errors import EtcdError
from kvraft.etcd.txn import txn
from kvraft.etcd.v3 import election_pb2, lock_pb2, rpc_pb2
from kvraft.proxy.changes import Changes
from kvraft.v1 import kv_pb2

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
    first = await _first(call, request.name)
    if not first.kvs:
        raise _unknown_error("election: no leader")
    return election_pb2.LeaderResponse(header=first.header, kv=first.kvs[0])


async def observe(
    call: EtcdCall,
    request: election_pb2.LeaderRequest,
    send: Callable[[election_pb2.LeaderResponse], Awaitable[None]],
) -> None:
    """Serves Observe: sends each new leader and proclaimed value. Raises KvraftError, EtcdError."""
    start, end = _waiter_range(request.name)
    sent_revision = 0
    async with aclosing(Changes(call.caller, kv_pb2.KeyRange(start=start, end=end)).follow()) as changes:
        async for _ in changes:
            first = await _first(call, request.name)
            if first.kvs and first.kvs[0].mod_revision != sent_revision:
                sent_revision = first.kvs[0].mod_revision
                await send(election_pb2.LeaderResponse(header=first.header, kv=first.kvs[0]))


async def _acquire(
    call: EtcdCall, name: bytes, lease: int, value: bytes
) -> tuple[rpc_pb2.ResponseHeader, election_pb2.LeaderKey]:
    """Joins the waiters, and returns when the caller is the oldest. A failure or cancellation deletes its
    key, which would otherwise block later waiters until the lease expires."""
    if not lease:
        lease = (await leases.grant(call, rpc_pb2.LeaseGrantRequest(TTL=_TTL_S))).ID
    key = _waiter_range(name)[0] + b"%x" % lease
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
    """Waits until no older waiter remains. Watching only the predecessor avoids a thundering herd."""
    while True:
        before = await _first(call, waiter.name, last_before=waiter.rev)
        if not before.kvs:
            break
        key = before.kvs[0].key
        deletions = Changes(
            call.caller,
            kv_pb2.KeyRange(start=key, end=key + b"\0"),
            start_revision=before.header.revision + 1,
            exclude=[EventKind.PUT],
        )
        async with aclosing(deletions.follow()) as updates:
            async for _, events in updates:
                if events:
                    break
    # The caller's own lease may have expired during the wait.
    own = await ranges.read(call, rpc_pb2.RangeRequest(key=waiter.key))
    if not own.kvs:
        raise _unknown_error("mutex: session is expired")
    return own.header


async def _first(call: EtcdCall, name: bytes, last_before: int = 0) -> rpc_pb2.RangeResponse:
    """Reads the oldest waiter, or the newest one that was created before the revision `last_before`."""
    start, end = _waiter_range(name)
    request = rpc_pb2.RangeRequest(
        key=start,
        range_end=end,
        limit=1,
        sort_target=rpc_pb2.RangeRequest.CREATE,
        sort_order=rpc_pb2.RangeRequest.DESCEND if last_before else rpc_pb2.RangeRequest.ASCEND,
        max_create_revision=last_before - 1 if last_before else 0,
    )
    return await ranges.read(call, request)


async def _if_held(
    call: EtcdCall, waiter: election_pb2.LeaderKey, operation: rpc_pb2.RequestOp
) -> rpc_pb2.TxnResponse:
    is_held = rpc_pb2.Compare(key=waiter.key, target=rpc_pb2.Compare.CREATE, create_revision=waiter.rev)
    return await txn(call, rpc_pb2.TxnRequest(compare=[is_held], success=[operation]))


def _waiter_range(name: bytes) -> tuple[bytes, bytes]:
    prefix = KeyRange.prefix(name + b"/")
    return prefix.start, prefix.end


def _unknown_error(text: str) -> EtcdError:
    """Returns an error with the status UNKNOWN, which etcd uses for the errors of its recipes."""
    return EtcdError(grpc.StatusCode.UNKNOWN, text)
