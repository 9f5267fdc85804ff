"""Whose certificate a peer shows: any member's would do otherwise to speak for all of them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from kvraft.api.addresses import parse_address

ALTERNATIVE_NAMES = "x509_subject_alternative_name"
PEM_CERTIFICATE = "x509_pem_cert"


def is_of(address: str, authentication: Mapping[str, Iterable[bytes]]) -> bool:
    """Returns whether a connection's certificate, as gRPC reports it, is for the host of `address`
    (host:port)."""
    host, _ = parse_address(address)
    names = {name.decode(errors="replace").lower() for name in authentication.get(ALTERNATIVE_NAMES, ())}
    _, _, domain = host.lower().partition(".")
    return host.lower() in names or f"*.{domain}" in names
