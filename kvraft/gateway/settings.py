"""The gateway's settings."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from kvraft.api import origins, removed
from kvraft.config.values import ADDRESS, BOOLEAN, FILE, SECRET_FILE, Kind, integer, list_of, seconds, size
from kvraft.proxy.web import WebSettings

_ORIGINS = list_of(
    "a list of origins: SCHEME://HOST[:PORT] without a path or wildcard, or *",
    "ORIGIN",
    lambda texts: tuple(map(origins.normalize, origins.split(texts))),
)


@dataclass(frozen=True, kw_only=True)
class GatewaySettings(WebSettings):
    """All settings of `kvraft gateway`."""

    REMOVED = (*removed.GATEWAY, *removed.SUCCESSORS)

    listen: Annotated[str, ADDRESS] = "127.0.0.1:8080"
    origins: Annotated[tuple[str, ...], _ORIGINS, "allow_origin"] = ()
    """Web origin allowed to make cross-origin (CORS) requests, such as https://app.example.org, or * for any.
    Repeatable (default: same origin only)."""
    memory_max: Annotated[int, size(1 << 20, 1 << 50).or_word("0", 0)] = 0
    """Refuse new streams and WebSockets while the gateway uses more memory than this, such as 800MiB (0:
    unlimited). Needs Linux."""
    policy_file: Annotated[Path | None, FILE] = None
    """TOML file that limits methods, request rate, streams and request size. Reloaded on SIGHUP (default: 100
    streams per token, and no other limit)."""
    hook_url: Annotated[str | None, Kind("an http or https URL", "URL")] = None
    """Endpoint of your back end that allows or refuses end users' messages, reactions and invitations (see
    docs/guides/authorization-hook.md). Implies `require_auth` (default: no hook)."""
    hook_secret_file: Annotated[Path | None, SECRET_FILE] = None
    """File with the secrets that sign the hook's requests, one per line. Reloaded automatically."""
    hook_timeout_s: Annotated[float, seconds(0.01, 30), "hook_timeout"] = 2.0
    """Timeout of a request to the hook."""
    hook_content: Annotated[bool, BOOLEAN] = False
    """Also send each request's content to the hook."""
    hook_fail_open_on_outage: Annotated[bool, BOOLEAN] = False
    """Allow a request if the hook does not respond or responds with 5xx, and a probe without the request's
    content fails too (default: return a retryable error)."""
    cached: Annotated[tuple[str, ...], list_of("a list of key prefixes", "PREFIX"), "cache"] = ()
    """Cache keys with this prefix in memory to serve STALE and AT_LEAST reads. Repeatable."""
    sse_online: Annotated[bool, BOOLEAN] = False
    """Open a session for every device that reads messages over SSE, so that it counts as online.
    Acknowledgements with epoch 0 must then go through a gateway (default: only with ?online=true)."""
    metrics_address: Annotated[str | None, ADDRESS] = None
    """Address on which to serve Prometheus metrics at /metrics (default: disabled)."""
    workers: Annotated[int, integer(1, 256)] = 1
    """Number of processes that serve the port. Each uses about one core, applies the policy's limits
    separately, and has an equal part of `connections_max` and `memory_max`."""
    stop_at_eof: Annotated[bool, BOOLEAN] = False
    """Shut down when standard input is closed."""

    def check(self) -> None:
        """Also refuses an incomplete authorization hook."""
        super().check()
        self.check_together("hook_url", "hook_secret_file")
        for key in ("hook_content", "hook_fail_open_on_outage"):
            if getattr(self, key):
                self.check_needs(key, "hook_url")
