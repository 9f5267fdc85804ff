"""An upload in one call: reserve the quota, store the parts, verify, commit.

The reservation is a lease that the node renews while content arrives. If the node dies, it expires and the
parts become garbage. The next chunk is read only when there is room for it, which gives backpressure.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import secrets
import time

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine.users.media import media_rows
from kvraft.media.store import PART_BYTES, StoreError
from kvraft.node.cells.retry import Retries
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.users.media.media_content import Content
from kvraft.rpc.users.media.media_keeper import MediaKeeper
from kvraft.rpc.users.media.media_requests import check_chunk
from kvraft.v1 import media_pb2

_RETRIES_S = 10.0
"""How long a step is retried during an election, so that a failover does not waste the content."""
_Update = media_pb2.UpdateUploadCommand


class Upload:
    """An upload in one call. Call `run`, and `clean_up` if it raises."""

    def __init__(self, keeper: MediaKeeper, request: media_pb2.UploadMediaRequest, content: Content) -> None:
        self._keeper = keeper
        self._request = request
        self._content = content
        self._name = secrets.token_bytes(media_rows.NAME_BYTES)
        self._store_id = b""
        self._timeout_s = keeper.settings.upload_timeout_ms / 1_000
        self._renewed_s = 0.0
        self._hash = hashlib.sha256()
        self._putting: asyncio.Task[None] | None = None
        self._may_be_reserved = self._may_be_committed = False

    async def run(self) -> tuple[int, media_pb2.UploadMediaResponse]:
        """Returns the revision, and the response without its header. Raises RequestError, StoreError."""
        keeper, request = self._keeper, self._request
        self._store_id = await store_with_room(keeper, request.size_bytes)
        revision, reserved = await self._reserve()
        if reserved.HasField("media"):
            return revision, media_pb2.UploadMediaResponse(media=reserved.media, duplicate=True)
        await self._content.accept()
        await self._receive()
        CALL.get().verify()
        self._may_be_committed = True
        revision, committed = await self._update(
            _Update.STEP_COMMIT,
            timeout_ms=keeper.settings.unattached_ms,
            lifetime_ms=lifetime_ms(keeper, request),
        )
        return revision, media_pb2.UploadMediaResponse(media=committed.media)

    async def clean_up(self) -> None:
        """Releases the reservation and deletes the parts. Whatever fails here is left to its expiry."""
        if self._putting is not None:
            await asyncio.gather(self._putting, return_exceptions=True)
        if not self._may_be_reserved:
            return
        with contextlib.suppress(RequestError):
            _, aborted = await self._update(_Update.STEP_ABORT)
            self._may_be_committed = aborted.HasField("media")
        # The garbage collector may have run before the last part was written.
        if self._putting is not None and not self._may_be_committed:
            with contextlib.suppress(StoreError):
                await self._keeper.store.delete(self._store_id, self._name)

    async def _reserve(self) -> tuple[int, media_pb2.ReserveMediaResponse]:
        """Reserves the file. After an unknown outcome the reservation may exist, so `clean_up` must abort
        it."""
        self._may_be_reserved, self._renewed_s = True, time.monotonic()
        try:
            timeout_ms = 2 * self._keeper.settings.upload_timeout_ms
            return await reserve(self._keeper, self._request, object_name=self._name, timeout_ms=timeout_ms)
        except RequestError as error:
            self._may_be_reserved = error.applied != "no"
            raise

    async def _receive(self) -> None:
        """Stores the content. The last part is stored only after the whole has been verified."""
        size_bytes, data = self._request.size_bytes, self._request.data
        buffer = memoryview(bytearray(min(size_bytes, PART_BYTES)))
        received = part = filled = 0
        while not self._content.is_read:
            check_chunk(data)
            received += len(data)
            if received > size_bytes:
                raise _size_mismatch(f"the content is longer than the declared {size_bytes:,} bytes")
            while data:
                if filled == len(buffer):
                    await asyncio.to_thread(self._hash.update, buffer)
                    await self._put(part, buffer)
                    part, filled = part + 1, 0
                taken, data = data[: len(buffer) - filled], data[len(buffer) - filled :]
                buffer[filled : filled + len(taken)] = taken
                filled += len(taken)
            await self._renew()
            data = await self._content.read()
        if received < size_bytes:
            raise _size_mismatch(f"the content ended after {received:,} of {size_bytes:,} bytes")
        await asyncio.to_thread(self._hash.update, buffer[:filled])
        if self._hash.digest() != self._request.sha256:
            raise checksum_mismatch(self._hash.digest(), self._request.sha256)
        await self._put(part, buffer[:filled])
        self._keeper.counts["uploaded_bytes"] += size_bytes

    async def _put(self, part: int, data: memoryview) -> None:
        """Stores one part, unless the reservation has ended, which would leave the part as an orphan."""
        await self._renew()
        if not await self._keeper.is_in_use(self._request.user_id, self._request.media_id, self._name):
            raise RequestError.of(Reason.MEDIA_UPLOAD_ABORTED)  # deleted, erased or replaced
        # A thread cannot be cancelled, so `clean_up` waits for it.
        self._putting = asyncio.create_task(self._keeper.store.put(self._store_id, self._name, part, data))
        await asyncio.shield(self._putting)

    async def _renew(self) -> None:
        """Renews the reservation for twice the upload timeout, once half of a timeout has passed."""
        if time.monotonic() - self._renewed_s >= self._timeout_s / 2:
            CALL.get().verify()
            self._renewed_s = time.monotonic()
            await self._update(_Update.STEP_RENEW, timeout_ms=2 * self._keeper.settings.upload_timeout_ms)

    async def _update(self, step: int, **fields: int) -> tuple[int, media_pb2.UpdateUploadResponse]:
        return await update(self._keeper, self._request, object_name=self._name, step=step, **fields)


async def store_with_room(keeper: MediaKeeper, size_bytes: int) -> bytes:
    """Returns the store's ID, if the store has free space for a file. Raises RequestError, StoreError."""
    store_id = await keeper.id_for_upload()
    if not await keeper.store.has_room(size_bytes):
        raise RequestError.of(Reason.NO_SPACE, "the media store's file system is nearly full")
    return store_id


