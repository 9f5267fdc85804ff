"""Locks and elections as a service, for clients without a recipe of their own, such as jetcd.

Whoever is first holds it: each puts a key under the name, attached to their lease, and waits until no older
one is there. The keys are those of Go's `concurrency` package and `etcdctl lock`: all compete for the same.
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
    """Answers Lock when it is held. Raises KvraftError, EtcdError."""
    header, place = await _hold(call, request.name, request.lease, b"")
    return lock_pb2.LockResponse(header=header, key=place.key)


async def unlock(call: EtcdCall, request: lock_pb2.UnlockRequest) -> lock_pb2.UnlockResponse:
    """Answers Unlock. Raises KvraftError, EtcdError."""
    deleted = await keys.delete_range(call, rpc_pb2.DeleteRangeRequest(key=request.key))
    return lock_pb2.UnlockResponse(header=deleted.header)


async def campaign(call: EtcdCall, request: election_pb2.CampaignRequest) -> election_pb2.CampaignResponse:
    """Answers Campaign when the caller leads. Raises KvraftError, EtcdError."""
    header, place = await _hold(call, request.name, request.lease, request.value)
    return election_pb2.CampaignResponse(header=header, leader=place)


async def proclaim(call: EtcdCall, request: election_pb2.ProclaimRequest) -> election_pb2.ProclaimResponse:
    """Answers Proclaim. Raises KvraftError, EtcdError."""
    put = rpc_pb2.PutRequest(key=request.leader.key, value=request.value, lease=request.leader.lease)
    answer = await _if_held(call, request.leader, rpc_pb2.RequestOp(request_put=put))
    if not answer.succeeded:
        raise _failed("election: not leader")
    return election_pb2.ProclaimResponse(header=answer.header)


async def resign(call: EtcdCall, request: election_pb2.ResignRequest) -> election_pb2.ResignResponse:
    """Answers Resign. Raises KvraftError, EtcdError."""
    deletion = rpc_pb2.DeleteRangeRequest(key=request.leader.key)
    answer = await _if_held(call, request.leader, rpc_pb2.RequestOp(request_delete_range=deletion))
    return election_pb2.ResignResponse(header=answer.header)


async def leader(call: EtcdCall, request: election_pb2.LeaderRequest) -> election_pb2.LeaderResponse:
    """Answers Leader. Raises KvraftError, EtcdError."""
    first = await _first(call, request.name)
    if not first.kvs:
        raise _failed("election: no leader")
    return election_pb2.LeaderResponse(header=first.header, kv=first.kvs[0])


async def observe(
    call: EtcdCall,
    request: election_pb2.LeaderRequest,
    send: Callable[[election_pb2.LeaderResponse], Awaitable[None]],
) -> None:
    """Serves Observe: who leads, and what they proclaim. Raises KvraftError, EtcdError."""
    start, end = _places(request.name)
    told_revision = 0
    async with aclosing(Changes(call.caller, kv_pb2.KeyRange(start=start, end=end)).follow()) as changes:
        async for _ in changes:
            first = await _first(call, request.name)
            if first.kvs and first.kvs[0].mod_revision != told_revision:
                told_revision = first.kvs[0].mod_revision
                await send(election_pb2.LeaderResponse(header=first.header, kv=first.kvs[0]))


async def _hold(
    call: EtcdCall, name: bytes, lease: int, value: bytes
) -> tuple[rpc_pb2.ResponseHeader, election_pb2.LeaderKey]:
    """Takes a place under a name, and returns when it is the first one. Who gives up leaves it."""
    if not lease:
        lease = (await leases.grant(call, rpc_pb2.LeaseGrantRequest(TTL=_TTL_S))).ID
    key = _places(name)[0] + b"%x" % lease
    put = rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=key, value=value, lease=lease))
    is_new = rpc_pb2.Compare(key=key, target=rpc_pb2.Compare.CREATE, create_revision=0)
    read = rpc_pb2.RequestOp(request_range=rpc_pb2.RangeRequest(key=key))
    taken = await txn(call, rpc_pb2.TxnRequest(compare=[is_new], success=[put], failure=[read, put]))
    revision = taken.header.revision
    if not taken.succeeded:  # the caller has asked before
        revision = taken.responses[0].response_range.kvs[0].create_revision
    place = election_pb2.LeaderKey(name=name, key=key, rev=revision, lease=lease)
    try:
        return await _until_first(call, place), place
    except BaseException:
        await keys.delete_range(replace(call, timeout_s=None), rpc_pb2.DeleteRangeRequest(key=key))
        raise


async def _until_first(call: EtcdCall, place: election_pb2.LeaderKey) -> rpc_pb2.ResponseHeader:
    """Waits until no older place is there, each time for the one right before."""
    while True:
        before = await _first(call, place.name, last_before=place.rev)
        if not before.kvs:
            break
        key = before.kvs[0].key
        deletions = Changes(
            call.caller,
            kv_pb2.KeyRange(start=key, end=key + b"\0"),
            start_revision=before.header.revision + 1,
            exclude=[EventKind.PUT],
        )
        async with aclosing(deletions.follow()) as told:
            async for _, events in told:
                if events:
                    break
    own = await ranges.read(call, rpc_pb2.RangeRequest(key=place.key))
    if not own.kvs:
        raise _failed("mutex: session is expired")
    return own.header


async def _first(call: EtcdCall, name: bytes, last_before: int = 0) -> rpc_pb2.RangeResponse:
    """Reads the oldest place under a name; or the youngest of those that are older than a revision."""
    start, end = _places(name)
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
    call: EtcdCall, place: election_pb2.LeaderKey, operation: rpc_pb2.RequestOp
) -> rpc_pb2.TxnResponse:
    is_held = rpc_pb2.Compare(key=place.key, target=rpc_pb2.Compare.CREATE, create_revision=place.rev)
    return await txn(call, rpc_pb2.TxnRequest(compare=[is_held], success=[operation]))


def _places(name: bytes) -> tuple[bytes, bytes]:
    places = KeyRange.prefix(name + b"/")
    return places.start, places.end


def _failed(text: str) -> EtcdError:
    """Returns what etcd says with a code of its own for none."""
    return EtcdError(grpc.StatusCode.UNKNOWN, text)
