"""Transaction comparisons, and the state that they depend on.

kvraft's transactions cannot express all of etcd's. The rest is evaluated beforehand (`ReadSet`), and the
transaction commits only if those reads still hold; otherwise it is retried.
"""

from __future__ import annotations

import operator
from collections.abc import Callable

import grpc

from kvraft.api.limits import REQUEST_BYTES_MAX
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.errors import ErrorKind, EtcdError
from kvraft.etcd.limits import Budget
from kvraft.etcd.v3 import rpc_pb2
from kvraft.etcd.values import key_range, to_unsigned
from kvraft.v1 import kv_pb2

_Compare = rpc_pb2.Compare
_OPERANDS = {
    _Compare.VERSION: ("version", "version"),
    _Compare.CREATE: ("create_revision", "create_revision"),
    _Compare.MOD: ("mod_revision", "mod_revision"),
    _Compare.VALUE: ("value", "value"),
    _Compare.LEASE: ("lease", "lease_id"),
}
"""The field name of each comparison target, in etcd's API and in kvraft's."""
_RELATIONS: dict[int, tuple[kv_pb2.Compare.Relation, Callable[[int, int], bool]]] = {
    _Compare.EQUAL: (kv_pb2.Compare.RELATION_EQUAL, operator.eq),
    _Compare.GREATER: (kv_pb2.Compare.RELATION_GREATER, operator.gt),
    _Compare.LESS: (kv_pb2.Compare.RELATION_LESS, operator.lt),
    _Compare.NOT_EQUAL: (kv_pb2.Compare.RELATION_NOT_EQUAL, operator.ne),
}


class ReadSet:
    """The reads that a translation depends on, for optimistic concurrency control.

    Invariant: if all of `compares` hold, every read made through this object would return the same result.
    """

    def __init__(self, call: EtcdCall) -> None:
        self._call = call
        self.compares: list[kv_pb2.Compare] = []
        self.budget = Budget()
        """For the reads at past revisions."""
        self._rewritten_bytes = 0

    def rewritten(self, value: bytes) -> bytes:
        """Counts a stored value that the transaction writes again, and returns it. Raises EtcdError."""
        self._rewritten_bytes += len(value)
        if self._rewritten_bytes > REQUEST_BYTES_MAX:
            raise EtcdError.of(ErrorKind.TOO_LARGE)
        return value

    async def key(self, key: bytes) -> kv_pb2.KeyValue:
        """Reads a key. Raises KvraftError, EtcdError if it does not exist."""
        result = await self._call.invoke(kv_pb2.GetRequest(key=key), kv_pb2.GetResponse)
        if not result.HasField("kv"):
            self.compares.append(kv_pb2.Compare(key=key, exists=False))
            raise EtcdError.of(ErrorKind.KEY_NOT_FOUND)
        self.compares.append(kv_pb2.Compare(key=key, mod_revision=result.kv.mod_revision))
        return result.kv

    async def has_keys(self, keys: kv_pb2.KeyRange) -> bool:
        """Returns whether a range holds any key. Raises KvraftError."""
        query = kv_pb2.RangeRequest(range=keys, page_size=1, keys_only=True)
        result = await self._call.invoke(query, kv_pb2.RangeResponse)
        if result.kvs:
            self.compares.append(kv_pb2.Compare(key=result.kvs[0].key, exists=True))
        else:
            self.compares.append(kv_pb2.Compare(range=keys, version=0))
        return bool(result.kvs)


async def compare(comparison: rpc_pb2.Compare, read_set: ReadSet) -> kv_pb2.Compare | None:
    """Translates a comparison. Returns None if it always holds. Raises KvraftError, EtcdError.

    etcd compares an empty range like a missing key, whereas in kvraft every comparison of an empty range
    holds. Where the results would differ, the range is read first.
    """
    if comparison.target not in _OPERANDS or comparison.result not in _RELATIONS:
        raise EtcdError(grpc.StatusCode.INVALID_ARGUMENT, "etcdserver: unknown comparison type")
    etcd_field, field = _OPERANDS[comparison.target]
    relation, relates = _RELATIONS[comparison.result]
    operand = getattr(comparison, etcd_field)
    holds_if_missing = field != "value" and relates(0, operand)
    never = kv_pb2.Compare(key=comparison.key, relation=kv_pb2.Compare.RELATION_LESS, version=0)
    keys = key_range(comparison.key, comparison.range_end)
    if field == "lease_id":
        operand = to_unsigned(operand)
    is_negative = field != "value" and operand < 0  # then every key compares like a missing one
    if keys is None or is_negative:
        return None if holds_if_missing else never
    if not comparison.range_end:
        return kv_pb2.Compare(key=comparison.key, relation=relation, **{field: operand})
    if not holds_if_missing and not await read_set.has_keys(keys.to_message()):
        return never
    return kv_pb2.Compare(range=keys.to_message(), relation=relation, **{field: operand})
