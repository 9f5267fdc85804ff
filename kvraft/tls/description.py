"""The output of `kvraft certs show`."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

from cryptography import x509

from kvraft.tls.authority import read_bundle


def describe(file: Path) -> Iterator[str]:
    """Yields the subject, issuer, hosts, usages and expiry of each certificate in a file. Raises TlsError."""
    for certificate in read_bundle(file):
        yield f"subject  {certificate.subject.rfc4514_string()}"
        yield f"issuer   {certificate.issuer.rfc4514_string()}"
        for extension in certificate.extensions:
            match extension.value:
                case x509.SubjectAlternativeName() as names:
                    yield f"hosts    {', '.join(str(name.value) for name in names)}"
                case x509.ExtendedKeyUsage() as usages:
                    yield f"for      {', '.join(usage._name for usage in usages)}"
        days = (certificate.not_valid_after_utc - datetime.now(UTC)).days
        yield f"until    {certificate.not_valid_after_utc:%Y-%m-%d} ({days} days left)"
