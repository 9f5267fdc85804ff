"""Detects a peer that uses TLS while this node uses plaintext, or the reverse.

A failed call does not show that cause, because a TLS port simply closes a plaintext connection.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import ssl

import structlog

from kvraft.transport.listeners import split_address

INTERVAL_S = 10.0
"""The minimum time between two checks of a peer."""
TIMEOUT_S = 1.0
_TLS_RECORDS = (b"\x15\x03", b"\x16\x03")
"""The start of an alert and of a handshake message."""
_HTTP2_SETTINGS = b"\x04"
"""The type of a plaintext server's first frame, in the fourth byte."""

logger = structlog.get_logger(__name__)


class TlsMismatch:
    """Checks the peers whose calls have failed."""

    def __init__(self, *, uses_tls: bool) -> None:
        self._uses_tls = uses_tls
        self._checked_s: dict[int, float] = {}

    async def check(self, peer: int, address: str) -> None:
        """Logs an error if the peer's port uses the other mode."""
        now_s = asyncio.get_running_loop().time()
        if now_s - self._checked_s.get(peer, -math.inf) < INTERVAL_S:
            return
        self._checked_s[peer] = now_s
        if await _uses_tls(address) is (not self._uses_tls):
            own, other = ("TLS", "plaintext") if self._uses_tls else ("plaintext", "TLS")
            logger.error(
                f"this node uses {own} between nodes, but a peer uses {other}. A rolling restart cannot "
                "change that: give all nodes the same peer_tls settings, and restart them together",
                peer=peer,
                address=address,
            )


async def _uses_tls(address: str) -> bool | None:
    """Begins a TLS handshake, and classifies the first bytes of the response. None: it is unknown."""
    hello = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.set_alpn_protocols(["h2"])
        context.wrap_bio(ssl.MemoryBIO(), hello, server_hostname="kvraft").do_handshake()
    with contextlib.suppress(OSError, EOFError, ValueError):  # includes TimeoutError
        async with asyncio.timeout(TIMEOUT_S):
            reader, writer = await asyncio.open_connection(*split_address(address))
            with contextlib.closing(writer):
                writer.write(hello.read())
                start = await reader.readexactly(4)
        if start.startswith(_TLS_RECORDS):
            return True
        if start.endswith(_HTTP2_SETTINGS):
            return False
    return None
