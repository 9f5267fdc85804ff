"""Converts keys, ranges and headers between etcd's API and kvraft's.

Revisions are identical in both. Lease IDs have the same 64 bits, but are signed in etcd.
"""

from __future__ import annotations

from kvraft.client.kv.keys import KeyRange
from kvraft.client.results import KeyValue
from kvraft.etcd.errors import ErrorKind, EtcdError
from kvraft.etcd.v3 import kv_pb2 as mvcc
from kvraft.etcd.v3 import rpc_pb2
from kvraft.v1 import common_pb2, kv_pb2

_NO_END = b"\0"
"""etcd's `range_end` for a range without an upper bound."""
_LEASE_ID_COUNT = 1 << 64


def key_value(kv: KeyValue | kv_pb2.KeyValue) -> mvcc.KeyValue:
    """Converts a key-value pair to etcd's message."""
    converted = mvcc.KeyValue()
    fill_key_value(converted, kv)
    return converted


def fill_key_value(into: mvcc.KeyValue, kv: KeyValue | kv_pb2.KeyValue, has_value: bool = True) -> None:
    """Like `key_value`, for an empty field of a response, which saves a copy."""
    into.key, into.version = kv.key, kv.version
    into.create_revision, into.mod_revision = kv.create_revision, kv.mod_revision
    if has_value:
        into.value = kv.value
    if kv.lease_id:
        into.lease = to_signed(kv.lease_id)


def header(header: common_pb2.ResponseHeader) -> rpc_pb2.ResponseHeader:
    """Converts a response header. An empty store reports revision 1, as etcd does, because a client that
    sends 0 back would request the latest revision."""
    return rpc_pb2.ResponseHeader(
        cluster_id=header.cluster_id,
        member_id=header.member_id,
        raft_term=header.term,
        revision=header.revision or 1,
    )


def key_range(key: bytes, range_end: bytes) -> KeyRange | None:
    """Converts etcd's `key` and `range_end`. Returns None if no key can be in the range. Raises EtcdError."""
    if not key:
        raise EtcdError.of(ErrorKind.EMPTY_KEY)
    if not range_end:
        return KeyRange.single(key)
    if range_end == _NO_END:
        return KeyRange(key)
    return KeyRange(key, range_end) if key < range_end else None


def to_signed(lease_id: int) -> int:
    """Converts a kvraft lease ID to etcd's int64."""
    return lease_id - _LEASE_ID_COUNT if lease_id >= _LEASE_ID_COUNT // 2 else lease_id


def to_unsigned(lease_id: int) -> int:
    """Converts an etcd lease ID to kvraft's uint64."""
    return lease_id % _LEASE_ID_COUNT
