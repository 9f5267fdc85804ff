"""The private keys that sign the providers' tokens. No error message contains a part of one."""

from __future__ import annotations

import base64
from pathlib import Path

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from kvraft.api import text_files
from kvraft.tls.private_keys import new_key, parse_key, pem_of


def read_p256(path: Path) -> ec.EllipticCurvePrivateKey:
    """Reads a key for ES256. Raises ValueError, OSError."""
    key = parse_key(text_files.read_pem(path))
    if not isinstance(key, ec.EllipticCurvePrivateKey) or not isinstance(key.curve, ec.SECP256R1):
        raise ValueError(f"{path} is not an unencrypted P-256 private key in PEM format")
    return key


def parse_rsa(pem: str) -> rsa.RSAPrivateKey:
    """Parses a key for RS256. Raises ValueError."""
    if not isinstance(key := parse_key(pem.encode()), rsa.RSAPrivateKey):
        raise ValueError("not an RSA private key")
    return key


def create_p256(path: Path) -> None:
    """Writes a new key that only its owner can read. Raises OSError, also if the file exists."""
    path.touch(0o600, exist_ok=False)
    path.write_bytes(pem_of(new_key()))


def public_text(key: ec.EllipticCurvePrivateKey) -> str:
    """Returns the public key as browsers take it in `applicationServerKey`."""
    point = key.public_key().public_bytes(
        serialization.Encoding.X962, serialization.PublicFormat.UncompressedPoint
    )
    return base64.urlsafe_b64encode(point).decode().rstrip("=")
