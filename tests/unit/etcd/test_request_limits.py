"""Every request and stream message is checked for size, counts and nesting before any other work."""

from __future__ import annotations

from typing import Any

import pytest

from kvraft.api.limits import REQUEST_BYTES_MAX, REQUEST_VALUES_MAX, TXN_OPERATIONS_MAX
from kvraft.api.request_limits import items_max
from kvraft.etcd import txn
from kvraft.etcd.v3 import election_pb2, lock_pb2, rpc_pb2
from tests.support.large_requests import UNKNOWN_FIELD, delimited, lists_of
from tests.unit.etcd.conftest import Etcd, Tell, refusal
from tests.unit.etcd.test_txn import Op, Txn, delete, put, read
from tests.unit.etcd.test_watches import Stream

METHODS = [
    method
    for file in (rpc_pb2, lock_pb2, election_pb2)
    for service in file.DESCRIPTOR.services_by_name.values()
    for method in service.methods
]
TOO_LARGE = "INVALID_ARGUMENT", "etcdserver: request is too large"
TOO_MANY = "INVALID_ARGUMENT", "etcdserver: too many operations in txn request"


async def refusal_of(etcd: Etcd, method: Any, data: bytes) -> tuple[str, str]:
    call = etcd.channel.unary_stream(f"/{method.containing_service.full_name}/{method.name}")(data)
    return await refusal(call.read())


def test_every_list_of_a_request_has_a_limit() -> None:
    fields = {each.path[-1] for method in METHODS for each in lists_of(method.input_type)}
    assert [field.full_name for field in fields if not items_max(field)] == [], "set (kvraft.v1.max_items)"
    assert {items_max(field) for field in Txn.DESCRIPTOR.fields} == {TXN_OPERATIONS_MAX}


def test_a_request_past_a_limit_never_reaches_the_cluster(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        for method in METHODS:
            for data in (
                delimited(2_047, bytes(REQUEST_BYTES_MAX)),
                UNKNOWN_FIELD * (REQUEST_VALUES_MAX + 1),
            ):
                assert await refusal_of(etcd, method, data) == TOO_LARGE, method.name
            for each in lists_of(method.input_type):
                expected = TOO_MANY if method.name == "Txn" else TOO_LARGE
                assert await refusal_of(etcd, method, each.request(each.limit + 1)) == expected, each.name
            code, text = await refusal_of(etcd, method, b"\x0a\x05")
            assert code == "INVALID_ARGUMENT"
            assert "cannot decode 2 bytes" in text
        assert not etcd.served.node.log
        assert not etcd.served.node.waits

    tell(story)


def nested(levels: int, *operations: Op) -> Txn:
    return Txn(success=[Op(request_txn=nested(levels - 1, *operations))] if levels else operations)


@pytest.mark.parametrize(
    "request_",
    [
        Txn(success=[op for n in range(2_000) for op in (put(b"p%d" % n), delete(b"d%d" % n))]),
        Txn(success=[Op(request_txn=nested(0, *[read(b"a", revision=1)] * 20))] * 20),
        nested(20, put(b"a")),
    ],
    ids=["long", "wide", "deep"],
)
def test_a_transaction_is_counted_before_its_operations_are_examined(
    tell: Tell, monkeypatch: pytest.MonkeyPatch, request_: Txn
) -> None:
    monkeypatch.delattr(txn, "_check_writes")

    async def story(etcd: Etcd) -> tuple[str, str]:
        return await refusal(etcd.kv.Txn(request_))

    assert tell(story) == TOO_MANY


@pytest.mark.parametrize("size_bytes", [1_000, 3 << 20])
def test_a_watch_with_an_oversized_key_is_refused_alone(tell: Tell, size_bytes: int) -> None:
    async def story(etcd: Etcd) -> None:
        stream = Stream(etcd)
        await stream.create(key=b"a")
        assert (await stream.create(key=bytes(size_bytes))).canceled
        await etcd.kv.Put(rpc_pb2.PutRequest(key=b"a"))
        assert (await stream.read()).events

    tell(story)
