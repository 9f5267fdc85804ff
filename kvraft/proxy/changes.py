"""Key changes with progress revisions, for EventSource and etcd clients. A caller can resume from such a
revision even if its keys have not changed since before the history's start."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing
from weakref import WeakValueDictionary

import grpc.aio
from google.protobuf.message import Message

from kvraft.client.kv.keys import KeyRange
from kvraft.client.kv.watch import Event, KeyFeed, Watch
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.following import responses
from kvraft.proxy.backend import Caller
from kvraft.proxy.routing import WAIT_SHARE
from kvraft.v1 import kv_pb2

Update = tuple[int, tuple[Event, ...]]
"""The revision up to which all events were delivered, and the latest of them, if any."""

UNPACED_EVENTS_MAX = 16
_turns = WeakValueDictionary[asyncio.AbstractEventLoop, asyncio.Lock]()


class Changes:
    """The changes of a key range from a revision on (0: from now on), with failover."""

    def __init__(
        self,
        caller: Caller,
        keys: kv_pb2.KeyRange,
        *,
        start_revision: int = 0,
        previous: bool = False,
    ) -> None:
        self._caller = caller
        watch = Watch(
            caller.failover,
            keys=KeyRange(keys.start, keys.end),
            start_revision=start_revision,
            previous=previous,
            exclude=(),
        )
        self._feed = _Feed(watch)

    @property
    def begun_revision(self) -> int:
        """The node's revision when the watch began there."""
        return self._feed.begun_revision

    def request_progress(self) -> None:
        """Requests a progress notification from the node."""
        self._feed.progress_wanted.set()

    async def follow(self) -> AsyncGenerator[Update, None]:
        """Yields an update as soon as the watch has begun, and then one for each response. Raises
        KvraftError; another call resumes the watch."""
        with self._caller.waiting(path="/kvraft.v1.KvService/Watch") as route:
            failover = route.failover
            attempts = failover.attempts()
            # The watch starts at a healthy node, but may need the history of any.
            await route.find_address(failover.timeout_s * WAIT_SHARE)
            continues = False
            async with aclosing(responses(failover, self._feed, attempts)) as received:
                async for response, is_first in received:
                    if is_first:
                        self._feed.begin(response)
                        continue
                    if continues or len(response.events) > UNPACED_EVENTS_MAX:
                        await _take_turn()
                    continues = response.fragment
                    for update in self._feed.take(response):
                        yield update


async def _take_turn() -> None:
    """Lets one watch continue in each iteration of the event loop, because a large revision reaches them all
    at once."""
    async with _turns.setdefault(asyncio.get_running_loop(), asyncio.Lock()):
        await asyncio.sleep(0)


class _Feed(KeyFeed):
    __slots__ = ("begun_revision", "progress_wanted")

    def __init__(self, watch: Watch) -> None:
        super().__init__(watch)
        self.progress_wanted = asyncio.Event()
        self.begun_revision = 0

    def begin(self, response: kv_pb2.WatchResponse) -> None:
        super().begin(response)
        self.begun_revision = response.header.revision

    def take(self, response: kv_pb2.WatchResponse) -> Iterator[Update]:
        """Yields the events of a response as one update."""
        revisions = list(super().take(response))
        if revisions:
            yield revisions[-1][0], tuple(event for _, events in revisions for event in events)
        elif not response.fragment:
            yield response.header.revision, ()

    def open(self, endpoint: Endpoint) -> grpc.aio.StreamStreamCall[Message, kv_pb2.WatchResponse]:
        call = super().open(endpoint)
        # gRPC keeps waiting for the requests of a call that broke.
        call.add_done_callback(lambda _: self.progress_wanted.set())
        return call

    async def _requests(self) -> AsyncIterator[kv_pb2.WatchRequest]:
        """Requests the watch and then its progress, whose response confirms that the watch has started."""
        async for request in super()._requests():
            yield request
        while True:
            yield kv_pb2.WatchRequest(progress=kv_pb2.WatchProgress())
            await self.progress_wanted.wait()
            self.progress_wanted.clear()
