"""The manual's recipes as printed, with tokens of the shapes that their providers document."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from jwt.algorithms import RSAAlgorithm

from kvraft.machine import features
from kvraft.rpc.auth.jwt_verifier import InvalidTokenError, JwtVerifier
from kvraft.v1 import auth_pb2
from tests.unit.cli.served import serving
from tests.unit.rpc.auth.test_end_users import NOW_S, jwk, signed

PAGE = (Path(__file__).parents[4] / "docs/guides/jwts.md").read_text()
LOGIN_S, UUID = NOW_S - 9, "123e4567-e89b-12d3-a456-426614174000"
PASSWORD, TOTP = {"method": "password", "timestamp": LOGIN_S}, {"method": "totp", "timestamp": NOW_S}
SUPABASE = {"sub": UUID, "aud": "authenticated", "role": "authenticated", "is_anonymous": False}
GUEST = {"is_anonymous": True, "aal": "aal1", "amr": [{"method": "anonymous", "timestamp": LOGIN_S}]}
PROVIDERS = {
    "Keycloak": (
        {"sub": UUID, "aud": "account", "azp": "CLIENT_ID", "typ": "Bearer", "auth_time": LOGIN_S},
        [{"acr": "0"}],
        [("typ", {"typ": "ID", "aud": "CLIENT_ID"}), ("auth_time", {"auth_time": None})],
    ),
    "Auth0": (
        {"sub": "auth0|6553", "aud": ["API_IDENTIFIER", "https://userinfo"], "exp": NOW_S + 86_400},
        [{"sub": "samlp|corp|" + "x" * 55}, {"sub": "email|anon@example.org"}, {"gty": "refresh_token"}],
        [("sub", {"sub": f"anon@{UUID}"}), ("sub", {"sub": "awZf@clients", "gty": "client-credentials"})],
    ),
    "Firebase": (
        {"sub": "Kx3" * 9, "aud": "PROJECT_ID", "auth_time": LOGIN_S},
        [
            {"firebase": {"identities": {}, "sign_in_provider": "custom"}},
            {"firebase": {"sign_in_provider": "password", "sign_in_second_factor": "totp"}},
        ],
        [("firebase.sign_in_provider", {"firebase": {"identities": {}, "sign_in_provider": "anonymous"}})],
    ),
    "Cognito": (
        {"sub": UUID, "aud": None, "client_id": "APP_CLIENT_ID", "token_use": "access", "auth_time": LOGIN_S},
        [{"username": "ann", "scope": "aws.cognito.signin.user.admin"}],
        [
            ("client_id", {"token_use": "id", "aud": "APP_CLIENT_ID", "client_id": None}),
            ("token_use", {"token_use": "id"}),
        ],
    ),
    "Supabase": (
        SUPABASE | {"aal": "aal2", "amr": [TOTP, PASSWORD]},
        [],
        [("aal", {"aal": "aal1", "amr": [PASSWORD]}), ("is_anonymous", GUEST)],
    ),
    "Clerk": (
        {"sub": "user_2ab", "sid": "sess_2cd", "aud": None, "azp": "APP_ORIGIN", "exp": NOW_S + 60},
        [{"v": 2, "sts": "active", "fva": [7, -1], "nbf": NOW_S - 10}],
        # A token from a JWT template has the same issuer and keys, but says nothing about its session.
        [("sts", {"v": 2, "sts": "pending", "fva": [0, -1]}), ("sid", {"sid": None})],
    ),
}
"""A finished login, variants that are finished too, and others with the claim that their refusal names."""


@pytest.fixture(scope="module")
def judge(tmp_path_factory: pytest.TempPathFactory):
    """Registers an issuer with kvctl, and returns a function from claims to a login time or a refusal."""
    key, jwks = rsa.generate_private_key(65_537, 2_048), tmp_path_factory.mktemp("recipes") / "jwks.json"
    jwks.write_text(json.dumps({"keys": [jwk(RSAAlgorithm.to_jwk(key.public_key()))]}))

    def register(name: str, options: str):
        done = served.run("issuer", "set", name, str(jwks), "--shared-users", *shlex.split(options))
        assert done.exit_code == 0, done.stderr
        listed = map(json.loads, served.run("issuer", "list", "-o", "json").stdout.splitlines())
        (verifier := JwtVerifier()).configure([auth_pb2.Issuer(**each) for each in listed])

        def verify(claims: dict) -> int | str:
            try:
                token = signed(key, algorithm="RS256", iss=name, **claims)
                verified = verifier.verify(token, NOW_S * 1_000)
                return (verified.login_ms or verified.issue_ms) // 1_000
            except InvalidTokenError as error:
                return str(error)

        return verify

    with serving() as served:
        served.node.node.told.feature_level = features.LATEST
        yield register


def recipes() -> dict[str, tuple[list[str], str]]:
    rows = re.findall(r"^\| (\w+), \w+ token \| (.*) \| .* \| `(.*)` \|$", PAGE, re.MULTILINE)
    return {name: (re.findall("`(.*?)`", issuers) or [name], options) for name, issuers, options in rows}


def test_every_recipe_is_covered() -> None:
    assert recipes().keys() == PROVIDERS.keys()
    assert "https://issuer-cognito-idp.REGION.amazonaws.com/POOL_ID" in recipes()["Cognito"][0]


@pytest.mark.parametrize("provider", PROVIDERS)
def test_a_recipe_admits_only_finished_logins(judge, provider: str) -> None:
    (names, options), (finished, variants, refused) = recipes()[provider], PROVIDERS[provider]
    login_s = LOGIN_S if finished.keys() & {"auth_time", "amr"} else NOW_S
    for name in names:
        verify = judge(name, options)
        for changes in ({}, *variants):
            assert verify(finished | {"iat": NOW_S} | changes) == login_s, changes
        for claim, changes in refused:
            assert f"the token's `{claim}` " in str(verify(finished | changes))


def test_supabase_recipe_supports_optional_second_factors(judge) -> None:
    (name,), options = recipes()["Supabase"]
    new, old = re.search("require `(.*?)` instead of `(.*?)`", PAGE).groups()
    claim = re.search(r"'\{claims,(\w+)\}'", PAGE)[1]
    verify, password = judge(name, options.replace(old, new)), SUPABASE | {"aal": "aal1", "amr": [PASSWORD]}
    assert verify(password | {claim: True}) == LOGIN_S
    assert verify(password | {claim: False}) == f"the token's `{claim}` must be `true`"
    assert verify(password) == f"the token's `{claim}` is missing, and must be `true`"
    assert "is_anonymous" in verify(password | GUEST | {claim: True})
