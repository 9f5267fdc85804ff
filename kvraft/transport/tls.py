"""TLS over memory buffers. Unlike asyncio's TLS, it lets a server count a connection before its handshake
and use renewed certificates on the same listener."""

from __future__ import annotations

import contextlib
import ipaddress
import ssl
from collections.abc import Mapping
from functools import lru_cache
from time import monotonic
from typing import Any

from kvraft.tls.files import Pem
from kvraft.tls.peer_names import ALTERNATIVE_NAMES, PEM_CERTIFICATE

RECORD_BYTES = 16 << 10
_TLS12_CIPHERS = "@SECLEVEL=2:ECDHE+AESGCM:ECDHE+CHACHA20"
"""HTTP/2 requires forward secrecy and authenticated encryption."""


@lru_cache(maxsize=8)
def _context(pem: Pem, *, is_server: bool) -> ssl.SSLContext:
    """Returns the context for these files. It is cached, because loading certificates is slow. Session
    tickets are off, so each connection verifies the peer's certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
    context.set_ciphers(_TLS12_CIPHERS)
    context.set_alpn_protocols(["h2"])
    if is_server:
        context.num_tickets = 0
    with pem.as_files() as files:
        if files.cert_file is not None:
            context.load_cert_chain(files.cert_file, files.key_file, password="")
        if files.ca_file is not None:
            context.load_verify_locations(files.ca_file)
            context.verify_mode = ssl.CERT_REQUIRED
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # the file may list an intermediate CA
        elif not is_server:
            context.load_default_certs()
    return context


class Tls:
    """The TLS state of one connection."""

    __slots__ = ("_incoming", "_outgoing", "_tls", "established_s", "is_closed", "is_established")

    def __init__(self, pem: Pem, *, server_name: str | None = None) -> None:
        """A client passes the `server_name` to verify. A server with CA certificates requires mTLS."""
        is_server = server_name is None
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = _context(pem, is_server=is_server).wrap_bio(
            self._incoming, self._outgoing, server_side=is_server, server_hostname=server_name
        )
        self.is_established = False
        self.established_s = 0.0
        self.is_closed = False
        """Whether the peer has sent close_notify."""

    @property
    def has_output(self) -> bool:
        """Whether `encrypt` has handshake messages or alerts to return."""
        return self._outgoing.pending > 0

    def decrypt(self, data: bytes) -> bytes:
        """Advances the handshake and returns the plaintext that is complete. Raises ssl.SSLError."""
        self._incoming.write(data)
        records = []
        try:
            if not self.is_established:
                self._tls.do_handshake()
                self.is_established, self.established_s = True, monotonic()
            while not self.is_closed and (self._incoming.pending or self._tls.pending()):
                records.append(self._tls.read(RECORD_BYTES))
                self.is_closed = not records[-1]
        except ssl.SSLWantReadError:
            pass
        return b"".join(records)

    def encrypt(self, data: bytes) -> bytes:
        """Returns the bytes to write, including handshake messages and alerts. Raises ssl.SSLError."""
        if data:
            self._tls.write(data)
        return self._outgoing.read()

    def close(self) -> bytes:
        """Returns the final alert."""
        with contextlib.suppress(ssl.SSLError):
            self._tls.unwrap()
        return self._outgoing.read()

    def auth_context(self) -> Mapping[str, list[bytes]]:
        """Returns the peer's verified certificate and its names, under grpcio's keys."""
        certificate: Any = self._tls.getpeercert() or {}
        subject = (pair for names in certificate.get("subject", ()) for pair in names)
        names = certificate.get("subjectAltName", ())
        der = self._tls.getpeercert(binary_form=True)
        return {
            PEM_CERTIFICATE: [ssl.DER_cert_to_PEM_cert(der).encode()] if der else [],
            "x509_common_name": [value.encode() for key, value in subject if key == "commonName"][:1],
            ALTERNATIVE_NAMES: [
                _canonical(value).encode() for kind, value in names if kind in ("DNS", "IP Address")
            ],
        }


def _canonical(name: str) -> str:
    """Normalizes an IP address, so that names can be compared as text. A DNS name is unchanged."""
    try:
        return str(ipaddress.ip_address(name.strip()))
    except ValueError:
        return name
