"""Validates the requests of LeaseService, and converts them to log commands."""

from __future__ import annotations

from collections.abc import Sequence

from kvraft.api.limits import LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN
from kvraft.internal.v1 import command_pb2
from kvraft.machine.leases import Lease
from kvraft.rpc.core.page_tokens import unknown_token
from kvraft.rpc.core.pages import Page
from kvraft.rpc.core.rules import PAGE_SIZE_DEFAULT, Write, check_not_empty, invalid, to_write
from kvraft.v1 import lease_pb2

_ID_BYTES = 8


def grant_command(request: lease_pb2.GrantLeaseRequest) -> Write:
    """Returns the command of GrantLease."""
    ttl_ms = request.ttl_ms
    if not LEASE_TTL_MS_MIN <= ttl_ms <= LEASE_TTL_MS_MAX:
        raise invalid(
            "ttl_ms",
            f"is {ttl_ms:,}; the TTL must be {LEASE_TTL_MS_MIN:,} to {LEASE_TTL_MS_MAX:,} ms (366 days)",
        )
    command = command_pb2.Command(grant_lease={"ttl_ms": ttl_ms, "lease_id": request.lease_id})
    return to_write(command, request, request.request_id)


def revoke_command(request: lease_pb2.RevokeLeaseRequest) -> Write:
    """Returns the command of RevokeLease."""
    check_lease_id("lease_id", request.lease_id)
    command = command_pb2.Command(revoke_lease={"lease_id": request.lease_id})
    return to_write(command, request, request.request_id)


def check_renewals(lease_ids: Sequence[int]) -> None:
    """Raises RequestError unless these are one or more valid lease IDs."""
    check_not_empty("lease_ids", lease_ids)
    for position, lease_id in enumerate(lease_ids):
        check_lease_id(f"lease_ids[{position}]", lease_id)


def check_lease_id(field: str, lease_id: int) -> None:
    """Raises RequestError if a lease ID is 0, which means no lease."""
    if not lease_id:
        raise invalid(field, "must not be 0")


def page_of(request: lease_pb2.ListLeasesRequest) -> tuple[Page, int]:
    """Returns the requested page, and the lease ID after which it begins. Raises RequestError."""
    page = Page(request, "ListLeases", size_default=PAGE_SIZE_DEFAULT)
    if len(page.after) not in (0, _ID_BYTES):
        raise unknown_token()
    return page, int.from_bytes(page.after)


def last_of_page(lease: Lease) -> bytes:
    """Returns the position of a lease for a page token."""
    return lease.lease_id.to_bytes(_ID_BYTES)
