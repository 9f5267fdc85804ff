"""The settings of issuers: whose user a token names, and which logins a revocation covers."""

from __future__ import annotations

import asyncio
import json
from datetime import timedelta
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm

from kvraft.client import user_id_of
from kvraft.commands.init.secrets import generate
from kvraft.machine import features
from kvraft.machine.restored_state import begin_anew
from kvraft.machine.users.core import keys
from kvraft.rpc.auth.auth_alarms import AuthAlarms
from kvraft.rpc.core import token_clock
from kvraft.server import initial_auth
from kvraft.v1 import auth_pb2, cluster_pb2, session_pb2
from tests.unit.cli.served import serving
from tests.unit.cli.test_repeated_options import JWKS
from tests.unit.rpc.auth.test_end_users import ISSUER, NOW_S, jwk, signed
from tests.unit.rpc.secured_port import ISSUER_SETTINGS, SecuredPort, secured_port

PARTNER = "https://partner.example.org"
DIGEST = "~635361c48bb9eab14198e76ea8ab7f1a"
"""From `printf 'a%.0s' {1..65} | sha256sum`."""


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(token_clock, "wall_clock_ms", lambda: NOW_S * 1_000)


async def register(
    port: SecuredPort, name: str = PARTNER, *, as_released: bool = False, **settings: Any
) -> str:
    """Returns the reason of a refusal, or ""."""
    issuer = {**ISSUER_SETTINGS, "name": name, **settings}
    request = auth_pb2.UpdateIssuerRequest(issuer=issuer, secure_defaults=not as_released)
    return str(getattr(await port.ask("admin", request), "reason", ""))


async def user_of(port: SecuredPort, **claims: Any) -> str:
    return str((await port.ask(signed(**claims), auth_pb2.WhoAmIRequest())).user_id)


async def refusal(port: SecuredPort, token: str, user_id: str = "ann") -> str:
    return str(getattr(await port.ask(token, session_pb2.ListDevicesRequest(user_id=user_id)), "reason", ""))


def overlaps(port: SecuredPort) -> list[str]:
    found = AuthAlarms(port.node, port.port.authority).find()
    return [each.message for each in found if each.kind == cluster_pb2.ALARM_KIND_ISSUERS_OVERLAP]


def test_second_issuer_needs_a_user_prefix_or_shared_users() -> None:
    async def story() -> None:
        async with secured_port() as port:
            assert await register(port) == "ISSUER_CONFLICT"
            assert await register(port, subject_claim="email") == "ISSUER_CONFLICT"
            assert await refusal(port, signed(iss=PARTNER)) == "CREDENTIALS_INVALID"
            assert await register(port, shared_users=True) == ""
            assert (await refusal(port, signed(iss=PARTNER)), overlaps(port)) == ("", [])
            assert await register(port, "third", as_released=True) == "ISSUER_CONFLICT"

    asyncio.run(story())


def test_a_prefix_separates_users_in_both_directions() -> None:
    async def story() -> None:
        async with secured_port() as port:
            posing = signed(sub="partner:ann")
            assert await refusal(port, posing, "partner:ann") != "CREDENTIALS_INVALID"  # it is now cached
            assert await register(port, user_id_prefix="partner:") == ""
            assert (await user_of(port), await user_of(port, iss=PARTNER)) == ("ann", "partner:ann")
            assert await refusal(port, signed(iss=PARTNER)) == "FORBIDDEN"
            assert await refusal(port, posing, "partner:ann") == "CREDENTIALS_INVALID"

            assert (
                await register(port, "eu", user_id_prefix="partner:", as_released=True) == "ISSUER_CONFLICT"
            )
            assert await register(port, "eu", user_id_prefix="partner:eu:") == ""
            assert await user_of(port, iss="eu") == "partner:eu:ann"
            nested = signed(iss=PARTNER, sub="eu:ann")
            assert await refusal(port, nested, "partner:eu:ann") == "CREDENTIALS_INVALID"
            assert await register(port, "short", user_id_prefix="a") == "INVALID_ARGUMENT"
            assert overlaps(port) == []

    asyncio.run(story())


