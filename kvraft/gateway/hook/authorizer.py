"""Decides end users' requests for one gateway process."""

from __future__ import annotations

import asyncio
import hashlib
import time
from collections import Counter, OrderedDict
from collections.abc import Hashable, Sequence
from contextlib import suppress
from typing import Any, Generic, TypeVar

import structlog
from google.protobuf.message import Message

from kvraft.api.errors import RequestError, overloaded
from kvraft.api.limits import DEVICE_CALLS_MAX, USER_ID_BYTES_MAX
from kvraft.api.reasons import Reason
from kvraft.gateway.hook import refused_sends
from kvraft.gateway.hook.actions import Action, action_of, parts_of
from kvraft.gateway.hook.refused_sends import Refusals
from kvraft.gateway.hook.webhook import Decision, NoDecision, Webhook
from kvraft.gateway.identity import WHO_AM_I
from kvraft.gateway.settings import GatewaySettings
from kvraft.metrics.histogram import REQUEST_SECONDS, Histogram
from kvraft.proxy.backend import Caller
from kvraft.proxy.parsing import invalid
from kvraft.v1.auth_pb2 import WhoAmIRequest
from kvraft.wire.rate_limit import Pace

PENDING_MAX = 1_024
PENDING_PER_USER_MAX = 2 * DEVICE_CALLS_MAX
BATCH_CONCURRENCY = 8
"""The pending decisions of one batch."""
CACHE_ENTRIES_MAX = 50_000
IDENTITY_S = 60.0
"""How long a token's user is remembered. The nodes still authenticate every request."""
_KEY_LENGTH_MAX = 2 * USER_ID_BYTES_MAX + 1
_PARTS_MAX = 1_000
"""Nodes accept no larger batch."""

_log = structlog.get_logger(__name__)

ValueT = TypeVar("ValueT")


class _Cache(Generic[ValueT]):
    """Entries with a time to live. When it is full, the oldest is evicted."""

    def __init__(self) -> None:
        self._entries = OrderedDict[Hashable, tuple[float, ValueT]]()

    def get(self, key: Hashable) -> ValueT | None:
        expire_s, value = self._entries.get(key, (0, None))
        return value if time.monotonic() < expire_s else None

    def put(self, key: Hashable, value: ValueT, ttl_s: float) -> None:
        self._entries[key] = time.monotonic() + ttl_s, value
        self._entries.move_to_end(key)
        if len(self._entries) > CACHE_ENTRIES_MAX:
            self._entries.popitem(last=False)


