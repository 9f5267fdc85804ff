"""The tokens and the keys of a new deployment, and what its nodes learn of them."""

from __future__ import annotations

import base64
import hashlib
import os
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

from kvraft.api.authorization import new_token
from kvraft.local.auth import ADMIN, SERVICE
from kvraft.local.issuer import jwks_of
from kvraft.server.initial_auth import commands_of
from kvraft.tls.private_keys import new_key, pem_of

KEY_ID = "1"
_USER_ADMIN = "user-admin"
"""A back end also reads the change feed, and suspends, exports and erases users."""
PRINCIPALS = {"admin": ADMIN, "service": SERVICE}
"""By built-in role, which also names the principal's directory and certificate. A certificate named like its
principal would authenticate it without a token, and could not be revoked."""


@dataclass(frozen=True, slots=True)
class Secrets:
    """Generated in memory, so that invalid input leaves no files."""

    tokens: dict[str, str]
    """By role."""
    expire_time: datetime
    signing_key: bytes | None
    """The PEM key for end users' JWTs, if the application has none."""
    backup_key: bytes
    """A generated one is text, so that a password manager can store it."""
    initial_auth: dict[str, Any]
    """The contents of `initial_auth_file`, which has only digests and public keys."""


def generate(lifetime: timedelta, issuer: dict[str, Any] | None) -> Secrets:
    """`issuer` has the fields of `kvraft.v1.Issuer`; without keys, it gets a new one. Raises ValueError."""
    tokens = {role: new_token() for role in PRINCIPALS}
    expire_time = datetime.now(UTC).replace(microsecond=0) + lifetime
    signing_key = None
    if issuer is not None and not issuer.keys() & {"jwks", "jwks_url"}:
        key = new_key()
        signing_key, issuer = pem_of(key), {**issuer, "jwks": jwks_of(key, KEY_ID)}
    initial_auth: dict[str, Any] = {
        "roles": [{"name": _USER_ADMIN, "grants": [{"access": "ACCESS_ADMIN", "users": ""}]}],
        "principals": [
            {"name": ADMIN, "roles": ["admin"]},
            {"name": SERVICE, "roles": ["service", _USER_ADMIN]},
        ],
        "tokens": [
            {
                "principal": PRINCIPALS[role],
                "sha256": base64.b64encode(hashlib.sha256(token.encode()).digest()).decode(),
                "expire_time": expire_time.isoformat(),
                "note": "kvraft init",
            }
            for role, token in tokens.items()
        ],
        "issuers": [] if issuer is None else [issuer],
    }
    for command in commands_of(initial_auth):
        if command.update_issuer.issuer.jwks:  # validation has reduced it to the public signing keys
            initial_auth["issuers"][0]["jwks"] = command.update_issuer.issuer.jwks
    return Secrets(tokens, expire_time, signing_key, f"{os.urandom(32).hex()}\n".encode(), initial_auth)
