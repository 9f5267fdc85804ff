"""MediaService: uploads, downloads and reads of metadata. DeleteMedia is a log command."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import hashlib
import secrets
from collections.abc import AsyncGenerator
from itertools import pairwise

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.internal.v1.media_row_pb2 import MediaRow
from kvraft.machine.users.core import policy
from kvraft.machine.users.media import media_grants, media_rows
from kvraft.media.settings import MediaSettings
from kvraft.node.serving import Serving
from kvraft.rpc.admission.sending import send
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.core.pages import Page
from kvraft.rpc.core.rules import PAGE_SIZE_DEFAULT, invalid
from kvraft.rpc.users.media import media_requests
from kvraft.rpc.users.media.media_content import Content
from kvraft.rpc.users.media.media_health import MediaHealth
from kvraft.rpc.users.media.media_keeper import MediaKeeper
from kvraft.rpc.users.media.media_resumable import Resumable
from kvraft.rpc.users.media.media_slots import Slots
from kvraft.rpc.users.media.media_upload import Upload
from kvraft.rpc.users.user_service import UserService, user_of
from kvraft.rpc.validation.checks import check_user_id
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import media_pb2
from kvraft.v1.admin_pb2 import LIFETIME_POLICY_LEGACY

CHUNK_BYTES = 128 << 10
"""One chunk of each of `DOWNLOADS_MAX` stalled downloads must fit the limit of a connection."""
FIRST_CHUNK_BYTES = 16 << 10
"""It arrives soon even on a slow link, and shows the client how long the others will take."""
READ_BYTES = 1 << 20
"""Read from the store at once. It divides the size of a part."""
DOWNLOADS_MAX, USER_DOWNLOADS_MAX, USER_UPLOADS_MAX = 256, 16, 4
_SHARE_DELAYS_S = (0, 0.05, 0.15, 0.3, 0.5)

Read = media_pb2.GetMediaRequest | media_pb2.DownloadMediaRequest
Found = tuple[bytes, MediaRow]
"""The key and row of a file."""


class MediaServicer(UserService):
    """Serves the media files through one node."""

    def __init__(self, node: Serving, headers: ResponseHeaders, settings: MediaSettings) -> None:
        super().__init__(node, headers)
        self.keeper = MediaKeeper(node, settings)
        self.health = MediaHealth(self.keeper, node)
        self._uploads = Slots("uploads", settings.uploads_max, USER_UPLOADS_MAX)
        self._downloads = Slots("downloads", DOWNLOADS_MAX, USER_DOWNLOADS_MAX)
        self._cleanups: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        """Collects garbage and checks the store until it is cancelled, then releases the store."""
        try:
            await asyncio.gather(self.keeper.collect_garbage(), self.health.run())
        finally:
            for cleanup in self._cleanups:
                cleanup.cancel()
            self.keeper.store.close()

    async def UploadMedia(
        self, request: media_pb2.UploadMediaRequest, context: Context
    ) -> media_pb2.UploadMediaResponse:
        """Serves an upload in one call, or one call of a resumable upload. `request` is the first of the
        stream."""
        if request.action in (request.ACTION_UNSPECIFIED, request.ACTION_CREATE):
            request.media_id = request.media_id or secrets.token_hex(16)
            request.mime_type = request.mime_type or media_requests.DEFAULT_MIME_TYPE
        content = Content(context, self.keeper.settings.upload_timeout_ms / 1_000)
        upload = (
            Resumable(self._node, self.keeper, request, content)
            if request.action
            else Upload(self.keeper, request, content)
        )
        has_content = request.action in (request.ACTION_UNSPECIFIED, request.ACTION_APPEND)
        with contextlib.closing(content):
            try:
                media_requests.check_upload(request, self.keeper.settings.file_bytes_max)
                async with self._uploads.take(request.user_id) if has_content else contextlib.nullcontext():
                    revision, response = await self._upload(upload)
            except RequestError:
                await content.drain()
                raise
            await content.drain()
        response.header.CopyFrom(self._headers.at(revision))
        return response

    async def _upload(self, upload: Upload | Resumable) -> tuple[int, media_pb2.UploadMediaResponse]:
        """Runs an upload. After a failure it cleans up in a separate task, which survives the call's
        cancellation."""
        try:
            with self.keeper.reporting():
                return await upload.run()
        except BaseException as error:
            # In its own context: the caller's credentials may have lapsed.
            cleanup = asyncio.create_task(upload.clean_up(), context=contextvars.Context())
            self._cleanups.add(cleanup)
            cleanup.add_done_callback(self._cleanups.discard)
            if isinstance(error, Exception):
                await asyncio.wait((cleanup,))
            raise

    async def DownloadMedia(self, request: media_pb2.DownloadMediaRequest, context: Context) -> None:
        """Streams a range of a file. The first response has its metadata, and is sent even if the range is
        empty."""
        media_requests.check_read(request)
        async with self._downloads.take(request.viewer_id):
            file, row = await self._find(request)
            if request.offset > row.size_bytes:
                raise invalid("offset", f"is {request.offset:,}, but the file has {row.size_bytes:,} bytes")
            end = min(row.size_bytes, request.offset + (request.length or row.size_bytes))
            response = media_pb2.DownloadMediaResponse(
                header=self._header(), media=_visible(request, file, row)
            )
            if request.offset == end:
                await send(context, response)
            with self.keeper.reporting():
                async with contextlib.aclosing(self._content(file, row, request.offset, end)) as content:
                    async for data in content:
                        first = FIRST_CHUNK_BYTES if response.HasField("media") else CHUNK_BYTES
                        for start, stop in pairwise((0, *range(first, len(data), CHUNK_BYTES), len(data))):
                            response.data = data[start:stop]
                            await send(context, response)
                            response = media_pb2.DownloadMediaResponse()
                        self.keeper.counts["downloaded_bytes"] += len(data)

    async def _content(self, file: bytes, row: MediaRow, offset: int, end: int) -> AsyncGenerator[bytes]:
        """Yields a range. The end of a whole file is withheld unless its SHA-256 is correct."""
        digest = hashlib.sha256()
        is_whole = (offset, end) == (0, row.size_bytes)
        store_id = await self.keeper.readable_id() if offset < end else b""
        while offset < end:
            length = min(end - offset, READ_BYTES - offset % READ_BYTES)
            data = await self.keeper.store.read(store_id, row.object_name, offset, length, row.part_versions)
            offset += length
            if data is not None and is_whole:
                await asyncio.to_thread(digest.update, data)
            if data is None or (is_whole and offset == end and digest.digest() != row.sha256):
                await self._node.fresh()
                if not await self.keeper.is_in_use(*media_rows.ids_of(file), row.object_name):
                    raise RequestError.of(Reason.MEDIA_NOT_FOUND)  # deleted during the download
                raise await self.keeper.missing()
            yield data

    async def GetMedia(
        self, request: media_pb2.GetMediaRequest, _context: Context
    ) -> media_pb2.GetMediaResponse:
        media_requests.check_read(request)
        file, row = await self._find(request)
        return media_pb2.GetMediaResponse(header=self._header(), media=_visible(request, file, row))

    async def ListMedia(
        self, request: media_pb2.ListMediaRequest, _context: Context
    ) -> media_pb2.ListMediaResponse:
        check_user_id("user_id", request.user_id)
        page = Page(request, "ListMedia", request.user_id, size_default=PAGE_SIZE_DEFAULT)
        after = page.after_id
        state = await self._fresh(request.consistency, request.min_revision, page.revision)
        user_of(state, request.user_id)
        header, used = self._header(), media_rows.usage(state, media_rows.usage_key(request.user_id))
        found, token = page.take(
            media_rows.files_of(state, request.user_id, after),
            header.revision,
            size_of=media_pb2.Media.ByteSize,
            last_of=lambda media: media.media_id,
        )
        return media_pb2.ListMediaResponse(
            header=header,
            media=found,
            next_page_token=token,
            used_bytes=used.size_bytes,
            used_files=used.files,
            quota_bytes=self.keeper.settings.quota_bytes,
        )

    async def AdoptMediaStore(
        self, request: media_pb2.AdoptMediaStoreRequest, _context: Context
    ) -> media_pb2.AdoptMediaStoreResponse:
        with self.keeper.reporting():
            revision = await self.keeper.adopt()
        try:
            with self.keeper.reporting():
                deleted = await self.keeper.delete_unknown() if request.delete_unknown else 0
        except RequestError as error:
            raise error.in_doubt() from None
        return media_pb2.AdoptMediaStoreResponse(header=self._headers.at(revision), deleted_files=deleted)

    async def _find(self, request: Read) -> Found:
        """Returns a file that the viewer may read, or raises MEDIA_NOT_FOUND. In a sharded cluster a message
        can arrive before its grant has reached the file's cell, so the lookup is retried for a second."""
        ids = request.user_id, request.media_id, request.viewer_id
        is_early = self._node.cells.is_sharded and request.viewer_id not in ("", request.user_id)
        for delay_s in _SHARE_DELAYS_S if is_early else (0,):
            await asyncio.sleep(delay_s)
            await self._fresh(request.consistency, request.min_revision)
            if (found := await self._readable(*ids)) is not None:
                return found
        raise RequestError.of(Reason.MEDIA_NOT_FOUND)

    async def _readable(self, user_id: str, media_id: str, viewer_id: str) -> Found | None:
        """Returns a file if the viewer may read it. One grant is enough, even if the file was also sent to a
        group whose cell is unavailable. Otherwise the read is repeated and must reach all cells."""
        node = self._node
        may_have_ended = not viewer_id and policy.of(node.state, node.feature_level) == LIFETIME_POLICY_LEGACY

        def read(state: StateReader) -> Found | None:
            return media_grants.resolve(state, user_id, media_id, viewer_id, may_have_ended=may_have_ended)

        found, unavailable = await self._read_available(lambda state, skipped: (read(state), skipped))
        if unavailable and (found is None or shard_of(viewer_id) in unavailable):
            return await self._read(read)
        return found


def _visible(request: Read, file: bytes, row: MediaRow) -> media_pb2.Media:
    """Returns a file's metadata for a viewer. Only the owner and the application learn which file the IDs of
    a forward stand for."""
    owner_id, media_id = media_rows.ids_of(file)
    if request.viewer_id in ("", owner_id):
        return media_rows.public(owner_id, media_id, row)
    media = media_rows.public(request.user_id, request.media_id, row)
    media.ClearField("references")
    return media
