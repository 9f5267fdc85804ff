"""Watch: many watches on one stream of a client.

The watches fail over and resume where they were, so the stream ends only with this process.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable

from kvraft.client.errors import Compacted, DeadlineExceeded, KvraftError, Unavailable
from kvraft.client.kv.keys import KeyRange
from kvraft.etcd import limits
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.errors import ErrorKind, EtcdError, etcd_error_of
from kvraft.etcd.snapshots import check_readable
from kvraft.etcd.v3 import kv_pb2 as mvcc
from kvraft.etcd.v3 import rpc_pb2
from kvraft.etcd.values import fill_key_value, header, key_range
from kvraft.etcd.watch_streams import WatchStream
from kvraft.v1 import common_pb2, kv_pb2

_NO_ID = -1
"""The watch ID in a progress notification for the whole stream, and in the rejection of a new watch."""
_FRAGMENT_BYTES = 1 << 20
_EXCLUDED = {
    rpc_pb2.WatchCreateRequest.NOPUT: kv_pb2.EVENT_KIND_PUT,
    rpc_pb2.WatchCreateRequest.NODELETE: kv_pb2.EVENT_KIND_DELETE,
}
_TYPES = {kv_pb2.EVENT_KIND_PUT: mvcc.Event.PUT, kv_pb2.EVENT_KIND_DELETE: mvcc.Event.DELETE}

Send = Callable[[rpc_pb2.WatchResponse], Awaitable[None]]


async def watch(call: EtcdCall, requests: AsyncIterator[rpc_pb2.WatchRequest], send: Send) -> None:
    """Serves Watch until the client disconnects. Raises EtcdError in an exception group."""
    tasks = asyncio.TaskGroup()
    client = _Client(call, send, tasks)
    try:
        async with tasks:
            async for request in requests:
                match request.WhichOneof("request_union"):
                    case "create_request":
                        await client.create(request.create_request)
                    case "cancel_request":
                        await client.cancel(request.cancel_request.watch_id)
                    case "progress_request":
                        client.request_progress()
    finally:
        call.shared.watches -= len(client.watches)


class _Client:
    """The watches of a client's stream."""

    def __init__(self, call: EtcdCall, send: Send, tasks: asyncio.TaskGroup) -> None:
        self.send = send
        self.sending = asyncio.Lock()
        """Keeps the fragments of a revision together, and a watch's last response last."""
        self.header = common_pb2.ResponseHeader()
        """That of the latest response from a node."""
        self.watches: dict[int, _Watch] = {}
        self._call = call
        self._tasks = tasks
        self._next_id = 0
        self._streams: list[WatchStream] = []
        self._awaited: set[_Watch] = set()
        """The watches that have not yet reported for the pending progress request."""
        self._has_all_reported = asyncio.Event()
        self._wants_progress = False
        self._reporting: asyncio.Task[None] | None = None

    async def create(self, request: rpc_pb2.WatchCreateRequest) -> None:
        """Starts a watch, and waits for its first response: clients match those to requests by order."""
        keys = key_range(request.key or b"\0", request.range_end)
        if request.watch_id and request.watch_id in self.watches:
            await self._refuse("mvcc: duplicate watch ID provided on the WatchStream")
        elif keys is None:
            await self._refuse("mvcc: watcher range is empty")
        elif request.start_revision < 0:
            await self._refuse(ErrorKind.COMPACTED.text)
        elif self._call.shared.watches >= limits.WATCHES_MAX:
            await self._refuse(f"kvraft: a proxy has at most {limits.WATCHES_MAX:,} watches; use another")
        else:
            watch = _Watch(self, request.watch_id or self._free_id(), keys, request)
            self.watches[watch.watch_id] = watch
            self._call.shared.watches += 1
            try:
                watch.compact_revision = await self._check_start(keys, request.start_revision)
            except KvraftError as error:
                await watch.fail(error)
            else:
                await watch.begin(self._stream_with_room())

    async def _check_start(self, keys: KeyRange, revision: int) -> int:
        """Like `check_readable`, but waits for a leader unless the client requires one."""
        while revision:
            try:
                return await check_readable(self._call, keys, revision)
            except (Unavailable, DeadlineExceeded):
                if self._call.requires_leader:
                    raise EtcdError.of(ErrorKind.NO_LEADER) from None
        return 0

    def _stream_with_room(self) -> WatchStream:
        self._streams = [stream for stream in self._streams if stream.watches]
        if not any(stream.has_room for stream in self._streams):
            self._streams.append(WatchStream(self._call, self._tasks))
        return next(stream for stream in self._streams if stream.has_room)

    def _free_id(self) -> int:
        """Returns an ID that is not in use, and that the proxy has not assigned on this stream before."""
        while self._next_id in self.watches:
            self._next_id += 1
        self._next_id += 1
        return self._next_id - 1

    async def _refuse(self, reason: str) -> None:
        async with self.sending:
            await self.send(_refusal(reason))

    async def cancel(self, watch_id: int) -> None:
        """Cancels a watch. As in etcd, an unknown ID gets no response."""
        if (watch := self.watches.get(watch_id)) is not None:
            last = header(self.header)
            last.revision = max(1, min(last.revision, watch.position - 1))
            await watch.send(rpc_pb2.WatchResponse(header=last, canceled=True))

    def request_progress(self) -> None:
        """Requests one progress notification for all watches: the revision up to which all was sent."""
        self._wants_progress = True
        if self._reporting is None or self._reporting.done():
            self._reporting = self._tasks.create_task(self._report_progress())

    async def _report_progress(self) -> None:
        """Answers the progress requests. Those that arrive meanwhile share the next notification."""
        while self._wants_progress and self.watches:
            self._wants_progress = False
            self._awaited = {watch for watch in self.watches.values() if watch.stream is not None}
            self._has_all_reported.clear()
            for stream in self._streams:
                stream.request_progress()
            if self._awaited:
                await self._has_all_reported.wait()
            async with self.sending:
                # The minimum, because the client may resume any watch from it.
                if sent := [watch.position - 1 for watch in self.watches.values() if watch.position]:
                    progress = header(self.header)
                    progress.revision = min(self.header.revision, *sent)
                    await self.send(rpc_pb2.WatchResponse(header=progress, watch_id=_NO_ID))

    def awaits(self, watch: _Watch) -> bool:
        """Returns whether a progress notification waits for a watch."""
        return watch in self._awaited

    def note_reported(self, watch: _Watch) -> None:
        """Stops waiting for the progress of a watch."""
        self._awaited.discard(watch)
        if not self._awaited:
            self._has_all_reported.set()

    def forget(self, watch: _Watch) -> None:
        """Removes a watch that has ended."""
        del self.watches[watch.watch_id]
        self._call.shared.watches -= 1
        self.note_reported(watch)


