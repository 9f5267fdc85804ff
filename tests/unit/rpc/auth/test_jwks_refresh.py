"""Keys from a JWKS URL, served by a loopback server."""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ed25519
from jwt.algorithms import ECAlgorithm, OKPAlgorithm, RSAAlgorithm
from structlog.testing import capture_logs

from kvraft.api.limits import JWKS_DOWNLOAD_BYTES_MAX
from kvraft.machine.users.core import keys
from kvraft.rpc.auth import jwks_refresh
from kvraft.rpc.auth.auth_alarms import AuthAlarms
from kvraft.rpc.auth.jwks_download import check_url
from kvraft.v1 import auth_pb2, cluster_pb2
from tests.unit.rpc.auth.test_end_users import (
    AUDIENCE,
    ISSUER,
    OTHER,
    PUBLIC,
    RSA,
    SECRET,
    claims,
    jwk,
    signed,
)
from tests.unit.rpc.secured_port import ISSUER_SETTINGS, SecuredPort, secured_port, until

WHO = auth_pb2.WhoAmIRequest()
NEW = jwk(ECAlgorithm.to_jwk(OTHER.public_key()), kid="2")
ROTATED = json.dumps({"keys": [NEW]})
NEW_TOKEN = signed(OTHER, headers={"kid": "2"})
EDWARDS = ed25519.Ed25519PrivateKey.from_private_bytes(b"2" * 32)


def key_set(*entries: Any) -> str:
    return json.dumps({"keys": entries})


def rsa_keys(count: int) -> list[dict[str, Any]]:
    """Keys of the size that Entra publishes, with a certificate."""
    key = jwk(RSAAlgorithm.to_jwk(RSA), use="sig") | {"x5c": ["A" * 1_100]}
    return [key | {"kid": f"{number:027}"} for number in range(count)]


def alarms(port: SecuredPort) -> dict[int, str]:
    return {each.kind: each.message for each in AuthAlarms(port.node, port.port.authority).find()}


async def refresh(port: SecuredPort) -> None:
    """Runs the leader's next poll to its end."""
    port.look()
    (source,) = port.port.authority.refresher._sources.values()
    source.next_poll_s = 0
    port.look()
    await source.task


class Provider(HTTPServer):
    status, body, requests = 200, ISSUER_SETTINGS["jwks"], 0

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/keys"
        self.responds = threading.Event()
        self.responds.set()

    def update(self, jwks: str = "") -> auth_pb2.UpdateIssuerRequest:
        return auth_pb2.UpdateIssuerRequest(
            issuer={"name": ISSUER, "audience": AUDIENCE, "jwks": jwks, "jwks_url": self.url}
        )


class Handler(BaseHTTPRequestHandler):
    server: Provider

    def do_GET(self) -> None:
        self.server.requests += 1
        self.server.responds.wait()
        self.send_response(self.server.status)
        self.send_header("Location", "/elsewhere")
        self.end_headers()
        with suppress(ConnectionError):
            self.wfile.write(self.server.body.encode())


@contextmanager
def providing() -> Iterator[Provider]:
    with Provider() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server
        finally:
            server.responds.set()
            server.shutdown()


@pytest.fixture
def provider(monkeypatch: pytest.MonkeyPatch) -> Iterator[Provider]:
    monkeypatch.setattr(jwks_refresh, "WAIT_S", 30)
    monkeypatch.setattr(jwks_refresh, "RETRY_S", 60)
    with providing() as server:
        yield server


def test_keys_are_downloaded_and_rotated(provider: Provider) -> None:
    async def story() -> None:
        async with secured_port() as port:
            await port.ask("admin", provider.update())
            port.look()
            assert (await port.ask(old := signed(), WHO)).principal == "user:ann"
            await port.ask("admin", provider.update())  # keeps the keys
            assert (await port.ask(old, WHO)).principal == "user:ann"
            provider.body = ROTATED
            assert (await port.ask(signed(OTHER, headers={"kid": "2"}), WHO)).principal == "user:ann"
            with capture_logs() as logs:
                assert (await port.ask(old, WHO)).reason == "CREDENTIALS_INVALID"
            assert "`kid`" in logs[0]["event"]
            assert provider.requests == 2

    asyncio.run(story())


