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
from kvraft.etcd.errors import EtcdError, Refusal, etcd_error_of
from kvraft.etcd.v3 import kv_pb2 as mvcc
from kvraft.etcd.v3 import rpc_pb2
from kvraft.etcd.values import header, key_range, key_value
from kvraft.proxy.changes import Changes
from kvraft.v1 import kv_pb2

_ALL = -1
"""The id of what is about every watch of a stream, or about one that never began."""
_FRAGMENT_BYTES = 1 << 20
_EXCLUDED = {
    rpc_pb2.WatchCreateRequest.NOPUT: EventKind.PUT,
    rpc_pb2.WatchCreateRequest.NODELETE: EventKind.DELETE,
}
_TYPES = {EventKind.PUT: mvcc.Event.PUT, EventKind.DELETE: mvcc.Event.DELETE}

Send = Callable[[rpc_pb2.WatchResponse], Awaitable[None]]


async def watch(call: EtcdCall, requests: AsyncIterator[rpc_pb2.WatchRequest], send: Send) -> None:
    """Serves Watch, until the client is gone. Raises EtcdError, in a group."""
    async with asyncio.TaskGroup() as tasks:
        stream = _Stream(call, send, tasks)
        async for request in requests:
            match request.WhichOneof("request_union"):
                case "create_request":
                    await stream.create(request.create_request)
                case "cancel_request":
                    await stream.cancel(request.cancel_request.watch_id)
                case "progress_request":
                    stream.ask_progress()


class _Stream:
    """The watches of a client's stream."""

    def __init__(self, call: EtcdCall, send: Send, tasks: asyncio.TaskGroup) -> None:
        self.call = call
        self.send = send
        self._tasks = tasks
        self._next_id = 0
        self._watches: dict[int, _Watch] = {}
        self._asked: set[int] = set()
        """Watches that have yet to say how far they have come, since the client wants to know of all."""
        self._reached = 0

    async def create(self, request: rpc_pb2.WatchCreateRequest) -> None:
        """Begins a watch, and waits until it has: clients take the answers in the order of their requests."""
        keys = key_range(request.key or b"\0", request.range_end)
        if request.watch_id and request.watch_id in self._watches:
            await self.refuse("mvcc: duplicate watch ID provided on the WatchStream")
        elif keys is None:
            await self.refuse("mvcc: watcher range is empty")
        elif request.start_revision < 0:
            await self.refuse(Refusal.COMPACTED.text)
        else:
            watch = _Watch(self, request.watch_id or self._free_id(), keys, request)
            self._watches[watch.watch_id] = watch
            watch.task = self._tasks.create_task(watch.run())
            await watch.has_begun.wait()

    def _free_id(self) -> int:
        """Returns an id that no watch of the stream has had, but where the client chose it."""
        while self._next_id in self._watches:
            self._next_id += 1
        self._next_id += 1
        return self._next_id - 1

    async def refuse(self, reason: str) -> None:
        """Answers a watch that never began."""
        response = rpc_pb2.WatchResponse(watch_id=_ALL, created=True, canceled=True, cancel_reason=reason)
        await self.send(response)

    async def cancel(self, watch_id: int) -> None:
        """Ends a watch. One that has ended already is not answered."""
        watch = self._watches.get(watch_id)
        if watch is not None and watch.task is not None:
            watch.task.cancel()
            await asyncio.wait((watch.task,))
            await self.send(rpc_pb2.WatchResponse(header=watch.header, watch_id=watch_id, canceled=True))

    def ask_progress(self) -> None:
        """Requests one progress notification for all watches: the revision up to which all was sent."""
        self._asked = set(self._watches)
        self._reached = 0
        for watch in self._watches.values():
            watch.changes.ask()

    async def reached(self, watch: _Watch, revision: int) -> None:
        """A watch has been sent everything up to a revision."""
        if watch.watch_id not in self._asked:
            return
        if revision < watch.changes.begun_revision:  # it has to catch up first
            watch.changes.ask()
            return
        self._asked.discard(watch.watch_id)
        self._reached = min(self._reached or revision, revision)
        if not self._asked:
            told = rpc_pb2.ResponseHeader()
            told.CopyFrom(watch.header)
            told.revision = self._reached
            await self.send(rpc_pb2.WatchResponse(header=told, watch_id=_ALL))

    def forget(self, watch: _Watch) -> None:
        """A watch has ended."""
        del self._watches[watch.watch_id]
        self._asked.discard(watch.watch_id)


class _Watch:
    """One watch."""

    def __init__(
        self, stream: _Stream, watch_id: int, keys: kv_pb2.KeyRange, request: rpc_pb2.WatchCreateRequest
    ) -> None:
        self.watch_id = watch_id
        self.task: asyncio.Task[None] | None = None
        self.has_begun = asyncio.Event()
        """Or never will."""
        self.changes = Changes(
            stream.call.caller,
            keys,
            start_revision=request.start_revision,
            previous=request.prev_kv,
            exclude=[_EXCLUDED[each] for each in request.filters if each in _EXCLUDED],
        )
        self._stream = stream
        self._request = request

    @property
    def header(self) -> rpc_pb2.ResponseHeader:
        return header(self.changes.header)

    async def run(self) -> None:
        """Sends events to the client. Raises EtcdError if the client requires a leader and there is none."""
        try:
            while True:
                try:
                    async with aclosing(self.changes.follow()) as told:
                        async for revision, events in told:
                            await self._tell(revision, events)
                except (Unavailable, DeadlineExceeded):
                    if self._stream.call.requires_leader:
                        raise EtcdError.of(Refusal.NO_LEADER) from None
        except KvraftError as error:
            await self._end(error)
        finally:
            self._stream.forget(self)
            self.has_begun.set()

    async def _tell(self, revision: int, events: Sequence[Event]) -> None:
        if not self.has_begun.is_set():
            response = rpc_pb2.WatchResponse(header=self.header, created=True)
            response.header.revision = self.changes.begun_revision or 1
            await self._send(response)
            self.has_begun.set()
        elif not events:
            if self._request.progress_notify:
                await self._send(rpc_pb2.WatchResponse(header=self.header))
            await self._stream.reached(self, revision)
        for part, is_fragment in _parts(events, is_whole=not self._request.fragment):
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


def _parts(events: Sequence[Event], *, is_whole: bool) -> Iterator[tuple[list[mvcc.Event], bool]]:
    """Yields events in responses, and whether more of them follow; all in one for a client that wants no
    fragments."""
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
