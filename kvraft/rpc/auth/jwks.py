"""JSON Web Key Sets (RFC 7517): the public keys with which an issuer signs tokens."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

import jwt

from kvraft.api.limits import ISSUER_KEYS_MAX, JWKS_BYTES_MAX, KEYS_PER_KID_MAX

RSA_BITS_MIN = 2_048
ALGORITHMS = ("ES256", "EdDSA", "RS256")
KEY_BYTES_MAX = 4 << 10
_VERBATIM_BYTES_MAX = 16 << 10
_MEMBERS = ("kid", "kty", "alg", "crv", "x", "y", "n", "e")
"""The members of a key that verification needs."""

Jwk = dict[str, Any]


class SigningKey(NamedTuple):
    """A public key that verifies signatures."""

    algorithm: str
    key: Any


def parse(jwks: str) -> list[Any]:
    """Returns all entries of a set. Raises ValueError, whose message quotes nothing from the set."""
    try:
        found = json.loads(jwks.removeprefix("\ufeff"))["keys"]
    except (ValueError, TypeError, KeyError, RecursionError):
        found = None
    if not isinstance(found, list):
        raise ValueError('is not a JSON Web Key Set: {"keys": [...]}')
    return found


def stored_keys(jwks: str) -> list[Jwk]:
    """Returns the keys of a stored set, which is empty until its first download."""
    return parse(jwks) if jwks else []


def signing_key(key: Any) -> SigningKey:
    """Converts an entry of a set. Raises ValueError, which describes an unusable one."""
    if not isinstance(key, dict) or not isinstance(key.get("kid"), str) or not key["kid"]:
        raise ValueError("a key without a kid")
    if _is_private(key):
        raise ValueError("a private key")
    operations = key.get("key_ops")
    if key.get("use") not in (None, "sig") or (isinstance(operations, list) and "verify" not in operations):
        raise ValueError("a key that is not for signatures")
    try:
        is_too_large = len(identity(key)) > KEY_BYTES_MAX
        read = jwt.PyJWK(key)
    except (jwt.PyJWTError, ValueError, TypeError, KeyError, NotImplementedError, RecursionError):
        raise ValueError("a key that cannot be parsed") from None
    if is_too_large:
        raise ValueError(f"a key of more than {KEY_BYTES_MAX:,} bytes")
    if read.algorithm_name not in ALGORITHMS:
        raise ValueError(f"a key that supports none of {', '.join(ALGORITHMS)}")
    if read.algorithm_name == "RS256" and read.key.key_size < RSA_BITS_MIN:
        raise ValueError(f"an RSA key of less than {RSA_BITS_MIN} bits")
    return SigningKey(read.algorithm_name, read.key)


def identity(key: Jwk) -> str:
    """Returns the JSON of the members that verification needs. It is equal for equal keys."""
    return json.dumps({name: key[name] for name in _MEMBERS if name in key}, separators=(",", ":"))


def usable(entries: Iterable[Any]) -> list[Jwk]:
    """Returns the signing keys, without duplicates."""
    return list({identity(key): key for key in entries if _problem_of(key) is None}.values())


def encode(keys: Iterable[Jwk]) -> str:
    """Returns the set to store."""
    return f'{{"keys":[{",".join(map(identity, keys))}]}}'


def check(entries: Sequence[Any], keys: Sequence[Jwk]) -> None:
    """Raises ValueError unless `keys`, the usable `entries`, are within the limits."""
    if not keys:
        raise ValueError(
            f"has no usable signing key; the first is {_problem_of(entries[0])}" if entries else "has no keys"
        )
    if len(keys) > ISSUER_KEYS_MAX:
        raise ValueError(f"has {len(keys):,} signing keys; at most {ISSUER_KEYS_MAX:,} are allowed")
    if len(encode(keys)) > JWKS_BYTES_MAX:
        raise ValueError(f"has more than {JWKS_BYTES_MAX:,} bytes of signing keys")
    if max(Counter(key["kid"] for key in keys).values()) > KEYS_PER_KID_MAX:
        raise ValueError(f"has more than {KEYS_PER_KID_MAX} keys with the same kid")


def normalize(jwks: str) -> str:
    """Returns the form in which an administrator's set is stored: only its usable signing keys.

    Raises ValueError, whose message quotes nothing from the set."""
    entries = parse(jwks)
    if any(map(_is_private, entries)):
        raise ValueError("has a private key; provide only public keys")
    keys = usable(entries)
    check(entries, keys)
    # A small set without unusable entries is stored verbatim.
    is_kept = len(keys) == len(entries) and len(jwks.encode()) <= _VERBATIM_BYTES_MAX
    return jwks.removeprefix("\ufeff") if is_kept else encode(keys)


def _is_private(key: Any) -> bool:
    """Returns whether a key has secret material: `d` of a private key, or `k` of a symmetric one."""
    return isinstance(key, dict) and ("d" in key or "k" in key)


def _problem_of(key: Any) -> str | None:
    """Returns why an entry is not a usable signing key; None if it is one."""
    try:
        signing_key(key)
    except ValueError as error:
        return str(error)
    return None
