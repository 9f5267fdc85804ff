"""The TTL of a key in a request."""

from __future__ import annotations

from google.protobuf.duration_pb2 import Duration

from kvraft.api.limits import KEY_TTL_MS_MAX
from kvraft.client.arguments import check_number


def ttl_of(ttl_s: float | None) -> Duration | None:
    """Returns a `ttl_s` argument as a field. Raises ValueError."""
    if ttl_s is None:
        return None
    check_number("ttl_s", ttl_s, 0.001, KEY_TTL_MS_MAX // 1_000)
    seconds, milliseconds = divmod(round(ttl_s * 1_000), 1_000)
    return Duration(seconds=seconds, nanos=milliseconds * 1_000_000)


def check_lifetime(lease_id: int, ttl_s: float | None, keep_expiry: bool) -> None:
    """Raises ValueError if a write says in several ways when its key ends. A node would refuse its batch."""
    if bool(lease_id) + (ttl_s is not None) + keep_expiry > 1:
        raise ValueError("give at most one of `lease_id`, `ttl_s` and `keep_expiry`")
