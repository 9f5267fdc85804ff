"""Request metadata that carries credentials."""

from __future__ import annotations

import secrets

_SCHEME = "Bearer "
_MARK = "kvr1_"
"""The prefix of tokens, by which scanners find those that were published by mistake."""

ANONYMOUS = "anonymous"
"""Token that a gateway or console sends for a caller without credentials. It prevents the request from being
authenticated by the proxy's own certificate."""

CLIENT_HEADER = "kvraft-client"
"""Metadata with an unguessable ID of one client. A token sent with it refreshes that client's open
streams."""
FIND_LEADER_HEADER = "kvraft-find-leader"
"""Marks a leader lookup: Status includes the leader's client address even for an end user, and GetLease
waits for the contacted cell's leader instead of going to cell 0."""
FIND_LEADER = ((FIND_LEADER_HEADER, "1"),)
RELAY_HEADER = "kvraft-relay"
"""Asks a follower to relay a call that needs the leader, instead of refusing it with NOT_LEADER."""
RELAY = ((RELAY_HEADER, "1"),)
OPEN_PROXY_HEADER = "kvraft-open-proxy"
"""In a Status call, the address of a proxy that serves anonymous callers only until finalization."""
PROBE_LEASE_ID = 1
"""Read by clients to wait for an election and to detect a stalled node. That read has its own rate limit."""
LEADER_PROBE_KEY = b"\x00"
"""Read by clients to wait for an election, and by gateways to detect disabled auth."""
AUTH_DISABLED_WARNING = (
    "TLS is on but auth is disabled, so every client that can connect has full access; run `kvctl auth "
    "enable`, and set `require_auth` to refuse requests in this state"
)
LAST_OPEN_LEVEL = 8


def stays_open(level: int) -> bool:
    """Returns whether a process without `require_auth` serves anonymous callers beyond loopback at a feature
    level (0: unknown). An upgrade must not lock them out before it is finalized."""
    return 0 < level <= LAST_OPEN_LEVEL


def new_token() -> str:
    """Returns a random token for a principal."""
    return _MARK + secrets.token_urlsafe(32)


def is_jwt(token: str) -> bool:
    """Returns whether a token can authenticate only an end user. Any other can authenticate only a service.
    Gateways rely on nodes to apply the same rule."""
    return token.count(".") == 2


def header_of(token: str) -> str:
    """Returns the `authorization` header value for a token."""
    return _SCHEME + token


def token_in(header: str) -> str:
    """Returns the token in an `authorization` header. The scheme is optional."""
    return header[len(_SCHEME) :] if header[: len(_SCHEME)].lower() == _SCHEME.lower() else header
