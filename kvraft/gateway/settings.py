"""The gateway's settings."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from kvraft.proxy.web import WebSettings


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewaySettings(WebSettings):
    """The values of the flags."""

    origins: tuple[str, ...]
    """The allowed CORS origins."""
    policy_file: Path | None
    """What callers may ask for; None: nothing is forbidden."""
    metrics_address: str | None
    """Where Prometheus asks; None: nowhere."""
    require_auth: bool = False
    """Whether requests are refused while the cluster's auth is disabled."""
    sse_online: bool = False
    """Whether devices that read over SSE get a session by default."""
    cached: tuple[str, ...]
    """Prefixes of keys that are kept in memory."""
