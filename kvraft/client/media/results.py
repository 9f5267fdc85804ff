"""Result types of `client.media`."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from kvraft.client.conversion import convert
from kvraft.client.messaging.message import Media
from kvraft.client.results import Header
from kvraft.v1 import media_pb2


@dataclass(frozen=True, slots=True)
class MediaFile:
    """The metadata of a stored file."""

    user_id: str
    """ID of the owner, who uploaded the file. The recipients of a forward see its sender instead."""
    media_id: str
    ref: Media
    """The reference to send in a message, with the file's size, MIME type and SHA-256."""
    create_time: datetime
    """When the upload completed, in cluster time."""
    expire_time: datetime | None
    """When the file will be deleted; None if it does not expire."""
    references: int
    """Number of messages that reference the file. Shown only to the owner and the application."""
    file_name: str = ""
    """The name given at the upload, if any."""

    @classmethod
    def of(cls, message: media_pb2.Media) -> MediaFile:
        return convert(cls, message)


@dataclass(frozen=True, slots=True)
class MediaResult:
    """The result of `MediaFiles.get` and `MediaFiles.download`."""

    header: Header
    file: MediaFile


@dataclass(frozen=True, slots=True)
class MediaPage:
    header: Header
    files: tuple[MediaFile, ...]
    """The files, ordered by media ID."""
    next_page_token: str
    """Token of the next page; empty on the last one."""
    used_bytes: int
    """Total size of the user's files and unfinished uploads."""
    used_files: int
    """Number of the user's files and unfinished uploads."""
    quota_bytes: int
    """The responding node's quota per user (0: no quota)."""


@dataclass(frozen=True, slots=True)
class DeleteMediaResult:
    header: Header
    deleted: bool
    """Whether the file existed."""


@dataclass(frozen=True, slots=True)
class AdoptMediaStoreResult:
    header: Header
    deleted_files: int
    """Number of unknown files deleted from the store."""
