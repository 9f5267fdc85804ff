"""Transactions and single writes: what they do, and what their clients are told."""

from __future__ import annotations

from typing import Any

import pytest

from kvraft.etcd.v3 import rpc_pb2
from tests.unit.etcd.conftest import Etcd, Tell, refusal
from tests.unit.rpc.fake_node import put_rows

Compare = rpc_pb2.Compare
Op = rpc_pb2.RequestOp
Range = rpc_pb2.RangeRequest
Txn = rpc_pb2.TxnRequest
KEYS = {"key": b"key", "range_end": b"kez"}


def put(key: bytes, value: bytes = b"v", **fields: Any) -> Op:
    return Op(request_put=rpc_pb2.PutRequest(key=key, value=value, **fields))


def delete(key: bytes, range_end: bytes = b"", **fields: Any) -> Op:
    return Op(request_delete_range=rpc_pb2.DeleteRangeRequest(key=key, range_end=range_end, **fields))


def read(key: bytes, range_end: bytes = b"", **fields: Any) -> Op:
    return Op(request_range=Range(key=key, range_end=range_end, **fields))


async def value_of(etcd: Etcd, key: bytes) -> bytes | None:
    found = await etcd.kv.Range(Range(key=key))
    return found.kvs[0].value if found.kvs else None


