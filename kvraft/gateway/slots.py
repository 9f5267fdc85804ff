"""Applies admission control (`kvraft.proxy.admission`) to HTTP requests and to the opening of streams.

A request takes a slot after its body has arrived and returns it before its response is sent, so a slow client
holds none. Three rules keep callers from harming each other:

- A request that takes much longer than the others loses its slot and continues without one. It waits for
  something that the others do not need, such as a cell that is down.
- A caller's requests queue behind those of other callers while it has many outstanding, or after its last one
  has stalled and failed.
- If a refused request returns before its retry delay is over and is refused again, that refusal is held back
  until slots are free. Otherwise clients without backoff would use all the CPU for refusals. A held request
  never starts, because its client may have given up.
"""

from __future__ import annotations

import asyncio
import math
from collections import OrderedDict
from collections.abc import Awaitable, Hashable
from functools import partial
from typing import TypeVar

from kvraft.api.limits import GATEWAY_HOLD_S_MAX
from kvraft.api.reasons import Reason
from kvraft.client.errors import KvraftError
from kvraft.client.wire.attempts import is_retried
from kvraft.proxy.admission import RETRY_S_MIN, Admission, Kind
from kvraft.proxy.problems import Overloaded

OUTSTANDING_MAX = 32
"""A caller's requests beyond this number are bulk requests."""
STALL_S_MIN = 0.25
STALL_FACTOR = 4
"""A request has stalled after this multiple of the mean latency."""
REMEMBERED_MAX = 65_536
"""Refused requests, and as many callers with a stalled request."""
HELD_MAX = 16_384
_LATENCY_S_MAX = 2.0
"""Limits the effect of slow administrative calls on the mean."""
_LATENCY_WEIGHT = 1 / 64
_SWEEP_S = 0.05
_SWEEPS_TO_FILL = 4

_KINDS = {
    **dict.fromkeys(
        ("RegisterDevice", "SetPushToken", "GrantLease", "OpenSession", "GetSession"), Kind.SET_UP
    ),
    **dict.fromkeys(("MarkRead", "AcknowledgeMessages", "AcknowledgePushEntries"), Kind.FOLLOW_UP),
    **dict.fromkeys(("KeepAliveLease", "RevokeLease", "CloseSession", "AcknowledgeChanges"), Kind.FOLLOW_UP),
}

ValueT = TypeVar("ValueT")


def kind_of(method: str) -> Kind:
    """Returns the queue for a unary call."""
    return _KINDS.get(method, Kind.ORDINARY)


