"""Predicts whether handshakes with a certificate will succeed, before it is put into service.

These checks grant no trust: the TLS library verifies every connection. They follow the rules of gRPC's
BoringSSL, which accepts certificates that the Web PKI profile of `cryptography.x509.verification` rejects.
Importing `cryptography` is slow, so callers import this module only when TLS is configured.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import TypeVar

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID

from kvraft.tls.peer_names import ALTERNATIVE_NAMES, matches_host

ExtensionT = TypeVar("ExtensionT", bound=x509.ExtensionType)
Chain = Sequence[x509.Certificate]
Defects = Iterator[tuple[str, str]]
"""The name of each failed check, and a message."""

WARNING_SHARE = 0.2
"""Warnings start when this share of the lifetime remains. cert-manager and step-ca renew earlier, at a
third."""
WARNING_MAX = timedelta(days=14)

_USAGES = {"serverAuth": ExtendedKeyUsageOID.SERVER_AUTH, "clientAuth": ExtendedKeyUsageOID.CLIENT_AUTH}
_BLOCK = re.compile(rb"-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----")


@lru_cache(maxsize=16)
def certificates_in(pem: bytes | None) -> Chain:
    """Parses a PEM bundle. Skips legacy certificates that only the TLS library can parse."""
    found = []
    for block in _BLOCK.findall(pem or b""):
        with contextlib.suppress(ValueError, x509.InvalidVersion):
            found.append(x509.load_pem_x509_certificate(block))
    return tuple(found)


def chain_of(certificate: bytes | None, authorities: bytes | None = None) -> Chain:
    """Returns the leaf and its issuers, up to the first trusted CA or the first missing issuer."""
    presented, trusted = certificates_in(certificate), certificates_in(authorities)
    chain = list(presented[:1])
    while chain and chain[-1] not in trusted:
        issuers = [cert for cert in (*trusted, *presented) if cert not in chain and _signed(cert, chain[-1])]
        if not issuers:
            break
        chain.append(max(issuers, key=lambda cert: (cert in trusted, cert.not_valid_after_utc)))
    return chain


def usage_defects(chain: Chain, usages: Iterable[str]) -> Defects:
    """Checks validity periods, key usage and extended key usage (`serverAuth`, `clientAuth`)."""
    now = datetime.now(UTC)
    for depth, cert in enumerate(chain):
        if now > cert.not_valid_after_utc:
            yield "expired", f"{_name(cert)} expired at {cert.not_valid_after_utc:%F %T} UTC"
        if now < cert.not_valid_before_utc:
            yield "premature", f"{_name(cert)} is not valid before {cert.not_valid_before_utc:%F %T} UTC"
        key_usage = _extension(cert, x509.KeyUsage)
        if key_usage and not (key_usage.key_cert_sign if depth else key_usage.digital_signature):
            needed = "keyCertSign" if depth else "digitalSignature"
            yield "key-usage", f"{_name(cert)} lacks the key usage {needed}"
        constraints = _extension(cert, x509.BasicConstraints)
        if depth and constraints and not constraints.ca:
            yield "issuer", f"{_name(cert)} is used as an issuer but is not a CA"
        allowed = _extension(cert, x509.ExtendedKeyUsage)
        is_root = depth > 0 and cert.subject == cert.issuer
        for usage in usages:
            if allowed is not None and not is_root and _USAGES[usage] not in allowed:
                yield usage, f"{_name(cert)} lacks the extended key usage {usage}"


def trust_defects(chain: Chain, authorities: bytes | None, setting: str) -> Defects:
    """Checks that the chain ends at one of the CAs."""
    if chain and chain[-1] not in certificates_in(authorities):
        yield "untrusted", f"{_name(chain[-1])} is not signed by a CA in {setting}"


def key_defects(chain: Chain) -> Defects:
    """Checks that gRPC can verify a handshake signed with the leaf's key."""
    for leaf in chain[:1]:
        match leaf.public_key():
            case rsa.RSAPublicKey() | ec.EllipticCurvePublicKey(curve=ec.SECP256R1() | ec.SECP384R1()):
                pass
            case _:
                yield "key-type", f"{_name(leaf)} has an unsupported key type; use RSA, P-256 or P-384"


def host_defects(chain: Chain, address: str) -> Defects:
    """Checks that the leaf is valid for the host of `address`."""
    for leaf in chain[:1]:
        names = [str(name.value).encode() for name in _extension(leaf, x509.SubjectAlternativeName) or ()]
        if not matches_host(address, {ALTERNATIVE_NAMES: names}):
            yield "host", f"{_name(leaf)} has no subject alternative name for the host of {address}"


def separation_defects(client_authorities: bytes | None, peer_authorities: bytes | None) -> Defects:
    """Checks that the peer port does not trust a client CA: by its key, or through the CA that signed it."""
    peers = certificates_in(peer_authorities)
    for client in certificates_in(client_authorities):
        if any(peer.public_key() == client.public_key() or _signed(peer, client) for peer in peers):
            yield (
                "shared-ca",
                f"the CA {_name(client)} in tls_client_ca_file is also trusted by peer_tls_ca_file, so a "
                "client could impersonate a member; use separate CAs",
            )


def expiry_warnings(chain: Chain) -> Iterator[str]:
    """Describes each certificate that is near the end of its lifetime, or past it."""
    for certificate in chain:
        end = certificate.not_valid_after_utc
        left = end - datetime.now(UTC)
        if left < min(WARNING_MAX, WARNING_SHARE * (end - certificate.not_valid_before_utc)):
            yield f"{_name(certificate)} {'expired' if left.days < 0 else 'expires'} at {end:%F %T} UTC"


def _signed(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except InvalidSignature:
        return False
    except (ValueError, TypeError, UnsupportedAlgorithm):
        # Also raised for legacy signature algorithms and for equal names that are encoded differently.
        return certificate.issuer == issuer.subject
    return True


def _extension(certificate: x509.Certificate, kind: type[ExtensionT]) -> ExtensionT | None:
    try:
        return certificate.extensions.get_extension_for_class(kind).value
    except (x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType, ValueError):
        return None


def _name(certificate: x509.Certificate) -> str:
    return f"certificate {certificate.subject.rfc4514_string() or hex(certificate.serial_number)!r}"
