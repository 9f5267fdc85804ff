"""Watches, as etcd's clients follow them: several on one stream."""

from __future__ import annotations

import asyncio
from typing import Any

import grpc.aio
import pytest

from kvraft.etcd.v3 import kv_pb2 as mvcc
from kvraft.etcd.v3 import rpc_pb2
from kvraft.node.settings import NodeSettings
from kvraft.node.watches.watching import WatchHub
from kvraft.storage.state.history import History
from tests.unit.etcd.conftest import Etcd, Tell, refusal

Create = rpc_pb2.WatchCreateRequest
Put = rpc_pb2.PutRequest
Response = rpc_pb2.WatchResponse


class Stream:
    """A client's hand on a stream of watches."""

    def __init__(self, etcd: Etcd, **metadata: str) -> None:
        self._call = etcd.watch.Watch(metadata=tuple(metadata.items()))

    async def create(self, **create: Any) -> Response:
        """Returns the answer."""
        await self._call.write(rpc_pb2.WatchRequest(create_request=Create(**create)))
        return await self.read()

    async def ask(self, **request: Any) -> None:
        await self._call.write(rpc_pb2.WatchRequest(**request))

    async def read(self) -> Response:
        response = await self._call.read()
        assert response is not grpc.aio.EOF, await self._call.code()
        return response

    def leave(self) -> None:
        self._call.cancel()


def told(response: Response) -> list[tuple[str, bytes, bytes, bytes]]:
    """Kind, key, value and what was there before, of each event."""
    return [
        (mvcc.Event.EventType.Name(event.type), event.kv.key, event.kv.value, event.prev_kv.value)
        for event in response.events
    ]


def test_watches_on_one_stream_are_independent(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        stream = Stream(etcd)
        first = await stream.create(key=b"a", prev_kv=True)
        second = await stream.create(key=b"b", range_end=b"c", filters=[Create.NODELETE])
        assert (first.created, first.watch_id, second.watch_id) == (True, 0, 1)
        revision = (await etcd.kv.Put(Put(key=b"a", value=b"1"))).header.revision
        response = await stream.read()
        assert (response.watch_id, told(response)) == (0, [("PUT", b"a", b"1", b"")])
        assert response.events[0].kv.mod_revision == response.header.revision == revision
        await etcd.kv.Put(Put(key=b"b1", value=b"2"))
        assert (await stream.read()).watch_id == 1
        for key in (b"b1", b"a"):
            await etcd.kv.DeleteRange(rpc_pb2.DeleteRangeRequest(key=key))
        response = await stream.read()
        assert (response.watch_id, told(response)) == (0, [("DELETE", b"a", b"", b"1")])

        await stream.ask(cancel_request={"watch_id": 0})
        canceled = await stream.read()
        assert (canceled.watch_id, canceled.canceled, canceled.cancel_reason) == (0, True, "")
        assert (await stream.create(key=b"a")).watch_id == 2, "an id is not given again"

    tell(story)


def test_watch_begins_at_its_start_revision(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        revisions = [(await etcd.kv.Put(Put(key=b"k%d" % n))).header.revision for n in range(3)]
        stream = Stream(etcd)
        created = await stream.create(key=b"\0", range_end=b"\0", start_revision=revisions[1], watch_id=7)
        assert (created.watch_id, created.header.revision) == (7, revisions[2])
        assert [event.kv.key for event in (await stream.read()).events] == [b"k1", b"k2"]

    tell(story)


def test_progress_request_reports_the_revision_of_all_watches(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        first = (await etcd.kv.Put(Put(key=b"a"))).header.revision
        stream = Stream(etcd)
        await stream.create(key=b"x")
        await stream.create(key=b"a", start_revision=first)
        assert (await stream.read()).watch_id == 1
        last = (await etcd.kv.Put(Put(key=b"b"))).header.revision
        await stream.ask(progress_request={})
        progress = await stream.read()
        assert (progress.watch_id, progress.header.revision, len(progress.events)) == (-1, last, 0)

    tell(story)


def test_large_revision_is_fragmented_on_request(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        whole, parts = Stream(etcd), Stream(etcd)
        await whole.create(key=b"\0", range_end=b"\0")
        await parts.create(key=b"\0", range_end=b"\0", fragment=True)
        puts = [rpc_pb2.RequestOp(request_put=Put(key=b"%d" % n, value=bytes(900_000))) for n in range(4)]
        await etcd.kv.Txn(rpc_pb2.TxnRequest(success=puts))
        assert len((await whole.read()).events) == 4
        responses = [await parts.read() for _ in range(2)]
        assert [(len(each.events), each.fragment) for each in responses] == [(2, True), (2, False)]

    tell(story)


def test_invalid_watch_is_refused_and_the_others_continue(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        revision = (await etcd.kv.Put(Put(key=b"a"))).header.revision
        node = etcd.served.node
        node.state.history = History(None)
        node.state.history.begin(revision, NodeSettings().history_limits)
        stream = Stream(etcd)
        assert (await stream.create(key=b"a", watch_id=5)).created
        again = await stream.create(key=b"b", watch_id=5)
        assert (again.watch_id, again.canceled) == (-1, True)
        assert "duplicate watch ID" in again.cancel_reason
        assert "range is empty" in (await stream.create(key=b"b", range_end=b"a")).cancel_reason
        created = await stream.create(key=b"a", start_revision=1)
        compacted = await stream.read()
        assert (created.created, created.watch_id, compacted.watch_id) == (True, 0, 0)
        assert (compacted.canceled, compacted.compact_revision) == (True, revision + 1)
        assert compacted.cancel_reason == "etcdserver: mvcc: required revision has been compacted"
        await etcd.kv.Put(Put(key=b"a"))
        assert (await stream.read()).watch_id == 5

    tell(story)


def test_a_watch_resumes_where_it_was_when_its_node_is_gone(tell: Tell) -> None:
    """Only who wants a leader hears of it."""

    async def story(etcd: Etcd) -> None:
        patient, strict = Stream(etcd), Stream(etcd, hasleader="true")
        for stream in (patient, strict):
            await stream.create(key=b"a")
        address = etcd.served.addresses[0]
        await etcd.served.servers.pop().stop(None)
        assert await refusal(strict.read()) == ("UNAVAILABLE", "etcdserver: no leader")
        await etcd.served.serve(address)
        await etcd.kv.Put(Put(key=b"a", value=b"1"))
        assert told(await patient.read()) == [("PUT", b"a", b"1", b"")]

    tell(story, timeout_s=2.0)


def test_client_disconnect_cancels_its_watches(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        stream = Stream(etcd)
        await stream.create(key=b"a")
        hub = etcd.served.node.watches
        assert len(hub._streams) == 1
        stream.leave()
        while hub._streams:  # noqa: ASYNC110 - the node tells nobody
            await asyncio.sleep(0)

    tell(story)


def test_progress_request_completes_when_the_last_awaited_watch_is_canceled(
    tell: Tell, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story(etcd: Etcd) -> None:
        revision = (await etcd.kv.Put(Put(key=b"k"))).header.revision
        stream = Stream(etcd)
        await stream.create(key=b"a", progress_notify=True)
        slow = await stream.create(key=b"b", start_revision=revision + 1)
        report = WatchHub.progress
        monkeypatch.setattr(
            WatchHub, "progress", lambda hub, watch: watch.order.start_revision or report(hub, watch)
        )
        await stream.ask(progress_request={})
        assert (await stream.read()).watch_id == 0
        await stream.ask(cancel_request={"watch_id": slow.watch_id})
        while (progress := await stream.read()).watch_id != -1:
            pass
        assert progress.header.revision == revision

    tell(story)
