"""Watch: any number of watches on one stream of a client.

Each watch fails over independently and resumes where it was, so the stream ends only with this process.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing

from kvraft.client.errors import Compacted, DeadlineExceeded, KvraftError, Unavailable
from kvraft.client.kv.watch import Event, EventKind
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.errors import ErrorKind, EtcdError, etcd_error_of
from kvraft.etcd.past_revisions import check_readable
from kvraft.etcd.v3 import kv_pb2 as mvcc
from kvraft.etcd.v3 import rpc_pb2
from kvraft.etcd.values import header, key_range, key_value
from kvraft.proxy.changes import Changes
from kvraft.v1 import kv_pb2

_NO_ID = -1
"""The watch ID in a progress notification for the whole stream, and in the rejection of a new watch."""
_FRAGMENT_BYTES = 1 << 20
_EXCLUDED = {
    rpc_pb2.WatchCreateRequest.NOPUT: EventKind.PUT,
    rpc_pb2.WatchCreateRequest.NODELETE: EventKind.DELETE,
}
_TYPES = {EventKind.PUT: mvcc.Event.PUT, EventKind.DELETE: mvcc.Event.DELETE}

Send = Callable[[rpc_pb2.WatchResponse], Awaitable[None]]


async def watch(call: EtcdCall, requests: AsyncIterator[rpc_pb2.WatchRequest], send: Send) -> None:
    """Serves Watch until the client disconnects. Raises EtcdError in an exception group."""
    async with asyncio.TaskGroup() as tasks:
        stream = _Stream(call, send, tasks)
        async for request in requests:
            match request.WhichOneof("request_union"):
                case "create_request":
                    await stream.create(request.create_request)
                case "cancel_request":
                    await stream.cancel(request.cancel_request.watch_id)
                case "progress_request":
                    stream.request_progress()


class _Stream:
    """The watches of a client's stream."""

    def __init__(self, call: EtcdCall, send: Send, tasks: asyncio.TaskGroup) -> None:
        self.call = call
        self.send = send
        self._tasks = tasks
        self._next_id = 0
        self._watches: dict[int, _Watch] = {}
        self._awaited: set[int] = set()
        """The watches that have not yet reported for the pending progress request. A subset of `_watches`."""
        self._progress_revision = 0

    async def create(self, request: rpc_pb2.WatchCreateRequest) -> None:
        """Starts a watch, and waits for its first response: clients match those to requests by order."""
        keys = key_range(request.key or b"\0", request.range_end)
        if request.watch_id and request.watch_id in self._watches:
            await self.refuse("mvcc: duplicate watch ID provided on the WatchStream")
        elif keys is None:
            await self.refuse("mvcc: watcher range is empty")
        elif request.start_revision < 0:
            await self.refuse(ErrorKind.COMPACTED.text)
        else:
            watch = _Watch(self, request.watch_id or self._free_id(), keys, request)
            self._watches[watch.watch_id] = watch
            watch.task = self._tasks.create_task(watch.run())
            await watch.has_begun.wait()

    def _free_id(self) -> int:
        """Returns an ID that is not in use, and that the proxy has not assigned on this stream before."""
        while self._next_id in self._watches:
            self._next_id += 1
        self._next_id += 1
        return self._next_id - 1

    async def refuse(self, reason: str) -> None:
        """Rejects a create request."""
        response = rpc_pb2.WatchResponse(watch_id=_NO_ID, created=True, canceled=True, cancel_reason=reason)
        await self.send(response)

    async def cancel(self, watch_id: int) -> None:
        """Cancels a watch. As in etcd, an unknown ID gets no response."""
        watch = self._watches.get(watch_id)
        if watch is not None and watch.task is not None:
            watch.task.cancel()
            await asyncio.wait((watch.task,))
            await self.send(rpc_pb2.WatchResponse(header=watch.header, watch_id=watch_id, canceled=True))

    def request_progress(self) -> None:
        """Requests one progress notification for all watches: the revision up to which all was sent."""
        self._awaited = set(self._watches)
        self._progress_revision = 0
        for watch in self._watches.values():
            watch.changes.request_progress()

    async def on_progress(self, watch: _Watch, revision: int) -> None:
        """Records that a watch has sent all events up to a revision. The notification carries the minimum
        over all watches, because the client may resume any of them from it."""
        if watch.watch_id not in self._awaited:
            return
        if revision < watch.changes.begun_revision:  # it has to catch up first
            watch.changes.request_progress()
            return
        self._awaited.discard(watch.watch_id)
        self._progress_revision = min(self._progress_revision or revision, revision)
        if not self._awaited:
            progress = rpc_pb2.ResponseHeader()
            progress.CopyFrom(watch.header)
            progress.revision = self._progress_revision
            await self.send(rpc_pb2.WatchResponse(header=progress, watch_id=_NO_ID))

    def forget(self, watch: _Watch) -> None:
        """Removes a watch that has ended."""
        del self._watches[watch.watch_id]
        if watch.watch_id in self._awaited:  # if it was the last, no other would send the notification
            self.request_progress()


