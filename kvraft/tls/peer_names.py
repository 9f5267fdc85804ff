"""Matches a peer's certificate to its address. Otherwise any member could impersonate every other."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from kvraft.api.addresses import parse_address

ALTERNATIVE_NAMES = "x509_subject_alternative_name"
PEM_CERTIFICATE = "x509_pem_cert"


def matches_host(address: str, authentication: Mapping[str, Iterable[bytes]]) -> bool:
    """Returns whether a connection's certificate, as gRPC reports it, is for the host of `address`
    (host:port)."""
    host, _ = parse_address(address)
    names = {name.decode(errors="replace").lower() for name in authentication.get(ALTERNATIVE_NAMES, ())}
    _, _, domain = host.lower().partition(".")
    return host.lower() in names or f"*.{domain}" in names