def lifetime_ms(keeper: MediaKeeper, request: media_pb2.UploadMediaRequest) -> int:
    """Returns the lifetime of a file: the shorter of the request's TTL and the setting; 0: unlimited."""
    return min(filter(None, (request.ttl.ToMilliseconds(), keeper.settings.lifetime_ms)), default=0)


async def reserve(
    keeper: MediaKeeper, request: media_pb2.UploadMediaRequest, **fields: object
) -> tuple[int, media_pb2.ReserveMediaResponse]:
    """Proposes the reservation of a request's file. Raises RequestError."""
    return await keeper.write(
        "reserve_media",
        grows=True,
        user_id=request.user_id,
        media_id=request.media_id,
        mime_type=request.mime_type,
        size_bytes=request.size_bytes,
        sha256=request.sha256,
        file_name=request.file_name,
        quota_bytes=keeper.settings.quota_bytes,
        expires_with_message=True,
        **fields,
    )


async def update(
    keeper: MediaKeeper, request: media_pb2.UploadMediaRequest, **fields: object
) -> tuple[int, media_pb2.UpdateUploadResponse]:
    """Proposes a change to a request's reservation, and retries during an election. Raises RequestError."""
    ids = {"user_id": request.user_id, "media_id": request.media_id}
    return await Retries(keeper.cells, _RETRIES_S).run(
        lambda: keeper.write("update_upload", grows=False, **ids, **fields)
    )


def checksum_mismatch(actual: bytes, declared: bytes) -> RequestError:
    """Returns the error for content with another SHA-256."""
    what = f"the content has SHA-256 {actual.hex()}, not {declared.hex()}"
    return RequestError.of(Reason.MEDIA_CHECKSUM_MISMATCH, what)


def _size_mismatch(what: str) -> RequestError:
    return RequestError.of(Reason.MEDIA_SIZE_MISMATCH, what)
