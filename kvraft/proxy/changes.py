"""Changes of keys, and how far one has been told of them: from there a caller goes on, also where nothing has
changed for so long that the history begins later. What EventSource and the clients of etcd follow."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Sequence
from contextlib import aclosing

import grpc.aio
from google.protobuf.message import Message

from kvraft.client.kv.keys import KeyRange
from kvraft.client.kv.watch import Event, EventKind, KeyFeed, Watch
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.following import follow
from kvraft.proxy.backend import Caller
from kvraft.v1 import common_pb2, kv_pb2

Told = tuple[int, tuple[Event, ...]]
"""Everything up to a revision was told, and with this the latest part of it, which may be nothing."""


class Changes:
    """The changes of a range of keys from a revision on (0: from now on), over streams that outlive the nodes
    they come from."""

    def __init__(
        self,
        caller: Caller,
        keys: kv_pb2.KeyRange,
        *,
        start_revision: int = 0,
        previous: bool = False,
        exclude: Sequence[EventKind] = (),
    ) -> None:
        self._caller = caller
        watch = Watch(
            caller.failover,
            keys=KeyRange(keys.start, keys.end),
            start_revision=start_revision,
            previous=previous,
            exclude=tuple(exclude),
        )
        self._feed = _Feed(watch)

    @property
    def header(self) -> common_pb2.ResponseHeader:
        """Of the node, when it told something last."""
        return self._feed.header

    @property
    def begun_revision(self) -> int:
        """At which the node was when the watch began there."""
        return self._feed.begun_revision

    def ask(self) -> None:
        """Asks the node how far it has told: something comes soon."""
        self._feed.asked.set()

    async def follow(self) -> AsyncGenerator[Told, None]:
        """Yields something as soon as the watch has begun, and then what comes. Raises KvraftError; followed
        again, it goes on."""
        with self._caller.waiting(path="/kvraft.v1.KvService/Watch") as way:
            async with aclosing(follow(way.failover, self._feed)) as told:
                async for each in told:
                    yield each


class _Feed(KeyFeed):
    __slots__ = ("asked", "begun_revision", "header")

    def __init__(self, watch: Watch) -> None:
        super().__init__(watch)
        self.asked = asyncio.Event()
        self.header = common_pb2.ResponseHeader()
        self.begun_revision = 0

    def begin(self, response: kv_pb2.WatchResponse) -> None:
        super().begin(response)
        self.header, self.begun_revision = response.header, response.header.revision

    def take(self, response: kv_pb2.WatchResponse) -> Iterator[Told]:
        """Yields all that a response brings as one."""
        self.header = response.header
        revisions = list(super().take(response))
        if revisions:
            yield revisions[-1][0], tuple(event for _, events in revisions for event in events)
        elif not response.fragment:
            yield response.header.revision, ()

    def open(self, endpoint: Endpoint) -> grpc.aio.StreamStreamCall[Message, kv_pb2.WatchResponse]:
        call = super().open(endpoint)
        # gRPC goes on to wait for requests of a call that broke.
        call.add_done_callback(lambda _: self.asked.set())
        return call

    async def _requests(self) -> AsyncIterator[kv_pb2.WatchRequest]:
        """Asks for the watch, and at once how far it is: the answer tells that it has begun."""
        async for request in super()._requests():
            yield request
        while True:
            yield kv_pb2.WatchRequest(progress=kv_pb2.WatchProgress())
            await self.asked.wait()
            self.asked.clear()
