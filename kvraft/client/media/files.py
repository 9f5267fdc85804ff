"""Media files: uploads, downloads and metadata."""

from __future__ import annotations

import io
import mimetypes
import os
from collections.abc import Callable
from functools import partial
from pathlib import Path

from kvraft.api import media_uris
from kvraft.client.arguments import check_number, checked
from kvraft.client.consistency import LINEARIZABLE, Consistency, consistency_fields
from kvraft.client.listing import Listing, whole_list
from kvraft.client.media.download import Download
from kvraft.client.media.local import Readable, Writable, content_of, output_to
from kvraft.client.media.results import (
    AdoptMediaStoreResult,
    DeleteMediaResult,
    MediaFile,
    MediaPage,
    MediaResult,
)
from kvraft.client.media.upload import check_size, upload
from kvraft.client.messaging.message_parts import Media
from kvraft.client.service import Service
from kvraft.client.users.commands import write
from kvraft.client.wire.method import rpc
from kvraft.v1 import media_pb2

_TTL_S_MAX = 366 * 86_400


@checked
class MediaFiles(Service):
    """`client.media`: the files of voice, video and image messages. Every method can raise KvraftError.

    `media` is a reference, such as `message.media`, or its URI; one that does not name a file in kvraft
    raises ValueError. `viewer_id` is the user whose permission is checked. A file that does not exist, or
    that the viewer may not read, raises NotFound (MEDIA_NOT_FOUND).

    For transfers, the timeout limits the time without progress, and is extended for data in transit on a slow
    link. `progress(done_bytes, total_bytes)` is called in the client's event loop and must not block.
    """

    __slots__ = ()

    async def upload(
        self,
        user_id: str,
        source: bytes | str | Path | Readable,
        *,
        mime_type: str = "",
        media_id: str = "",
        file_name: str = "",
        ttl_s: float | None = None,
        progress: Callable[[int, int], object] | None = None,
    ) -> Media:
        """Stores a file for its owner and returns the reference to pass to `Messages.send` as `media`.

        `source` is the content, a path, or a binary file object, which is read from its current position.
        `mime_type` defaults to the type of a path's extension. `media_id` defaults to a random ID; set it to
        deduplicate your own retries. `file_name` is the name under which readers save the file; a path's
        name is not disclosed unless you pass it. `ttl_s` is the file's lifetime, from 1 s to 366 days. After
        a failover, the transfer starts again.

        Raises InvalidArgument (MEDIA_TOO_LARGE; MEDIA_CHECKSUM_MISMATCH if the file changes meanwhile),
        ResourceExhausted (MEDIA_QUOTA_EXCEEDED), AlreadyExists (MEDIA_ID_REUSED), OSError or ValueError.
        """
        self._failover.check_open()
        if not mime_type and isinstance(source, str | Path):
            mime_type = mimetypes.guess_type(f"file{Path(source).suffix}")[0] or ""
        first = media_pb2.UploadMediaRequest(
            user_id=user_id,
            media_id=media_id or os.urandom(16).hex(),
            mime_type=mime_type,
            file_name=file_name,
        )
        if ttl_s is not None:
            check_number("ttl_s", ttl_s, 1, _TTL_S_MAX)
            first.ttl.FromMilliseconds(round(ttl_s * 1000))
        async with content_of(source, partial(check_size, self._failover, user_id)) as content:
            first.size_bytes, first.sha256 = content.size_bytes, content.sha256
            response = await upload(self._failover, first, content, progress or _ignore)
        return Media.of(response.media.ref)

    async def download(
        self,
        media: Media | str,
        destination: str | Path | Writable,
        *,
        viewer_id: str = "",
        offset: int = 0,
        length: int = 0,
        progress: Callable[[int, int], object] | None = None,
        consistency: Consistency = LINEARIZABLE,
    ) -> MediaResult:
        """Streams a file, or `length` bytes of it from `offset` (0: to the end), to a path or a binary file
        object. After a failover, the transfer resumes at the next byte.

        A whole file is verified against its SHA-256; a range cannot be. A path is created or replaced only
        after a complete, verified download. After an error, discard what was written to a file object.
        Raises FailedPrecondition (MEDIA_CHECKSUM_MISMATCH, MEDIA_LOST) or OSError.
        """
        self._failover.check_open()
        user_id, media_id = _ids_of(media)
        request = media_pb2.DownloadMediaRequest(
            user_id=user_id,
            media_id=media_id,
            viewer_id=viewer_id,
            offset=offset,
            length=length,
            **consistency_fields(consistency),
        )
        sha256 = media.sha256 if isinstance(media, Media) else b""
        async with output_to(destination) as output:
            return await Download(request, sha256, output, progress or _ignore).run(self._failover)

    async def read(
        self,
        media: Media | str,
        *,
        viewer_id: str = "",
        offset: int = 0,
        length: int = 0,
        consistency: Consistency = LINEARIZABLE,
    ) -> bytes:
        """Downloads a file or a range of it into memory. See `download`."""
        buffer = io.BytesIO()
        await self.download(
            media, buffer, viewer_id=viewer_id, offset=offset, length=length, consistency=consistency
        )
        return buffer.getvalue()

    async def get(
        self, media: Media | str, *, viewer_id: str = "", consistency: Consistency = LINEARIZABLE
    ) -> MediaResult:
        """Returns a file's metadata."""
        user_id, media_id = _ids_of(media)
        request = media_pb2.GetMediaRequest(
            user_id=user_id, media_id=media_id, viewer_id=viewer_id, **consistency_fields(consistency)
        )
        response = await self._failover.call(rpc(media_pb2.GetMediaResponse), request)
        return MediaResult.of(response)

    async def list(
        self,
        user_id: str,
        *,
        page_size: int = 50,
        page_token: str = "",
        consistency: Consistency = LINEARIZABLE,
    ) -> MediaPage:
        """Lists a user's files with their usage and quota. Returns up to `page_size` (1 to 1,000) items; pass
        the result's `next_page_token` as `page_token` to continue."""
        request = media_pb2.ListMediaRequest(
            user_id=user_id, page_size=page_size, page_token=page_token, **consistency_fields(consistency)
        )
        response = await self._failover.call(rpc(media_pb2.ListMediaResponse), request)
        return MediaPage.of(response)

    def all(self, user_id: str, *, consistency: Consistency = LINEARIZABLE) -> Listing[MediaFile]:
        """Iterates over all of a user's files in ID order."""
        return whole_list(partial(self.list, user_id, consistency=consistency), lambda page: page.files)

    async def delete(self, media: Media | str, *, whole_file: bool = False) -> DeleteMediaResult:
        """Deletes a file for all readers, if it exists. Messages that reference it are unchanged.

        The URI in a forwarded message stands for that message's access only, unless `whole_file` is set. That
        needs write permission on the file's owner, and is implied for a service under the
        legacy lifetime policy."""
        user_id, media_id = _ids_of(media)
        request = media_pb2.DeleteMediaRequest(user_id=user_id, media_id=media_id, whole_file=whole_file)
        header, response = await write(self._pipeline, "delete_media", request)
        return DeleteMediaResult.of(response, header)

    async def adopt_store(self, *, delete_unknown: bool = False) -> AdoptMediaStoreResult:
        """Makes this cluster the owner of the media store, after a restore or after replacing a lost store.
        `delete_unknown` also deletes the stored files that this cluster has no record of. Requires admin
        access to the cluster."""
        request = media_pb2.AdoptMediaStoreRequest(delete_unknown=delete_unknown)
        response = await self._failover.call(rpc(media_pb2.AdoptMediaStoreResponse), request)
        return AdoptMediaStoreResult.of(response)


def _ids_of(media: Media | str) -> tuple[str, str]:
    """Returns the owner's ID and the media ID. Raises ValueError."""
    uri = media.uri if isinstance(media, Media) else media
    if (ids := media_uris.parse(uri)) is None:
        raise ValueError(f"{uri!r} does not name a file in kvraft: expected {media_uris.PREFIX}USER/MEDIA_ID")
    return ids


def _ignore(_done_bytes: int, _total_bytes: int) -> None:
    """The default progress callback."""
