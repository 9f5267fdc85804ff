"""Transaction comparisons, and the state that they depend on.

kvraft's transactions cannot express all of etcd's. The rest is evaluated beforehand (`ReadSet`), and the
transaction commits only if those reads still hold; otherwise it is retried.
"""

from __future__ import annotations

import operator
from collections.abc import Callable

import grpc

from kvraft.etcd.call import EtcdCall
from kvraft.etcd.errors import EtcdError, Refusal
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
"""What is compared, by its names in both contracts."""
_RELATIONS: dict[int, tuple[kv_pb2.Compare.Relation, Callable[[int, int], bool]]] = {
    _Compare.EQUAL: (kv_pb2.Compare.RELATION_EQUAL, operator.eq),
    _Compare.GREATER: (kv_pb2.Compare.RELATION_GREATER, operator.gt),
    _Compare.LESS: (kv_pb2.Compare.RELATION_LESS, operator.lt),
    _Compare.NOT_EQUAL: (kv_pb2.Compare.RELATION_NOT_EQUAL, operator.ne),
}


class ReadSet:
    """What was looked at, as comparisons that hold as long as it stays so."""

    def __init__(self, call: EtcdCall) -> None:
        self._call = call
        self.compares: list[kv_pb2.Compare] = []

    async def key(self, key: bytes) -> kv_pb2.KeyValue:
        """Returns what a key holds. Raises KvraftError, EtcdError if it does not exist."""
        answer = await self._call.ask(kv_pb2.GetRequest(key=key), kv_pb2.GetResponse)
        if not answer.HasField("kv"):
            self.compares.append(kv_pb2.Compare(key=key, exists=False))
            raise EtcdError.of(Refusal.KEY_NOT_FOUND)
        self.compares.append(kv_pb2.Compare(key=key, mod_revision=answer.kv.mod_revision))
        return answer.kv

    async def has_keys(self, keys: kv_pb2.KeyRange) -> bool:
        """Returns whether a range holds any key. Raises KvraftError."""
        question = kv_pb2.RangeRequest(range=keys, page_size=1, keys_only=True)
        answer = await self._call.ask(question, kv_pb2.RangeResponse)
        if answer.kvs:
            self.compares.append(kv_pb2.Compare(key=answer.kvs[0].key, exists=True))
        else:
            self.compares.append(kv_pb2.Compare(range=keys, version=0))
        return bool(answer.kvs)


async def compare(asked: rpc_pb2.Compare, seen: ReadSet) -> kv_pb2.Compare | None:
    """Returns a comparison as kvraft makes it; None: it always holds. Raises KvraftError, EtcdError.

    To etcd a range without keys is like a key that does not exist. To kvraft every comparison of it holds.
    """
    if asked.target not in _OPERANDS or asked.result not in _RELATIONS:
        raise EtcdError(grpc.StatusCode.INVALID_ARGUMENT, "etcdserver: unknown comparison type")
    theirs, ours = _OPERANDS[asked.target]
    relation, relates = _RELATIONS[asked.result]
    operand = getattr(asked, theirs)
    holds_of_nothing = ours != "value" and relates(0, operand)
    never = kv_pb2.Compare(key=asked.key, relation=kv_pb2.Compare.RELATION_LESS, version=0)
    keys = key_range(asked.key, asked.range_end)
    if ours == "lease_id":
        operand = to_unsigned(operand)
    is_negative = ours != "value" and operand < 0  # as no number of a key is
    if keys is None or is_negative:
        return None if holds_of_nothing else never
    if not asked.range_end:
        return kv_pb2.Compare(key=asked.key, relation=relation, **{ours: operand})
    if not holds_of_nothing and not await seen.has_keys(keys):
        return never
    return kv_pb2.Compare(range=keys, relation=relation, **{ours: operand})
