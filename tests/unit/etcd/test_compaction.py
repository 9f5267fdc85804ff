"""Compact makes earlier revisions unreadable for etcd's clients, and for no others."""

from __future__ import annotations

import time

import grpc.aio
import pytest

from kvraft.client import Client, Grant
from kvraft.etcd.v3 import rpc_pb2
from kvraft.machine import features
from kvraft.v1 import kv_pb2, kv_pb2_grpc
from tests.unit.etcd.conftest import Etcd, Tell, refusal
from tests.unit.etcd.test_ranges import EVERY, Range, put
from tests.unit.etcd.test_watches import Stream, told

Compact = rpc_pb2.CompactionRequest
COMPACTED = "OUT_OF_RANGE", "etcdserver: mvcc: required revision has been compacted"


async def change_password(etcd: Etcd) -> tuple[int, int]:
    """Returns the revisions of the old password and of the new one, at which it has compacted."""
    etcd.served.node.told.feature_level = features.LATEST
    old, new = await put(etcd, constant=b"1", password=b"old"), await put(etcd, password=b"new")
    await put(etcd, password=b"newest")
    await etcd.kv.Compact(Compact(revision=new))
    return old, new


async def enable_auth(etcd: Etcd) -> dict[str, list[tuple[str, str]]]:
    """Returns the metadata of each principal."""
    etcd.served.node.wall_ms = time.time_ns() // 1_000_000
    tokens = {}
    async with Client(etcd.served.endpoints) as client:
        await client.auth.update_role("tenant", [Grant.parse("write:keys:pass")])
        await client.auth.update_role("reader", [Grant.parse("read:keys:")])
        await client.auth.update_role("app", [Grant.parse("read:keys:"), Grant.parse("write:keys:pass")])
        for role in ("admin", "service", "tenant", "reader", "app"):
            await client.auth.update_principal(role, [role])
            tokens[role] = [("token", (await client.auth.create_token(role)).token)]
        await client.auth.enable()
    return tokens


def test_no_read_returns_a_compacted_revision(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        old, new = await change_password(etcd)
        for options in (
            {"key": b"password"},
            {"key": b"password", "serializable": True},
            {"key": b"constant"},
            {"key": b"z", "range_end": b"a"},
            EVERY,
            EVERY | {"count_only": True},
        ):
            read = rpc_pb2.RequestOp(request_range=Range(revision=old, **options))
            write = rpc_pb2.RequestOp(request_put={"key": b"written"})
            assert await refusal(etcd.kv.Range(read.request_range)) == COMPACTED
            for ops in ([read], [write, read], [rpc_pb2.RequestOp(request_txn={"success": [read]})]):
                assert await refusal(etcd.kv.Txn(rpc_pb2.TxnRequest(success=ops))) == COMPACTED
            assert (await etcd.kv.Txn(rpc_pb2.TxnRequest(failure=[read]))).succeeded
        kept = await etcd.kv.Range(Range(revision=new, **EVERY))
        assert [each.value for each in kept.kvs] == [b"1", b"new"]
        assert not (await etcd.kv.Range(Range(key=b"written"))).kvs
        for revision in (old, new):
            assert await refusal(etcd.kv.Compact(Compact(revision=revision))) == COMPACTED

    tell(story)


def test_a_watch_starts_at_the_compacted_revision_without_the_value_before_it(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        old, new = await change_password(etcd)
        stream = Stream(etcd)
        assert (await stream.create(key=b"password", start_revision=old)).created
        ended = await stream.read()
        assert (ended.canceled, ended.compact_revision, list(ended.events)) == (True, new, [])
        await stream.create(key=b"password", start_revision=new, prev_kv=True)
        assert [each[2:] for each in told(await stream.read())] == [(b"new", b""), (b"newest", b"new")]
        stream.leave()

    tell(story)


def test_a_native_watch_keeps_its_history(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        old, _ = await change_password(etcd)
        async with Client(etcd.served.endpoints) as client:
            async for event in client.kv.watch(b"password", start_revision=old):
                assert event.kv.value == b"old"
                break

    tell(story)


def test_a_compaction_needs_write_access_to_all_keys_and_binds_every_reader(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        old, new = await change_password(etcd)
        tokens = await enable_auth(etcd)
        read = Range(key=b"password", revision=old)
        assert await refusal(etcd.kv.Range(read, metadata=tokens["tenant"])) == COMPACTED
        for name in ("tenant", "reader", "app"):
            refused = await refusal(etcd.kv.Compact(Compact(revision=new + 1), metadata=tokens[name]))
            assert refused[0] == "PERMISSION_DENIED"
        await etcd.kv.Compact(Compact(revision=new + 1), metadata=tokens["service"])

    tell(story)


@pytest.mark.parametrize("fields", [{"revision": 100}, {"revision": 1, "range": {"start": b"a"}}])
def test_a_node_refuses_a_future_revision_and_a_part_of_the_keys(tell: Tell, fields: dict) -> None:
    async def story(etcd: Etcd) -> None:
        etcd.served.node.told.feature_level = features.LATEST
        await put(etcd, a=b"1")
        async with grpc.aio.insecure_channel(etcd.served.endpoints) as channel:
            call = kv_pb2_grpc.KvServiceStub(channel).CompactRevisions(
                kv_pb2.CompactRevisionsRequest(**fields)
            )
            assert (await refusal(call))[0] == "INVALID_ARGUMENT"

    tell(story)
