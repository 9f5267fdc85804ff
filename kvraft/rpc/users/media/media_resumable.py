"""One call of a resumable upload. Its progress is replicated, so any node can serve the next call.

An append claims the upload, reads its incomplete last part, and fills it. It saves the part when it is full,
when the content pauses or ends, and at intervals. Each save stores a new version of the part, records it,
and deletes the previous one. The last byte is recorded only by the commit.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import secrets
import time

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1.media_row_pb2 import MediaRow
from kvraft.machine.users.media import media_rows
from kvraft.media.store import PART_BYTES, StoreError
from kvraft.node.cells.retry import TRANSIENT
from kvraft.node.serving import Serving
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.users.media import media_upload
from kvraft.rpc.users.media.media_content import Content
from kvraft.rpc.users.media.media_keeper import MediaKeeper
from kvraft.rpc.users.media.media_requests import check_chunk
from kvraft.v1 import media_pb2

_PAUSE_S = 1.0
"""A link that is silent for this long may have been cut."""
_SAVE_S = 10.0
"""The failure of a node loses at most the content of this time."""
_RELEASE_DELAYS_S = (0.05, 0.1, 0.15, 0.2, 0.5, 1.0, 1.0)
"""A client that resumes at once must not overtake the last save of the call that was cut. The wait is
bounded, because a node that has failed never releases its claim."""
_NOT_FOUND = "the upload does not exist or has expired; start it again"
_Request = media_pb2.UploadMediaRequest
_Update = media_pb2.UpdateUploadCommand


class Resumable:
    """One call of a resumable upload. Call `run`, and `clean_up` if it raises."""

    def __init__(self, node: Serving, keeper: MediaKeeper, request: _Request, content: Content) -> None:
        self._node = node
        self._keeper = keeper
        self._request = request
        self._content = content
        self._store_id = b""
        self._row = MediaRow()
        """The upload's row as of this call's last save."""
        self._writer = 0
        """The random ID of this call's claim; 0 if it has none."""
        self._part = 0
        self._buffer = bytearray()
        """The part that is being filled."""
        self._hash, self._hashed_parts = hashlib.sha256(), 0
        self._saving: asyncio.Task[None] | None = None

    async def run(self) -> tuple[int, media_pb2.UploadMediaResponse]:
        """Returns the revision, and the response without its header. Raises RequestError, StoreError."""
        request = self._request
        if request.action == _Request.ACTION_CREATE:
            await self._create()
        row = self._row = await self._find()
        if request.action == _Request.ACTION_CANCEL:
            revision, aborted = await self._update(_Update.STEP_ABORT)
            return revision, media_pb2.UploadMediaResponse(
                media=aborted.media if aborted.HasField("media") else None
            )
        is_duplicate = bool(row.create_ms)
        # No append follows the creation of an empty file, so it is committed here.
        if request.action == _Request.ACTION_APPEND or not (row.size_bytes or row.create_ms):
            await self._append()
            row = await self._find()
        else:
            # A status query waits briefly for the previous call to release its claim, so that its offset is
            # final.
            for delay_s in _RELEASE_DELAYS_S:
                if row.resumable.writer:
                    await asyncio.sleep(delay_s)
                    row = await self._find()
        progress = media_pb2.UploadProgress(
            media_id=request.media_id,
            size_bytes=row.size_bytes,
            received_bytes=_received_bytes(row),
            mime_type=row.mime_type,
            file_name=row.file_name,
            metadata=row.metadata,
        )
        media = media_rows.public(request.user_id, request.media_id, row) if row.create_ms else None
        if media is None:
            progress.expire_time.FromMilliseconds(row.due_ms)
        response = media_pb2.UploadMediaResponse(media=media, duplicate=is_duplicate, progress=progress)
        return self._node.revision, response

    async def clean_up(self) -> None:
        """Saves what has arrived, and ends the claim."""
        if not self._writer:
            return
        with contextlib.suppress(RequestError, StoreError):
            if self._saving is not None:
                await self._saving
            # Only the commit may record the last byte, so the client has to send it again.
            if self._end == self._row.size_bytes:
                del self._buffer[-1:]
            await self._save()
        with contextlib.suppress(RequestError):
            await self._update(_Update.STEP_RELEASE)

    @property
    def _end(self) -> int:
        """The offset after the last byte that has arrived."""
        return self._part * PART_BYTES + len(self._buffer)

    async def _create(self) -> None:
        """Reserves the quota and creates the upload's row. A retry can keep the first attempt's row, with
        its object name, so the caller must read the row."""
        keeper, request = self._keeper, self._request
        # First, so that an upload that the store cannot take reserves no quota.
        await media_upload.store_with_room(keeper, request.size_bytes)
        await media_upload.reserve(
            keeper,
            request,
            # The state machine has no randomness. The name separates uploads that reuse a media ID.
            object_name=secrets.token_bytes(media_rows.NAME_BYTES),
            # No node renews it between calls, so an abandoned upload is kept as long as an unused file.
            timeout_ms=keeper.settings.unattached_ms,
            # The commit is part of a later call, which need not repeat the TTL.
            lifetime_ms=media_upload.lifetime_ms(keeper, request),
            resumable=True,
            metadata=request.metadata,
        )

    async def _find(self) -> MediaRow:
        """Returns the file or its resumable upload. The read is linearizable, because another node may have
        served the previous call. Raises RequestError, also for an unfinished upload in one call."""
        await self._node.fresh()
        file = media_rows.file_key(self._request.user_id, self._request.media_id)
        row = await self._keeper.cells.read(lambda state: media_rows.find(state, file))
        if row is None or not (row.create_ms or row.HasField("resumable")):
            raise RequestError.of(Reason.MEDIA_NOT_FOUND, _NOT_FOUND)
        return row

    async def _append(self) -> None:
        """Claims the upload at the client's offset and receives content. Commits it if it is complete, and
        otherwise saves it and releases the claim."""
        row, offset = self._row, self._request.offset
        if offset != _received_bytes(row):
            what = f"the upload continues at offset {_received_bytes(row):,}, not at {offset:,}"
            raise RequestError.of(Reason.MEDIA_UPLOAD_ABORTED, what)
        if row.create_ms:  # a retry of the call that committed it
            return
        await self._keeper.rewrites.wait(self._request.user_id)
        self._store_id = await media_upload.store_with_room(self._keeper, row.size_bytes - offset)
        self._writer = 1 + secrets.randbelow(2**64 - 1)
        await self._update(_Update.STEP_CLAIM, received_bytes=offset)
        self._part, filled = divmod(offset, PART_BYTES)
        if filled:
            self._keeper.rewrites.charge(self._request.user_id, filled)
            self._buffer += await self._stored(self._part, filled)
        if row.size_bytes:  # an empty file is complete when it is created
            await self._content.accept()
            await self._receive()
        # The credentials may have lapsed while the content arrived.
        CALL.get().verify()
        if self._end == row.size_bytes:
            await self._commit()
        else:
            await self._save()
            await self._update(_Update.STEP_RELEASE)

    async def _receive(self) -> None:
        """Buffers the arriving content, and saves it when a part is full, at a pause and at intervals."""
        size_bytes, data, saved_s = self._row.size_bytes, self._request.data, time.monotonic()
        while not self._content.is_read:
            check_chunk(data)
            if self._end + len(data) > size_bytes:
                self._buffer.clear()  # this is other content than that of the upload
                what = f"the content is longer than the declared {size_bytes:,} bytes"
                raise RequestError.of(Reason.MEDIA_SIZE_MISMATCH, what)
            while data:
                if len(self._buffer) == PART_BYTES:
                    await self._next_part()
                    saved_s = time.monotonic()
                room = PART_BYTES - len(self._buffer)
                self._buffer += data[:room]
                data = data[room:]
            waiting_s = time.monotonic()
            data = await self._content.read(_PAUSE_S)
            now_s = time.monotonic()
            is_paused = not data and now_s - waiting_s >= _PAUSE_S / 2
            if (is_paused or now_s - saved_s >= _SAVE_S) and not self._content.is_read:
                await self._check_claim()
                # The last byte is left to the commit. A user who has no rewrites left skips this save.
                if self._end < size_bytes and not self._keeper.rewrites.delay_s(self._request.user_id):
                    await self._save()
                saved_s = time.monotonic()

    async def _check_claim(self) -> None:
        """Raises RequestError if another call has claimed the upload, so that a call whose link is dead gives
        up its slot as soon as the client has resumed elsewhere."""
        CALL.get().verify()
        try:
            row = await self._find()
        except RequestError as error:
            if error.reason in TRANSIENT:
                return  # the next save decides
            raise
        if row.resumable.writer != self._writer:
            raise RequestError.of(Reason.MEDIA_UPLOAD_ABORTED, "another request has continued the upload")

    async def _next_part(self) -> None:
        """Saves the full part and starts the next. It is hashed now only if all earlier parts were, by this
        call."""
        CALL.get().verify()
        await self._save()
        if self._hashed_parts == self._part:
            await asyncio.to_thread(self._hash.update, bytes(self._buffer))
            self._hashed_parts += 1
        self._part, self._buffer = self._part + 1, bytearray()

    async def _commit(self) -> None:
        """Verifies the SHA-256 and commits the file. The state of a hash cannot be stored, so the parts of
        earlier calls are read again."""
        for part in range(self._hashed_parts, self._part):
            await asyncio.to_thread(self._hash.update, await self._stored(part, PART_BYTES))
        await asyncio.to_thread(self._hash.update, bytes(self._buffer))
        digest, row = self._hash.digest(), self._row
        if row.sha256 not in (b"", digest):
            await self._abort()
            raise media_upload.checksum_mismatch(digest, row.sha256)
        await self._write(_Update.STEP_COMMIT, sha256=digest, lifetime_ms=row.resumable.lifetime_ms)

    async def _stored(self, part: int, length: int) -> bytes:
        """Reads the start of a stored part. If it is missing, the upload is aborted, because it can never
        complete."""
        row, store = self._row, self._keeper.store
        data = await store.read(self._store_id, row.object_name, part * PART_BYTES, length, row.part_versions)
        if data is None:  # as after a restore
            await self._abort()
            raise RequestError.of(Reason.MEDIA_NOT_FOUND, _NOT_FOUND)
        return data

    async def _abort(self) -> None:
        """Deletes the upload. The claim ends with it, so `clean_up` saves nothing."""
        await self._update(_Update.STEP_ABORT)
        self._writer = 0

    async def _save(self) -> None:
        """Stores the current part, if it has bytes that are not recorded yet."""
        if self._buffer and self._end > self._row.resumable.received_bytes:
            await self._write(_Update.STEP_SAVE)

    async def _write(self, step: int, **fields: object) -> None:
        """Runs `_store_part` to its end, even if the call is cancelled."""
        # A thread cannot be cancelled, so `clean_up` waits for it.
        self._saving = asyncio.create_task(self._store_part(step, fields))
        await asyncio.shield(self._saving)

    async def _store_part(self, step: int, fields: dict[str, object]) -> None:
        """Stores the buffer as a new version of its part, records that, and then deletes the old version. The
        recorded version thus exists whenever the node fails."""
        keeper, row, part, end = self._keeper, self._row, self._part, self._end
        location, version = (self._store_id, row.object_name), 1 + secrets.randbelow(2**32 - 1)
        if not await self._is_in_use():
            raise RequestError.of(Reason.MEDIA_UPLOAD_ABORTED)  # deleted, erased or replaced
        keeper.rewrites.charge(self._request.user_id, len(self._buffer), end - row.resumable.received_bytes)
        await keeper.store.put(*location, part, bytes(self._buffer), version)
        try:
            await self._update(step, part=part, part_version=version, received_bytes=end, **fields)
        except RequestError as error:
            with contextlib.suppress(RequestError):  # the garbage collector may have run already
                # After an unknown outcome the row may name this version, so it stays unless the file is gone.
                if error.applied == "no" or not await self._is_in_use():
                    await keeper.store.delete_part(*location, part, version)
            raise
        keeper.counts["uploaded_bytes"] += end - row.resumable.received_bytes
        replaced, row.part_versions[part:] = row.part_versions[part:], [version]
        row.resumable.received_bytes = end
        with contextlib.suppress(StoreError):  # it is then deleted with the file
            for each in replaced:
                await keeper.store.delete_part(*location, part, each)

    async def _is_in_use(self) -> bool:
        request = self._request
        return await self._keeper.is_in_use(request.user_id, request.media_id, self._row.object_name)

    async def _update(self, step: int, **fields: object) -> tuple[int, media_pb2.UpdateUploadResponse]:
        """Proposes a step. The object name and the claim fence it if the upload is replaced or taken over."""
        return await media_upload.update(
            self._keeper,
            self._request,
            object_name=self._row.object_name,
            step=step,
            writer=self._writer,
            timeout_ms=self._keeper.settings.unattached_ms,
            **fields,
        )


def _received_bytes(row: MediaRow) -> int:
    return row.size_bytes if row.create_ms else row.resumable.received_bytes
