"""Alarms about disabled auth, overlapping issuers, expiring tokens and failing JWKS refreshes."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import NamedTuple

import structlog

from kvraft.api.authorization import stays_open
from kvraft.api.limits import DAY_MS
from kvraft.api.reasons import Reason
from kvraft.machine.users.auth import issuers, rbac, revocations
from kvraft.machine.users.core import keys
from kvraft.node.serving import Serving
from kvraft.rpc.auth import open_nodes
from kvraft.rpc.auth.authentication import Authority
from kvraft.v1 import auth_pb2, cluster_pb2

EXPIRY_WARNING_MS_MAX = 14 * DAY_MS
EXPIRY_WARNING_FRACTION = 0.2
"""As for certificates: the last 20% of the lifetime, at most 14 days."""
TOKENS_NAMED_MAX = 3
EXPIRED_USE_MS = 600_000
"""How long an expired token counts as in use after a call."""
FIRST_ROWS_POLLS = 20
"""How long a node that is otherwise ready waits for its first auth rows without an alarm: about 10 s."""

_log = structlog.get_logger(__name__)


class _Token(NamedTuple):
    expire_ms: int
    warn_ms: int
    principal: str
    token_id: str


class AuthAlarms:
    """Computes the auth alarms of one node. It rereads tokens and issuers only when the auth row has
    changed."""

    def __init__(
        self, node: Serving, authority: Authority, proxies: open_nodes.OpenProxies | None = None
    ) -> None:
        """`proxies` is None if `require_auth` is true."""
        self._node = node
        self._proxies = proxies
        self._authority = authority
        self._row: bytes | None = None
        self._tokens: list[_Token] = []
        """By expiry."""
        self._has_issuers = False
        self._overlapping: list[str] = []
        self._polls_left = FIRST_ROWS_POLLS

    def poll(self) -> bool:
        """Returns whether the auth state is worth reporting. Called twice a second while the node has a
        leader and has caught up."""
        self._polls_left = max(0, self._polls_left - 1)
        return not self._is_starting

    @property
    def _is_starting(self) -> bool:
        return self._authority.expects_auth and self._polls_left > 0

    def next_expiry_ms(self) -> int | None:
        """Returns when the next valid token expires."""
        self._refresh()
        now_ms = self._authority.clock.now_ms()
        return next((each.expire_ms for each in self._tokens if each.expire_ms > now_ms), None)

    def find(self) -> Iterator[cluster_pb2.Alarm]:
        """Yields the active alarms. Those without a member concern the whole cluster."""
        self._refresh()
        node, is_open = self._node, self._authority.needs_credentials
        proxy = "" if is_open or self._proxies is None else self._proxies.latest()
        if (is_open or proxy) and stays_open(node.members.level) and not rbac.is_enabled(node.state):
            yield open_nodes.alarm(node.node_id, proxy)
        elif (message := self._disabled()) is not None:
            yield cluster_pb2.Alarm(kind=cluster_pb2.ALARM_KIND_AUTH_DISABLED, message=message)
        if self._overlapping:
            yield cluster_pb2.Alarm(
                kind=cluster_pb2.ALARM_KIND_ISSUERS_OVERLAP,
                message=f"the issuers {', '.join(self._overlapping)} sign for the same user IDs, so two "
                "people with the same subject share one account; register them with a `--user-id-prefix` "
                "each, or confirm it with `kvctl issuer set --shared-users`",
            )
        if expiring := list(self._expiring()):
            more = len(expiring) - TOKENS_NAMED_MAX
            named = ", ".join(expiring[:TOKENS_NAMED_MAX]) + (f", and {more:,} more" if more > 0 else "")
            yield cluster_pb2.Alarm(
                kind=cluster_pb2.ALARM_KIND_TOKEN_EXPIRING,
                message=f"{named}; deploy a new token (`kvctl token renew`), then revoke the old one "
                "(`kvctl token rm`)",
            )
        if failing := self._authority.refresher.failing:
            causes = "; ".join(f"{issuer}: {cause}" for issuer, cause in failing.items())
            yield cluster_pb2.Alarm(
                kind=cluster_pb2.ALARM_KIND_JWKS_REFRESH_FAILED,
                member_id=self._node.node_id,
                message=f"node {self._node.node_id} cannot refresh the keys of {causes}; tokens signed with "
                "new keys are refused; check the JWKS URL and the node's access to it",
            )

    def _expiring(self) -> Iterator[str]:
        """An expired token needs no action while nobody presents it."""
        now_ms, uses = self._authority.clock.now_ms(), self._authority.expired_uses_ms
        for key in [key for key, at_ms in uses.items() if abs(now_ms - at_ms) >= EXPIRED_USE_MS]:
            del uses[key]
        for each in (each for each in self._tokens if each.warn_ms <= now_ms):
            has_expired = each.expire_ms <= now_ms
            if not has_expired or (each.principal, each.expire_ms) in uses:
                verb, time = (
                    "expired" if has_expired else "expires",
                    datetime.fromtimestamp(each.expire_ms // 1_000, UTC),
                )
                yield f"token {each.token_id} of {each.principal} {verb} at {time:%Y-%m-%d %H:%M} UTC"

    def _disabled(self) -> str | None:
        """Returns the alarm's message if auth is disabled although it is required or an issuer is
        registered."""
        if self._is_starting or rbac.is_enabled(self._node.state):
            return None
        if self._authority.is_required and self._node.cells.is_new:
            return "auth is disabled, so this cell refuses clients until `kvctl cell add` adds it"
        if self._authority.is_required:
            return "auth is disabled, so nodes with `require_auth` refuse clients; run `kvctl auth enable`"
        if self._authority.needs_credentials and not self._authority.verifies_certificates:
            return f"auth is disabled, so anonymous clients are refused; {Reason.AUTH_DISABLED.advice}"
        if self._has_issuers:
            return (
                "a JWT issuer is registered but auth is disabled, so tokens are not verified and every "
                "client that can connect has full access; run `kvctl auth enable`"
            )
        return None

    def _refresh(self) -> None:
        """Reloads the issuers and tokens if the auth row has changed, which every change of them causes."""
        state = self._node.state
        if (row := state.get(keys.AUTH)) != self._row:
            self._row = row
            self._has_issuers = revocations.has_issuers(state)
            overlapping = issuers.sharing_by_accident(rbac.rows(state, keys.ISSUERS, auth_pb2.Issuer))
            if overlapping and overlapping != self._overlapping:
                _log.warning("several JWT issuers sign for the same user IDs", issuers=overlapping)
            self._overlapping = overlapping
            self._tokens = sorted(map(_token_of, rbac.rows(state, keys.TOKENS, auth_pb2.Token)))


def _token_of(token: auth_pb2.Token) -> _Token:
    expire_ms = token.expire_time.ToMilliseconds()
    lifetime_ms = expire_ms - token.create_time.ToMilliseconds()
    warn_ms = expire_ms - min(EXPIRY_WARNING_MS_MAX, int(lifetime_ms * EXPIRY_WARNING_FRACTION))
    return _Token(expire_ms, warn_ms, token.principal, token.token_id)
