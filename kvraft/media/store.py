"""Objects in a directory, or in an S3-compatible bucket.

    <store id>/OWNER                        the ownership marker
    <store id>/<2 digits>/<object>/<part>   the content of a file, in parts of 4 MiB
    .../<object>/<part>-<version>           the same for a resumable upload, whose last part is replaced
    PROBE/0                                 exists for a moment while a node checks its access to a bucket

Each part is one atomic PUT. There are no multipart uploads, which a crash would leave behind unseen, and a
file is deleted by its name alone, whether or not it was complete. All I/O runs in the store's own threads.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from kvraft.api.copyable import Copyable
from kvraft.media import directory
from kvraft.media.bucket import Bucket
from kvraft.media.settings import S3_SCHEME, MediaSettings
from kvraft.media.threads import DaemonThreads
from kvraft.process.mounts import mounts_above

PART_BYTES = 4 << 20
"""Part of the storage format."""
SHARDS = 256
_THREADS = 16
_OBJECT = re.compile(r"[0-9a-f]{32}")

T = TypeVar("T")


class StoreError(Copyable):
    """The store cannot be reached or has refused a request. The message is for the node's log."""


class MediaStore:
    """One node's access to the store. Every coroutine raises StoreError."""

    def __init__(self, settings: MediaSettings) -> None:
        self._settings = settings
        self._directory = None if settings.location.startswith(S3_SCHEME) else Path(settings.location)
        self._bucket = Bucket(
            settings.location, settings.s3_endpoint, settings.s3_region, "media_s3_endpoint"
        )
        self._threads = DaemonThreads(_THREADS, "media")
        self._mounts = set[str]() if self._directory is None else mounts_above(self._directory)
        self._is_probed = False

    def close(self) -> None:
        """Drops the requests that have not started. The process can exit during the others."""
        self._threads.close()

    def notice_remount(self) -> None:
        """Takes new threads if the directory was mounted again. A hung mount may keep the others forever."""
        if self._directory is not None and (mounts := mounts_above(self._directory)) != self._mounts:
            self._mounts, self._threads = mounts, DaemonThreads(_THREADS, "media")

    async def probe(self) -> None:
        """Checks that files could be stored. A bucket is written to until that succeeds, and then listed."""
        if self._directory is not None:
            await self._run(directory.check_writable, self._directory)
            return
        if not self._is_probed:
            await self._run(self._put, "PROBE/0", b"")
        await self._run(self._delete, "PROBE")
        self._is_probed = True

    async def marker(self, store_id: bytes) -> bytes | None:
        """Returns the ownership marker, or None if this is not the store with that ID."""
        found = await self._run(self._get, f"{store_id.hex()}/OWNER", None)
        return None if found is None else found.strip()

    async def set_marker(self, store_id: bytes, marker: bytes) -> None:
        """Writes the ownership marker, creating the directory if necessary."""
        if self._directory is not None:
            await self._run(directory.check_writable, self._directory)
        await self._run(self._put, f"{store_id.hex()}/OWNER", marker + b"\n")

    async def discard(self, store_id: bytes) -> None:
        """Deletes a store ID that the cluster did not record."""
        await self._run(self._delete, store_id.hex())

    async def put(
        self, store_id: bytes, name: bytes, part: int, data: bytes | memoryview, version: int = 0
    ) -> None:
        """Stores one part durably."""
        await self._run(self._put, _part_path(store_id, name, part, version), data)

    async def delete_part(self, store_id: bytes, name: bytes, part: int, version: int) -> None:
        """Deletes one version of a part, if it exists."""
        await self._run(self._delete_one, _part_path(store_id, name, part, version))

    async def read(
        self, store_id: bytes, name: bytes, offset: int, length: int, versions: Sequence[int] = ()
    ) -> bytes | None:
        """Returns a range that lies within one part, or None if the part is missing or too short."""
        part, start = divmod(offset, PART_BYTES)
        path = _part_path(store_id, name, part, versions[part] if versions else 0)
        data = await self._run(self._get, path, (start, start + length))
        return data if data is not None and len(data) == length else None

    async def delete(self, store_id: bytes, name: bytes) -> None:
        """Deletes all parts and temporary files of an object, if there are any."""
        await self._run(self._delete, _path(store_id, name))

    async def names(self, store_id: bytes, shard: int) -> list[bytes]:
        """Returns the names of the objects whose first byte is `shard`."""
        return await self._run(self._names, f"{store_id.hex()}/{shard:02x}")

    async def has_room(self, size_bytes: int) -> bool:
        """Returns whether a file would leave the reserve of a directory's file system free."""
        if self._directory is None:
            return True
        usage = await self._run(shutil.disk_usage, self._directory)
        return usage.free - size_bytes >= self._settings.disk_reserve_bytes

    async def _run(self, function: Callable[..., T], *arguments: Any) -> T:
        try:
            return await self._threads.run(partial(function, *arguments))
        except OSError as error:
            raise StoreError(str(error)) from None

    # --- in the store's threads -----------------------------------------------------------------

    def _put(self, path: str, data: bytes | memoryview) -> None:
        if self._directory is None:
            self._bucket.put(path, data)
        else:
            directory.write(self._directory / path, data)

    def _get(self, path: str, span: tuple[int, int] | None) -> bytes | None:
        """Returns an object or what it has of a range, or None if there is no such object."""
        if self._directory is not None:
            return directory.read(self._directory / path, span)
        try:
            return b"".join(self._bucket.download(path, span))
        except FileNotFoundError:
            return None

    def _delete(self, prefix: str) -> None:
        if self._directory is None:
            self._delete_parts(prefix)
        else:
            directory.delete_folder(self._directory / prefix)

    def _delete_parts(self, prefix: str) -> None:
        """Deletes the objects below a prefix. One that cannot be deleted does not keep the others."""
        failures = []
        for path in self._bucket.listing(prefix):
            try:
                self._bucket.delete(path)
            except OSError as error:
                failures.append(error)
        if failures:
            raise failures[0]

    def _delete_one(self, path: str) -> None:
        if self._directory is None:
            self._bucket.delete(path)
        else:
            (self._directory / path).unlink(missing_ok=True)

    def _names(self, prefix: str) -> list[bytes]:
        if self._directory is None:
            names = sorted({path.split("/")[2] for path in self._bucket.listing(prefix) if path != prefix})
        else:
            names = directory.names_in(self._directory / prefix)
        return [bytes.fromhex(name) for name in names if _OBJECT.fullmatch(name)]


def _path(store_id: bytes, name: bytes) -> str:
    return f"{store_id.hex()}/{name[:1].hex()}/{name.hex()}"


def _part_path(store_id: bytes, name: bytes, part: int, version: int) -> str:
    return f"{_path(store_id, name)}/{part}" + (f"-{version:08x}" if version else "")
