"""The archive's files in a directory or an S3-compatible bucket.

Every call blocks, and raises OSError. The nodes delete files at any time, so one that was just listed may
raise FileNotFoundError.
"""

from __future__ import annotations

import contextlib
import itertools
import os
from collections.abc import Iterable
from pathlib import Path
from typing import Protocol

from kvraft.backup.archive.names import UNFINISHED
from kvraft.media.bucket import Bucket
from kvraft.media.settings import S3_SCHEME
from kvraft.process.directories import fsync_directory
from kvraft.process.shared_files import create_folder, write_durably

SUFFIX = ".archive"
_PART_BYTES = 16 << 20
"""The minimum. An upload keeps a few parts in memory."""
_PARTS_PLANNED = 8_000
"""S3 allows 10,000 parts, so a file may exceed its expected size by a quarter."""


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
        unfinished.unlink(missing_ok=True)  # of a node that was killed
        write_durably(path, chunks, unfinished=unfinished)

    def read(self, name: str, size_bytes: int | None = None) -> bytes:
        with (self._root / name).open("rb") as file:
            return file.read(size_bytes)

    def local_path(self, name: str, scratch: Path) -> Path:  # noqa: ARG002
        return self._root / name

    def delete(self, name: str) -> None:
        (self._root / name).unlink(missing_ok=True)


class _Bucket(Bucket):
    def __init__(self, url: str, endpoint: str | None, region: str | None) -> None:
        super().__init__(url, endpoint, region, "backup_s3_endpoint")

    def __str__(self) -> str:
        return self.url

    def write(self, name: str, chunks: Iterable[bytes], expected_bytes: int = 0) -> None:
        rest, head = iter(chunks), bytearray()
        while len(head) <= _PART_BYTES and (chunk := next(rest, None)) is not None:
            head.extend(chunk)
        if len(head) <= _PART_BYTES:
            self.put(name, bytes(head))
        else:
            part_bytes = max(_PART_BYTES, expected_bytes // _PARTS_PLANNED)
            self.put_in_parts(name, itertools.chain([bytes(head)], rest), part_bytes)

    def read(self, name: str, size_bytes: int | None = None) -> bytes:
        return b"".join(self.download(name, None if size_bytes is None else (0, size_bytes)))

    def local_path(self, name: str, scratch: Path) -> Path:
        with scratch.open("wb") as file:
            file.writelines(self.download(name))
        return scratch
