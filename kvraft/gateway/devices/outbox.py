"""The frames that wait for one device. A device that does not read them delays no other."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Protocol

from kvraft.v1.device_pb2 import ConnectDeviceResponse
from kvraft.wire.status import unexpected

FRAME_BYTES = 256 << 10
"""Waiting frames are merged up to this size."""
PART_BYTES = 16_000
"""With `split_frames`. It takes half a second at 256 kbit/s."""
BEHIND_BYTES = 512 << 10
"""A device with a larger backlog may make no calls until it has read it, and misses ephemeral messages."""
BACKLOG_BYTES_MAX = 8 << 20
TOTAL_BYTES_MAX = 256 << 20
"""Of all devices. Beyond it, those that are behind are disconnected."""


class Total:
    """The backlog of all devices."""

    def __init__(self) -> None:
        self.size_bytes = 0


class Sink(Protocol):
    """The sending side of a device's transport."""

    def write(self, frame: bytes) -> Awaitable[None]: ...

    def try_write(self, frame: bytes, /) -> bool:
        """Writes a frame if that needs no waiting, and returns whether it did."""
        ...


class Outbox:
    """Merges the frames of one iteration of the event loop. Has a task only while a write must wait."""

    __slots__ = (
        "_frames",
        "_is_due",
        "_loop",
        "_on_progress",
        "_total",
        "_transport",
        "_writer",
        "has_failed",
        "size_bytes",
        "splits_frames",
    )

    def __init__(self, transport: Sink, total: Total, on_progress: Callable[[], None]) -> None:
        """`on_progress` is called when a backlog has shrunk, or a write has failed."""
        self._transport = transport
        self._loop = asyncio.get_running_loop()
        self._total = total
        self._on_progress = on_progress
        self._frames: list[bytes] = []
        self.size_bytes = 0
        self.has_failed = self.splits_frames = self._is_due = False
        self._writer: asyncio.Task[None] | None = None

    @property
    def is_behind(self) -> bool:
        return self.size_bytes > BEHIND_BYTES

    def put(self, frame: bytes) -> bool:
        """Adds a frame. Returns False, and adds nothing, if the backlog is too large."""
        if self.size_bytes > BEHIND_BYTES and (
            self.size_bytes > BACKLOG_BYTES_MAX or self._total.size_bytes > TOTAL_BYTES_MAX
        ):
            return False
        self._frames.append(frame)
        self.size_bytes += len(frame)
        self._total.size_bytes += len(frame)
        if not self._is_due and self._writer is None:
            self._is_due = True
            self._loop.call_soon(self._start)
        return True

    async def drain(self) -> None:
        """Returns when all frames are written, or a write has failed."""
        self._start()
        if self._writer is not None:
            await self._writer

    def clear(self) -> None:
        """Drops the frames whose write has not begun."""
        self._release(sum(map(len, self._frames)))
        self._frames.clear()

    def close(self) -> None:
        """Ends the write in progress, and releases the connection."""
        self.clear()
        self._on_progress = lambda: None
        if self._writer is not None:
            self._writer.cancel()

    def _release(self, size_bytes: int) -> None:
        self.size_bytes -= size_bytes
        self._total.size_bytes -= size_bytes

    def _start(self) -> None:
        self._is_due = False
        if not self._frames or self._writer is not None:
            return
        try:
            if self.size_bytes <= PART_BYTES and self._transport.try_write(b"".join(self._frames)):
                self._frames = []
                self._release(self.size_bytes)
            else:
                self._writer = self._loop.create_task(self._flush())
        except Exception as error:  # noqa: BLE001 - a connection must not continue without these frames
            self._fail(error)
            self.clear()

    def _fail(self, error: Exception) -> None:
        if not isinstance(error, OSError | RuntimeError):  # otherwise the device has gone
            unexpected(error, "ConnectDevice")
        self.has_failed = True
        self._on_progress()

    async def _flush(self) -> None:
        try:
            while self._frames:
                frame = self._take()
                try:
                    if self.splits_frames and len(frame) > PART_BYTES:
                        await self._write_parts(frame)
                    else:
                        await self._transport.write(frame)
                finally:
                    was_behind = self.is_behind
                    self._release(len(frame))
                if was_behind:
                    self._on_progress()
        except Exception as error:  # noqa: BLE001 - a connection must not continue without these frames
            self._fail(error)
        finally:
            self.clear()
            self._writer = None

    async def _write_parts(self, frame: bytes) -> None:
        for start in range(0, len(frame), PART_BYTES):
            end = start + PART_BYTES
            part = ConnectDeviceResponse(part=frame[start:end], is_last_part=end >= len(frame))
            await self._transport.write(part.SerializeToString())

    def _take(self) -> bytes:
        """Concatenated protobuf messages are their merge."""
        frames, count, size_bytes = self._frames, 0, 0
        if self.size_bytes <= FRAME_BYTES:
            self._frames = []
            return b"".join(frames)
        while count < len(frames) and size_bytes < FRAME_BYTES:
            size_bytes += len(frames[count])
            count += 1
        self._frames = frames[count:]
        return b"".join(frames[:count])