def test_txn_responses_match_the_order_of_operations(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        put_rows(etcd.served.node, 5)
        inner = Txn(compare=[Compare(key=b"no", version=1)], success=[put(b"x")], failure=[put(b"y")])
        answer = await etcd.kv.Txn(
            Txn(
                success=[
                    put(b"key000000", b"new", prev_kv=True),
                    read(b"key000000"),
                    read(b"key", b"kez", limit=2),
                    read(b"key", b"kez", sort_target=Range.MOD, sort_order=Range.DESCEND, limit=1),
                    delete(b"key000003", b"kez", prev_kv=True),
                    delete(b"key000001", prev_kv=True),
                    read(b"key", b"kez", count_only=True),
                    read(b"b", b"a"),
                    delete(b"b", b"a"),
                    Op(request_txn=inner),
                ]
            )
        )
        replies = [getattr(each, each.WhichOneof("response")) for each in answer.responses]
        changed, one, some, newest, many, gone, count, nothing, none, nested = replies
        assert (changed.prev_kv.value, one.kvs[0].value, one.count) == (b"v", b"new", 1)
        assert ([kv.key for kv in some.kvs], some.more) == ([b"key000000", b"key000001"], True)
        assert ([kv.key for kv in newest.kvs], newest.more, newest.count) == ([b"key000000"], True, 5)
        assert (many.deleted, [kv.key for kv in many.prev_kvs]) == (2, [b"key000003", b"key000004"])
        assert (gone.deleted, gone.prev_kvs[0].key) == (1, b"key000001")
        assert (count.count, len(count.kvs), count.more) == (2, 0, False)
        assert (nothing.count, none.deleted) == (0, 0)
        assert (nested.succeeded, nested.responses[0].WhichOneof("response")) == (False, "response_put")
        assert {reply.header.revision for reply in replies} == {answer.header.revision}
        assert await value_of(etcd, b"y") == b"v"

    tell(story)


RELATIONS = {
    Compare.EQUAL: "=",
    Compare.NOT_EQUAL: "!",
    Compare.GREATER: ">",
    Compare.LESS: "<",
}


@pytest.mark.parametrize(
    ("keys", "operand", "holds"),
    [
        # A key that does not exist has version 0, and so has a range without keys.
        ({"key": b"no"}, {"version": 0}, "="),
        ({"key": b"no"}, {"version": 1}, "!<"),
        ({"key": b"no"}, {"version": -1}, "!>"),
        ({"key": b"no", "range_end": b"np"}, {"version": 0}, "="),
        ({"key": b"no", "range_end": b"np"}, {"mod_revision": 1}, "!<"),
        ({"key": b"np", "range_end": b"no"}, {"create_revision": 1}, "!<"),
        # But no value.
        ({"key": b"no"}, {"value": b""}, ""),
        ({"key": b"no", "range_end": b"np"}, {"value": b""}, ""),
        # Of a range it has to hold for each key.
        (KEYS, {"version": 0}, "!>"),
        (KEYS, {"value": b"v"}, "="),
        (KEYS, {"lease": 0}, "="),
        (KEYS, {"create_revision": 2}, "!<"),
        ({"key": b"key000000"}, {"mod_revision": 1}, "="),
    ],
)
def test_txn_comparisons_behave_as_in_etcd(
    tell: Tell, keys: dict[str, bytes], operand: dict[str, Any], holds: str
) -> None:
    (name,) = operand
    target = Compare.CompareTarget.Value(name.removesuffix("_revision").upper())

    async def story(etcd: Etcd) -> str:
        put_rows(etcd.served.node, 3)
        held = ""
        for relation, sign in RELATIONS.items():
            compare = Compare(result=relation, target=target, **keys, **operand)
            if (await etcd.kv.Txn(Txn(compare=[compare]))).succeeded:
                held += sign
        return held

    assert tell(story) == holds


def test_a_put_keeps_the_value_or_the_lease_of_its_key(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        lease = (await etcd.lease.LeaseGrant(rpc_pb2.LeaseGrantRequest(TTL=10))).ID
        await etcd.kv.Put(rpc_pb2.PutRequest(key=b"a", value=b"1", lease=lease))
        renewed = await etcd.kv.Put(rpc_pb2.PutRequest(key=b"a", value=b"2", ignore_lease=True, prev_kv=True))
        assert renewed.prev_kv.value == b"1"
        (kv,) = (await etcd.kv.Range(Range(key=b"a"))).kvs
        assert (kv.value, kv.lease, kv.mod_revision) == (b"2", lease, renewed.header.revision)
        await etcd.kv.Txn(Txn(success=[put(b"a", b"", ignore_value=True)]))
        (kv,) = (await etcd.kv.Range(Range(key=b"a"))).kvs
        assert (kv.value, kv.lease, kv.version) == (b"2", 0, 3)
        missing = rpc_pb2.PutRequest(key=b"no", ignore_value=True)
        assert (await refusal(etcd.kv.Put(missing)))[1] == "etcdserver: key not found"
        both = rpc_pb2.PutRequest(key=b"a", value=b"1", ignore_value=True)
        assert (await refusal(etcd.kv.Put(both)))[1] == "etcdserver: value is provided"

    tell(story)


@pytest.mark.parametrize(
    ("impossible", "text"),
    [
        (put(b"no", b"", ignore_value=True), "key not found"),
        (put(b"no", ignore_lease=True), "key not found"),
        (read(b"no", revision=99), "mvcc: required revision is a future revision"),
    ],
)
def test_invalid_operation_fails_a_txn_only_in_the_taken_branch(
    tell: Tell, impossible: Op, text: str
) -> None:
    async def story(etcd: Etcd) -> None:
        branches = {"success": [put(b"a")], "failure": [put(b"b"), impossible]}
        assert (await etcd.kv.Txn(Txn(**branches))).succeeded
        taken = etcd.kv.Txn(Txn(compare=[Compare(key=b"a", version=7)], **branches))
        assert (await refusal(taken))[1] == f"etcdserver: {text}"
        assert await value_of(etcd, b"a") == b"v"
        assert await value_of(etcd, b"b") is None, "nothing of the branch is done"

    tell(story)


def test_txn_restarts_if_its_reads_have_changed(tell: Tell) -> None:
    """Somebody writes the key between the look and the put that keeps its value."""

    async def story(etcd: Etcd) -> None:
        node = etcd.served.node
        await etcd.kv.Put(rpc_pb2.PutRequest(key=b"key000000", value=b"old"))
        write = node.write

        async def late(command: bytes, **options: Any) -> Any:
            if b"old" in command:
                put_rows(node, 1, value=b"other")
            return await write(command, **options)

        node.write = late  # type: ignore[method-assign]
        kept = rpc_pb2.PutRequest(key=b"key000000", ignore_value=True, prev_kv=True)
        assert (await etcd.kv.Put(kept)).prev_kv.value == b"other"
        assert await value_of(etcd, b"key000000") == b"other"

    tell(story)


@pytest.mark.parametrize(
    "operation",
    [read(b"key", b"kez"), read(b"key", b"kez", count_only=True), delete(b"key", b"kez", prev_kv=True)],
)
def test_txn_with_an_oversized_result_is_refused_unapplied(tell: Tell, operation: Op) -> None:
    async def story(etcd: Etcd) -> None:
        put_rows(etcd.served.node, 1_001)
        refused = await refusal(etcd.kv.Txn(Txn(success=[put(b"a"), operation])))
        assert refused == ("INVALID_ARGUMENT", "etcdserver: request is too large")
        assert await value_of(etcd, b"a") is None
        assert (await etcd.kv.Range(Range(**KEYS, count_only=True))).count == 1_001

    tell(story)


def test_a_transaction_deletes_all_of_a_range_or_nothing(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        put_rows(etcd.served.node, 10_001)
        refused = await refusal(etcd.kv.Txn(Txn(success=[delete(b"key", b"kez")])))
        assert refused[1] == "etcdserver: request is too large"
        some = await etcd.kv.Txn(Txn(success=[delete(b"key000001", b"kez")]))
        assert some.responses[0].response_delete_range.deleted == 10_000

    tell(story)


def test_a_range_of_any_size_is_deleted_in_steps(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        put_rows(etcd.served.node, 10_500)
        assert (await etcd.kv.DeleteRange(rpc_pb2.DeleteRangeRequest(**KEYS))).deleted == 10_500
        # Of values so large only a few are told at once.
        put_rows(etcd.served.node, 2_100, value=bytes(4_000))
        told = await etcd.kv.DeleteRange(rpc_pb2.DeleteRangeRequest(**KEYS, prev_kv=True))
        assert (told.deleted, len({kv.key for kv in told.prev_kvs})) == (2_100, 2_100)

    tell(story)


@pytest.mark.parametrize(
    ("request_", "text"),
    [
        (Txn(success=[put(b"a"), put(b"a")]), "duplicate key given in txn request"),
        (Txn(failure=[put(b"b"), delete(b"a", b"c")]), "duplicate key given in txn request"),
        (
            Txn(success=[put(b"a"), Op(request_txn=Txn(success=[put(b"a")]))]),
            "duplicate key given in txn request",
        ),
        (Txn(success=[Op(request_txn=Txn(success=[put(b"a")], failure=[put(b"a")]))]), ""),
        (Txn(success=[delete(b"a"), read(b"a")]), ""),
        (Txn(success=[Op()]), "key not found"),
        (Txn(compare=[Compare(version=1)]), "key is not provided"),
        (Txn(success=[put(b"%d" % number) for number in range(129)]), "too many operations in txn request"),
    ],
)
def test_txn_that_etcd_refuses_is_refused(tell: Tell, request_: Txn, text: str) -> None:
    async def story(etcd: Etcd) -> None:
        if text:
            expected = "INVALID_ARGUMENT", f"etcdserver: {text}"
            assert await refusal(etcd.kv.Txn(request_)) == expected
        else:
            assert (await etcd.kv.Txn(request_)).succeeded

    tell(story)


def test_a_read_at_an_earlier_revision_may_be_part_of_a_transaction(tell: Tell) -> None:
    """As Go's transactional memory does with each read but the first."""

    async def story(etcd: Etcd) -> None:
        then = (await etcd.kv.Put(rpc_pb2.PutRequest(key=b"a", value=b"1"))).header.revision
        now = (await etcd.kv.Put(rpc_pb2.PutRequest(key=b"a", value=b"2"))).header.revision
        earlier = read(b"a", revision=then, serializable=True)
        answer = await etcd.kv.Txn(Txn(success=[earlier, read(b"a")]))
        values = [each.response_range.kvs[0].value for each in answer.responses]
        assert values == [b"1", b"2"]
        alone = (await etcd.kv.Txn(Txn(success=[earlier]))).responses[0].response_range
        assert (alone.kvs[0].value, alone.header.revision) == (b"1", now)

    tell(story)


def test_a_compaction_is_accepted(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        revision = (await etcd.kv.Put(rpc_pb2.PutRequest(key=b"a"))).header.revision
        await etcd.kv.Compact(rpc_pb2.CompactionRequest(revision=revision, physical=True))
        refused = await refusal(etcd.kv.Compact(rpc_pb2.CompactionRequest(revision=revision + 1)))
        assert refused[1] == "etcdserver: mvcc: required revision is a future revision"

    tell(story)
