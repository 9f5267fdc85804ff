"""The TLS credentials of one node: its client port, its peer port, and its connections to peers.

A renewal that would break handshakes is rejected. A new node refuses to start with such files; a node that
has data starts and raises an alarm, because the cluster may need its vote.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

import structlog

from kvraft.api import text_files
from kvraft.api.addresses import MemberAddresses
from kvraft.config.settings import ServerConfig
from kvraft.tls.credentials import CallerCredentials, PortCredentials
from kvraft.tls.files import Pem, TlsError, TlsFiles, check_private
from kvraft.tls.renewal import POLL_INTERVAL_S, renew
from kvraft.v1 import cluster_pb2

if TYPE_CHECKING:
    from kvraft.tls.validation import Defects

logger = structlog.get_logger(__name__)

_REMINDER_INTERVAL_S = 86_400
_RENEWAL_ONLY = {("clients", "host"), ("clients", "key-type")}
"""Clients may use another name or TLS library, so these checks only keep a renewal from regressing."""


class NodeTls:
    """Credentials of a node; None where a link is plaintext."""

    def __init__(self, config: ServerConfig) -> None:
        """Raises TlsError."""
        self.client_port: PortCredentials | None = None
        self.peer_port: PortCredentials | None = None
        self.to_peers: CallerCredentials | None = None
        self.alarms: dict[cluster_pb2.AlarmKind, str] = {}
        """Messages of the active certificate alarms; updated in place."""
        self._remind_at_s = 0.0
        self._issuer_files = {"clients": config.tls_issuer_file, "peers": config.peer_tls_issuer_file}
        has_data = _has_data(config)
        self._addresses = _configured_addresses(config, has_data=has_data)
        if config.tls_cert_file is not None:
            files = TlsFiles(
                cert_file=config.tls_cert_file,
                key_file=config.tls_key_file,
                ca_file=config.tls_client_ca_file,
            )
            check_private(config.tls_key_file)
            self.client_port = PortCredentials(files, self._client_port_defects)
        if config.peer_tls_cert_file is not None:
            files = TlsFiles(
                cert_file=config.peer_tls_cert_file,
                key_file=config.peer_tls_key_file,
                ca_file=config.peer_tls_ca_file,
            )
            check_private(config.peer_tls_key_file)
            self.peer_port = PortCredentials(files, self._peer_defects)
            self.to_peers = CallerCredentials(files, self._peer_defects)
        if not has_data and (defects := self._defects()):
            raise TlsError("; ".join(defects))

    def check(self) -> list[str]:
        """For `kvraft config check`: returns warnings, and raises TlsError if handshakes would fail."""
        defects = self._defects()
        if errors := [message for message, name in defects.items() if name != "shared-ca"]:
            raise TlsError("; ".join(errors))
        return [*defects, *self._replaced_issuers(), *self._expiry_warnings()]

    async def watch(
        self, redial: Callable[[], None], addresses: Callable[[], MemberAddresses | None]
    ) -> None:
        """Reloads changed files until cancelled. `redial` reconnects to the peers; `addresses` returns this
        node's addresses in the current membership."""
        while True:
            if self.refresh(addresses()):
                redial()
            await asyncio.sleep(POLL_INTERVAL_S)

    def refresh(self, addresses: MemberAddresses | None = None) -> bool:
        """Reloads changed files and updates the alarms. Returns whether the peer credentials changed."""
        self._addresses = addresses or self._addresses
        for link, port in self.ports():
            renew(link, port)
        is_renewed = self.to_peers is not None and renew("to peers", self.to_peers)
        rejections = [
            f"renewal rejected, the previous files stay in use: {port.watched.rejection}"
            for _, port in self.ports()
            if port.watched.rejection
        ]
        self.alarms.clear()
        if problems := [*self._defects(), *rejections, *self._replaced_issuers()]:
            self.alarms[cluster_pb2.ALARM_KIND_TLS_MISCONFIGURED] = "; ".join(problems)
        if warnings := "; ".join(self._expiry_warnings()):
            self.alarms[cluster_pb2.ALARM_KIND_CERTIFICATE_EXPIRING] = warnings
            if time.monotonic() >= self._remind_at_s:
                self._remind_at_s = time.monotonic() + _REMINDER_INTERVAL_S
                logger.warning("certificate expires soon", detail=warnings)
        return is_renewed

    def ports(self) -> Iterator[tuple[str, PortCredentials]]:
        """Yields the ports that use TLS, with their names in logs and metrics."""
        for link, port in (("clients", self.client_port), ("peers", self.peer_port)):
            if port is not None:
                yield link, port

    def _defects(self) -> dict[str, str]:
        """Maps the message of each defect of the files in use to the name of the check."""
        return {
            message if name == "shared-ca" else f"{port.watched.files.cert_file}: {message}": name
            for link, port in self.ports()
            for name, message in port.watched.defects().items()
            if (link, name) not in _RENEWAL_ONLY
        }

    def _replaced_issuers(self) -> Iterator[str]:
        """Describes each port whose next certificate will come from another CA. A missing file is no sign of
        that, because Kubernetes can mount an optional Secret after the start."""
        for link, port in self.ports():
            if (file := self._issuer_files[link]) is None:
                continue
            from kvraft.tls import validation

            try:
                issuers = text_files.read_pem(file)
            except FileNotFoundError:
                continue
            except OSError as error:
                yield f"{file} cannot be read: {error.strerror}"
                continue
            chain = validation.chain_of(port.certificate, issuers)
            if not validation.certificates_in(issuers):
                yield f"{file} contains no CA certificates"
            elif any(validation.trust_defects(chain, issuers, str(file))):
                yield (
                    f"the CA in {file} did not sign {port.watched.files.cert_file}, so {link} will not "
                    "trust the next renewal: restore the earlier CA, or replace all certificates of this port"
                )

    def _expiry_warnings(self) -> Iterator[str]:
        for _, port in self.ports():
            from kvraft.tls import validation

            chain = validation.chain_of(port.certificate, port.watched.pem.authorities)
            for warning in validation.expiry_warnings(chain):
                yield f"{port.watched.files.cert_file}: {warning}"

    def _client_port_defects(self, pem: Pem) -> Defects:
        from kvraft.tls import validation

        chain = validation.chain_of(pem.certificate)
        yield from validation.usage_defects(chain, ("serverAuth",))
        yield from validation.key_defects(chain)
        if self._addresses is not None:
            yield from validation.host_defects(chain, self._addresses.client_address)
        if self.peer_port is not None:
            yield from validation.separation_defects(pem.authorities, self.peer_port.watched.pem.authorities)

    def _peer_defects(self, pem: Pem) -> Defects:
        from kvraft.tls import validation

        chain = validation.chain_of(pem.certificate, pem.authorities)
        yield from validation.usage_defects(chain, ("serverAuth", "clientAuth"))
        yield from validation.key_defects(chain)
        yield from validation.trust_defects(chain, pem.authorities, "peer_tls_ca_file")
        if self._addresses is not None:
            yield from validation.host_defects(chain, self._addresses.peer_address)
        if self.client_port is not None:
            of_clients = self.client_port.watched.pem.authorities
            yield from validation.separation_defects(of_clients, pem.authorities)


def _has_data(config: ServerConfig) -> bool:
    """Takes no lock, since `kvraft config check` runs beside the node."""
    try:
        return any(path.suffix == ".log" for path in (config.data_dir / "log").iterdir())
    except OSError as error:
        return isinstance(error, PermissionError)


def _configured_addresses(config: ServerConfig, *, has_data: bool) -> MemberAddresses | None:
    """Returns the node's advertised addresses; None if `kvctl member update` may have changed them."""
    listed = config.join or config.initial_members.get(config.node_id)
    if listed is None or (has_data and listed.peer_address != config.peer_address):
        return None
    return MemberAddresses(listed.client_address, listed.peer_address)
