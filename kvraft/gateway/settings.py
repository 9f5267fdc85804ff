"""The gateway's settings."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from kvraft.api import recommended
from kvraft.proxy.policy import Policy, read_policy
from kvraft.proxy.web import WebSettings


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewaySettings(WebSettings):
    """The values of the flags."""

    defaults: str | None = None
    """The release whose recommended values apply."""
    origins: tuple[str, ...]
    """The allowed CORS origins."""
    policy_file: Path | None
    """What callers may ask for; None: nothing is forbidden."""
    metrics_address: str | None
    """Where Prometheus asks; None: nowhere."""
    require_auth: bool = False
    """Whether requests are refused while the cluster's auth is disabled."""
    require_leader: bool = False
    """Whether a new gateway is ready only after it has reached a node that has a leader."""
    keep_removed_out: bool = False
    """Whether every hello gets `stay_removed`, and a refreshed token never counts as a new login."""
    queue_by_timeout: bool = False
    """Whether a request waits for admission for half of its timeout, even if that is over 2 s."""
    strict_settings: bool = False
    """Whether an invalid origin, or a policy that does not apply inside a Pipeline, is an error."""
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
    hook_fail_open: bool = False
    hook_fail_open_on_outage: bool = False
    hook_confirm_outage: bool = False
    """Whether the hook fails open only if a probe fails too."""

    def read_policy(self) -> Policy:
        """Raises ValueError."""
        defaults = recommended.values("gateway", self.defaults)
        return read_policy(self.policy_file, defaults, is_strict=self.strict_settings)

    @property
    def has_hook(self) -> bool:
        """Whether any flag asks for the authorization hook. An incomplete set of them is an error."""
        return self.hook_url is not None or any(
            (self.hook_secret_file, self.hook_content, self.hook_fail_open, self.hook_fail_open_on_outage)
        )
