"""Reads the content of an upload from the requests that follow the first."""

from __future__ import annotations

import asyncio
import contextlib
import math
import time

from kvraft.api import media_uris, request_limits
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.rpc.core.context import Context
from kvraft.v1 import media_pb2

PROGRESS_BYTES = 64 << 10
"""An upload must deliver this much per timeout, so that a trickle cannot hold a slot."""
_DRAIN_GAP_S, _DRAIN_S = 0.1, 3.0


class Content:
    """The stream of one call. Close it when the call ends."""

    def __init__(self, context: Context, timeout_s: float) -> None:
        self._context = context
        self._timeout_s = timeout_s
        self._deadline_s = 0.0
        self._progress_bytes = PROGRESS_BYTES
        self._reading: asyncio.Future[object] | None = None
        """Outlasts a wait, because gRPC cannot continue after a cancelled read."""
        self.is_read = False
        """Whether the client has closed its stream."""

    async def accept(self) -> None:
        """Sends the response headers, which tell the client to start sending the content."""
        await self._context.send_initial_metadata((media_uris.ACCEPTED,))

    async def read(self, wait_s: float = math.inf) -> bytes:
        """Returns the next chunk, which is empty after `wait_s` and at the end. Raises RequestError."""
        if self._progress_bytes >= PROGRESS_BYTES:
            self._progress_bytes, self._deadline_s = 0, time.monotonic() + self._timeout_s
        left_s = self._deadline_s - time.monotonic()
        raw = await self._next(min(wait_s, left_s))
        if raw is None and left_s <= wait_s:
            what = f"less than {PROGRESS_BYTES >> 10} KiB of content arrived within {self._timeout_s:g} s"
            raise RequestError.of(Reason.MEDIA_UPLOAD_ABORTED, what)
        data = request_limits.parser(media_pb2.UploadMediaRequest)(raw or b"").data
        self._progress_bytes += len(data)
        return data

    async def drain(self) -> None:
        """Discards what is still arriving. `grpc.aio` loses a status that crosses one of its writes."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_DRAIN_S):
                while not self.is_read and await self._next(_DRAIN_GAP_S) is not None:
                    pass

    def close(self) -> None:
        """Stops reading."""
        if self._reading is not None and not self._reading.cancel() and not self._reading.cancelled():
            self._reading.exception()  # retrieved so that asyncio does not log it

    async def _next(self, wait_s: float) -> bytes | None:
        """Returns the next encoded request, b"" at the end, or None after `wait_s`. The read then stays
        pending."""
        reading = self._reading = self._reading or asyncio.ensure_future(self._context.read())
        await asyncio.wait((reading,), timeout=max(0, wait_s))
        if not reading.done():
            return None
        self._reading, raw = None, reading.result()
        self.is_read = not isinstance(raw, bytes)
        return raw if isinstance(raw, bytes) else b""