@pytest.mark.parametrize(
    ("status", "body", "cause"),
    [
        (500, ROTATED, "500"),
        (302, ROTATED, "302"),
        (200, "<html>", "not a JSON"),
        (200, " " * (JWKS_DOWNLOAD_BYTES_MAX + 1), "exceeds"),
    ],
    ids=["error", "redirect", "html", "large"],
)
def test_a_failed_download_keeps_the_keys(provider: Provider, status: int, body: str, cause: str) -> None:
    async def story() -> None:
        async with secured_port() as port:
            await port.ask("admin", provider.update(provider.body))
            provider.status, provider.body = status, body
            with capture_logs() as logs:
                port.look()
                await until(lambda: logs)
            assert cause in logs[0]["cause"]
            assert (await port.ask(signed(), WHO)).principal == "user:ann"
            assert provider.requests == 1
            assert cause in alarms(port)[cluster_pb2.ALARM_KIND_JWKS_REFRESH_FAILED]
            assert port.port.authority.refresher.failures == {ISSUER: 1}
            assert (await port.ask(NEW_TOKEN, WHO)).reason == "JWKS_UNAVAILABLE"
            provider.status, provider.body = 200, ROTATED
            await refresh(port)
            assert (await port.ask(NEW_TOKEN, WHO)).principal == "user:ann"
            assert not alarms(port)

    asyncio.run(story())


@pytest.mark.parametrize(
    "others",
    [
        rsa_keys(999),
        [jwk(OKPAlgorithm.to_jwk(EDWARDS.public_key()), kid="2"), NEW],
        [jwk(ECAlgorithm.to_jwk(SECRET)), {"kty": "oct", "k": "c2VjcmV0", "kid": "3"}],
        [
            None,
            7,
            [],
            {},
            {"kid": "3", "kty": "AKP"},
            {**NEW, "alg": []},
            {**NEW, "x": 7},
            {**NEW, "kid": "k" * 2**20},
        ],
    ],
    ids=["1,000 keys", "shared kid", "private keys", "malformed keys"],
)
def test_other_keys_do_not_stop_a_rotation(provider: Provider, others: list[Any]) -> None:
    async def story() -> None:
        async with secured_port() as port:
            await port.ask("admin", provider.update(provider.body))
            assert (await port.ask(old := signed(), WHO)).principal == "user:ann"
            provider.body = key_set(*others, NEW)
            assert (await port.ask(NEW_TOKEN, WHO)).principal == "user:ann"
            assert (await port.ask(old, WHO)).reason == "CREDENTIALS_INVALID"
            assert not alarms(port)
            revision, provider.body = port.node.revision, key_set(NEW, *reversed(others))
            await refresh(port)
            assert port.node.revision == revision, "another order is no change"

    asyncio.run(story())


def test_each_key_with_a_shared_kid_verifies(provider: Provider) -> None:
    async def story() -> None:
        async with secured_port() as port:
            await port.ask(
                "admin", provider.update(key_set(PUBLIC, jwk(OKPAlgorithm.to_jwk(EDWARDS.public_key()))))
            )
            for token in (signed(), signed(EDWARDS, algorithm="EdDSA")):
                assert (await port.ask(token, WHO)).principal == "user:ann"

    asyncio.run(story())


@pytest.mark.parametrize(
    ("published", "cause"),
    [
        ([], "has no keys"),
        ([{**NEW, "use": "enc"}], "no usable signing key"),
        ([NEW, *rsa_keys(1_000)], "at most 1,000"),
    ],
    ids=["empty", "unusable", "too many"],
)
def test_a_key_is_withdrawn_even_by_a_set_that_cannot_be_stored(
    provider: Provider, published: list[Any], cause: str
) -> None:
    async def story() -> None:
        async with secured_port() as port:
            await port.ask("admin", provider.update(key_set(PUBLIC, NEW)))
            assert (await port.ask(old := signed(), WHO)).principal == "user:ann"
            provider.body = key_set(*published)
            await refresh(port)
            assert (await port.ask(old, WHO)).reason == "CREDENTIALS_INVALID"
            assert isinstance(await port.ask(NEW_TOKEN, WHO), auth_pb2.WhoAmIResponse) == (NEW in published)
            assert cause in alarms(port)[cluster_pb2.ALARM_KIND_JWKS_REFRESH_FAILED]

    asyncio.run(story())


