"""The most roles, principals, tokens and issuer keys, and the audit log of their creation."""

from __future__ import annotations

import json
from base64 import urlsafe_b64encode
from hashlib import sha256, shake_256

from bench.limits.cases.users import user_ids
from bench.limits.catalog import DESTROYS, State
from bench.limits.cell import Cell, Fields, RefusedError, timestamp
from kvraft.api import limits

ROLES = user_ids(limits.ROLES_MAX - 1, "role")
PRINCIPAL = user_ids(1, "principal")[0]
_RSA_BYTES = 512


def _role(name: str) -> Fields:
    grants = [
        {"access": "ACCESS_WRITE", "keys": {"start": prefix.ljust(480, b"a"), "end": prefix.ljust(480, b"b")}}
        for prefix in (b"%s%d" % (name.encode(), number) for number in range(limits.GRANTS_MAX))
    ]
    return {"name": name, "grants": grants}


def _principal(name: str) -> Fields:
    return {"name": name, "roles": ROLES[: limits.PRINCIPAL_ROLES_MAX]}


def _token(cell: Cell, principal: str, number: int) -> Fields:
    digest, expire_time = (
        sha256(f"{principal}{number}".encode()).digest(),
        timestamp(cell.now_ms() + limits.DAY_MS),
    )
    return {"principal": principal, "sha256": digest, "expire_time": expire_time, "note": "n" * 256}


def _issuer(number: int, keys: int = limits.ISSUER_KEYS_MAX) -> Fields:
    """Returns an issuer with RSA keys of 4,096 bits, whose moduli are arbitrary odd numbers."""
    moduli = (
        b"\xff%s\xff" % shake_256(b"%d %d" % (number, each)).digest(_RSA_BYTES - 2) for each in range(keys)
    )
    jwks = [
        {
            "kty": "RSA",
            "kid": str(position),
            "e": "AQAB",
            "n": urlsafe_b64encode(modulus).rstrip(b"=").decode(),
        }
        for position, modulus in enumerate(moduli)
    ]
    return {
        "name": f"issuer-{number}",
        "audience": "chat",
        "jwks": json.dumps({"keys": jwks}),
        "user_id_prefix": f"{number}:",
    }


@State.of(gate_scale=0.05)
async def full_auth(cell: Cell) -> None:
    for name in ROLES[: max(limits.PRINCIPAL_ROLES_MAX + 1, cell.scaled(len(ROLES)))]:
        await cell.call("UpdateRole", role=_role(name))
    for name in user_ids(cell.scaled(limits.PRINCIPALS_MAX), "principal"):
        await cell.call("UpdatePrincipal", principal=_principal(name))
        for number in range(limits.TOKENS_MAX - 1):
            cell.notes["token_id"] = (await cell.call("CreateToken", **_token(cell, name, number))).token_id
    await cell.call("UpdateIssuer", issuer=_issuer(0))


full_auth.listing("ListAuditEntries")
full_auth.call("WhoAmI")
full_auth.call("UpdatePrincipal", principal={"name": PRINCIPAL, "roles": ROLES[1:21]})
full_auth.call("DisableAuth")
full_auth.add("GetAuth", "GetAuth", lambda cell: cell.call("GetAuth"))
full_auth.add("UpdateRole", "UpdateRole", lambda cell: cell.call("UpdateRole", role=_role(ROLES[0])))
full_auth.add("UpdateIssuer", "UpdateIssuer", lambda cell: cell.call("UpdateIssuer", issuer=_issuer(1)))
full_auth.add(
    "CreateToken", "CreateToken", lambda cell: cell.call("CreateToken", **_token(cell, PRINCIPAL, -1))
)
full_auth.add(
    "DeleteToken", "DeleteToken", lambda cell: cell.call("DeleteToken", token_id=cell.notes["token_id"])
)


@full_auth.case("EnableAuth")
async def without_administrator(cell: Cell) -> None:
    """It searches all principals for one."""
    try:
        await cell.call("EnableAuth")
    except RefusedError:
        return
    raise AssertionError("auth was enabled")


full_auth.call("DeletePrincipal", principal=PRINCIPAL)
full_auth.call("DeleteIssuer", issuer="issuer-0")
full_auth.call("DeleteRole", DESTROYS, role=ROLES[limits.PRINCIPAL_ROLES_MAX])
