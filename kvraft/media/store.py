"""Objects in a directory, or through obstore in an S3-compatible bucket.

    <store id>/OWNER                        the ownership marker
    <store id>/<2 digits>/<object>/<part>   the content of a file, in parts of 4 MiB
    .../<object>/<part>-<version>           the same for a resumable upload, whose last part is replaced
    PROBE/0                                 exists for a moment while a node checks its access to a bucket

Each part is one atomic PUT. There are no multipart uploads, which a crash would leave behind unseen, and a
file is deleted by its name alone, whether or not it was complete. All I/O runs in the store's own threads.
obstore is imported at the first use, so a node without a bucket does not pay for it.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import time
from collections.abc import Callable, Sequence
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from kvraft.api.copyable import Copyable
from kvraft.media import directory
from kvraft.media.settings import S3_SCHEME, MediaSettings
from kvraft.media.threads import DaemonThreads
from kvraft.process.mounts import mounts_above

if TYPE_CHECKING:
    from obstore.store import S3Store

PART_BYTES = 4 << 20
"""Part of the storage format."""
SHARDS = 256
RETRY_S = 5.0
"""How long a request to a bucket is retried after connection errors, throttling and server errors."""
TIMEOUT_S = 20.0
"""How long a request may take, or a download of the log archive may be without progress."""
SLOW_TIMEOUT_S = 300.0
"""For the content of a file, after a bucket that responds has been too slow for `TIMEOUT_S`."""
_SMALL_BYTES, _PROBE_S = 64 << 10, 2.0
NEEDS_CHECKSUM = re.compile("Content-MD5|x-amz-checksum", re.IGNORECASE)
"""In the error of a bucket with Object Lock. Checksums are sent only then: some stores reject them."""
_ERROR_CHARACTERS_MAX = 1_000
_THREADS = 16
_OBJECT = re.compile(r"[0-9a-f]{32}")
_CREDENTIALS = ("AWS_ACCESS_KEY_ID", "AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_CREDENTIALS_FULL_URI")

T = TypeVar("T")


class StoreError(Copyable):
    """The store cannot be reached or has refused a request. The message is for the node's log."""


class MediaStore:
    """One node's access to the store. Every coroutine raises StoreError."""

    def __init__(self, settings: MediaSettings) -> None:
        self._settings = settings
        self._directory = None if settings.location.startswith(S3_SCHEME) else Path(settings.location)
        self._client: S3Store | None = None
        self._threads = DaemonThreads(_THREADS, "media")
        self._mounts = set[str]() if self._directory is None else mounts_above(self._directory)
        self._is_probed = self._sends_checksums = False
        self._slow_client: S3Store | None = None
        self._slow_bytes = 0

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
        return await self._threads.run(partial(guarded, function, *arguments))

    # --- in the store's threads -----------------------------------------------------------------

    def _opened(self) -> S3Store:
        if self._client is None:
            self._client = self._bucket(TIMEOUT_S)
        return self._client

    def _bucket(self, timeout_s: float) -> S3Store:
        settings = self._settings
        return open_bucket(
            *(settings.location, settings.s3_endpoint, settings.s3_region, "media_s3_endpoint"),
            timeout_s=timeout_s,
            sends_checksums=self._sends_checksums,
        )

    def _transfer(self, size_bytes: int, request: Callable[[S3Store], T]) -> T:
        """obstore reports no progress, so a small request distinguishes a slow link from a hung bucket.
        Transfers then have the longer timeout, until one fails or one of the same size is quick."""
        if size_bytes <= _SMALL_BYTES:
            return request(self._opened())
        slow, began_s = self._slow_client, time.monotonic()
        try:
            result = request(slow or self._opened())
        except _library_error():
            if slow is not None or time.monotonic() - began_s < TIMEOUT_S:
                self._slow_client = None
                raise
        else:
            if size_bytes >= self._slow_bytes and time.monotonic() - began_s < TIMEOUT_S / 4:
                self._slow_client = None
            return result
        with contextlib.suppress(FileNotFoundError):
            self._bucket(_PROBE_S).head("PROBE/0")
        self._slow_client = slow = self._bucket(SLOW_TIMEOUT_S)
        self._slow_bytes = size_bytes
        return request(slow)

    def _put(self, path: str, data: bytes | memoryview) -> None:
        if self._directory is not None:
            directory.write(self._directory / path, data)
            return
        put = partial(self._transfer, len(data), lambda client: client.put(path, data, use_multipart=False))
        try:
            put()
        except _library_error() as error:
            if not NEEDS_CHECKSUM.search(_message_of(error)):
                raise
            self._sends_checksums = True
            self._client, self._slow_client = self._bucket(TIMEOUT_S), None
            put()

    def _get(self, path: str, span: tuple[int, int] | None) -> bytes | None:
        if self._directory is not None:
            return directory.read(self._directory / path, span)
        client, began_s = self._opened(), time.monotonic()
        try:
            if span is None:
                return bytes(client.get(path).bytes())
            try:
                start, end = span
                return bytes(
                    self._transfer(end - start, lambda each: each.get_range(path, start=start, end=end))
                )
            except _library_error():
                # A failure that outlasted the retries is not about the range.
                if time.monotonic() - began_s < RETRY_S and client.head(path)["size"] < span[1]:
                    return None
                raise
        except FileNotFoundError:
            return None

    def _delete(self, prefix: str) -> None:
        if self._directory is None:
            self._delete_parts(prefix)
        else:
            directory.delete_folder(self._directory / prefix)

    def _delete_parts(self, prefix: str) -> None:
        """A part that cannot be deleted does not keep the others."""
        client, failure = self._opened(), None
        for path in [each["path"] for listed in client.list(prefix) for each in listed]:
            try:
                self._delete_one(path)
            except _library_error() as error:
                failure = failure or error
        if failure is not None:
            raise failure

    def _delete_one(self, path: str) -> None:
        with contextlib.suppress(FileNotFoundError):  # another node was first
            if self._directory is None:
                self._opened().delete(path)
            else:
                (self._directory / path).unlink()

    def _names(self, prefix: str) -> list[bytes]:
        if self._directory is None:
            listed = self._opened().list_with_delimiter(prefix)["common_prefixes"]
            names = [each.rpartition("/")[2] for each in listed]
        else:
            names = directory.names_in(self._directory / prefix)
        return [bytes.fromhex(name) for name in names if _OBJECT.fullmatch(name)]


