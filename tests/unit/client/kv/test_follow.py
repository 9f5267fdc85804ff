"""`follow` keeps a cache exact through outages and compaction."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from contextlib import closing

import grpc
import pytest

from kvraft.client import Client, EventBatch, KeyRange, KeySnapshot, PermissionDenied, SyncClient, Unavailable
from kvraft.v1 import kv_pb2
from tests.support.fakes.kv_server import Failure, FakeNode, FakeServer
from tests.unit.client.kv.test_watch import canceled, created, put, sent, starts

DOWN = Failure(code=grpc.StatusCode.UNAVAILABLE, reason="SHUTTING_DOWN")
ALL = KeyRange()


@pytest.fixture
def client(server: FakeServer) -> Iterator[SyncClient]:
    with SyncClient(server.endpoint, timeout_s=2) as client:
        yield client


def deletion(revision: int, key: bytes) -> kv_pb2.Event:
    return kv_pb2.Event(kind=kv_pb2.EVENT_KIND_DELETE, kv=kv_pb2.KeyValue(key=key, mod_revision=revision))


def test_the_snapshot_has_every_key_and_the_changes_follow_it(server: FakeServer, node: FakeNode) -> None:
    for number in range(150):
        node.put(b"%03d" % number, b"old")
    revision = node.revision
    node.watches.append([created(revision), sent(put(revision + 1, b"new"), deletion(revision + 1, b"000"))])

    async def run() -> list[int]:
        cache: dict[bytes, bytes] = {}
        async with Client(server.endpoint) as client:
            async for update in client.kv.follow(ALL):
                update.apply_to(cache)
                assert len(cache) == 150
                if b"new" in cache:
                    return starts(node)
        raise AssertionError

    assert asyncio.run(run()) == [revision + 1]


def test_an_outage_before_the_first_event_loses_nothing(
    client: SyncClient, node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    def recover(*_: object) -> None:
        node.failures.clear()
        node.watches.append([created(revision + 1), sent(put(revision + 1))])

    # The outage lasts until the watch has used up the client's timeout, which it logs.
    monkeypatch.setattr(logging.getLogger("kvraft.client"), "warning", recover)
    with closing(client.kv.follow(ALL)) as updates:
        revision = next(updates).revision
        node.fail("Watch", DOWN, times=1_000)
        assert next(updates).revision == revision + 1
    assert set(starts(node)) == {revision + 1}


@pytest.mark.parametrize("reason", ["SLOW_CONSUMER", "TOO_MANY_WATCHES"])
def test_a_canceled_watch_resumes_without_a_snapshot(client: SyncClient, node: FakeNode, reason: str) -> None:
    node.put(b"key", b"old")
    first = node.revision + 1
    node.watches += [
        [created(first), sent(put(first)), canceled(reason)],
        [created(first), sent(put(first + 1))],
    ]
    with closing(client.kv.follow(b"key")) as updates:
        next(updates)
        node.put(b"key", b"new")
        assert [next(updates).revision, next(updates).revision] == [first, first + 1]
    assert starts(node) == [first, first + 1]


def test_a_compaction_replaces_the_cache(client: SyncClient, node: FakeNode) -> None:
    node.put(b"deleted", b"1")
    node.put(b"changed", b"1")
    node.watches.append([canceled("COMPACTED")])
    cache: dict[bytes, bytes] = {}
    with closing(client.kv.follow(ALL)) as updates:
        next(updates).apply_to(cache)
        node.delete(b"deleted")
        node.put(b"changed", b"2")
        next(updates).apply_to(cache)
    assert cache == {b"changed": b"2"}


def test_deleting_a_key_that_the_snapshot_lacks_is_harmless(client: SyncClient, node: FakeNode) -> None:
    node.put(b"key", b"value")
    node.watches.append([created(node.revision), sent(deletion(node.revision + 1, b"expired"))])
    cache: dict[bytes, bytes] = {}
    with closing(client.kv.follow(ALL)) as updates:
        next(updates).apply_to(cache)
        next(updates).apply_to(cache)
    assert cache == {b"key": b"value"}


def test_a_broken_snapshot_is_read_again_whole(client: SyncClient, node: FakeNode) -> None:
    node.page_size = 1
    for key in (b"a", b"b", b"c"):
        node.put(key, b"value")
    node.fail("StreamRange", Failure(code=grpc.StatusCode.UNAVAILABLE, reason="SHUTTING_DOWN", after_pages=2))
    with closing(client.kv.follow(ALL)) as updates:
        assert [kv.key for kv in next(updates).kvs] == [b"a", b"b", b"c"]
    assert [request.range.start for _, request in node.calls] == [b"", b""]


def test_a_stored_revision_skips_the_snapshot(client: SyncClient, node: FakeNode) -> None:
    node.put(b"key", b"value")
    node.watches.append([created(node.revision), sent(put(node.revision))])
    with closing(client.kv.follow(ALL, start_revision=node.revision)) as updates:
        assert isinstance(next(updates), EventBatch)


def test_a_revision_of_another_cluster_causes_a_snapshot(client: SyncClient, node: FakeNode) -> None:
    with closing(client.kv.follow(ALL, start_revision=node.revision + 2)) as updates:
        assert next(updates) == KeySnapshot(node.revision, ())


def test_a_cluster_that_was_never_reached_is_reported(server: FakeServer, node: FakeNode) -> None:
    node.fail("StreamRange", DOWN, times=1_000)
    with SyncClient(server.endpoint, timeout_s=0.5) as client, pytest.raises(Unavailable):
        next(client.kv.follow(ALL))


def test_a_lost_permission_ends_the_iteration(client: SyncClient, node: FakeNode) -> None:
    node.fail("Watch", Failure(code=grpc.StatusCode.PERMISSION_DENIED, reason="PERMISSION_DENIED"))
    with pytest.raises(PermissionDenied):
        list(client.kv.follow(ALL))
