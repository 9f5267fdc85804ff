"""A backup, streamed from a node."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from dataclasses import dataclass, field

import grpc

from kvraft.backup.frames import FrameWriter
from kvraft.client.wire.endpoint import answer
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import Method
from kvraft.client.wire.status import error_of_attempt
from kvraft.v1 import backup_pb2

_BACKUP = Method("/kvraft.v1.ClusterService/Backup", backup_pb2.BackupResponse.FromString)


@dataclass(frozen=True, slots=True)
class BackupChunk:
    """A chunk of a backup file."""

    data: bytes
    progress: float
    """Approximate fraction of the state received, from 0 to 1."""


@dataclass(frozen=True, slots=True)
class BackupStream:
    """Iterates over the chunks of a backup file: `async for chunk in client.cluster.backup(): ...`.

    The backup is a snapshot at one revision and includes all previously acknowledged writes. It is valid only
    if the iteration completes. A failed stream cannot be resumed: start again with an empty file.

    Raises KvraftError, or DeadlineExceeded after waiting `timeout_s` for a chunk. Time spent in the caller's
    code does not count.
    """

    _failover: Failover = field(repr=False)
    _key: bytes | None = field(repr=False)
    _partial_id: int = field(default=0, repr=False)

    async def __aiter__(self) -> AsyncIterator[BackupChunk]:
        async with aclosing(self.pages()) as pages:
            async for (chunk,) in pages:
                yield chunk

    async def pages(self) -> AsyncGenerator[tuple[BackupChunk], None]:
        """Yields one page per chunk."""
        attempts = self._failover.attempts()
        while True:
            endpoint = await attempts.next()
            call = endpoint.stream(_BACKUP, backup_pb2.BackupRequest(partial_id=self._partial_id))
            file = _File(self._key)
            try:
                while True:
                    part = await answer(call.read(), attempts.time_s)
                    # The stubs have no common base for the two.
                    if not isinstance(part, backup_pb2.BackupResponse):
                        return
                    yield (await asyncio.to_thread(file.chunk, part),)
                    attempts.succeeded()
            except grpc.aio.AioRpcError as status:
                error = error_of_attempt(status, _BACKUP, endpoint.address)
                if file.is_begun:
                    raise error from None
                attempts.failed(error)
            finally:
                call.cancel()


class _File:
    """The bytes of one backup."""

    def __init__(self, key: bytes | None) -> None:
        self._writer = FrameWriter(key)
        self._state_bytes = self._rows_bytes = 0
        self.is_begun = False

    def chunk(self, part: backup_pb2.BackupResponse) -> BackupChunk:
        """Returns the next part as bytes."""
        data = part.SerializeToString()
        frame = self._writer.frame(data)
        if not self.is_begun:
            self.is_begun = True
            self._state_bytes = part.manifest.state_bytes
            return BackupChunk(self._writer.head + frame, 0.0)
        self._rows_bytes += len(data)
        return BackupChunk(frame, min(1.0, self._rows_bytes / max(1, self._state_bytes)))
