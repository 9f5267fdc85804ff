"""Decides end users' requests for one gateway process."""

from __future__ import annotations

import asyncio
import hashlib
import math
import time
import uuid
from collections import Counter, OrderedDict
from collections.abc import Awaitable, Hashable, Sequence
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
from kvraft.gateway.hook.webhook import (
    Decision,
    NoDecision,
    Throttled,
    TimedOut,
    Unavailable,
    Webhook,
    identity_of,
)
from kvraft.gateway.settings import GatewaySettings
from kvraft.metrics.histogram import REQUEST_SECONDS, Histogram
from kvraft.proxy.backend import Caller
from kvraft.v1.auth_pb2 import WhoAmIRequest
from kvraft.v1.common_pb2 import RequestId
from kvraft.v1.message_pb2 import SendMessageRequest
from kvraft.wire.rate_limit import Pace

PENDING_MAX = 1_024
PENDING_PER_USER_MAX = 2 * DEVICE_CALLS_MAX
BATCH_CONCURRENCY = 8
"""The pending decisions of one batch."""
CACHE_ENTRIES_MAX = 50_000
IDENTITY_S = 60.0
"""How long a token's user and rate limit are remembered. The nodes still authenticate every request."""
_KEY_LENGTH_MAX = 2 * USER_ID_BYTES_MAX + 1

_log = structlog.get_logger(__name__)

ValueT = TypeVar("ValueT")


