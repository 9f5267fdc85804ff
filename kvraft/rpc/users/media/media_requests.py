"""Validation of MediaService requests and internal media commands. Each check raises RequestError."""

from __future__ import annotations

import hashlib
import re

from kvraft.api.errors import RequestError
from kvraft.api.limits import (
    AHEAD_MS_MAX,
    DAY_MS,
    MEDIA_BYTES_MAX,
    MEDIA_CHUNK_BYTES_MAX,
    MEDIA_METADATA_BYTES_MAX,
    MIME_TYPE_BYTES_MAX,
)
from kvraft.api.reasons import Reason
from kvraft.machine.users.media import media_rows
from kvraft.rpc.core.rules import check_most, check_not_empty, invalid
from kvraft.rpc.users.messages.message_requests import SHA256_BYTES, check_file_name
from kvraft.rpc.validation.checks import check_bytes, check_user_id
from kvraft.rpc.validation.field_rules import check_fields, validator
from kvraft.v1 import media_pb2

DEFAULT_MIME_TYPE = "application/octet-stream"
DURATION_MS_MAX = 100 * AHEAD_MS_MAX
_MIME_TYPE = re.compile(r"[\w!#$&^.+-]+/[\w!#$&^.+-]+( *;[ -~]*)?", re.ASCII)
_EMPTY_SHA256 = hashlib.sha256().digest()
_Request = media_pb2.UploadMediaRequest
_Update = media_pb2.UpdateUploadCommand


def check_read(request: media_pb2.GetMediaRequest | media_pb2.DownloadMediaRequest) -> None:
    """Checks a GetMedia or DownloadMedia."""
    check_fields(request)
    if request.viewer_id:
        check_user_id("viewer_id", request.viewer_id)


def check_upload(request: media_pb2.UploadMediaRequest, file_bytes_max: int) -> None:
    """Checks the first request of an upload, whose defaults are filled in."""
    if request.offset and request.action != _Request.ACTION_APPEND:
        raise invalid("offset", "is only for ACTION_APPEND")
    if request.metadata and request.action != _Request.ACTION_CREATE:
        raise invalid("metadata", "is only for ACTION_CREATE")
    if request.data and request.action not in (_Request.ACTION_UNSPECIFIED, _Request.ACTION_APPEND):
        raise invalid("data", "must be sent with ACTION_APPEND")
    if request.action not in (_Request.ACTION_UNSPECIFIED, _Request.ACTION_CREATE):
        check_fields(request)
        return
    if request.size_bytes > file_bytes_max:  # before `sha256`, so that a client can ask before it hashes
        what = f"the file has {request.size_bytes:,} bytes; at most {file_bytes_max:,} are allowed"
        raise RequestError.of(Reason.MEDIA_TOO_LARGE, what)
    _check_content(request, is_resumable=bool(request.action))
    if request.HasField("ttl") and not 1_000 <= request.ttl.ToMilliseconds() <= AHEAD_MS_MAX:
        raise invalid("ttl", f"must be from 1 s to {AHEAD_MS_MAX // DAY_MS} days")


def check_chunk(data: bytes) -> None:
    """Checks the `data` of any request of an upload."""
    check_bytes("data", data, MEDIA_CHUNK_BYTES_MAX)


def _check_content(request: _Request | media_pb2.ReserveMediaCommand, *, is_resumable: bool) -> None:
    """Checks the description of a file. A resumable upload may omit the SHA-256, which the commit
    computes."""
    check_fields(request)
    check_bytes("mime_type", request.mime_type, MIME_TYPE_BYTES_MAX)
    if not _MIME_TYPE.fullmatch(request.mime_type):
        raise invalid("mime_type", "must be a MIME type in printable ASCII, such as image/png")
    if not request.size_bytes and request.sha256 != _EMPTY_SHA256 and (request.sha256 or not is_resumable):
        raise invalid("size_bytes", "is 0, but `sha256` is not that of an empty file; give the size")
    if request.sha256 or not is_resumable:
        _check_length("sha256", request.sha256, SHA256_BYTES)
    if request.file_name:
        check_file_name("file_name", request.file_name)
    check_bytes("metadata", request.metadata, MEDIA_METADATA_BYTES_MAX)
    if not (request.metadata.isascii() and request.metadata.isprintable()):
        raise invalid("metadata", "must be printable ASCII")


def _check_length(field: str, value: bytes, size_bytes: int) -> None:
    if len(value) != size_bytes:
        raise invalid(field, f"has {len(value):,} bytes; it must have {size_bytes}")


@validator(media_pb2.ReserveMediaCommand)
def _check_reserve(command: media_pb2.ReserveMediaCommand) -> None:
    _check_content(command, is_resumable=command.resumable)
    check_most("lifetime_ms", command.lifetime_ms, DURATION_MS_MAX)
    _check_length("object_name", command.object_name, media_rows.NAME_BYTES)
    check_most("size_bytes", command.size_bytes, MEDIA_BYTES_MAX)
    check_most("timeout_ms", command.timeout_ms, DURATION_MS_MAX)


@validator(_Update)
def _check_update(command: _Update) -> None:
    check_fields(command)
    if not command.step or command.step not in _Update.Step.values():
        raise invalid("step", f"has unknown value {command.step}")
    check_most("timeout_ms", command.timeout_ms, DURATION_MS_MAX)
    check_most("lifetime_ms", command.lifetime_ms, DURATION_MS_MAX)


@validator(media_pb2.BindMediaStoreCommand)
def _check_bind(command: media_pb2.BindMediaStoreCommand) -> None:
    _check_length("store_id", command.store_id, media_rows.NAME_BYTES)
    _check_length("marker", command.marker, media_rows.NAME_BYTES)


@validator(media_pb2.ForgetMediaCommand)
def _check_forget(command: media_pb2.ForgetMediaCommand) -> None:
    check_not_empty("entries", command.entries)
    for entry in command.entries:
        _check_length("entries", entry, media_rows.GARBAGE_ENTRY_BYTES)