class _Watch:
    """One watch. Its `created` response precedes all its other responses. Implements `Subscriber`."""

    def __init__(
        self, client: _Client, watch_id: int, keys: KeyRange, request: rpc_pb2.WatchCreateRequest
    ) -> None:
        self.watch_id = watch_id
        self.keys = keys
        self.position = request.start_revision
        self.compact_revision = 0
        self.stream: WatchStream | None = None
        self._client = client
        self._previous, self._may_fragment = request.prev_kv, request.fragment
        self._notifies = request.progress_notify
        self._exclude = tuple(kind for name, kind in _EXCLUDED.items() if name in request.filters)
        self._id_on_stream = 0
        self._created: asyncio.Event | None = asyncio.Event()
        """None once the create request has its response."""
        self._begun_revision = 0
        """The node's revision when the watch began there."""
        self._parts: list[rpc_pb2.WatchResponse] = []
        """The responses for a revision whose last events have not yet arrived."""
        self._parts_bytes = self._last_part_at = 0

    async def begin(self, stream: WatchStream) -> None:
        """Joins a stream, and waits until the create request has its response."""
        assert self._created is not None
        self.stream, self._id_on_stream = stream, stream.add(self)
        await self._created.wait()

    def create_request(self) -> kv_pb2.WatchCreate:
        return kv_pb2.WatchCreate(
            range=self.keys.to_message(),
            start_revision=self.position,
            previous=self._previous,
            exclude=self._exclude,
        )

    async def on_response(self, response: kv_pb2.WatchResponse) -> None:
        self._client.header.CopyFrom(response.header)
        revision = response.header.revision
        if response.created:
            self.position = self.position or revision + 1
            self._begun_revision, self._parts, self._parts_bytes = revision, [], 0
            if self._created is not None:
                await self.send(rpc_pb2.WatchResponse(header=header(response.header), created=True))
        elif response.events or self._parts:
            await self._on_events(response)
        else:
            self.position = max(self.position, revision + 1)  # the node may be behind the start
            if self._notifies:
                await self.send(rpc_pb2.WatchResponse(header=header(response.header)))
            if revision >= self._begun_revision:
                self._client.note_reported(self)
            elif self.stream is not None and self._client.awaits(self):  # it has to catch up first
                self.stream.request_progress()

    async def _on_events(self, response: kv_pb2.WatchResponse) -> None:
        """Sends only whole revisions, because a watch cannot resume within one."""
        parts = self._parts
        for event in response.events:
            if not parts or (
                self._may_fragment and self._parts_bytes - self._last_part_at >= _FRAGMENT_BYTES
            ):
                parts.append(rpc_pb2.WatchResponse(fragment=True))
                self._last_part_at = self._parts_bytes
            added = parts[-1].events.add(type=_TYPES[event.kind])
            fill_key_value(added.kv, event.kv)
            # The value before a compacted revision is not readable.
            if event.HasField("previous") and event.kv.mod_revision > self.compact_revision:
                fill_key_value(added.prev_kv, event.previous)
            self._parts_bytes += added.ByteSize()
        if self._parts_bytes > limits.RESPONSE_BYTES_MAX:
            reason = f"kvraft: the events of a revision exceed {limits.RESPONSE_BYTES_MAX >> 20} MiB"
            await self.send(rpc_pb2.WatchResponse(canceled=True, cancel_reason=reason))
        elif not response.fragment:
            self._parts, self._parts_bytes = [], 0
            for part in parts:
                part.header.CopyFrom(header(response.header))
            parts[-1].fragment = False
            await self.send(*parts)
            self.position = response.header.revision + 1

    async def fail(self, error: KvraftError) -> None:
        reason = etcd_error_of(error).text
        oldest_revision = error.oldest_revision if isinstance(error, Compacted) else 0
        last = rpc_pb2.WatchResponse(canceled=True, cancel_reason=reason, compact_revision=oldest_revision)
        if self._created is None:
            await self.send(last)
        elif oldest_revision:
            await self.send(rpc_pb2.WatchResponse(created=True), last)
        else:
            await self.send(_refusal(reason))

    async def send(self, *responses: rpc_pb2.WatchResponse) -> None:
        """Sends responses, unless the watch has ended. A cancellation ends it."""
        async with self._client.sending:
            if self._client.watches.get(self.watch_id) is not self:
                return
            for response in responses:
                response.watch_id = response.watch_id or self.watch_id
                await self._client.send(response)
        if self._created is not None:
            self._created.set()
            self._created = None
        if responses[-1].canceled:
            self._client.forget(self)
            if self.stream is not None:
                self.stream.remove(self._id_on_stream)


def _refusal(reason: str) -> rpc_pb2.WatchResponse:
    """Returns the rejection of a create request."""
    return rpc_pb2.WatchResponse(watch_id=_NO_ID, created=True, canceled=True, cancel_reason=reason)