class Authorizer:
    """Every `user_id` that its methods take must have been verified by a node."""

    def __init__(self, settings: GatewaySettings) -> None:
        """Raises ValueError."""
        self.webhook = Webhook(settings)
        self._fails_open = settings.hook_fail_open
        self._has_last_call_failed = False
        self._approvals, self._users = _Cache[bool](), _Cache[str]()
        self._pending_by_user = Counter[str]()
        self._log_pace = Pace(1)
        self.pending = 0
        self.results = dict.fromkeys(("allowed", "cached", "refused", "failed", "throttled"), 0)
        self.seconds = Histogram(REQUEST_SECONDS)

    def reload(self) -> None:
        """Reads the secrets again, and drops the cached approvals."""
        self.webhook.reload()
        self._approvals = _Cache()

    async def user_of(self, caller: Caller, token: str) -> str:
        """Has a node verify an end user's token, and returns their ID. Raises KvraftError, RequestError."""
        key = hashlib.sha256(token.encode()).digest()
        if (user_id := self._users.get(key)) is None:
            verified: Any = await caller.call(WHO_AM_I, WhoAmIRequest())
            if not (user_id := str(verified.user_id)):
                raise RequestError.of(
                    Reason.CREDENTIALS_INVALID if verified.enabled else Reason.AUTH_DISABLED
                )
            self._users.put(key, user_id, min(IDENTITY_S, verified.expire_time.seconds - time.time()))
        return user_id

    def is_approved(self, user_id: str, request: Message) -> bool:
        """Returns whether a request may be forwarded without asking the back end."""
        hits = 0
        for part in parts_of(request):
            if (action := action_of(user_id, part)) is not None:
                if not self._approvals.get((user_id, action)):
                    return False
                hits += 1
        self.results["cached"] += hits
        return True

    async def authorize(self, user_id: str, request: Message) -> Refusals:
        """Raises RequestError or KvraftError unless a unary request may be forwarded. Refused sends are made
        undeliverable in place, and returned (see `refused_sends`)."""
        parts = parts_of(request)
        refusals = await self.decide_all(user_id, parts)
        for position, refusal in refusals.items():
            if not refused_sends.expire(parts[position]):
                if parts[position] is request:
                    raise refusal
                parts[position].CopyFrom(refused_sends.placeholder(user_id))
            request.ClearField("request_id")  # it stands for the unchanged request; message IDs suffice
        return refusals

    async def decide_all(self, user_id: str, parts: Sequence[Message]) -> Refusals:
        """Returns the refusals. If a part has no decision, raises its error, so that none overtakes it."""
        if len(parts) == 1:  # saves a task
            refusal = await self._decide(user_id, parts[0])
            return {} if refusal is None else {0: refusal}
        if len(parts) > _PARTS_MAX:
            raise invalid(f"the batch has {len(parts):,} entries; split it into smaller ones")
        found: list[RequestError | None] = []
        for start in range(0, len(parts), BATCH_CONCURRENCY):
            chunk = parts[start : start + BATCH_CONCURRENCY]
            found += await asyncio.gather(*(self._decide(user_id, part) for part in chunk))
        return {position: refusal for position, refusal in enumerate(found) if refusal is not None}

    async def _decide(self, user_id: str, request: Message) -> RequestError | None:
        action = action_of(user_id, request)
        if action is None or self.is_approved(user_id, request):
            return None
        # This limit never fails open, because a user can reach it at will.
        if self._pending_by_user[user_id] >= PENDING_PER_USER_MAX:
            self.results["throttled"] += 1
            raise overloaded("too many of the user's requests await authorization")
        approvals = self._approvals  # a reload also discards the approvals that are pending
        try:
            decision = await self._ask(user_id, action, request)
        except NoDecision as error:
            self.results["failed"] += 1
            # A few accounts can fill all slots, which must not bypass a back end that works.
            is_allowed = self._fails_open and self._has_last_call_failed
            with suppress(RequestError):
                self._log_pace.take(10)  # one line in 10 s
                _log.warning("authorization hook failed", error=str(error), allowed=is_allowed)
            if is_allowed:
                return None
            raise RequestError.of(Reason.HOOK_UNAVAILABLE) from None
        self.results["allowed" if decision.allow else "refused"] += 1
        if not decision.allow:
            return RequestError(Reason.HOOK_REFUSED, decision.reason or Reason.HOOK_REFUSED.what)
        # No node has validated the IDs yet, so their size must be bounded here.
        if decision.cache_s and len(",".join((action.group_id, *action.recipient_ids))) <= _KEY_LENGTH_MAX:
            approvals.put((user_id, action), True, decision.cache_s)
        return None

    async def _ask(self, user_id: str, action: Action, request: Message) -> Decision:
        if self.pending >= PENDING_MAX:
            raise NoDecision(f"{PENDING_MAX:,} decisions are pending")
        began_s = time.perf_counter()
        self.pending += 1
        self._pending_by_user[user_id] += 1
        try:
            decision = await self.webhook.ask(user_id, action, request)
        except NoDecision:
            self._has_last_call_failed = True
            raise
        else:
            self._has_last_call_failed = False
            return decision
        finally:
            self.seconds.note(time.perf_counter() - began_s)
            self.pending -= 1
            if others := self._pending_by_user.pop(user_id) - 1:
                self._pending_by_user[user_id] = others
