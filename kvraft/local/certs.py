"""Certificates of a cluster of child processes on this machine."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from kvraft.config.reader import flag

HOSTS = ("127.0.0.1", "localhost")


class LocalCertificates:
    """Certificates for each node and one client. The CAs are created once, and reused by later runs."""

    def __init__(self, directory: Path, node_ids: Iterable[int]) -> None:
        """Raises TlsError."""
        from kvraft.tls.authority import NODE_FILES, Authorities

        is_new = not directory.exists()
        authorities = Authorities.create(directory, "local") if is_new else Authorities(directory)
        self.certify = authorities.certify_caller
        """Issues a client certificate with the given common name."""
        self.caller = self.certify("client")
        self._flags: dict[int, list[str]] = {}
        for node_id in node_ids:
            issued = authorities.certify_node(node_id, HOSTS)
            self._flags[node_id] = [f"{flag(key)}={issued / name}" for key, name in NODE_FILES.items()]

    def flags(self, node_id: int) -> list[str]:
        """Returns a node's TLS flags."""
        return self._flags[node_id]
