"""The operations of `batch_write` (`Put` and `Delete`) and of `txn` (all of them)."""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.client.arguments import checked
from kvraft.client.kv.keys import KeyRange
from kvraft.client.kv.ttl import check_lifetime, ttl_of
from kvraft.v1 import kv_pb2


@checked
@dataclass(frozen=True, slots=True)
class Put:
    """Store a value."""

    key: bytes
    """The key, 1 to 480 bytes."""
    value: bytes
    """The value, at most 1 MiB."""
    lease_id: int = 0
    """ID of the lease to which the key is attached (0: no lease)."""
    return_previous: bool = False
    """Return the previous key-value pair. Allowed only in a transaction."""
    ttl_s: float | None = None
    """Seconds after which the key expires."""
    keep_expiry: bool = False
    """Keep the key's deadline or lease. If the key does not exist, the whole call fails with NotFound."""

    def __post_init__(self) -> None:
        check_lifetime(self.lease_id, self.ttl_s, self.keep_expiry)
        ttl_of(self.ttl_s)

    def to_message(self) -> kv_pb2.WriteOperation:
        """Converts to a protobuf message. Raises ValueError."""
        _refuse_previous(self.return_previous)
        put = kv_pb2.PutOperation(
            key=self.key,
            value=self.value,
            lease_id=self.lease_id,
            ttl=ttl_of(self.ttl_s),
            keep_expiry=self.keep_expiry,
        )
        return kv_pb2.WriteOperation(put=put)


@checked
@dataclass(frozen=True, slots=True)
class Delete:
    """Delete a key."""

    key: bytes
    """The key, 1 to 480 bytes."""
    return_previous: bool = False
    """Return the previous key-value pair. Allowed only in a transaction."""

    def to_message(self) -> kv_pb2.WriteOperation:
        """Converts to a protobuf message. Raises ValueError."""
        _refuse_previous(self.return_previous)
        return kv_pb2.WriteOperation(delete=kv_pb2.DeleteOperation(key=self.key))


@checked
@dataclass(frozen=True, slots=True)
class DeleteRange:
    """Delete the first `limit` keys of a range, in a transaction. The range deletions of one transaction can
    delete at most 10,000 keys in total."""

    keys: KeyRange
    limit: int = 10_000


@checked
@dataclass(frozen=True, slots=True)
class Get:
    """Read a key, in a transaction."""

    key: bytes
    """The key, 1 to 480 bytes."""


@checked
@dataclass(frozen=True, slots=True)
class Range:
    """Read the first `limit` keys of a range, in a transaction."""

    keys: KeyRange
    limit: int = 0
    """Maximum number of keys, 1 to 1,000. 0 means 100, or 1,000 with `count_only`."""
    reverse: bool = False
    """Read from the end of the range, in descending order."""
    keys_only: bool = False
    """Omit the values."""
    count_only: bool = False
    """Only count the keys, up to the limit."""


def _refuse_previous(return_previous: bool) -> None:
    if return_previous:
        raise ValueError("a batch cannot return previous values: use `txn` for return_previous")
