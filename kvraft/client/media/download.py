"""The download stream. After a failure it resumes on another node at the next byte."""

from __future__ import annotations

import asyncio
import hashlib

import grpc
from google.protobuf.message import Message

from kvraft.client.errors import FailedPrecondition, KvraftError, Unavailable
from kvraft.client.header import Header
from kvraft.client.media.local import Progress, Writable
from kvraft.client.media.results import MediaFile, MediaResult
from kvraft.client.wire.attempts import Attempts
from kvraft.client.wire.endpoint import answer
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import rpc
from kvraft.client.wire.status import error_of_attempt
from kvraft.v1 import media_pb2

_DOWNLOAD = rpc(media_pb2.DownloadMediaResponse)
_STEP_BYTES = 256 << 10
"""The next chunk may take as long as this much took so far, in addition to the timeout."""


class Download:
    """One download, over any number of streams."""

    def __init__(
        self, request: media_pb2.DownloadMediaRequest, sha256: bytes, output: Writable, progress: Progress
    ) -> None:
        """`sha256` is the hash that the file must have, or empty to accept the one in its metadata."""
        self._request = request
        self._sha256 = sha256
        self._output = output
        self._progress = progress
        self._digest = hashlib.sha256()
        self._result: MediaResult | None = None
        self._received_bytes = self._total_bytes = 0

    async def run(self, failover: Failover) -> MediaResult:
        """Writes the requested bytes and verifies a whole file. Raises KvraftError or OSError."""
        attempts = failover.attempts()
        while True:
            endpoint = await attempts.next()
            call = endpoint.stream(_DOWNLOAD, self._request)
            error: KvraftError = Unavailable(
                f"{_DOWNLOAD.name} at {endpoint.address} failed: the stream ended early [CONNECTION_LOST].",
                reason="CONNECTION_LOST",
            )
            try:
                await self._receive(call, attempts)
            except grpc.aio.AioRpcError as status:
                error = error_of_attempt(status, _DOWNLOAD, endpoint.address)
            finally:
                call.cancel()
            if self._result is not None and self._received_bytes >= self._total_bytes:
                if self._total_bytes == self._result.file.ref.size_bytes:
                    self._verify(self._digest.digest(), "the downloaded content")
                return self._result
            attempts.failed(error)

    async def _receive(
        self, call: grpc.aio.UnaryStreamCall[Message, media_pb2.DownloadMediaResponse], attempts: Attempts
    ) -> None:
        clock, size_bytes, waited_s = asyncio.get_running_loop().time, 0, 0.0
        while True:
            began_s, transit_s = clock(), waited_s * _STEP_BYTES / size_bytes if size_bytes else 0
            try:
                response = await answer(call.read(), attempts.time_s + transit_s)
            except grpc.aio.AioRpcError:
                if size_bytes:
                    attempts.succeeded()  # the wait may have used up the time to fail over
                raise
            if not isinstance(response, media_pb2.DownloadMediaResponse):
                return
            size_bytes, waited_s = size_bytes + len(response.data), waited_s + clock() - began_s
            await self._take(response)
            if response.data:
                attempts.succeeded()

    async def _take(self, response: media_pb2.DownloadMediaResponse) -> None:
        if response.HasField("media"):
            self._begin(MediaResult(Header.of(response.header), MediaFile.of(response.media)))
        data = response.data
        await asyncio.to_thread(self._write, data)
        self._received_bytes += len(data)
        self._request.offset += len(data)
        self._request.length = max(0, self._total_bytes - self._received_bytes)
        self._progress(self._received_bytes, self._total_bytes)

    def _begin(self, result: MediaResult) -> None:
        ref = result.file.ref
        # A media ID can be reused for other content after a deletion, even between two streams.
        self._sha256 = self._sha256 or ref.sha256
        self._verify(ref.sha256, "the stored file")
        if self._result is None:
            self._result = result
            rest = ref.size_bytes - self._request.offset
            self._total_bytes = min(rest, self._request.length or rest)

    def _write(self, data: bytes) -> None:
        self._digest.update(data)
        self._output.write(data)

    def _verify(self, sha256: bytes, subject: str) -> None:
        if sha256 != self._sha256:
            raise FailedPrecondition(
                f"{_DOWNLOAD.name} failed: {subject} has the SHA-256 {sha256.hex()}, "
                f"not {self._sha256.hex()} [MEDIA_CHECKSUM_MISMATCH].",
                reason="MEDIA_CHECKSUM_MISMATCH",
            )
