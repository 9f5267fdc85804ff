"""Bob's devices, each with its own login, and with tokens that have no `dev` claim.

phone    stays logged in
tablet   was removed
tv       was removed with `may_return`
laptop   was stolen
watch    was removed, and then reported as stolen
pager    was stolen, and has no login time
"""

from __future__ import annotations

import base64

import jwt
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from kvraft.machine import features
from tests.cluster.support.harness import eventually
from tests.compat.golden.chapters import Cast
from tests.compat.golden.messenger import Messenger
from tests.compat.golden.record import JWKS
from tests.compat.golden.recorded import assert_same

ISSUER = "logins"
LOGINS_S = {
    device: 1_600_000_000 + n for n, device in enumerate(("phone", "tablet", "tv", "laptop", "watch"))
}
_KEY = Ed25519PrivateKey.from_private_bytes(
    base64.urlsafe_b64decode("nWGxne_9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A=")
)
"""The private key of RFC 8037, which belongs to `JWKS`."""
_HOUR_S = 3_600


async def _hello(m: Messenger, c: Cast, device: str, *, login_s: int = 0, age_s: int = 0) -> str:
    """Connects with a token that was refreshed `age_s` ago. Returns the reason of a refusal, if any."""
    now_s = int(m.time_s())
    claims = {"iss": ISSUER, "aud": "chat", "sub": c.bob, "iat": now_s - age_s, "exp": now_s + _HOUR_S}
    claims["auth_time"] = login_s or LOGINS_S[device]
    token = jwt.encode(claims, _KEY, "EdDSA", headers={"kid": "1"})
    async with m.connect(c.bob, device, token=token, stay_removed=True) as connection:
        return connection.refusal


def _after_removal(c: Cast) -> str:
    """Returns the refusal of the login that a removed device had."""
    return "SESSION_REVOKED" if c.level >= features.REVOKED_LOGINS else "DEVICE_NOT_FOUND"


async def _await_valid_tokens(m: Messenger, c: Cast) -> None:
    """`iat` has whole seconds, so a token from the second of a restore is refused."""

    async def is_accepted() -> bool:
        refusal = await _hello(m, c, "phone")
        assert refusal in ("", "CREDENTIALS_INVALID"), refusal
        return not refusal

    await eventually(is_accepted, "the phone's refreshed token is accepted")


async def begin(m: Messenger, c: Cast) -> None:
    issuer = {"name": ISSUER, "audience": "chat", "jwks": JWKS, "login_time_claim": "auth_time"}
    await c.do("Auth.UpdateIssuer", issuer=issuer | {"shared_users": True})
    await c.do("Session.RegisterDevice", user_id=c.bob, device_id="pager")
    async with m.requiring_tokens():
        await _await_valid_tokens(m, c)
        for device in LOGINS_S:
            assert_same(await _hello(m, c, device), "", f"the first hello of the {device}")
        await c.do("Session.RemoveDevice", user_id=c.bob, device_id="tablet")
        await c.do("Session.RemoveDevice", user_id=c.bob, device_id="tv", may_return=True)
        assert_same(await _hello(m, c, "tablet"), _after_removal(c), "the hello of the removed tablet")


async def finish(_: Messenger, c: Cast) -> None:
    await c.do("Session.RemoveDevice", user_id=c.bob, device_id="watch")
    for device in ("laptop", "watch", "pager"):
        response = await c.do("Session.RevokeSessions", user_id=c.bob, device_id=device, stolen=True)
        assert_same(response["login_unknown"], device == "pager", f"`login_unknown` of the {device}")


async def check(m: Messenger, c: Cast) -> None:
    devices = (await c.do("Session.ListDevices", user_id=c.bob))["devices"]
    found = sorted((each["device_id"], each.get("login_time")) for each in devices)
    expected = [("laptop", "2020-09-13T12:26:43Z"), ("pager", None), ("phone", "2020-09-13T12:26:40Z")]
    assert_same(found, expected, "the login times")
    async with m.requiring_tokens():
        await _await_valid_tokens(m, c)
        for device, options, refusal in (
            ("phone", {"age_s": _HOUR_S}, "CREDENTIALS_INVALID"),
            ("laptop", {}, "SESSION_REVOKED"),
            ("watch", {}, "SESSION_REVOKED"),
            ("tablet", {}, _after_removal(c)),
            ("tablet", {"login_s": LOGINS_S["phone"]}, "DEVICE_NOT_FOUND"),
            ("tablet", {"login_s": int(m.time_s())}, ""),
            ("tv", {}, ""),
        ):
            assert_same(
                await _hello(m, c, device, **options), refusal, f"the hello of the {device} {options}"
            )