class Slots:
    """Those of one gateway process."""

    def __init__(self, admission: Admission | None = None) -> None:
        self.admission = admission or Admission()
        self.refused = 0
        self.held = OrderedDict[asyncio.Future[None], None]()
        """One for each refusal that is held back, to release it. Oldest first."""
        self._taken = OrderedDict[Slot, None]()
        """Oldest first."""
        self._outstanding = dict[str, int]()
        """By token: requests that wait or have started."""
        self._retry_at_s = OrderedDict[int, float]()
        """By the hash of a refused request."""
        self._stalled_callers = OrderedDict[int, None]()
        """By the hash of the token."""
        self._latency_s = 0.0
        """The moving average of unary calls that the cluster responded to."""
        self._sweeping: asyncio.TimerHandle | None = None
        self._is_stopping = False

    def stop(self) -> None:
        """Releases the refusals that are held back."""
        self._is_stopping = True
        for held in self.held:
            _wake(held)

    def is_full(self, token: str, kind: Kind, timeout_s: float | None = None) -> bool:
        """Returns whether a request would be refused at once."""
        kind = self._kind_for(token, kind, self._outstanding.get(token, 0))
        return self.admission.is_full(kind, self.wait_s(timeout_s))

    def wait_s(self, timeout_s: float | None) -> float:
        """Returns how long a request may wait, or 0 for the default of `admission`."""
        return timeout_s / 2 if timeout_s else 0.0

    def refuse(self, token: str, request: Hashable, kind: Kind, timeout_s: float | None) -> Awaitable[int]:
        """Refuses a request whose queue is full, and returns its retry delay in milliseconds."""
        kind = self._kind_for(token, kind, self._outstanding.get(token, 0))
        retry_after_s = self.admission.refuse_now(kind, self.wait_s(timeout_s))
        return self._refuse(token, hash(request), retry_after_s, timeout_s or math.inf)

    def _kind_for(self, token: str, kind: Kind, others: int) -> Kind:
        return Kind.BULK if others >= OUTSTANDING_MAX or hash(token) in self._stalled_callers else kind

    def is_early(self, token: str, request: Hashable) -> bool:
        """Returns whether a refused request has returned before its retry delay was over."""
        return self._retry_at_s.get(hash((token, request)), 0.0) > self.admission.clock()

    def note_refusal(self, token: str, request: Hashable, retry_after_s: float) -> int:
        """Records a refusal, and returns its retry delay in milliseconds."""
        self.refused += 1
        _remember(self._retry_at_s, hash((token, request)), self.admission.clock() + retry_after_s)
        return math.ceil(retry_after_s * 10) * 100  # few distinct values, so that responses can be cached

    async def _refuse(self, token: str, request: int | None, retry_after_s: float, left_s: float) -> int:
        """`request` is a hash, so that a held refusal keeps no body in memory."""
        if request is not None and left_s > 0 and self.is_early(token, request):
            await self._hold(min(GATEWAY_HOLD_S_MAX, left_s / 2))
        return self.note_refusal(token, request, retry_after_s)

    async def _wait(self, token: str, request: Hashable, kind: Kind, timeout_s: float | None) -> None:
        """Returns with a slot of `admission`. Raises Overloaded."""
        loop = asyncio.get_running_loop()
        ends_s = loop.time() + (timeout_s or math.inf)
        outcome: asyncio.Future[float | None] = loop.create_future()
        kind = self._kind_for(token, kind, self._outstanding[token] - 1)
        self.admission.submit(
            partial(self._start, outcome),
            partial(_refuse, outcome),
            kind=kind,
            wait_s=self.wait_s(timeout_s),
        )
        if self._sweeping is None:
            self._sweep()
        expiry = None
        if timeout_s is not None and not outcome.done():
            # A request that starts just before its deadline would only waste the work.
            expiry = loop.call_later(timeout_s / 2, _refuse, outcome, RETRY_S_MIN)
        try:
            retry_after_s = await outcome
        except asyncio.CancelledError:
            if not outcome.cancelled() and outcome.result() is None:
                self.admission.release(is_completed=False)
            raise
        finally:
            if expiry is not None:
                expiry.cancel()
        left_s = ends_s - loop.time()
        if retry_after_s is None:
            if left_s > 0:
                return
            self.admission.release(is_completed=False)  # the event loop lags
        key = None if request is None else hash(request)
        raise Overloaded(await self._refuse(token, key, retry_after_s or RETRY_S_MIN, left_s))

    async def _hold(self, seconds: float) -> None:
        if len(self.held) >= HELD_MAX or self._is_stopping:
            return
        loop = asyncio.get_running_loop()
        held: asyncio.Future[None] = loop.create_future()
        timer = loop.call_later(seconds, _wake, held)
        self.held[held] = None
        if self._sweeping is None:
            self._sweep()
        try:
            await held
        finally:
            self.held.pop(held, None)
            timer.cancel()

    def _start(self, outcome: asyncio.Future[float | None]) -> None:
        if outcome.done():
            self.admission.release(is_completed=False)
        else:
            outcome.set_result(None)

    def _sweep(self) -> None:
        """Frees the slots of stalled requests, and lets held clients retry as far as slots are free."""
        loop, admission = asyncio.get_running_loop(), self.admission
        started_s = loop.time() - max(STALL_S_MIN, STALL_FACTOR * self._latency_s)
        while self._taken and next(iter(self._taken)).started_s < started_s:
            self._taken.popitem(last=False)
            self.admission.release(is_completed=False)
        for _ in range(min(len(self.held), (admission.limit - admission.in_flight) // _SWEEPS_TO_FILL)):
            _wake(self.held.popitem(last=False)[0])
        self._sweeping = loop.call_later(_SWEEP_S, self._sweep) if admission.queued or self.held else None


class Slot:
    """The slot of one request. Leaving the context releases it."""

    __slots__ = ("_slots", "_token", "started_s")

    started_s: float
    """By the event loop's clock."""

    def __init__(self, slots: Slots) -> None:
        self._slots = slots
        self._token: str | None = None
        """Set while the request is outstanding."""

    def __enter__(self) -> Slot:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        if self._token is None:
            return
        slots, latency_s = self._slots, self._slots.admission.clock() - self.started_s
        if error is None or (isinstance(error, KvraftError) and not is_retried(error)):
            slots._latency_s += (min(latency_s, _LATENCY_S_MAX) - slots._latency_s) * _LATENCY_WEIGHT
            if slots._stalled_callers:
                slots._stalled_callers.pop(hash(self._token), None)
        elif latency_s > max(STALL_S_MIN, STALL_FACTOR * slots._latency_s):
            _remember(slots._stalled_callers, hash(self._token), None)
        # A node's refusal must not raise the limit.
        self.release(
            is_completed=not isinstance(error, KvraftError) or error.reason != Reason.OVERLOADED.name
        )

    def try_acquire(self, token: str) -> bool:
        """Takes a slot if one is free."""
        slots = self._slots
        if not slots.admission.try_acquire():
            return False
        slots._outstanding[token] = slots._outstanding.get(token, 0) + 1
        self._take(token)
        return True

    async def acquire(
        self, token: str, request: Hashable, kind: Kind, timeout_s: float | None = None
    ) -> float | None:
        """Waits for a slot, and returns what is left of the caller's timeout. Raises Overloaded.

        `request` is equal for the retries of one request; with None, its refusal is never held back.
        """
        if self.try_acquire(token):
            return timeout_s
        slots, began_s = self._slots, self._slots.admission.clock()
        slots._outstanding[token] = slots._outstanding.get(token, 0) + 1
        try:
            await slots._wait(token, request, kind, timeout_s)
        except BaseException:
            _decrement(slots._outstanding, token)
            raise
        self._take(token)
        return None if timeout_s is None else max(0.001, began_s + timeout_s - self.started_s)

    def release(self, *, is_completed: bool = True) -> None:
        """Releases the slot early, for a stream or long poll that is open. It may be called again."""
        if self._token is None:
            return
        slots, token, self._token = self._slots, self._token, None
        _decrement(slots._outstanding, token)
        if self in slots._taken:
            del slots._taken[self]
            slots.admission.release(is_completed=is_completed)

    def _take(self, token: str) -> None:
        self._token, self.started_s = token, self._slots.admission.clock()
        self._slots._taken[self] = None


def _wake(held: asyncio.Future[None]) -> None:
    if not held.done():
        held.set_result(None)


def _refuse(outcome: asyncio.Future[float | None], retry_after_s: float) -> None:
    if not outcome.done():
        outcome.set_result(retry_after_s)


def _decrement(counts: dict[str, int], token: str) -> None:
    if counts[token] > 1:
        counts[token] -= 1
    else:
        counts.pop(token)


def _remember(recent: OrderedDict[int, ValueT], key: int, value: ValueT) -> None:
    recent[key] = value
    recent.move_to_end(key)
    if len(recent) > REMEMBERED_MAX:
        recent.popitem(last=False)
