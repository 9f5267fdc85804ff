"""The archive's files in a directory or an S3-compatible bucket.

Every call blocks, and raises OSError. The nodes delete files at any time, so one that was just listed may
raise FileNotFoundError.
"""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Protocol, TypeVar

from kvraft.backup.archive.names import UNFINISHED
from kvraft.media.settings import S3_SCHEME
from kvraft.media.store import NEEDS_CHECKSUM, TIMEOUT_S, StoreError, guarded, open_bucket
from kvraft.process.directories import fsync_directory
from kvraft.process.shared_files import create, create_folder

if TYPE_CHECKING:
    from obstore import GetOptions
    from obstore.store import S3Store

SUFFIX = ".archive"
_PART_BYTES = 16 << 20
"""The minimum. An upload keeps a few parts in memory."""
_PARTS_PLANNED = 8_000
"""S3 allows 10,000 parts, so a file may exceed its expected size by a quarter."""
_PARTS_AT_ONCE = 2
_UPLOAD_BYTES_PER_S_MIN = 64 << 10
"""The client does not report the progress of an upload, so its timeout follows from its size."""

T = TypeVar("T")


class MissingBucketError(OSError):
    """The bucket does not exist."""


class Store(Protocol):
    """The archive of one cluster. Its `str` is its location."""

    def listing(self, prefix: str = "") -> dict[str, int]:
        """Returns the names and sizes of the files in a folder, and below it."""

    def write(self, name: str, chunks: Iterable[bytes], expected_bytes: int = 0) -> None:
        """Stores a file durably. It appears only when it is complete. A large one needs `expected_bytes`, an
        estimate from above."""

    def read(self, name: str, size_bytes: int | None = None) -> bytes:
        """Returns a file's contents, or only so many bytes at its start."""

    def local_path(self, name: str, scratch: Path) -> Path:
        """Returns the path of a file, after downloading it to `scratch` if necessary."""

    def delete(self, name: str) -> None:
        """Deletes a file, unless another node has."""


def open_store(
    location: str, cluster_name: str, s3_endpoint: str | None = None, s3_region: str | None = None
) -> Store:
    """Returns the archive of a cluster in a directory or at `s3://BUCKET[/PREFIX]`, without any I/O."""
    folder = cluster_name + SUFFIX
    if location.startswith(S3_SCHEME):
        return _Bucket(f"{location.rstrip('/')}/{folder}", s3_endpoint, s3_region)
    return _Directory(Path(location, folder))


def cluster_names(location: str, s3_endpoint: str | None = None, s3_region: str | None = None) -> list[str]:
    """Returns the clusters that have an archive at a location."""
    if location.startswith(S3_SCHEME):
        folders = _Bucket(location.rstrip("/"), s3_endpoint, s3_region).folders()
    else:
        folders = os.listdir(location)
    return sorted(each.removesuffix(SUFFIX) for each in folders if each.endswith(SUFFIX))


class _Directory:
    def __init__(self, root: Path) -> None:
        self._root = root

    def __str__(self) -> str:
        return str(self._root)

    def listing(self, prefix: str = "") -> dict[str, int]:
        def fail(error: OSError) -> None:
            if not isinstance(error, FileNotFoundError):
                raise error

        self._root.parent.stat()
        sizes = {}
        for folder, _, names in os.walk(self._root / prefix, onerror=fail):
            inside = os.path.relpath(folder, self._root)
            for name in names:
                with contextlib.suppress(FileNotFoundError):  # another node has deleted it
                    sizes[f"{inside}/{name}"] = os.stat(os.path.join(folder, name)).st_size
        self._root.parent.stat()  # a directory that was unmounted meanwhile is not an empty archive
        return sizes

    def write(self, name: str, chunks: Iterable[bytes], expected_bytes: int = 0) -> None:  # noqa: ARG002
        path, unfinished = self._root / name, self._root / f"{name}{UNFINISHED}"
        for folder in reversed(path.parents[: name.count("/") + 1]):  # never a mount point that is missing
            if not folder.is_dir():
                with contextlib.suppress(FileExistsError):
                    create_folder(folder)
                fsync_directory(folder.parent)
        try:
            unfinished.unlink(missing_ok=True)  # of a node that was killed
            with create(unfinished) as file:
                file.writelines(chunks)
                file.flush()
                os.fsync(file.fileno())
            unfinished.rename(path)
        finally:
            with contextlib.suppress(OSError):
                unfinished.unlink()
        fsync_directory(path.parent)

    def read(self, name: str, size_bytes: int | None = None) -> bytes:
        with (self._root / name).open("rb") as file:
            return file.read(size_bytes)

    def local_path(self, name: str, scratch: Path) -> Path:  # noqa: ARG002
        return self._root / name

    def delete(self, name: str) -> None:
        (self._root / name).unlink(missing_ok=True)


