"""The gateway serves the chat SDK to any page."""

from __future__ import annotations

import asyncio
import gzip

import pytest

from kvraft.gateway.chat_module import FILE
from tests.unit.gateway.test_overload import ORIGIN, Exchange, body, serving


def fetch(headers: dict[str, str], verb: str = "GET") -> tuple[int, dict[bytes, bytes], bytes]:
    async def story() -> tuple[int, dict[bytes, bytes], bytes]:
        async with serving() as gateway:
            sent = {"authorization": "", **headers}
            return await Exchange(gateway, f"{verb} /v1/chat.js", sent, body()).response()

    return asyncio.run(story())


@pytest.mark.parametrize(("origin", "allowed"), [(ORIGIN, ORIGIN), ("https://other.example.org", "*")])
def test_any_origin_can_import_the_chat_module_without_a_token(origin: str, allowed: str) -> None:
    status, headers, content = fetch({"origin": origin})
    assert (status, content) == (200, FILE.read_bytes())
    assert headers[b"content-type"] == b"text/javascript; charset=utf-8"
    assert headers[b"access-control-allow-origin"] == allowed.encode()


@pytest.mark.parametrize(
    ("accepted", "is_compressed"),
    [("gzip, deflate, br", True), ("br;q=1.0, GZIP;q=0.8", True), ("br, gzip;q=0.0", False), ("br", False)],
)
def test_chat_module_is_compressed_if_the_client_accepts_gzip(accepted: str, is_compressed: bool) -> None:
    _, headers, content = fetch({"accept-encoding": accepted})
    assert headers.get(b"content-encoding") == (b"gzip" if is_compressed else None)
    assert (gzip.decompress(content) if is_compressed else content) == FILE.read_bytes()
    assert b"Accept-Encoding" in headers[b"vary"]


def test_a_cached_copy_is_revalidated() -> None:
    _, headers, _ = fetch({"accept-encoding": "gzip"})
    cached = {"if-none-match": headers[b"etag"].decode()}
    assert b"max-age=300," in headers[b"cache-control"]
    assert fetch({"accept-encoding": "gzip", **cached})[::2] == (304, b"")
    assert fetch(cached)[0] == 200, "the uncompressed file has an ETag of its own"


def test_chat_module_route_is_read_only() -> None:
    status, headers, _ = fetch({}, "PUT")
    assert (status, headers[b"allow"]) == (405, b"GET")
