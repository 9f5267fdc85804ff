"""TLS for the callers of a gateway or console. The event loop's own needs twice the memory per connection."""

from __future__ import annotations

import ssl
from contextlib import suppress

from kvraft.tls.files import Pem

_RECORD_BYTES = 16 << 10
"""OpenSSL's buffers never shrink, so they get one record at a time."""


def context_of(pem: Pem) -> ssl.SSLContext | None:
    """Returns None without a certificate. Raises OSError."""
    with pem.as_files() as files:
        if files.cert_file is None:
            return None
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.options |= ssl.OP_NO_RENEGOTIATION
        context.set_ciphers("ECDHE+AESGCM:ECDHE+CHACHA20")  # those that HTTP/2 allows
        context.set_alpn_protocols(["h2", "http/1.1"])
        context.load_cert_chain(files.cert_file, files.key_file, password=bytes)  # never prompts
        if files.ca_file is not None:
            context.load_verify_locations(files.ca_file)
            context.verify_mode = ssl.CERT_REQUIRED
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # the CA may be an intermediate one
        return context


class TlsSession:
    """The server's side of one connection, without I/O."""

    __slots__ = ("_incoming", "_ssl", "has_ended", "outgoing")

    def __init__(self, context: ssl.SSLContext) -> None:
        self._incoming = ssl.MemoryBIO()
        self.outgoing = ssl.MemoryBIO()
        """After `decrypt`, the handshake messages and alerts to send."""
        self._ssl = context.wrap_bio(self._incoming, self.outgoing, server_side=True)
        self.has_ended = False
        """Whether the caller has closed its direction, or the session has failed."""

    def decrypt(self, data: bytes) -> bytes:
        """Continues the handshake, and returns the contents of the records that `data` completes."""
        parts: list[bytes] = []
        for start in range(0, len(data), _RECORD_BYTES):
            if not self.has_ended:
                self._incoming.write(data[start : start + _RECORD_BYTES])
            while self._incoming.pending and not self.has_ended:
                try:
                    parts.append(self._ssl.read(_RECORD_BYTES))
                    self.has_ended = not parts[-1]
                except ssl.SSLWantReadError:
                    break
                except ssl.SSLError:
                    self.has_ended = True
        return b"".join(parts)

    def encrypt(self, data: bytes) -> bytes:
        """Raises SSLError if the session has failed."""
        records = []
        for start in range(0, len(data), _RECORD_BYTES):
            self._ssl.write(data[start : start + _RECORD_BYTES])
            records.append(self.outgoing.read())
        return b"".join(records)

    def close(self) -> bytes:
        """Returns the closing alert."""
        with suppress(ssl.SSLError):
            self._ssl.unwrap()
        return self.outgoing.read()