def test_a_key_rotation_cannot_change_user_ids() -> None:
    async def story() -> None:
        async with secured_port() as port:
            settings: dict[str, Any] = {"user_id_prefix": "partner:", "subject_claim": "uid"}
            assert await register(port, **settings) == ""
            for forgotten in settings:
                assert (
                    await register(port, as_released=True, **settings | {forgotten: ""}) == "ISSUER_CONFLICT"
                )
            assert await register(port, operations_per_second=50, **settings) == ""
            assert await user_of(port, iss=PARTNER, uid=1042) == "partner:1042"
            assert await refusal(port, signed(iss=PARTNER)) == "CREDENTIALS_INVALID"

    asyncio.run(story())


async def overlap_at_level_8(port: SecuredPort) -> None:
    port.node.machine_level = features.ISSUER_DEFAULTS - 1
    assert await register(port, as_released=True) == ""
    port.node.machine_level = features.LATEST


def test_a_generated_client_cannot_add_an_issuer_that_shares_users_by_accident() -> None:
    async def story() -> None:
        async with secured_port() as port:
            assert await register(port, as_released=True) == "ISSUER_CONFLICT"

    asyncio.run(story())


@pytest.mark.parametrize(
    ("updates", "rate"),
    [
        pytest.param([(0, False)], 100, id="new"),
        pytest.param([(7, False), (0, False)], 7, id="kept"),
        pytest.param([(0, True), (0, False)], 0, id="unlimited"),
    ],
)
def test_an_issuer_has_a_rate_limit_unless_it_is_cleared(updates: list[tuple[int, bool]], rate: int) -> None:
    async def story() -> None:
        async with secured_port() as port:
            for given, clears in updates:
                issuer = {
                    **ISSUER_SETTINGS,
                    "name": PARTNER,
                    "shared_users": True,
                    "operations_per_second": given,
                }
                await port.ask("admin", auth_pb2.UpdateIssuerRequest(issuer=issuer, clear_rate_limit=clears))
            me = await port.ask(signed(iss=PARTNER), auth_pb2.WhoAmIRequest())
            assert me.operations_per_second == rate

    asyncio.run(story())


def test_stored_issuers_that_share_users_keep_working_with_an_alarm() -> None:
    async def story() -> None:
        async with secured_port() as port:
            await overlap_at_level_8(port)
            assert await register(port, operations_per_second=50) == ""
            assert await refusal(port, signed(iss=PARTNER)) == ""
            (message,) = overlaps(port)
            assert f"{ISSUER}, {PARTNER}" in message
            assert await register(port, shared_users=True) == ""
            assert overlaps(port) == []

    asyncio.run(story())


@pytest.mark.parametrize("as_released", [True, False])
def test_a_script_rotates_the_keys_of_two_overlapping_issuers(as_released: bool) -> None:
    async def rotate(port: SecuredPort) -> None:
        key = ec.generate_private_key(ec.SECP256R1())
        jwks = json.dumps({"keys": [jwk(ECAlgorithm.to_jwk(key.public_key()))]})
        for name in (ISSUER, PARTNER):
            assert await register(port, name, as_released=as_released, jwks=jwks) == ""
            assert await refusal(port, signed(key=key, iss=name)) == ""

    async def story() -> None:
        async with secured_port() as port:
            await overlap_at_level_8(port)
            await rotate(port)
            assert len(overlaps(port)) == 1
            assert await register(port, shared_users=True) == ""
            await rotate(port)
            assert overlaps(port) == []

    asyncio.run(story())


async def remove(port: SecuredPort, *names: str) -> None:
    for name in names:
        assert not hasattr(await port.ask("admin", auth_pb2.DeleteIssuerRequest(issuer=name)), "reason")


@pytest.mark.parametrize("settings", [{}, {"login_time_claim": "auth_time"}], ids=str)
def test_a_removed_issuer_returns_beside_the_one_with_which_it_shared_users(settings: dict[str, Any]) -> None:
    async def story() -> None:
        async with secured_port() as port:
            await overlap_at_level_8(port)
            for names in ([PARTNER], [PARTNER], [ISSUER], [ISSUER, PARTNER]):
                await remove(port, *names)
                assert await refusal(port, signed(iss=names[0])) == "CREDENTIALS_INVALID"
                assert [await register(port, each, **settings) for each in names] == [""] * len(names)
                assert [await refusal(port, signed(iss=each)) for each in (ISSUER, PARTNER)] == ["", ""]
            assert len(overlaps(port)) == 1

    asyncio.run(story())


