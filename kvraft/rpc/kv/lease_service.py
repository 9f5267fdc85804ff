"""LeaseService's renewals and reads. `kvraft.rpc.commands.writes` serves its grants and revocations."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from itertools import islice

from kvraft.api import errors
from kvraft.api.reasons import Reason
from kvraft.machine import leases
from kvraft.machine.leases import Lease
from kvraft.machine.results import Failed
from kvraft.node.connection_limits import CALLER
from kvraft.node.serving import Serving
from kvraft.node.writes.refusals import request_error
from kvraft.rpc.admission import policy
from kvraft.rpc.admission.sending import send
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.freshness import until_fresh
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.kv.lease_requests import check_lease_id, check_renewals, last_of_page, page_of
from kvraft.rpc.kv.renewals import Renewals
from kvraft.v1 import lease_pb2

KEYS_MAX = 10_000
KEYS_BYTES_MAX = 3 << 20
"""The limits for the attached keys in one response."""


class LeaseServicer:
    """Serves the leases of one node."""

    def __init__(self, node: Serving, headers: ResponseHeaders) -> None:
        self._node = node
        self._headers = headers
        self._renewals = Renewals(node)

    # --- renewals -----------------------------------------------------------------------------

    async def KeepAliveLease(
        self, request: lease_pb2.KeepAliveLeaseRequest, _context: Context
    ) -> lease_pb2.KeepAliveLeaseResponse:
        lease_id = request.lease_id
        check_lease_id("lease_id", lease_id)
        revision, (ttl_ms,) = await self._renew((lease_id,))
        if not ttl_ms:
            raise _not_found(lease_id)
        return lease_pb2.KeepAliveLeaseResponse(header=self._headers.at(revision), ttl_ms=ttl_ms)

    async def KeepAliveLeases(
        self, requests: AsyncIterator[lease_pb2.KeepAliveLeasesRequest], context: Context
    ) -> None:
        # One at a time: the next request waits in HTTP/2's window, which bounds a caller's requests in flight
        # and keeps the responses in order.
        async for request in requests:
            policy.admit_part(request)
            check_renewals(request.lease_ids)
            revision, ttls_ms = await self._renew(request.lease_ids)
            renewals = [
                lease_pb2.KeepAliveLeasesResponse.Renewal(lease_id=lease_id, ttl_ms=ttl_ms)
                for lease_id, ttl_ms in zip(request.lease_ids, ttls_ms, strict=True)
            ]
            response = lease_pb2.KeepAliveLeasesResponse(header=self._headers.at(revision), renewals=renewals)
            await send(context, response)

    async def _renew(self, lease_ids: Sequence[int]) -> tuple[int, list[int]]:
        """Like `Renewals.renew`, but reports another principal's lease as missing. Ownership is checked here
        because the batched command has no caller."""
        state, caller = self._node.state, CALLER.get()
        others = {
            lease_id
            for lease_id in (lease_ids if caller.name else ())
            if leases.get(state, lease_id) and not leases.get_own(state, lease_id, caller)
        }
        own = [lease_id for lease_id in lease_ids if lease_id not in others]
        revision, ttls_ms = await self._renewals.renew(own) if own else (self._node.revision, [])
        found = dict(zip(own, ttls_ms, strict=True))
        return revision, [found.get(lease_id, 0) for lease_id in lease_ids]

    # --- reads --------------------------------------------------------------------------------

    async def GetLease(
        self, request: lease_pb2.GetLeaseRequest, _context: Context
    ) -> lease_pb2.GetLeaseResponse:
        check_lease_id("lease_id", request.lease_id)
        await until_fresh(self._node, request.consistency, request.min_revision)
        node = self._node
        if request.keys:
            await node.cells.read_turns.take()
        lease = leases.get_own(node.state, request.lease_id, CALLER.get())
        if lease is None:
            raise _not_found(request.lease_id)
        response = lease_pb2.GetLeaseResponse(
            header=self._headers.at(node.revision), lease=self._message(lease)
        )
        if request.keys:
            self._fill_keys(response)
        return response

    def _fill_keys(self, response: lease_pb2.GetLeaseResponse) -> None:
        """Adds the lease's attached keys up to the limits, and sets `more_keys` if there are others."""
        attached = leases.attached(self._node.state, response.lease.lease_id)
        size_bytes = 0
        for key in islice(attached, KEYS_MAX):
            size_bytes += len(key)
            if size_bytes > KEYS_BYTES_MAX:
                response.more_keys = True
                return
            response.keys.append(key)
        response.more_keys = next(attached, None) is not None

    async def ListLeases(
        self, request: lease_pb2.ListLeasesRequest, _context: Context
    ) -> lease_pb2.ListLeasesResponse:
        page, after = page_of(request)
        await until_fresh(self._node, request.consistency, request.min_revision, page.revision)
        node = self._node
        await node.cells.read_turns.take()
        revision = node.revision
        rows = leases.scan(node.state, after)
        # Leases are small, so only their count limits a page.
        found, token = page.take(rows, revision, size_of=lambda _: 0, last_of=last_of_page)
        return lease_pb2.ListLeasesResponse(
            header=self._headers.at(revision), leases=map(self._message, found), next_page_token=token
        )

    def _message(self, lease: Lease) -> lease_pb2.Lease:
        time_ms = self._node.time_ms()
        return lease_pb2.Lease(
            lease_id=lease.lease_id,
            ttl_ms=lease.ttl_ms,
            remaining_ms=max(0, lease.expires_ms - time_ms),
            create_revision=lease.create_revision,
        )


def _not_found(lease_id: int) -> errors.RequestError:
    return request_error(Failed(Reason.LEASE_NOT_FOUND, lease_id))
