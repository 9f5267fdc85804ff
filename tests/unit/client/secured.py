"""Enables auth on an in-process node, with a least-privilege role and a JWT issuer."""

from __future__ import annotations

import json
import time

import jwt

from kvraft.client import Client, Grant
from tests.support.fakes.one_node import OneNode
from tests.unit.rpc.auth.test_end_users import AUDIENCE, ISSUER, PUBLIC, SECRET


async def enable_auth(served: OneNode) -> str:
    """Returns the token of a service that may access user data, but no keys."""
    served.node.wall_ms = int(time.time() * 1_000)
    async with Client(served.endpoints, timeout_s=30) as admin:
        await admin.auth.update_principal("root", ["admin"])
        await admin.auth.create_token("root")
        await admin.auth.update_role("chat", [Grant.parse("write:users:")])
        await admin.auth.update_principal("chat", ["chat"])
        await admin.auth.update_issuer(ISSUER, json.dumps({"keys": [PUBLIC]}), audience=AUDIENCE)
        created = await admin.auth.create_token("chat")
        await admin.auth.enable()
    return created.token


def user_token(user_id: str, *, lifetime_s: int = 3_600) -> str:
    now_s = int(time.time())
    claims = {"iss": ISSUER, "aud": AUDIENCE, "sub": user_id, "iat": now_s, "exp": now_s + lifetime_s}
    return jwt.encode(claims, SECRET, algorithm="ES256", headers={"kid": "1"})
