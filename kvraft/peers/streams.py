"""The two ends of a long-lived stream between nodes. Both have a bounded queue; what a peer does not
take in time is not kept for ever."""

from __future__ import annotations

import asyncio
import random
from collections import deque
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterator
from contextlib import contextmanager
from typing import Any, Generic, TypeVar

import grpc
import grpc.aio
import structlog

from kvraft.peers.convert import PeerProtocolError
from kvraft.raft.types import NodeId
from kvraft.transport.interfaces import DirectStream

logger = structlog.get_logger(__name__)

FRAMES_MAX = 4_096
"""Frames waiting in one queue. The bytes are bounded by the algorithm's windows."""
BACKOFF_S = 0.1
BACKOFF_S_MAX = 1.0
STEADY_S = 1.0
"""A stream that was open for so long was no failed attempt."""
SUMMARY_INTERVAL_S = 60.0
"""How often a stream that stays closed is logged."""
ACCEPTED = ("kvraft-stream", "accepted")
"""Among the headers of a stream that the peer has accepted: gRPC hands out headers, empty ones, for a call
that has failed too."""
REMOVED = ("kvraft-refused", "removed")
"""Among the trailers of a refusal: the node that called was removed from the cluster."""

Request = TypeVar("Request")
Response = TypeVar("Response")


async def read_each(frames: AsyncIterable[Response], on_frame: Callable[[Response], None]) -> None:
    """Passes on every frame; straight from the socket if the transport can."""
    if isinstance(frames, DirectStream):
        await frames.read_each(on_frame)
    else:
        async for frame in frames:
            on_frame(frame)


class FrameQueue(Generic[Request]):
    """Frames on their way out, for one reader."""

    __slots__ = ("_at_once", "_closed", "_direct", "_frames", "_ready")

    def __init__(self, *, at_once: bool = False) -> None:
        """`at_once`: see `DirectStream.try_write`."""
        self._at_once = at_once
        self._frames: deque[Request] = deque()
        self._ready = asyncio.Event()
        self._closed = False
        self._direct: DirectStream | None = None

    def bypass(self, call: object) -> None:
        """Writes frames straight to `call` from now on, if it can take them and none are queued. The reader
        must pass each frame to the same call without waiting first, or they would be reordered."""
        if isinstance(call, DirectStream):
            self._direct = call

    def put(self, frame: Request) -> bool:
        """Queues a frame. Returns False if the queue is full or closed, and the frame was not taken."""
        if self._closed or len(self._frames) >= FRAMES_MAX:
            return False
        if self._frames or self._direct is None or not self._direct.try_write(frame, self._at_once):
            self._frames.append(frame)
            self._ready.set()
        return True

    @property
    def is_closed(self) -> bool:
        return self._closed

    def close(self) -> None:
        """Ends the reader's iteration after what was put."""
        self._closed = True
        self._ready.set()

    async def write_to(self, context: grpc.aio.ServicerContext[Any, Request]) -> None:
        """Writes the frames as the responses of a call, until the queue is closed."""
        self.bypass(context)
        async for frame in self:
            await context.write(frame)

    async def __aiter__(self) -> AsyncIterator[Request]:
        while True:
            while self._frames:
                yield self._frames.popleft()
            if self._closed:
                return
            self._ready.clear()
            await self._ready.wait()


class _Requests(Generic[Request]):
    """The frames of one call. A call that cannot connect never reads them, and a compiled generator would
    then warn that it was never awaited."""

    __slots__ = ("_first_frame", "_queue")

    def __init__(self, first_frame: Callable[[], Request], queue: FrameQueue[Request]) -> None:
        self._first_frame = first_frame
        self._queue = queue

    async def __aiter__(self) -> AsyncIterator[Request]:
        yield self._first_frame()
        async for frame in self._queue:
            yield frame


class _StreamLog:
    """Logs when a stream opens and closes, and once a minute while it stays closed."""

    __slots__ = ("_attempts", "_name", "_told_at_s")

    def __init__(self, name: str) -> None:
        self._name = name
        self._attempts = 0
        """That failed since it was open."""
        self._told_at_s = 0.0

    def opened(self) -> None:
        self._attempts = 0
        logger.info("stream opened", stream=self._name)

    def closed(self, now_s: float, code: str, detail: str | None) -> None:
        """Notes that the stream was closed, or could not be opened."""
        self._attempts += 1
        if self._attempts > 1 and now_s - self._told_at_s < SUMMARY_INTERVAL_S:
            return
        self._told_at_s = now_s
        event = "stream closed" if self._attempts == 1 else "stream is still closed"
        logger.info(event, stream=self._name, code=code, detail=detail, attempts=self._attempts)


