"""A lease, and the result of granting one."""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.client.header import Header
from kvraft.v1 import lease_pb2


@dataclass(frozen=True, slots=True)
class Lease:
    """The state of a lease at the time of the response."""

    lease_id: int
    ttl_s: float
    """Time to live (TTL) after each renewal, in seconds."""
    remaining_s: float
    """Seconds until expiry, by the responding node's clock (0: about to expire)."""
    create_revision: int
    """The revision at which the lease was granted."""

    @classmethod
    def of(cls, message: lease_pb2.Lease) -> Lease:
        return cls(
            message.lease_id, message.ttl_ms / 1000, message.remaining_ms / 1000, message.create_revision
        )

    @classmethod
    def granted(cls, message: lease_pb2.Lease, revision: int) -> Lease:
        """Returns the state of a newly granted lease."""
        return cls(message.lease_id, message.ttl_ms / 1000, message.remaining_ms / 1000, revision)


@dataclass(frozen=True, slots=True)
class GrantLeaseResult:
    header: Header
    lease: Lease

    @property
    def lease_id(self) -> int:
        """The lease ID, for `put(..., lease_id=)`. Attached keys are deleted with the lease."""
        return self.lease.lease_id