def _path(store_id: bytes, name: bytes) -> str:
    return f"{store_id.hex()}/{name[:1].hex()}/{name.hex()}"


def _part_path(store_id: bytes, name: bytes, part: int, version: int) -> str:
    return f"{_path(store_id, name)}/{part}" + (f"-{version:08x}" if version else "")


def _library_error() -> type[Exception]:
    from obstore.exceptions import BaseError

    return BaseError


def _message_of(error: Exception) -> str:
    """Returns one line. Of an S3 error it keeps the code and message: other elements can hold credentials."""
    text = " ".join(str(error).partition("\n\nDebug source:")[0].split())
    if causes := re.findall("<(?:Code|Message)>(.*?)</", text):
        text = text.partition("<")[0] + ": ".join(causes)
    return text[:_ERROR_CHARACTERS_MAX]


def guarded(function: Callable[..., T], *arguments: Any) -> T:
    """Calls a function that may use obstore. Raises StoreError."""
    try:
        return function(*arguments)
    except (OSError, ValueError, _library_error()) as error:
        raise StoreError(_message_of(error)) from None
    except BaseException as error:
        if type(error).__name__ != "PanicException":  # obstore does not export the class
            raise
        raise StoreError(f"cannot build a request; check the store's settings: {error}") from None


def open_bucket(
    url: str,
    endpoint: str | None,
    region: str | None,
    endpoint_setting: str,
    *,
    timeout_s: float | None = TIMEOUT_S,
    sends_checksums: bool = False,
) -> S3Store:
    """Returns the client of a bucket. obstore reads the credentials from the standard AWS variables.
    Without `timeout_s`, a request fails only if its response makes no progress."""
    from obstore.store import S3Store

    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"):
        if re.search(r"[\r\n]", os.environ.get(name, "")):
            raise StoreError(f"{name} contains a line break")
    config: Any = {"region": region} if region else {}
    config["disable_bulk_delete"] = True  # not every store has DeleteObjects
    if sends_checksums:
        config["checksum_algorithm"] = "SHA256"
    options: Any = {"allow_http": (endpoint or "").startswith("http:")}
    if timeout_s is None:  # obstore cannot disable the overall timeout
        options |= {"timeout": timedelta(days=7), "read_timeout": timedelta(seconds=TIMEOUT_S)}
    else:
        options |= {"timeout": timedelta(seconds=timeout_s)}
    if endpoint:
        # Without credentials the client would ask a cloud's metadata service, which cannot be meant here.
        if not any(os.environ.get(name) for name in _CREDENTIALS):
            raise StoreError(f"{endpoint_setting} needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
        config["endpoint"] = endpoint
    bucket, _, prefix = url.removeprefix(S3_SCHEME).partition("/")
    return S3Store(
        bucket,
        prefix=prefix.strip("/") or None,
        config=config,
        client_options=options,
        retry_config={
            "max_retries": 1_000,  # only the time limits them
            "retry_timeout": timedelta(seconds=RETRY_S),
            "backoff": {
                "init_backoff": timedelta(seconds=0.1),
                "max_backoff": timedelta(seconds=1),
                "base": 2,
            },
        },
    )