class OutboundStream(Generic[Request, Response]):
    """A stream this node opens, and opens again when it breaks."""

    def __init__(
        self,
        *,
        name: str,
        open_call: Callable[[AsyncIterable[Request]], Any],
        first_frame: Callable[[], Request],
        on_response: Callable[[Response], None],
        on_refused: Callable[[grpc.aio.AioRpcError], None],
        on_broken: Callable[[], None],
        on_nonsense: Callable[[PeerProtocolError], None],
        spawn: Callable[[Any], asyncio.Task[None]],
    ) -> None:
        self._log = _StreamLog(name)
        self._open_call = open_call
        self._first_frame = first_frame
        self._on_response = on_response
        self._on_refused = on_refused
        self._on_broken = on_broken
        self._on_nonsense = on_nonsense
        self._spawn = spawn
        self._queue: FrameQueue[Request] | None = None
        self._task: asyncio.Task[None] | None = None
        self.is_connected = False
        """Whether the peer has accepted the stream that is open now."""

    def open(self) -> None:
        """Keeps the stream open from now on."""
        if self._task is None:
            self._queue = FrameQueue(at_once=True)
            self._task = self._spawn(self._run(self._queue))

    def close(self) -> None:
        """Ends the stream; `open` may follow."""
        if self._task is not None:
            self._task.cancel()
            self._task = self._queue = None
            self.is_connected = False  # as the task will find too, but perhaps only after the next `open`

    def send(self, frame: Request) -> bool:
        """Puts a frame in order behind the others. False: there is no stream, and it was not taken."""
        return self._queue is not None and self._queue.put(frame)

    async def _run(self, queue: FrameQueue[Request]) -> None:
        """Frames that are sent before the peer has accepted the stream are kept for it; those of a
        stream that breaks are lost."""
        backoff_s = BACKOFF_S
        while True:
            open_s = await self._run_once(queue)
            queue.close()
            self._on_broken()
            backoff_s = BACKOFF_S if open_s >= STEADY_S else min(2 * backoff_s, BACKOFF_S_MAX)
            await asyncio.sleep(backoff_s * random.uniform(0.5, 1.0))
            queue = self._queue = FrameQueue(at_once=True)

    async def _run_once(self, queue: FrameQueue[Request]) -> float:
        """Keeps the stream open until it ends. Returns for how many seconds it was."""
        clock = asyncio.get_running_loop().time
        call = self._open_call(_Requests(self._first_frame, queue))
        opened_at_s: float | None = None
        try:
            if ACCEPTED in tuple(await call.initial_metadata()):
                self.is_connected, opened_at_s = True, clock()
                self._log.opened()
                queue.bypass(call)
            await read_each(call, self._on_response)
            self._log.closed(clock(), "OK", "closed by the peer")
        except grpc.aio.AioRpcError as error:
            self._log.closed(clock(), error.code().name, error.details())
            self._on_refused(error)
        except PeerProtocolError as error:
            self._log.closed(clock(), "invalid message from the peer", str(error))
            self._on_nonsense(error)
        finally:
            self.is_connected = False
            call.cancel()
        return 0.0 if opened_at_s is None else clock() - opened_at_s


class InboundStreams(Generic[Response]):
    """The streams of one kind that peers have opened to this node: one of each peer."""

    def __init__(self) -> None:
        self._by_peer: dict[NodeId, FrameQueue[Response]] = {}

    @contextmanager
    def open(self, peer: NodeId) -> Iterator[FrameQueue[Response]]:
        """Gives the peer its stream for as long as it is entered. A new one ends the one before."""
        superseded = self._by_peer.get(peer)
        if superseded is not None:
            superseded.close()
        stream = self._by_peer[peer] = FrameQueue(at_once=True)
        try:
            yield stream
        finally:
            if self._by_peer.get(peer) is stream:
                del self._by_peer[peer]

    def is_open(self, peer: NodeId) -> bool:
        """Returns whether the peer has a stream."""
        return peer in self._by_peer

    def end(self, peer: NodeId) -> None:
        """Ends the peer's stream, if it has one."""
        stream = self._by_peer.get(peer)
        if stream is not None:
            stream.close()

    def send(self, peer: NodeId, frame: Response) -> None:
        """Answers on the peer's stream; lost if it has none."""
        stream = self._by_peer.get(peer)
        if stream is not None:
            stream.put(frame)
