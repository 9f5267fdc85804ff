"""The HTTP headers of media transfers: digests, ranges, and those that keep uploaded content inert."""

from __future__ import annotations

import base64
import re
from collections.abc import Mapping

from kvraft.gateway.transcoding import OCTETS
from kvraft.proxy.parsing import invalid
from kvraft.proxy.problems import Problem
from kvraft.v1 import media_pb2

INLINE_TYPES = frozenset(
    f"{kind}/{subtype}"
    for kind, subtypes in {
        "image": "apng avif bmp gif heic heif jpeg png webp",
        "audio": "aac flac mp4 mpeg ogg opus wav webm x-m4a x-wav",
        "video": "3gpp mp4 ogg quicktime webm x-matroska",
    }.items()
    for subtype in subtypes.split()
)
"""Formats that cannot carry scripts."""
_RANGE = re.compile(r"bytes=([0-9]{0,20})-([0-9]{0,20})", re.IGNORECASE)
_CONTENT_DIGEST = re.compile(r"(?:^|,)\s*sha-256=:([A-Za-z0-9+/]{43}=):")
_HEX_DIGEST = re.compile(rb"[0-9a-fA-F]{64}")


def sha256_of(parameter: bytes, headers: Mapping[str, str]) -> bytes:
    """Returns the digest in the `sha256` parameter or Content-Digest (RFC 9530). Raises InvalidArgument."""
    if parameter and not _HEX_DIGEST.fullmatch(parameter):
        raise invalid("sha256 must be 64 hexadecimal digits")
    digests = {base64.b64decode(each) for each in _CONTENT_DIGEST.findall(headers.get("content-digest", ""))}
    if parameter:
        digests.add(bytes.fromhex(parameter.decode()))
    if len(digests) != 1:
        raise invalid("give one SHA-256 of the file: `?sha256=HEX` or `Content-Digest: sha-256=:BASE64:`")
    return digests.pop()


def of_download(media: media_pb2.Media) -> dict[str, str]:
    """Returns the headers of every download. They contain no text that the uploader chose freely."""
    mime_type = media.ref.mime_type.partition(";")[0].strip().lower()
    is_inline = mime_type in INLINE_TYPES
    return {
        "Content-Type": mime_type if is_inline else OCTETS,
        "Content-Disposition": "inline" if is_inline else f'attachment; filename="{media.media_id}"',
        "X-Content-Type-Options": "nosniff",
        "Content-Security-Policy": "sandbox; default-src 'none'",
        "Accept-Ranges": "bytes",
        "ETag": f'"{media.ref.sha256.hex()}"',
        "Cache-Control": "private, no-cache",  # access can be withdrawn
    }


def range_of(headers: Mapping[str, str], size_bytes: int, etag: str) -> tuple[int, int] | None:
    """Returns the start and exclusive end of the requested range, or None for the whole file.

    As RFC 9110 allows, a malformed header and several ranges are ignored. Raises Problem (416)."""
    match = _RANGE.fullmatch(headers.get("range", "").strip())
    if match is None or not any(match.groups()) or headers.get("if-range", etag) != etag:
        return None
    first, last = match.groups()
    if first and last and int(last) < int(first):
        return None
    start = int(first) if first else max(0, size_bytes - int(last))
    if start >= size_bytes:
        detail = f"the range is outside the file, which has {size_bytes:,} bytes"
        raise Problem(416, "INVALID_ARGUMENT", detail, headers={"Content-Range": f"bytes */{size_bytes}"})
    return start, min(size_bytes, int(last) + 1) if first and last else size_bytes
