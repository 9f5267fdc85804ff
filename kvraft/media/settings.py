"""A node's media settings. docs/operating/media-store.md describes them."""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.api.limits import DAY_MS

S3_SCHEME = "s3://"


@dataclass(frozen=True, slots=True, kw_only=True)
class MediaSettings:
    """Where files are stored, and the limits that this node applies to uploads."""

    location: str = ""
    """An absolute directory or `s3://BUCKET[/PREFIX]`; empty: this node has no store."""
    is_private: bool = False
    """Whether `location` is the default inside the data directory, which other members cannot reach."""
    s3_endpoint: str | None = None
    s3_region: str | None = None
    file_bytes_max: int = 256 << 20
    quota_bytes: int = 1 << 30
    lifetime_ms: int = 0
    unattached_ms: int = DAY_MS
    upload_timeout_ms: int = 60_000
    uploads_max: int = 64
    disk_reserve_bytes: int = 0
    """Free space that uploads leave in a directory's file system."""