def test_a_removed_issuer_gains_no_other_users_by_returning() -> None:
    async def story() -> None:
        async with secured_port() as port:
            assert await register(port, user_id_prefix="partner:") == ""
            await remove(port, PARTNER)
            assert await register(port) == "ISSUER_CONFLICT"

            assert await register(port, shared_users=True) == ""
            await remove(port, ISSUER)
            assert await register(port, "third") == "ISSUER_CONFLICT"
            assert await register(port, ISSUER, subject_claim="email") == "ISSUER_CONFLICT"
            assert await register(port, ISSUER) == ""

            await remove(port, ISSUER, PARTNER)
            assert await register(port, "third") == ""
            assert await register(port, ISSUER) == "ISSUER_CONFLICT"

    asyncio.run(story())


def test_only_the_latest_issuer_removals_are_remembered() -> None:
    async def story() -> None:
        async with secured_port() as port:
            for number in range(257):
                issuer = {**ISSUER_SETTINGS, "name": str(number), "shared_users": True}
                port.node.do(update_issuer={"issuer": issuer})
                port.node.do(delete_issuer={"issuer": str(number)})
            assert [await register(port, name) for name in "01"] == ["ISSUER_CONFLICT", ""]

    asyncio.run(story())


@pytest.mark.parametrize("names", [("kvraft-dev", PARTNER), (PARTNER, "kvraft-dev")])
def test_the_development_issuer_does_not_conflict(names: tuple[str, str]) -> None:
    async def story() -> None:
        async with secured_port() as port:
            await remove(port, ISSUER)
            assert [await register(port, each) for each in names] == ["", ""]
            assert [await user_of(port, iss=each) for each in names] == ["ann", "ann"]
            assert overlaps(port) == []
            assert await register(port, "third") == "ISSUER_CONFLICT"

    asyncio.run(story())


def test_issuer_conflicts_at_level_4_match_the_release() -> None:
    async def story() -> None:
        async with secured_port() as port:
            port.node.machine_level = 4
            assert await register(port, "kvraft-dev") == "ISSUER_CONFLICT"
            assert await register(port, as_released=True) == ""
            await remove(port, PARTNER)
            assert await register(port) == "ISSUER_CONFLICT"
            assert port.node.state.get(keys.ISSUER_PAIRS) is None

    asyncio.run(story())


@pytest.mark.parametrize(
    ("subject", "user_id"),
    [("a" * 64, "a" * 64), ("a" * 65, DIGEST), ("auth0|zoë@example.org/1", "auth0|zoë@example.org/1")],
)
def test_only_a_long_subject_is_replaced(subject: str, user_id: str) -> None:
    async def story() -> None:
        async with secured_port() as port:
            assert await user_of(port, sub=subject) == user_id_of(subject) == user_id

    asyncio.run(story())


def test_different_subjects_are_different_users() -> None:
    subjects = ["a" * 65, DIGEST, "a" * 254 + "b", "a" * 255, "é" * 127, "a" * 64]
    for prefix in ("", "p" * 23 + ":"):
        user_ids = {user_id_of(each, prefix) for each in subjects}
        assert len(user_ids) == len(subjects)
        assert all(each.startswith(prefix) and len(each.encode()) <= 64 for each in user_ids)


@pytest.mark.parametrize("prefix", ["~", "partner:~"])
def test_a_prefix_cannot_take_over_the_users_with_long_subjects(prefix: str) -> None:
    async def story() -> None:
        async with secured_port() as port:
            assert await register(port, user_id_prefix=prefix) == "INVALID_ARGUMENT"

    asyncio.run(story())


def test_an_initial_auth_file_is_checked_before_it_is_applied() -> None:
    document = generate(timedelta(days=1), {**ISSUER_SETTINGS, "user_id_prefix": "own:"}).initial_auth
    document["issuers"].append({**ISSUER_SETTINGS, "name": PARTNER, "user_id_prefix": "own:"})
    with pytest.raises(ValueError, match="would give access to the users of the issuer"):
        initial_auth.commands_of(document)
    document["issuers"][1]["shared_users"] = True
    assert initial_auth.commands_of(document)


