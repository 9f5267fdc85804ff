"""Results: the messages of `kvraft.v1` as frozen values of plain Python types.

Here is what nearly every program needs. The rest is beside the calls (`kv.results`, `leases.results`, ...),
and is imported when it is used.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime

from kvraft.v1 import common_pb2, kv_pb2


@dataclass(frozen=True, slots=True)
class Header:
    """Response metadata: the responding node and its revision."""

    cluster_id: int
    member_id: int
    leader_id: int
    """ID of the leader known to the responding node (0: none)."""
    term: int
    revision: int
    """The revision that was read or written, or the current revision if a write changed nothing."""

    @classmethod
    def of(cls, message: common_pb2.ResponseHeader) -> Header:
        return cls(message.cluster_id, message.member_id, message.leader_id, message.term, message.revision)

    def at(self, revision: int) -> Header:
        """Returns the header for one response in a batch."""
        return Header(self.cluster_id, self.member_id, self.leader_id, self.term, revision)


@dataclass(frozen=True, slots=True)
class KeyValue:
    """A key-value pair with its metadata."""

    key: bytes
    value: bytes
    """The value; empty if `keys_only` was set."""
    create_revision: int
    """The revision that created the key (since it was last deleted)."""
    mod_revision: int
    """The revision that last modified the key. `compare_and_set` compares this field."""
    version: int
    """Number of writes since the key was created, starting at 1."""
    lease_id: int = 0
    """ID of the lease to which the key is attached (0: no lease)."""
    expire_time: datetime | None = None
    """When the key expires, or None if it has no TTL."""

    @classmethod
    def of(cls, message: kv_pb2.KeyValue) -> KeyValue:
        return cls(
            message.key,
            message.value,
            message.create_revision,
            message.mod_revision,
            message.version,
            message.lease_id,
            message.expire_time.ToDatetime(UTC) if message.HasField("expire_time") else None,
        )


@dataclass(frozen=True, slots=True)
class PutResult:
    """The result of `Kv.put`."""

    header: Header
    previous: KeyValue | None
    """The previous key-value pair, if the key existed and `return_previous` was set."""


@dataclass(frozen=True, slots=True)
class GetResult:
    """The result of `Kv.get`."""

    header: Header
    kv: KeyValue | None
    """The key-value pair, or None if the key does not exist."""