class _Watch:
    """One watch. Its `created` response precedes all its other responses."""

    def __init__(
        self, stream: _Stream, watch_id: int, keys: kv_pb2.KeyRange, request: rpc_pb2.WatchCreateRequest
    ) -> None:
        self.watch_id = watch_id
        self.task: asyncio.Task[None] | None = None
        self.has_begun = asyncio.Event()
        """Set once the create request has its response, or the watch has ended."""
        self.changes = Changes(
            stream.call.caller,
            keys,
            start_revision=request.start_revision,
            previous=request.prev_kv,
            exclude=[_EXCLUDED[kind] for kind in request.filters if kind in _EXCLUDED],
        )
        self._stream = stream
        self._request = request
        self._keys = keys
        self._compact_revision = 0

    @property
    def header(self) -> rpc_pb2.ResponseHeader:
        return header(self.changes.header)

    async def run(self) -> None:
        """Sends events to the client. Raises EtcdError if the client requires a leader and there is none."""
        try:
            while True:
                try:
                    if (start := self._request.start_revision) and not self.has_begun.is_set():
                        self._compact_revision = await check_readable(self._stream.call, self._keys, start)
                    async with aclosing(self.changes.follow()) as updates:
                        async for revision, events in updates:
                            await self._on_update(revision, events)
                except (Unavailable, DeadlineExceeded):
                    if self._stream.call.requires_leader:
                        raise EtcdError.of(ErrorKind.NO_LEADER) from None
        except KvraftError as error:
            await self._end(error)
        finally:
            self._stream.forget(self)
            self.has_begun.set()

    async def _on_update(self, revision: int, events: Sequence[Event]) -> None:
        if not self.has_begun.is_set():
            response = rpc_pb2.WatchResponse(header=self.header, created=True)
            response.header.revision = self.changes.begun_revision or 1
            await self._send(response)
            self.has_begun.set()
        elif not events:
            if self._request.progress_notify:
                await self._send(rpc_pb2.WatchResponse(header=self.header))
            await self._stream.on_progress(self, revision)
        for part, is_fragment in _fragments(events, is_whole=not self._request.fragment):
            for event in part:
                if event.kv.mod_revision <= self._compact_revision:
                    event.ClearField("prev_kv")  # it is from a compacted revision
            await self._send(rpc_pb2.WatchResponse(header=self.header, events=part, fragment=is_fragment))

    async def _end(self, error: KvraftError) -> None:
        """Sends the client the reason for the cancellation."""
        reason = etcd_error_of(error).text
        oldest_revision = error.oldest_revision if isinstance(error, Compacted) else 0
        if not self.has_begun.is_set():
            if not oldest_revision:
                await self._stream.refuse(reason)
                return
            await self._send(rpc_pb2.WatchResponse(created=True))
        await self._send(
            rpc_pb2.WatchResponse(canceled=True, cancel_reason=reason, compact_revision=oldest_revision)
        )

    async def _send(self, response: rpc_pb2.WatchResponse) -> None:
        response.watch_id = self.watch_id
        await self._stream.send(response)


def _fragments(events: Sequence[Event], *, is_whole: bool) -> Iterator[tuple[list[mvcc.Event], bool]]:
    """Yields the events of each response, and whether more fragments follow. `is_whole` disables
    splitting."""
    part: list[mvcc.Event] = []
    size_bytes = 0
    for event in events:
        if size_bytes >= _FRAGMENT_BYTES and not is_whole:
            yield part, True
            part, size_bytes = [], 0
        part.append(_event(event))
        size_bytes += part[-1].ByteSize()
    if part:
        yield part, False


def _event(event: Event) -> mvcc.Event:
    return mvcc.Event(
        type=_TYPES[event.kind],
        kv=key_value(event.kv),
        prev_kv=None if event.previous is None else key_value(event.previous),
    )