def test_the_keys_of_all_issuers_are_limited(provider: Provider) -> None:
    async def story() -> None:
        async with secured_port() as port:
            await port.ask("admin", provider.update(provider.body))
            for name in "ab":
                issuer = {"name": name, "user_id_prefix": f"{name}:", "jwks": key_set() + " " * 1_040_000}
                port.node.do(update_issuer={"issuer": issuer})
            provider.body = key_set(*rsa_keys(100))
            assert (await port.ask("admin", provider.update(provider.body))).reason == "TOO_MANY_RIGHTS"
            await refresh(port)
            assert (await port.ask(signed(), WHO)).reason == "CREDENTIALS_INVALID"
            assert "size limit" in alarms(port)[cluster_pb2.ALARM_KIND_JWKS_REFRESH_FAILED]

    asyncio.run(story())


def test_a_token_is_checked_against_its_own_key_only(
    provider: Provider, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        async with secured_port() as port:
            await port.ask("admin", provider.update(key_set(*rsa_keys(100), PUBLIC)))
            converted, convert = set[str](), jwt.PyJWK
            monkeypatch.setattr(jwt, "PyJWK", lambda key: converted.add(key["kid"]) or convert(key))
            assert (await port.ask(signed(), WHO)).principal == "user:ann"
            refused = await port.ask(jwt.encode(claims(), SECRET, "ES256"), WHO)
            assert "has no `kid`" in refused.metadata["message"]
            assert converted == {"1"}
            await port.ask("admin", provider.update(key_set(NEW, PUBLIC)))
            assert (await port.ask(jwt.encode(claims(), SECRET, "ES256"), WHO)).principal == "user:ann"

    asyncio.run(story())


def test_a_slow_download_is_retryable(provider: Provider, monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        async with secured_port() as port:
            await port.ask("admin", provider.update(provider.body))
            provider.body = ROTATED
            provider.responds.clear()
            monkeypatch.setattr(jwks_refresh, "WAIT_S", 0.001)
            for _ in range(25):  # it does not count toward the limit of failures
                assert (await port.ask(NEW_TOKEN, WHO)).reason == "JWKS_UNAVAILABLE"
            assert (await port.ask(signed(), WHO)).principal == "user:ann"
            monkeypatch.setattr(jwks_refresh, "WAIT_S", 30)
            provider.responds.set()
            assert (await port.ask(NEW_TOKEN, WHO)).principal == "user:ann"

    asyncio.run(story())


def test_a_token_may_name_any_of_several_audiences() -> None:
    async def story() -> None:
        async with secured_port() as port:
            audiences = auth_pb2.UpdateIssuerRequest(
                issuer={**ISSUER_SETTINGS, "additional_audiences": ["ios"]}
            )
            await port.ask("admin", audiences)
            for audience in (AUDIENCE, "ios", ["other", "ios"]):
                assert (await port.ask(signed(aud=audience), WHO)).principal == "user:ann"
            assert (await port.ask(signed(aud="other"), WHO)).reason == "CREDENTIALS_INVALID"

    asyncio.run(story())


def test_a_download_does_not_bring_back_a_deleted_issuer(provider: Provider) -> None:
    async def story() -> None:
        async with secured_port() as port:
            await port.ask("admin", provider.update())
            port.node.backlog.append({"delete_issuer": {"issuer": ISSUER}})
            port.look()
            await until(lambda: not port.node.backlog)
            assert port.node.state.get(keys.issuer_key(ISSUER)) is None

    asyncio.run(story())


def test_keys_are_not_refreshed_below_the_served_level(provider: Provider) -> None:
    async def story() -> None:
        async with secured_port() as port:
            await port.ask("admin", provider.update(key_set(PUBLIC)))
            port.node.told.feature_level, provider.body = 7, key_set(NEW)
            assert (await port.ask(NEW_TOKEN, WHO)).reason == "JWKS_UNAVAILABLE"

    asyncio.run(story())


@pytest.mark.parametrize(
    "url", ["http://login.invalid/", "file:///keys", "https://a:b@login.invalid/", "https://[", "keys"]
)
def test_unprotected_and_malformed_urls_are_refused(url: str) -> None:
    with pytest.raises(ValueError, match=r"URL|https"):
        check_url(url)
