"""Test certificates with arbitrary validity, usage, key type and issuer."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID

SERVER, CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH


@dataclass(frozen=True)
class Issued:
    """A certificate and its private key."""

    certificate: x509.Certificate
    key: Any

    @classmethod
    def read(cls, directory: Path, name: str) -> Issued:
        return cls(
            x509.load_pem_x509_certificate((directory / f"{name}.pem").read_bytes()),
            serialization.load_pem_private_key((directory / f"{name}-key.pem").read_bytes(), None),
        )

    @property
    def pem(self) -> bytes:
        return self.certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def key_pem(self) -> bytes:
        return self.key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )

    def write(self, directory: Path, name: str) -> None:
        """Replaces NAME.pem and NAME-key.pem."""
        for file, data in ((f"{name}.pem", self.pem), (f"{name}-key.pem", self.key_pem)):
            temporary = directory / "new"
            temporary.touch(0o600)
            temporary.write_bytes(data)
            temporary.replace(directory / file)


def issue(
    issuer: Issued | None,
    *,
    ca_name: str = "",
    hours: tuple[float, float] = (-1, 8_760),
    usages: Sequence[x509.ObjectIdentifier] = (SERVER, CLIENT),
    host: str = "127.0.0.1",
    key: Any = None,
    extension: x509.ExtensionType | None = None,
) -> Issued:
    """Issues a leaf, or with `ca_name` a CA. `hours` is the validity period relative to now."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name.from_rfc4514_string(f"CN={ca_name or 'leaf'}")
    start, end = (datetime.now(UTC) + timedelta(hours=each) for each in hours)
    issuer_name = issuer.certificate.subject if issuer else subject
    builder = x509.CertificateBuilder(
        issuer_name, subject, key.public_key(), x509.random_serial_number(), start, end
    )
    for each in (
        x509.BasicConstraints(ca=bool(ca_name), path_length=None),
        x509.SubjectAlternativeName([x509.IPAddress(ip_address(host))]),
        x509.ExtendedKeyUsage(usages) if usages else None,
        extension,
    ):
        if each is not None:
            builder = builder.add_extension(each, critical=False)
    return Issued(builder.sign(issuer.key if issuer else key, hashes.SHA256()), key)
