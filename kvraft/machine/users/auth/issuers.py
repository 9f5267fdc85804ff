"""The defaults of JWT issuers, and the rules that keep their users apart.

A user ID belongs to the issuers with the longest `user_id_prefix` that it starts with, so only issuers with
equal prefixes have the same users.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from hashlib import blake2b
from itertools import combinations

from kvraft.api.reasons import Reason
from kvraft.api.subjects import DEVELOPMENT_ISSUER
from kvraft.machine.results import Failed
from kvraft.v1.auth_pb2 import Issuer

LOGIN_TIME_CLAIM = "auth_time"
"""For an issuer that names none."""
OPERATIONS_PER_SECOND = 100
"""The rate limit of a new issuer."""

_PAIR_BYTES = 16
_PAIRS_MAX = 256
"""10 issuers have 45."""


def _has_identity_options(issuer: Issuer) -> bool:
    """Returns whether an issuer has a setting that needs `features.ISSUER_USERS`."""
    return bool(
        issuer.user_id_prefix or issuer.subject_claim or issuer.shared_users or issuer.login_time_claim
    )


def checks_login_time(issuer: Issuer) -> bool:
    """Returns whether an issuer names a login time claim, as `AuthRow.checks_login_time` records."""
    return issuer.login_time_claim not in ("", "iat")


def with_defaults(given: Issuer, stored: Issuer) -> Issuer:
    """Returns the requested issuer with the choices that an older script's key rotation must not undo."""
    issuer = Issuer(login_time_claim=stored.login_time_claim, shared_users=stored.shared_users)
    issuer.MergeFrom(given)
    return issuer


def check_new(issuer: Issuer, others: Iterable[Issuer], *, checks_all: bool) -> Failed | None:
    """Refuses a new issuer that would share users by accident. Without `checks_all`, it ignores the pairs
    that have no identity options; `sharing_by_accident` finds those."""
    for other in () if issuer.shared_users else others:
        is_checked = checks_all or _has_identity_options(issuer) or _has_identity_options(other)
        if is_checked and other.user_id_prefix == issuer.user_id_prefix:
            return _conflict(
                issuer,
                f"its tokens would give access to the users of the issuer {other.name!r}; give it its own "
                "user ID prefix, or choose shared users",
            )
    return None


def strangers(issuer: Issuer, others: Iterable[Issuer], pairs: bytes) -> list[Issuer]:
    """Returns the others with which a new issuer could share users by accident. See `with_pairs`."""
    known = _split(pairs)
    return [
        each
        for each in others
        if DEVELOPMENT_ISSUER not in (issuer.name, each.name) and _pair(issuer, each) not in known
    ]


def with_pairs(pairs: bytes, removed: Issuer, others: Iterable[Issuer]) -> bytes:
    """Adds to a row of digests that a removed issuer has shared its users with some others. The oldest go."""
    new = [_pair(removed, each) for each in others if each.user_id_prefix == removed.user_id_prefix]
    return b"".join([*(each for each in _split(pairs) if each not in new), *new][-_PAIRS_MAX:])


def _split(pairs: bytes) -> list[bytes]:
    return [pairs[start : start + _PAIR_BYTES] for start in range(0, len(pairs), _PAIR_BYTES)]


def _pair(*issuers: Issuer) -> bytes:
    """Covers the settings that decide which account a token opens."""
    both = sorted((each.name, each.user_id_prefix, each.subject_claim or "sub") for each in issuers)
    parts = (text.encode() for each in both for text in each)
    return blake2b(b"".join(b"%d:%b" % (len(each), each) for each in parts), digest_size=_PAIR_BYTES).digest()


def check_change(issuer: Issuer, stored: Issuer) -> Failed | None:
    """Refuses an update, such as a key rotation, that would give the issuer's users other IDs."""
    prefix, claim = stored.user_id_prefix, stored.subject_claim or "sub"
    if (issuer.user_id_prefix, issuer.subject_claim or "sub") == (prefix, claim):
        return None
    return _conflict(
        issuer,
        f"its users would get other IDs; keep the user ID prefix {prefix!r} and the subject claim {claim!r}, "
        "or delete the issuer first",
    )


def sharing_by_accident(issuers: Iterable[Issuer]) -> list[str]:
    """Returns the names of the issuers that have the same users although nobody has chosen that."""
    pairs = combinations(
        [each for each in issuers if not each.shared_users and each.name != DEVELOPMENT_ISSUER], 2
    )
    return sorted({each.name for a, b in pairs if a.user_id_prefix == b.user_id_prefix for each in (a, b)})


def foreign_prefixes(issuer: Issuer, issuers: Sequence[Issuer]) -> tuple[str, ...]:
    """Returns the prefixes that start with this issuer's, but belong to others."""
    own = issuer.user_id_prefix
    return tuple(
        sorted({each.user_id_prefix for each in issuers if each.user_id_prefix.startswith(own)} - {own})
    )


def _conflict(issuer: Issuer, cause: str) -> Failed:
    return Failed(Reason.ISSUER_CONFLICT, name=issuer.name, metadata=(("cause", cause),))
