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
    """What callers may ask for; None: the default policy."""
    metrics_address: str | None
    """Where Prometheus asks; None: nowhere."""
    memory_max: int = 0
    """The resident bytes of this process beyond which it refuses streams; 0: unlimited."""
    sse_online: bool = False
    """Whether devices that read over SSE get a session by default."""
    cached: tuple[str, ...]
    """Prefixes of keys that are kept in memory."""
    hook_url: str | None = None
    hook_secret_file: Path | None = None
    hook_timeout_s: float = 2.0
    hook_content: bool = False
    hook_fail_open_on_outage: bool = False

    @property
    def has_hook(self) -> bool:
        """Whether any flag asks for the authorization hook. An incomplete set of them is an error."""
        return self.hook_url is not None or any(
            (self.hook_secret_file, self.hook_content, self.hook_fail_open_on_outage)
        )