def timed_out() -> RequestError:
    """Returns the error of a call whose decision has not come before its deadline."""
    return RequestError.of(Reason.HOOK_UNAVAILABLE, "the call timed out during its authorization")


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
        self._is_open_on_outage = settings.hook_fail_open_on_outage
        self._prober: asyncio.Task[None] | None = None
        self._responses = 0
        """How many requests to the back end have ended other than by a timeout."""
        self._responses_at_hang: int | None = None
        """`_responses` when a probe timed out without any response meanwhile; None if none has."""
        self._next_probe: asyncio.Future[NoDecision | None] | None = None
        """The result of the probe in flight, if a request waits for it."""
        self._rate_limits = _Cache[Pace | None]()
        """By user. Each has the rate of the nodes' limit, but counts only requests to the hook."""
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
        """Returns a token's verified user, and learns their rate limit. Raises KvraftError, RequestError."""
        key = hashlib.sha256(token.encode()).digest()
        if (user_id := self._users.get(key)) is None:
            verified: Any = await caller.call(WhoAmIRequest())
            if not (user_id := str(verified.user_id)):
                raise RequestError.of(
                    Reason.CREDENTIALS_INVALID if verified.enabled else Reason.AUTH_DISABLED
                )
            self._users.put(key, user_id, min(IDENTITY_S, verified.expire_time.seconds - time.time()))
            limit, rate = self._rate_limits.get(user_id), verified.operations_per_second
            if limit is None or limit.per_second != rate:
                limit = Pace(rate) if rate else None
            self._rate_limits.put(user_id, limit, math.inf)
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

    async def authorize(self, user_id: str, request: Any) -> Refusals:
        """Raises RequestError or KvraftError unless a unary request may be forwarded. Refused sends are made
        undeliverable in place, and returned (see `refused_sends`)."""
        parts = parts_of(request)
        refusals = await self.decide_all(user_id, parts, request.request_id)
        for position, refusal in refusals.items():
            is_limited = parts[position] is request and refusal.reason is Reason.RATE_LIMITED
            if is_limited or not refused_sends.expire(parts[position]):
                if parts[position] is request:
                    raise refusal
                parts[position].CopyFrom(refused_sends.placeholder(user_id))
            request.ClearField("request_id")  # it stands for the unchanged request; message IDs suffice
        return refusals

    async def decide_all(
        self, user_id: str, parts: Sequence[Message], request_id: RequestId | None = None
    ) -> Refusals:
        """Returns the refusals. If a part has no decision, raises its error, so that none overtakes it."""
        identity = b"" if request_id is None else identity_of(request_id)

        def decide(position: int, *, is_limited: bool = False) -> Awaitable[RequestError | None]:
            place = identity and b"%d:%b" % (position, identity)
            return self._decide(user_id, parts[position], place, is_limited=is_limited)

        if len(parts) == 1:  # saves a task
            refusal = await decide(0)
            return {} if refusal is None else {0: refusal}
        found: list[RequestError | None] = []
        for start in range(0, len(parts), BATCH_CONCURRENCY):
            chunk = range(len(parts))[start : start + BATCH_CONCURRENCY]
            # The limit refills meanwhile, but no part may overtake one that it has refused.
            is_limited = any(each and each.reason is Reason.RATE_LIMITED for each in found)
            found += await asyncio.gather(*(decide(position, is_limited=is_limited) for position in chunk))
        return {position: refusal for position, refusal in enumerate(found) if refusal is not None}

    async def _decide(
        self, user_id: str, request: Message, place: bytes, *, is_limited: bool
    ) -> RequestError | None:
        action = action_of(user_id, request)
        if action is None or self.is_approved(user_id, request):
            return None
        # These limits never fail open, because a user can reach them at will.
        if self._pending_by_user[user_id] >= PENDING_PER_USER_MAX:
            self.results["throttled"] += 1
            raise overloaded("too many of the user's requests await authorization")
        if is_limited:
            return RequestError.of(Reason.RATE_LIMITED)
        try:
            if (limit := self._rate_limits.get(user_id)) is not None:
                limit.take(1)
        except RequestError as refusal:
            self.results["throttled"] += 1
            return refusal
        approvals = self._approvals  # a reload also discards the approvals that are pending
        try:
            if self._hangs and not action.is_scheduled:
                raise TimedOut("the last probe has timed out")
            if self.pending >= PENDING_MAX:
                raise NoDecision(f"{PENDING_MAX:,} decisions are pending")
            decision = await self._ask(user_id, action, request, place)
        except NoDecision as error:
            self.results["failed"] += 1
            is_allowed = self._fails_open(error) and await self._is_outage()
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
        is_small = len(",".join((action.group_id, *action.recipient_ids))) <= _KEY_LENGTH_MAX
        if decision.cache_s and is_small and not action.is_scheduled:
            approvals.put((user_id, action), True, decision.cache_s)
        return None

    def _fails_open(self, error: NoDecision) -> bool:
        return self._is_open_on_outage and isinstance(error, Unavailable)

    async def _is_outage(self) -> bool:
        """Returns whether a probe also fails. Concurrent callers share one."""
        if self._hangs:
            return True
        if self._next_probe is None:
            self._next_probe = asyncio.get_running_loop().create_future()
        self._start_probing()
        error = await asyncio.shield(self._next_probe)
        # A user can cause probes, and so exhaust any rate limit that the back end has for them.
        return error is not None and not isinstance(error, Throttled) and self._fails_open(error)

    def _start_probing(self) -> None:
        if self._prober is None:
            self._prober = asyncio.create_task(self._probe())

    @property
    def _hangs(self) -> bool:
        """Whether a probe has timed out, and the back end has not responded since that was sent."""
        return self._responses_at_hang == self._responses

    async def _probe(self) -> None:
        """Sends one probe after another until the back end responds to any request."""
        responses_before = self._responses
        try:
            await self._send_probe()
            while self._responses == responses_before:
                self._responses_at_hang = responses_before
                await self._send_probe()
        finally:
            self._prober = self._responses_at_hang = None

    async def _send_probe(self) -> None:
        """Sends a request that no user has written, and passes its failure or None to `_is_outage`. A user's
        request may stall or crash a handler that works, so its failure shows no outage."""
        request, failure = SendMessageRequest(message={"message_id": uuid.uuid4().hex}), None
        try:
            await self._ask("", Action("probe", (), ""), request, b"")
        except NoDecision as error:
            failure = error
        if self._next_probe is not None:
            self._next_probe.set_result(failure)
            self._next_probe = None

    async def _ask(self, user_id: str, action: Action, request: Message, place: bytes) -> Decision:
        began_s = time.perf_counter()
        self.pending += 1
        self._pending_by_user[user_id] += 1
        try:
            decision = await self.webhook.ask(user_id, action, request, place)
        except NoDecision as error:
            if not isinstance(error, TimedOut):
                self._responses += 1
            elif self._is_open_on_outage:
                self._start_probing()
            raise
        else:
            self._responses += 1
            return decision
        finally:
            self.seconds.note(time.perf_counter() - began_s)
            self.pending -= 1
            if others := self._pending_by_user.pop(user_id) - 1:
                self._pending_by_user[user_id] = others