def test_kvctl_explains_how_to_resolve_an_issuer_conflict() -> None:
    with serving() as served:
        served.node.node.told.feature_level = features.LATEST
        assert served.run("issuer", "set", "own", str(JWKS), "--audience=chat").exit_code == 0
        second = ("issuer", "set", "partner", str(JWKS), "--audience=chat")
        refused = served.run(*second)
        assert (refused.exit_code, "its own user ID prefix" in refused.stderr) == (1, True)
        assert served.run(*second, "--user-id-prefix=partner:").exit_code == 0
        printed = served.run("issuer", "user-id", "partner", "a" * 65, "-o", "json").stdout
    assert json.loads(printed) == {"user_id": f"partner:{DIGEST}"}


def issued(port: SecuredPort, **claims: Any) -> str:
    now_s = port.node.wall_ms // 1_000
    return signed(iss=PARTNER, iat=now_s, exp=now_s + 60, **claims)


def wait(port: SecuredPort, seconds: int) -> None:
    port.node.wall_ms += seconds * 1_000
    port.node.do(register_device={"user_id": "other", "device_id": "phone"})


@pytest.mark.parametrize(
    "logout",
    [
        {"revoke_sessions": {"user_id": "ann"}},
        {"revoke_sessions": {"user_id": "ann", "device_id": "phone"}},
        {"remove_device": {"user_id": "ann", "device_id": "phone"}},
        {"erase_user": {"user_id": "ann"}},
    ],
)
def test_revocation_refuses_a_refreshed_token_but_not_a_new_login(logout: dict[str, Any]) -> None:
    async def story() -> None:
        async with secured_port() as port:
            assert await register(port, shared_users=True, login_time_claim="auth_time") == ""
            assert await register(port, shared_users=True, as_released=True) == ""  # a key rotation
            port.node.do(**logout)
            wait(port, 1)
            port.node.do(register_device={"user_id": "ann", "device_id": "phone"})
            assert await refusal(port, issued(port, dev="phone", auth_time=NOW_S)) == "SESSION_REVOKED"
            assert await refusal(port, issued(port, dev="phone", auth_time=NOW_S + 1)) == ""
            assert await refusal(port, issued(port, dev="phone")) == ""
            assert await refusal(port, issued(port, auth_time="yesterday")) == "CREDENTIALS_INVALID"

    asyncio.run(story())


@pytest.mark.parametrize(
    ("claim", "auth_time", "reason"),
    [("", NOW_S, "SESSION_REVOKED"), ("", "not a time", ""), ("iat", NOW_S, "")],
)
def test_a_revocation_goes_by_auth_time_unless_the_issuer_opts_out(
    claim: str, auth_time: object, reason: str
) -> None:
    async def story() -> None:
        async with secured_port() as port:
            assert await register(port, shared_users=True, login_time_claim=claim) == ""
            port.node.do(revoke_sessions={"user_id": "ann"})
            wait(port, 1)
            assert await refusal(port, issued(port, auth_time=auth_time)) == reason

    asyncio.run(story())


def test_refreshed_token_is_accepted_after_a_restore() -> None:
    async def story() -> None:
        async with secured_port() as port:
            assert await register(port, shared_users=True, login_time_claim="auth_time") == ""
            before = issued(port, auth_time=NOW_S - 100)
            begin_anew(port.node.state, port.node.revision, port.node.wall_ms)
            wait(port, 1)
            assert await refusal(port, before) == "CREDENTIALS_INVALID"
            assert await refusal(port, issued(port, auth_time=NOW_S - 100)) == ""

    asyncio.run(story())


UUID = "123e4567-e89b-12d3-a456-426614174000"


def test_jwt_signed_with_a_shared_secret_is_refused_with_that_cause() -> None:
    async def story() -> None:
        async with secured_port() as port:
            token = signed("s" * 64, algorithm="HS256", headers={"kid": "legacy"})
            refused = await port.ask(token, session_pb2.ListDevicesRequest(user_id="ann"))
            assert "shared secret" in refused.metadata["message"]

    asyncio.run(story())


def test_a_uuid_is_a_device_id() -> None:
    async def story() -> None:
        async with secured_port() as port:
            response = await port.ask(signed(dev=UUID), session_pb2.RegisterDeviceRequest(user_id="ann"))
            assert response.device.device_id == UUID

    asyncio.run(story())
