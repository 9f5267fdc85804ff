"""Certificates of a cluster of child processes on this machine."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from kvraft.config.settings import flag

HOSTS = ("127.0.0.1", "localhost")


class LocalCertificates:
    """Made once in a directory, which keeps them; for each node, and for whoever calls."""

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
            made = authorities.certify_node(node_id, HOSTS)
            self._flags[node_id] = [f"{flag(key)}={made / name}" for key, name in NODE_FILES.items()]

    def flags(self, node_id: int) -> list[str]:
        """Returns what the command line of a node needs besides."""
        return self._flags[node_id]
