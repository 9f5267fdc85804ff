"""Verification of end users' JWTs against the configured issuers.

Keys come only from the issuers' key sets. A token never selects a key location or an algorithm.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import jwt

from kvraft.api.errors import RequestError
from kvraft.api.limits import KEYS_PER_KID_MAX
from kvraft.api.subjects import user_id_of
from kvraft.machine.users.auth.issuers import LOGIN_TIME_CLAIM, foreign_prefixes
from kvraft.machine.users.core.calendar_time import TOKEN_LIFETIME_MS_MAX
from kvraft.rpc.admission.callers import EXPIRED, TOKEN_CHARACTERS_MAX
from kvraft.rpc.auth import jwks, required_claims
from kvraft.rpc.validation.checks import check_device_id, check_user_id
from kvraft.v1 import auth_pb2

CLOCK_SKEW_MS = 60_000
"""How far in the future `iat` and `nbf` may be. `exp` is exact."""
_FORBIDDEN_HEADERS = ("jwk", "jku", "x5u", "crit")
_TIME_S_MAX = 1 << 40


class InvalidTokenError(Exception):
    """A token was rejected. The message is safe to log: it contains nothing from the token."""


class UnknownKeyError(InvalidTokenError):
    """The issuer or key is unknown, possibly because this node's copy is out of date."""

    def __init__(self, message: str, issuer: str = "") -> None:
        super().__init__(message)
        self.issuer = issuer


@dataclass(slots=True)
class TrustedKey:
    """A signing key and the settings of its issuer."""

    key: jwks.SigningKey
    issuer: auth_pb2.Issuer
    is_trusted: bool = True
    """False once the key or the settings have changed: its tokens must be verified again."""


class Claims(NamedTuple):
    """The content of a verified token."""

    user_id: str
    device_id: str
    issue_ms: int
    expire_ms: int
    key: TrustedKey
    login_ms: int
    """The login time claim, or 0."""


class _IssuerKeys:
    """The keys of one issuer by `kid`. Each is converted when a token first names it."""

    def __init__(
        self, issuer: auth_pb2.Issuer, foreign: tuple[str, ...], previous: _IssuerKeys | None
    ) -> None:
        """Takes over the unchanged keys of `previous`."""
        self.issuer = issuer
        self.foreign = foreign
        """The prefixes of the user IDs for which it may not sign."""
        self._settings = auth_pb2.Issuer()
        self._settings.CopyFrom(issuer)
        self._settings.ClearField("jwks")
        self._entries: dict[str, list[jwks.Jwk]] = {}
        self._converted: dict[str, list[TrustedKey]] = {}
        entries = jwks.stored_keys(issuer.jwks)
        self._needs_kid = len(entries) > KEYS_PER_KID_MAX
        for entry in entries:
            self._entries.setdefault(entry["kid"], []).append(entry)
        if previous is not None and (previous._settings, previous.foreign) == (self._settings, foreign):
            for kid in list(previous._converted):
                if previous._entries[kid] == self._entries.get(kid):
                    self._converted[kid] = previous._converted.pop(kid)

    def named(self, kid: object) -> list[TrustedKey]:
        """Returns the keys that may have signed a token with this `kid`. Raises InvalidTokenError."""
        if kid is None:
            if self._needs_kid:
                raise InvalidTokenError(
                    f"the token has no `kid`, and its issuer has more than {KEYS_PER_KID_MAX} keys"
                )
            return [key for each in self._entries for key in self.named(each)]
        if not isinstance(kid, str) or kid not in self._entries:
            return []
        if kid not in self._converted:
            usable = jwks.usable(self._entries[kid])  # earlier releases stored encryption keys too
            self._converted[kid] = [TrustedKey(jwks.signing_key(each), self._settings) for each in usable]
        return self._converted[kid]

    def distrust(self) -> None:
        """Makes the tokens of its remaining keys subject to verification again."""
        for converted in self._converted.values():
            for each in converted:
                each.is_trusted = False


class JwtVerifier:
    """The issuers that a node trusts."""

    def __init__(self) -> None:
        self._keys: dict[str, _IssuerKeys] = {}

    def configure(self, issuers: Sequence[auth_pb2.Issuer]) -> None:
        """Replaces the issuers. Unchanged keys stay trusted, so their tokens stay cached."""
        previous, self._keys = self._keys, {}
        for issuer in issuers:
            old, foreign = previous.get(issuer.name), foreign_prefixes(issuer, issuers)
            is_same = old is not None and (old.issuer, old.foreign) == (issuer, foreign)
            self._keys[issuer.name] = (
                previous.pop(issuer.name) if is_same else _IssuerKeys(issuer, foreign, old)
            )
        for replaced in previous.values():
            replaced.distrust()

    def verify(self, token: str, now_ms: int) -> Claims:
        """Returns a token's claims. The signature is checked last because it is the expensive step.

        Raises InvalidTokenError."""
        header, claims = _parse(token)
        issue_ms, expire_ms = _validity(claims, now_ms)
        for trusted in self._candidates(header, claims.get("iss")):
            _check_audience(claims, trusted.issuer)
            user_id, device_id = _subject(claims, trusted.issuer)
            try:
                jwt.api_jws.decode(token, trusted.key.key, algorithms=[trusted.key.algorithm])
            except jwt.PyJWTError:
                continue
            if user_id.startswith(self._keys[trusted.issuer.name].foreign):
                raise InvalidTokenError("the token's user ID starts with the prefix of another issuer")
            _check_required_claims(claims, trusted.issuer)
            login_ms = _login_ms(claims, trusted.issuer.login_time_claim)
            return Claims(user_id, device_id, issue_ms, expire_ms, trusted, login_ms)
        raise InvalidTokenError("the token's signature is invalid")

    def _candidates(self, header: dict[str, Any], issuer: object) -> list[TrustedKey]:
        if not isinstance(issuer, str) or issuer not in self._keys:
            raise UnknownKeyError("the token's `iss` is not a configured issuer")
        named = self._keys[issuer].named(header.get("kid"))
        if not named:
            raise UnknownKeyError("the token's `kid` is not a signing key of its issuer", issuer)
        matching = [each for each in named if each.key.algorithm == header.get("alg")]
        if not matching:
            raise InvalidTokenError("the token's `alg` does not match its key")
        return matching


