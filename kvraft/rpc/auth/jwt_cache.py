"""Authentication of end users: verified tokens are cached, and checked for expiry and revocation on use."""

from __future__ import annotations

from collections import OrderedDict
from datetime import UTC, datetime
from hashlib import sha256
from weakref import WeakValueDictionary

from kvraft.api.reasons import Reason
from kvraft.machine.caller import Caller
from kvraft.machine.users.auth import rbac, revocations
from kvraft.machine.users.core import calendar_time, keys
from kvraft.node.serving import Serving
from kvraft.rpc.admission.callers import EXPIRED, Refused
from kvraft.rpc.auth.end_users import DEVICE_LOGGED_OUT, EndUser
from kvraft.rpc.auth.jwt_verifier import CLOCK_SKEW_MS, InvalidTokenError, JwtVerifier, UnknownKeyError
from kvraft.rpc.auth.write_quota import WriteQuota
from kvraft.rpc.core import token_clock
from kvraft.v1 import auth_pb2
from kvraft.wire.rate_limit import Pace

TOKENS_MAX = 50_000
"""Cached by digest, so the size of an entry does not depend on the length of its token."""


class JwtCache:
    """Caches the verified JWTs of one node."""

    def __init__(self, node: Serving, clock: token_clock.TokenClock, quota: WriteQuota | None = None) -> None:
        self._node = node
        self._clock = clock
        self._verifier = JwtVerifier()
        self._auth_revision = 0
        self._users: OrderedDict[bytes, EndUser] = OrderedDict()
        """Least recently used first."""
        self._paces: WeakValueDictionary[tuple[str, int], Pace] = WeakValueDictionary()
        self._quota = quota

    def configure(self, auth_revision: int) -> None:
        """Reloads the issuers."""
        self._auth_revision = auth_revision
        self._verifier.configure(list(rbac.rows(self._node.state, keys.ISSUERS, auth_pb2.Issuer)))

    def authenticate(self, token: str, known: EndUser | None = None) -> EndUser | Refused:
        """Returns the user of a token, or why it is refused. `known` is an earlier result for the same token.
        Only the signature check is cached; expiry, revocation and suspension are checked each time."""
        node, now_ms = self._node, self._clock.now_ms()
        try:
            user = known if known is not None and known.is_trusted else self._find(token, now_ms)
        except UnknownKeyError as error:
            return Refused(Reason.CREDENTIALS_INVALID, str(error), may_be_new=True, issuer=error.issuer)
        except InvalidTokenError as error:
            return Refused(Reason.CREDENTIALS_INVALID, str(error))
        if user.expire_ms <= self._clock.expiry_time_ms():
            return Refused(Reason.CREDENTIALS_INVALID, EXPIRED)
        cutoff_ms, revision = revocations.cutoff(node.state, user.user_id, user.device_id, now_ms)
        if min(user.login_ms or user.issue_ms, user.issue_ms) <= cutoff_ms:
            return Refused(Reason.SESSION_REVOKED)
        if revision and (record := revocations.find(node.state, user.user_id)).refresh_time_ms:
            if user.login_ms in record.stolen_logins_ms:
                return Refused(Reason.SESSION_REVOKED)
            refresh_ms = 0 if user.device_id else revocations.corrected(node.state, record).refresh_time_ms
            if user.issue_ms <= refresh_ms:
                return Refused(Reason.CREDENTIALS_INVALID, DEVICE_LOGGED_OUT)
        if cause := self._needs_refresh(user.issue_ms, cutoff_ms, now_ms):
            return Refused(Reason.CREDENTIALS_INVALID, cause)
        if revision and (end_ms := revocations.suspension_end_ms(node.state, user.user_id, node.time_ms())):
            end = datetime.fromtimestamp(end_ms // 1_000, UTC).isoformat(timespec="seconds")
            return Refused(Reason.USER_SUSPENDED, f"the user is suspended until {end}")
        # With this revision, a write is rejected if a later revocation is applied before it.
        user.caller = Caller(user.caller.name, rights_revision=max(revision, self._auth_revision))
        return user

    def _needs_refresh(self, issue_ms: int, cutoff_ms: int, now_ms: int) -> str:
        """Returns why a token must be refreshed, or "". After a restore or a step of the clock, its
        revocation may have been lost or have a wrong time."""
        calendar = self._clock.calendar()
        if issue_ms <= calendar_time.restore_time_ms(self._node.state, calendar):
            return "the token was issued before the cluster was restored"
        if not (calendar.step_ms or calendar.doubt_ms):
            return ""
        if calendar.floor_ms and issue_ms > max(now_ms, token_clock.wall_clock_ms()) + CLOCK_SKEW_MS:
            return "the token's `iat` is in the future"  # it was verified by a fast clock
        is_in_doubt = cutoff_ms > 0 and issue_ms <= calendar.doubt_ms
        if is_in_doubt or issue_ms <= calendar.floor_ms:
            return "the token was issued before a jump of the cluster's clock"
        return ""

    def _find(self, token: str, now_ms: int) -> EndUser:
        """Returns a token's user from the LRU cache, and verifies it if it is new or its key has changed."""
        digest = sha256(token.encode()).digest()
        user = self._users.get(digest)
        if user is None or not user.is_trusted:
            user = self._users[digest] = self._verify(token, now_ms)
        self._users.move_to_end(digest)
        if len(self._users) > TOKENS_MAX:
            self._users.popitem(last=False)
        return user

    def _verify(self, token: str, now_ms: int) -> EndUser:
        """Verifies a token. All tokens of a user share one rate limit, so that a new token does not reset
        it."""
        # Calendar time is behind on a node that has just started or is catching up. With a lead, that
        # includes a leader, until it has recorded how long the cell was down.
        if not self._node.knows_all_committed or self._clock.calendar().lead_ms:
            now_ms = max(now_ms, token_clock.wall_clock_ms())
        claims = self._verifier.verify(token, now_ms)
        rate = claims.key.issuer.operations_per_second
        return EndUser(
            self._node,
            claims.user_id,
            claims.device_id,
            # If the issuer's clock is ahead, a logout must still revoke a token that is already in use.
            issue_ms=min(claims.issue_ms, now_ms + 1),
            expire_ms=claims.expire_ms,
            pace=self._paces.setdefault((claims.user_id, rate), Pace(rate)) if rate else None,
            key=claims.key,
            quota=self._quota,
            login_ms=claims.login_ms,
        )
