"""The encrypted links of one node: its two ports, and the way to its peers."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable

import structlog

from kvraft.config import ServerConfig
from kvraft.tls.credentials import CallerCredentials, PortCredentials
from kvraft.tls.files import TlsFiles, check_private
from kvraft.tls.renewal import LOOK_INTERVAL_S, renew

logger = structlog.get_logger(__name__)

EXPIRING_DAYS = 14
"""A certificate that lives no longer is named."""


class NodeTls:
    """What the ports of a node show, and what it shows to its peers; None where a link is plaintext."""

    def __init__(self, config: ServerConfig) -> None:
        """Raises TlsError."""
        self.client_port: PortCredentials | None = None
        self.peer_port: PortCredentials | None = None
        self.to_peers: CallerCredentials | None = None
        self.expiring: dict[str, int] = {}
        """Certificates that end soon: to whom they are shown, and how many days are left."""
        if config.tls_cert_file is not None:
            files = TlsFiles(
                cert_file=config.tls_cert_file,
                key_file=config.tls_key_file,
                ca_file=config.tls_client_ca_file,
            )
            check_private(config.tls_key_file)
            self.client_port = PortCredentials(files)
        if config.peer_tls_cert_file is not None:
            files = TlsFiles(
                cert_file=config.peer_tls_cert_file,
                key_file=config.peer_tls_key_file,
                ca_file=config.peer_tls_ca_file,
            )
            check_private(config.peer_tls_key_file)
            self.peer_port = PortCredentials(files)
            self.to_peers = CallerCredentials(files)

    async def watch(self, redial: Callable[[], None]) -> None:
        """Takes what is new in the files, for as long as the node runs; `redial` connects to the peers anew.
        What cannot be used is named, and what was there before stays."""
        while True:
            for link, port in (("clients", self.client_port), ("peers", self.peer_port)):
                if port is not None:
                    renew(link, port)
                    self._warn(link, port.certificate)
            if self.to_peers is not None and renew("to peers", self.to_peers):
                redial()
            await asyncio.sleep(LOOK_INTERVAL_S)

    def _warn(self, link: str, certificate: bytes) -> None:
        """Names a certificate that ends soon, once a day in the log."""
        from kvraft.tls.description import days_left  # a node with plaintext links starts without it

        left = math.floor(days_left(certificate))
        if left >= EXPIRING_DAYS:
            self.expiring.pop(link, None)
        elif self.expiring.get(link) != left:
            logger.warning("certificate ends soon", link=link, days_left=left)
            self.expiring[link] = left
