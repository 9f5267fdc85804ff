"""JSON Web Key Sets (RFC 7517): the public keys with which an issuer signs tokens."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, NamedTuple

import jwt

KEYS_MAX = 10
RSA_BITS_MIN = 2_048
ALGORITHMS = ("ES256", "EdDSA", "RS256")
INPUT_BYTES_MAX = 64 << 10
STORED_BYTES_MAX = 16 << 10
_MEMBERS = ("kid", "kty", "alg", "crv", "x", "y", "n", "e")
"""The members of a key that verification needs."""


class SigningKey(NamedTuple):
    """A public key that verifies signatures."""

    key_id: str
    algorithm: str
    key: Any


def keys_of(jwks: str) -> Iterator[SigningKey]:
    """Yields the signing keys of a stored set, which is empty until its first download."""
    for each in json.loads(jwks)["keys"] if jwks else ():
        if _problem_of(each) is None:  # earlier releases stored encryption keys too
            key = jwt.PyJWK(each)
            yield SigningKey(each["kid"], key.algorithm_name, key.key)


def normalize(jwks: str) -> str:
    """Returns the set to store: only usable signing keys, which nodes of every release can read.

    Raises ValueError, whose message quotes nothing from the set."""
    jwks = jwks.removeprefix("\ufeff")
    try:
        found = json.loads(jwks)["keys"]
    except (ValueError, TypeError, KeyError, RecursionError):
        raise ValueError('is not a JSON Web Key Set: {"keys": [...]}') from None
    if not isinstance(found, list) or not found:
        raise ValueError(f"must have 1 to {KEYS_MAX} keys")
    if any(isinstance(key, dict) and ("d" in key or "k" in key) for key in found):
        raise ValueError("has a private key; provide only public keys")
    usable = [key for key in found if _problem_of(key) is None]
    if not usable:
        raise ValueError(f"has no usable signing key; the first is {_problem_of(found[0])}")
    if len(usable) > KEYS_MAX:
        raise ValueError(f"must have 1 to {KEYS_MAX} signing keys")
    if len({key["kid"] for key in usable}) < len(usable):
        raise ValueError("has two keys with the same kid")
    if len(usable) < len(found) or len(jwks.encode()) > STORED_BYTES_MAX:
        jwks = json.dumps({"keys": [{name: key[name] for name in _MEMBERS if name in key} for key in usable]})
    if len(jwks.encode()) > STORED_BYTES_MAX:
        raise ValueError(f"has more than {STORED_BYTES_MAX:,} bytes of signing keys")
    return jwks


def _problem_of(key: Any) -> str | None:
    if not isinstance(key, dict) or not isinstance(key.get("kid"), str) or not key["kid"]:
        return "a key without a kid"
    operations = key.get("key_ops")
    if key.get("use") not in (None, "sig") or (isinstance(operations, list) and "verify" not in operations):
        return "a key that is not for signatures"
    try:
        read = jwt.PyJWK(key)
    except (jwt.PyJWTError, ValueError, TypeError, KeyError, NotImplementedError):
        return "a key that cannot be parsed"
    if read.algorithm_name not in ALGORITHMS:
        return f"a key that supports none of {', '.join(ALGORITHMS)}"
    if read.algorithm_name == "RS256" and read.key.key_size < RSA_BITS_MIN:
        return f"an RSA key of less than {RSA_BITS_MIN} bits"
    return None
