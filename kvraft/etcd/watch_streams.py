"""One stream to a node for many watches of a client. They fail over together, and each resumes where it was.
A slow client applies backpressure to its own streams only.

A node's periodic progress shows that it is alive, and only one watch of a stream asks for it: the *pilot*.
The others need progress too, or a failover would find their positions compacted. The stream requests it
for all at an interval that grows with the proxy's watches, so idle watches have a bounded cost.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator
from contextlib import aclosing
from itertools import count
from typing import Protocol

import grpc.aio
from google.protobuf.message import Message

from kvraft.api.limits import STREAM_WATCHES_MAX
from kvraft.client.errors import Compacted, DeadlineExceeded, KvraftError, PermissionDenied, Unavailable
from kvraft.client.kv.keys import KeyRange
from kvraft.client.kv.watch import WATCH, error_of_cancellation
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.following import Source, responses
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.errors import ErrorKind, EtcdError
from kvraft.etcd.snapshots import check_readable
from kvraft.proxy.routing import WAIT_SHARE
from kvraft.v1 import kv_pb2

PROGRESS_INTERVAL_S_MIN = 10.0
_PROGRESS_PER_SECOND = 100
"""The periodic progress responses for all watches of a proxy."""


class Subscriber(Protocol):
    """A watch on a stream."""

    keys: KeyRange
    position: int
    """The first revision that is still wanted; 0: the next one."""

    def create_request(self) -> kv_pb2.WatchCreate:
        """Returns the request that starts or resumes the watch, without an ID."""

    async def on_response(self, response: kv_pb2.WatchResponse) -> None:
        """Takes a response other than a cancellation."""

    async def fail(self, error: KvraftError) -> None:
        """Ends the watch, which removes it from the stream."""


class WatchStream(Source[kv_pb2.WatchResponse]):
    """A stream that ends with its last watch."""

    name = "Watch"

    def __init__(self, call: EtcdCall, tasks: asyncio.TaskGroup) -> None:
        super().__init__(kv_pb2.WatchResponse)
        self._call = call
        self.watches: dict[int, Subscriber] = {}
        self._ids = count(1)
        self._requests = asyncio.Queue[kv_pb2.WatchRequest | None]()
        self._unconfirmed: set[int] = set()
        """The watches that the current node has not yet created."""
        self._new_id = 0
        """The watch that no node has created yet, if any. A client's watches are added one at a time."""
        self._unreported: set[int] = set()
        """The watches that have not yet answered the last progress request."""
        self._wants_progress = False
        self._progress_s = time.monotonic()
        """The time of the last periodic progress request."""
        self._pilot_id = 0
        self._oldest = deque[int](maxlen=len(call.caller.failover.addresses))
        """The start of the history on the last nodes that were left because it was too short."""
        self._refusal: KvraftError | None = None
        """The error of the watch that the current response cancels."""
        self._task = tasks.create_task(self._run())

    @property
    def has_room(self) -> bool:
        return len(self.watches) < STREAM_WATCHES_MAX - 1  # the pilot may need a place of its own

    def add(self, watch: Subscriber) -> int:
        """Starts a watch, and returns its ID on this stream."""
        watch_id = self._new_id = next(self._ids)
        self.watches[watch_id] = watch
        self._create(watch_id)
        return watch_id

    def remove(self, watch_id: int) -> None:
        """Ends a watch."""
        del self.watches[watch_id]
        self._unconfirmed.discard(watch_id)
        self._requests.put_nowait(kv_pb2.WatchRequest(cancel=kv_pb2.WatchCancel(watch_id=watch_id)))
        self._note_reported(watch_id)
        if not self.watches:
            self._task.cancel()
        elif watch_id == self._pilot_id:
            self._pilot_id = next(self._ids)
            keys = next(iter(self.watches.values())).keys.to_message()
            no_events = (kv_pb2.EVENT_KIND_PUT, kv_pb2.EVENT_KIND_DELETE)
            self._send_create(self._pilot_id, kv_pb2.WatchCreate(range=keys, exclude=no_events))

    def request_progress(self) -> None:
        """Requests a progress response for every watch, after the last such request has been answered."""
        self._wants_progress = bool(self._unreported)
        if not self._unreported:
            self._unreported = set(self.watches)
            self._requests.put_nowait(kv_pb2.WatchRequest(progress=kv_pb2.WatchProgress()))

    def open(self, endpoint: Endpoint) -> grpc.aio.StreamStreamCall[Message, kv_pb2.WatchResponse]:
        queue = self._requests = asyncio.Queue()
        self._pilot_id = 0
        for watch_id in self.watches:
            self._create(watch_id)
        if self._unreported:
            self._unreported.clear()
            self.request_progress()

        async def requests() -> AsyncIterator[kv_pb2.WatchRequest]:
            while (request := await queue.get()) is not None:
                yield request

        call = endpoint.bidirectional(WATCH, requests())
        # gRPC keeps waiting for the requests of a call that broke.
        call.add_done_callback(lambda _: queue.put_nowait(None))
        return call

    def failure(self, response: kv_pb2.WatchResponse, endpoint: Endpoint) -> KvraftError | None:
        """Fails over if another node may serve a canceled watch."""
        if not response.HasField("canceled") or response.watch_id not in self.watches:
            return None
        error = self._refusal = error_of_cancellation(response.canceled, endpoint)
        if isinstance(error, Compacted):
            position = self.watches[response.watch_id].position
            if not self._is_lost(position):
                self._oldest.append(max(error.oldest_revision, position + 1))
            if not self._is_lost(position):
                return Unavailable(str(error), reason=error.reason)
            self._refusal = Compacted(str(error), oldest_revision=min(self._oldest))
        return error if isinstance(error, Unavailable) else None

    def _is_lost(self, revision: int) -> bool:
        """Returns whether as many nodes as there are have lacked a revision."""
        return len(self._oldest) == self._oldest.maxlen and revision < min(self._oldest)

    def _create(self, watch_id: int) -> None:
        self._pilot_id = self._pilot_id or watch_id
        self._unconfirmed.add(watch_id)
        self._send_create(watch_id, self.watches[watch_id].create_request())

    def _send_create(self, watch_id: int, create: kv_pb2.WatchCreate) -> None:
        create.watch_id, create.progress_notify = watch_id, watch_id == self._pilot_id
        self._requests.put_nowait(kv_pb2.WatchRequest(create=create))

    def _request_periodic_progress(self) -> None:
        interval_s = max(PROGRESS_INTERVAL_S_MIN, self._call.shared.watches / _PROGRESS_PER_SECOND)
        has_others = len(self.watches) > (self._pilot_id in self.watches)
        if has_others and time.monotonic() >= self._progress_s + interval_s:
            self._progress_s = time.monotonic()
            self.request_progress()

    def _note_created(self, watch_id: int) -> None:
        self._unconfirmed.discard(watch_id)
        if watch_id == self._new_id:
            self._new_id = 0

    def _note_reported(self, watch_id: int) -> None:
        self._unreported.discard(watch_id)
        if self._wants_progress:
            self.request_progress()

    async def _run(self) -> None:
        """Raises EtcdError if the client requires a leader and there is none."""
        while self.watches:
            try:
                await self._follow()
            except (Unavailable, DeadlineExceeded):
                if self._call.requires_leader:
                    raise EtcdError.of(ErrorKind.NO_LEADER) from None
            except KvraftError as error:
                for watch in await self._refused(error):
                    await watch.fail(error)

    async def _follow(self) -> None:
        with self._call.caller.waiting(path=WATCH.path) as route:
            failover = route.failover
            attempts = failover.attempts()
            await route.find_address(failover.timeout_s * WAIT_SHARE)
            async with aclosing(responses(failover, self, attempts)) as received:
                async for response, _ in received:
                    self._request_periodic_progress()
                    if (watch := self.watches.get(response.watch_id)) is None:
                        continue
                    if response.HasField("canceled"):
                        assert self._refusal is not None
                        await watch.fail(self._refusal)
                        continue
                    if response.created:
                        self._note_created(response.watch_id)
                    elif not response.events:
                        self._note_reported(response.watch_id)
                    await watch.on_response(response)

    async def _refused(self, error: KvraftError) -> list[Subscriber]:
        """Returns the watches that cannot continue after an error. A node ends the whole stream if it refuses
        to create one."""
        suspects = [self.watches[watch_id] for watch_id in self._unconfirmed or self.watches]
        if isinstance(error, PermissionDenied) and len(suspects) > 1:
            return [watch for watch in suspects if await self._is_denied(watch)] or suspects
        return [self.watches[self._new_id]] if self._new_id in self.watches else suspects

    async def _is_denied(self, watch: Subscriber) -> bool:
        try:
            await check_readable(self._call, watch.keys, watch.position)
        except KvraftError as error:
            return isinstance(error, PermissionDenied)
        return False
