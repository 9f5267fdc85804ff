"""Keys from a JWKS URL, served by a loopback server."""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from jwt.algorithms import ECAlgorithm
from structlog.testing import capture_logs

from kvraft.machine.users.core import keys
from kvraft.rpc import jwks_refresh
from kvraft.rpc.jwks_download import check_url
from kvraft.v1 import auth_pb2
from tests.unit.rpc.secured_port import ISSUER_SETTINGS, secured_port, until
from tests.unit.rpc.test_end_users import AUDIENCE, ISSUER, OTHER, jwk, signed

WHO = auth_pb2.WhoAmIRequest()
ROTATED = json.dumps({"keys": [jwk(ECAlgorithm.to_jwk(OTHER.public_key()), kid="2")]})


class Provider(HTTPServer):
    status, body, requests = 200, ISSUER_SETTINGS["jwks"], 0

    def update(self, jwks: str = "") -> auth_pb2.UpdateIssuerRequest:
        url = f"http://127.0.0.1:{self.server_port}/keys"
        return auth_pb2.UpdateIssuerRequest(
            issuer={"name": ISSUER, "audience": AUDIENCE, "jwks": jwks, "jwks_url": url}
        )


class Handler(BaseHTTPRequestHandler):
    server: Provider

    def do_GET(self) -> None:
        self.server.requests += 1
        self.send_response(self.server.status)
        self.send_header("Location", "/elsewhere")
        self.end_headers()
        self.wfile.write(self.server.body.encode())


@pytest.fixture
def provider(monkeypatch: pytest.MonkeyPatch) -> Iterator[Provider]:
    monkeypatch.setattr(jwks_refresh, "WAIT_S", 30)
    monkeypatch.setattr(jwks_refresh, "RETRY_S", 60)
    with Provider(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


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
        (200, " " * 70_000, "exceeds"),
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


def test_a_url_needs_feature_level_2(provider: Provider) -> None:
    async def story() -> None:
        async with secured_port() as port:
            port.node.told.feature_level = 1
            assert "level 2" in (await port.ask("admin", provider.update())).metadata["message"]

    asyncio.run(story())


@pytest.mark.parametrize(
    "url", ["http://login.invalid/", "file:///keys", "https://a:b@login.invalid/", "https://[", "keys"]
)
def test_unprotected_and_malformed_urls_are_refused(url: str) -> None:
    with pytest.raises(ValueError, match=r"URL|https"):
        check_url(url)
