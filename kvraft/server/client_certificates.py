"""The alarm for clients whose certificates expire soon, or have expired.

A node knows a certificate only while its client calls or tries to connect. Nothing is stored, so the alarm
also ends when a client is retired.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from time import monotonic
from typing import TYPE_CHECKING
from urllib.parse import unquote

from kvraft.rpc.admission.calls import Call
from kvraft.tls import validation
from kvraft.tls.authority import is_from_own_authority
from kvraft.tls.peer_names import PEM_CERTIFICATE
from kvraft.v1 import cluster_pb2

if TYPE_CHECKING:
    from cryptography.x509 import Certificate

KEEP_S = 600.0
"""Twice as long as a connection may be idle."""
REFUSAL_KEEP_S = 150.0
"""gRPC's longest backoff between connection attempts is 120 s, with 20% of jitter."""
SWEEP_INTERVAL_S = 10.0
_NAMED_MAX = 3


@dataclass(slots=True, eq=False)
class _Use:
    """One certificate at one host."""

    host: str
    certificate: Certificate
    seen_s: float = 0.0
    is_watched: bool = False
    replaced_s: float | None = None
    """When a later certificate appeared, unless this one has made calls since. Streams outlast a renewal."""


class ClientCertificates:
    """The certificates of one node's recent clients. A call costs one dictionary lookup."""

    def __init__(self, node_id: int, streams: Iterable[Call]) -> None:
        """`streams` is a live view."""
        self._node_id, self._streams = node_id, streams
        self._uses: dict[str, dict[bytes, _Use]] = {}
        """By host and PEM."""
        self._connections: dict[str, _Use] = {}
        self._earlier_connections: dict[str, _Use] = {}
        """Those of the previous period, which is half of `KEEP_S`."""
        self._expiring: set[_Use] = set()
        self._refused_s: dict[str, float] = {}
        self._swept_s = self._period_s = monotonic()

    def note_call(self, call: Call) -> None:
        """Records the certificate of a new call."""
        if (use := self._connections.get(call.connection) or self._identify(call)) is not None:
            use.seen_s = self._swept_s
            # The last calls of the old connection can arrive after the first of the new one.
            if use.replaced_s is not None and self._swept_s - use.replaced_s >= SWEEP_INTERVAL_S:
                use.replaced_s = None

    def note_refusal(self, connection: str) -> None:
        """Records a handshake that has failed because the client's certificate has expired."""
        self._refused_s[_host(connection)] = monotonic()

    def _identify(self, call: Call) -> _Use | None:
        context = {} if call.context is None else call.context.auth_context()
        pem = b"".join(context.get(PEM_CERTIFICATE, ()))
        if not (chain := validation.certificates_in(pem)[:1]):
            return None
        host, certificate = _host(call.connection), chain[0]
        if (use := self._uses.setdefault(host, {}).get(pem)) is None:
            for each in self._uses[host].values():
                is_older = each.certificate.not_valid_after_utc < certificate.not_valid_after_utc
                if is_older and each.certificate.subject == certificate.subject:
                    each.replaced_s = monotonic()
            # Other CAs renew automatically, and a client may keep its connection when they do.
            use = _Use(host, certificate, is_watched=is_from_own_authority(certificate))
            self._uses[host][pem] = use
        if call.connection not in self._earlier_connections and _warning(use):
            use.is_watched = True
            self._expiring.add(use)
        self._connections[call.connection] = use
        return use

    def _sweep(self, now_s: float) -> None:
        if now_s - self._period_s >= KEEP_S / 2:
            self._period_s, self._earlier_connections, self._connections = now_s, self._connections, {}
        for call in {each.connection: each for each in self._streams}.values():
            if (use := self._connections.get(call.connection) or self._identify(call)) is not None:
                use.seen_s = now_s
        self._uses = {
            host: recent
            for host, uses in self._uses.items()
            if (recent := {pem: each for pem, each in uses.items() if now_s - each.seen_s < KEEP_S})
        }
        every = (each for uses in self._uses.values() for each in uses.values())
        self._expiring = {each for each in every if each.is_watched and _warning(each)}
        self._refused_s = {host: at for host, at in self._refused_s.items() if now_s - at < REFUSAL_KEEP_S}
        self._swept_s = now_s

    def alarms(self) -> Iterator[cluster_pb2.Alarm]:
        """Yields the alarm if it is active. The node calls it twice a second."""
        if (now_s := monotonic()) - self._swept_s >= SWEEP_INTERVAL_S:
            self._sweep(now_s)
        problems = [
            f"a client at {host} was refused {now_s - at:.0f} s ago because its certificate has expired"
            for host, at in self._refused_s.items()
        ]
        problems += sorted(f"{_warning(u)} (at {u.host})" for u in self._expiring if u.replaced_s is None)
        if problems:
            more = f", and {len(problems) - _NAMED_MAX:,} more" if problems[_NAMED_MAX:] else ""
            yield cluster_pb2.Alarm(
                kind=cluster_pb2.ALARM_KIND_CLIENT_CERTIFICATE_EXPIRING,
                member_id=self._node_id,
                message=f"clients of node {self._node_id}: {', '.join(problems[:_NAMED_MAX])}{more}; install "
                "renewed certificates (`kvraft certs renew`). A client with an expired one cannot reconnect, "
                "for example after a node's restart",
            )


def _warning(use: _Use) -> str:
    return next(validation.expiry_warnings([use.certificate]), "")


def _host(connection: str) -> str:
    return unquote(connection).partition(":")[2].rpartition(":")[0]