class _Bucket:
    def __init__(self, url: str, endpoint: str | None, region: str | None) -> None:
        self._url, self._endpoint, self._region = url, endpoint, region
        self._clients: dict[tuple[float | None, bool], S3Store] = {}
        self._sends_checksums = False
        """Only once the bucket has asked for them, because some S3-compatible stores reject them."""

    def __str__(self) -> str:
        return self._url

    def _client(self, upload_bytes: int | None = None) -> S3Store:
        """Without an upload, a request may last for as long as its response makes progress."""
        timeout_s = None
        if upload_bytes is not None:  # in powers of two, because each timeout needs its own client
            timeout_s = TIMEOUT_S + (1 << (upload_bytes // _UPLOAD_BYTES_PER_S_MIN).bit_length()) - 1
        if (key := (timeout_s, self._sends_checksums)) not in self._clients:
            self._clients[key] = open_bucket(
                *(self._url, self._endpoint, self._region, "backup_s3_endpoint"),
                timeout_s=timeout_s,
                sends_checksums=self._sends_checksums,
            )
        return self._clients[key]

    def folders(self) -> list[str]:
        return _call(lambda: list(self._client().list_with_delimiter()["common_prefixes"]))

    def listing(self, prefix: str = "") -> dict[str, int]:
        return _call(
            lambda: {
                each["path"]: each["size"] for page in self._client().list(prefix or None) for each in page
            }
        )

    def write(self, name: str, chunks: Iterable[bytes], expected_bytes: int = 0) -> None:
        part_bytes = max(_PART_BYTES, expected_bytes // _PARTS_PLANNED)
        rest, head = iter(chunks), bytearray()
        while len(head) <= _PART_BYTES and (chunk := next(rest, None)) is not None:
            head.extend(chunk)
        try:
            self._put(name, bytes(head), rest, part_bytes)
        except OSError as error:
            if self._sends_checksums or not NEEDS_CHECKSUM.search(str(error)):
                raise
            self._sends_checksums = True
            if len(head) > _PART_BYTES:  # its parts are gone, so the caller has to try again
                raise
            self._put(name, bytes(head), rest, part_bytes)

    def _put(self, name: str, head: bytes, rest: Iterator[bytes], part_bytes: int) -> None:
        if len(head) <= _PART_BYTES:
            _call(lambda: self._client(len(head)).put(name, head, use_multipart=False))
            return
        failures: list[Exception] = []

        def parts() -> Iterator[bytes]:
            """obstore replaces the exceptions of an iterator with its own."""
            try:
                yield head
                yield from rest
            except Exception as error:
                failures.append(error)
                raise

        try:
            client = _call(lambda: self._client(_PARTS_AT_ONCE * part_bytes - 1))
            _call(lambda: client.put(name, parts(), chunk_size=part_bytes, max_concurrency=_PARTS_AT_ONCE))
        except Exception as error:  # noqa: BLE001 - raised again
            raise (failures[0] if failures else error) from None

    def read(self, name: str, size_bytes: int | None = None) -> bytes:
        options: GetOptions = {} if size_bytes is None else {"range": (0, size_bytes)}
        try:
            return _call(lambda: bytes(self._client().get(name, options=options).bytes()), name)
        except OSError as error:
            if "InvalidRange" not in str(error):  # an empty object has no range
                raise
            return b""

    def local_path(self, name: str, scratch: Path) -> Path:
        def download() -> None:
            with scratch.open("wb") as file:
                file.writelines(self._client().get(name).stream(min_chunk_size=1 << 20))

        _call(download, name)
        return scratch

    def delete(self, name: str) -> None:
        with contextlib.suppress(FileNotFoundError):
            _call(lambda: self._client().delete(name), name)


def _call(function: Callable[[], T], name: str = "") -> T:
    """With the `name` of the file that a call is for, it may raise FileNotFoundError."""
    try:
        return guarded(function)
    except StoreError as error:
        if name and isinstance(error.__context__, FileNotFoundError):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), name) from None
        raise (MissingBucketError if "NoSuchBucket" in str(error) else OSError)(str(error)) from None