def _parse(token: str) -> tuple[dict[str, Any], dict[str, Any]]:
    if len(token) > TOKEN_CHARACTERS_MAX:
        raise InvalidTokenError(f"the token is longer than {TOKEN_CHARACTERS_MAX:,} characters")
    try:
        parsed = jwt.decode_complete(token, options={"verify_signature": False})
    except (jwt.PyJWTError, ValueError, RecursionError):
        raise InvalidTokenError("the token is not a well-formed JWT") from None
    for name in _FORBIDDEN_HEADERS:
        if name in parsed["header"]:
            raise InvalidTokenError(f"the token's `{name}` header is not allowed")
    if parsed["header"].get("alg") in ("HS256", "HS384", "HS512"):
        raise InvalidTokenError("the token's `alg` uses a shared secret; sign with ES256, EdDSA or RS256")
    return parsed["header"], parsed["payload"]


def _validity(claims: dict[str, Any], now_ms: int) -> tuple[int, int]:
    issue_ms, expire_ms = _time_ms(claims, "iat"), _time_ms(claims, "exp")
    if expire_ms <= now_ms:
        raise InvalidTokenError(EXPIRED)
    if max(issue_ms, _time_ms(claims, "nbf") if "nbf" in claims else 0) > now_ms + CLOCK_SKEW_MS:
        raise InvalidTokenError("the token's `iat` or `nbf` is in the future")
    # The extra second admits a truncated `iat` beside a fractional `exp`.
    if not 0 < expire_ms - issue_ms < TOKEN_LIFETIME_MS_MAX + 1_000:
        raise InvalidTokenError("the token's `exp` must be within 24 hours after its `iat`")
    return issue_ms, expire_ms


def _time_ms(claims: dict[str, Any], name: str) -> int:
    value = claims.get(name)
    if isinstance(value, bool) or not isinstance(value, (int, float)) or not 0 <= value < _TIME_S_MAX:
        raise InvalidTokenError(f"the token's `{name}` is missing or not a Unix time in seconds")
    return math.floor(value * 1_000)


def _login_ms(claims: dict[str, Any], name: str) -> int:
    """Returns 0 if the token has no login time. Of a list such as Supabase's `amr`, the earliest counts."""
    if not name:
        try:
            return _time_ms(claims, LOGIN_TIME_CLAIM)
        except InvalidTokenError:  # the operator has not chosen the claim, so it may mean something else
            return 0
    value = None if name == "iat" else claims.get(name)
    times = (
        [each.get("timestamp") for each in value if isinstance(each, dict)]
        if isinstance(value, list)
        else [value]
    )
    return min((_time_ms({name: each}, name) for each in times if each is not None), default=0)


def _subject(claims: dict[str, Any], issuer: auth_pb2.Issuer) -> tuple[str, str]:
    name = issuer.subject_claim or "sub"
    subject, device_id = claims.get(name), claims.get("dev", "")
    if type(subject) not in (str, int) or not isinstance(device_id, str):
        raise InvalidTokenError(f"the token's `{name}` is missing, or `{name}` or `dev` is not a string")
    try:
        user_id = user_id_of(str(subject), issuer.user_id_prefix)
        check_user_id(name, user_id)
        if device_id:
            check_device_id("dev", device_id)
    except (RequestError, ValueError):  # JSON can also hold unpaired surrogates
        raise InvalidTokenError(f"the token's `{name}` or `dev` is not a valid ID") from None
    return user_id, device_id


def _check_required_claims(claims: dict[str, Any], issuer: auth_pb2.Issuer) -> None:
    """Follows the check of the signature, so that a forged token learns nothing about the requirements."""
    for text in issuer.required_claims:
        try:
            problem = required_claims.parse(text).problem(claims)
        except ValueError:  # a node of an earlier release has stored it unchecked
            problem = f"the issuer's required claim `{text}` is invalid"
        if problem:
            raise InvalidTokenError(problem)


def _check_audience(claims: dict[str, Any], issuer: auth_pb2.Issuer) -> None:
    name = issuer.audience_claim or "aud"
    value = claims.get(name)
    values = value if isinstance(value, list) else [value]
    if issuer.audience not in values and not any(each in values for each in issuer.additional_audiences):
        raise InvalidTokenError(f"the token's `{name}` does not contain a configured audience")
