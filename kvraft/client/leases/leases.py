"""Leases, which expire automatically and delete their keys.

`HeldLease` keeps one for as long as a block of code runs:

    the clock    decides whether a held lease is lost: `until`, the moment up to which it is certain to live
    a timer      starts renewals, and sets `lost` at that moment
    a task       is one attempt to renew it; another follows however it ends, also if it was cancelled, and
                 begins beside it, at another endpoint, when it takes long: whichever is answered counts

So nothing that becomes of tasks or of the event loop (a blocked loop, a paused process, `task.cancel()` of
all tasks) makes a lease look held that may have ended.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import replace
from types import TracebackType
from typing import Literal, Self

from kvraft.client.arguments import checked
from kvraft.client.consistency import LINEARIZABLE, Consistency, consistency_fields
from kvraft.client.errors import (
    ClientClosed,
    DeadlineExceeded,
    KvraftError,
    LeaseLost,
    LeaseNotFound,
    OutcomeUnknown,
    Unavailable,
)
from kvraft.client.leases.lease import GrantLeaseResult, Lease
from kvraft.client.leases.results import GetLeaseResult, KeepAliveResult, LeasePage, RevokeLeaseResult
from kvraft.client.releases import Releases
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import rpc
from kvraft.client.wire.pipeline import Pipeline
from kvraft.v1 import lease_pb2, pipeline_pb2

_KEEP_ALIVE = rpc(lease_pb2.KeepAliveLeaseResponse)
_RENEWALS_PER_TTL = 3
_ATTEMPTS_PER_TTL = 6
_PAUSE_S_MAX = 0.2
CLOCK_MARGIN = 1e-3
"""The fraction by which the client shortens the TTL, because the nodes' clocks may run that much faster. NTP
slews by at most half of it."""

# Goes on while the machine sleeps, as the nodes' clocks do; where there is none, the monotonic one.
_CLOCK = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))


@checked
class Leases:
    """`client.lease`: the lease API. Methods raise LeaseNotFound for an unknown lease, or another
    KvraftError."""

    __slots__ = ("_failover", "_pipeline", "_releases")

    def __init__(self, failover: Failover, pipeline: Pipeline, releases: Releases) -> None:
        self._failover = failover
        self._pipeline = pipeline
        self._releases = releases

    async def grant(self, ttl_s: float, *, lease_id: int = 0) -> GrantLeaseResult:
        """Grants a lease with a TTL of `ttl_s` (1 s to 366 days). The ID is generated if it is 0. Raises
        LeaseExists. After OutcomeUnknown, grant a new lease; the first will expire if it was granted."""
        request = lease_pb2.GrantLeaseRequest(ttl_ms=round(ttl_s * 1000), lease_id=lease_id)
        command = pipeline_pb2.WriteCommand(grant_lease=request)
        header, result = await self._pipeline.write(command, "GrantLease")
        lease = Lease.granted(result.grant_lease.lease, result.revision)
        return GrantLeaseResult(header, lease)

    async def keep_alive(self, lease_id: int) -> KeepAliveResult:
        """Renews a lease once, to its full TTL. Use `hold` for automatic renewal."""
        request = lease_pb2.KeepAliveLeaseRequest(lease_id=lease_id)
        return KeepAliveResult.of(await self._failover.call(_KEEP_ALIVE, request))

    async def try_keep_alive(self, lease_id: int, *, timeout_s: float) -> KeepAliveResult:
        """Renews a lease in one attempt. If the endpoint fails, the next call uses another one."""
        return KeepAliveResult.of(await _renew_once(self._failover, lease_id, timeout_s))

    async def revoke(self, lease_id: int) -> RevokeLeaseResult:
        """Revokes a lease and deletes its keys. After OutcomeUnknown, retry: LeaseNotFound then confirms that
        the lease is gone."""
        request = lease_pb2.RevokeLeaseRequest(lease_id=lease_id)
        command = pipeline_pb2.WriteCommand(revoke_lease=request)
        header, result = await self._pipeline.write(command, "RevokeLease")
        return RevokeLeaseResult.of(result.revoke_lease, header)

    async def get(
        self, lease_id: int, *, keys: bool = False, consistency: Consistency = LINEARIZABLE
    ) -> GetLeaseResult:
        """Returns a lease's remaining TTL and, with `keys`, its attached keys."""
        request = lease_pb2.GetLeaseRequest(lease_id=lease_id, keys=keys, **consistency_fields(consistency))
        response = await self._failover.call(rpc(lease_pb2.GetLeaseResponse), request)
        found = GetLeaseResult.of(response)
        return found if keys else replace(found, keys=None, more_keys=None)

    async def list(
        self, *, page_size: int = 100, page_token: str = "", consistency: Consistency = LINEARIZABLE
    ) -> LeasePage:
        """Lists leases in ID order. Returns up to `page_size` (1 to 1,000) items; pass the result's
        `next_page_token` as `page_token` to continue."""
        request = lease_pb2.ListLeasesRequest(
            page_size=page_size, page_token=page_token, **consistency_fields(consistency)
        )
        response = await self._failover.call(rpc(lease_pb2.ListLeasesResponse), request)
        return LeasePage.of(response)

    def hold(self, ttl_s: float = 10.0) -> HeldLease:
        """Returns a context manager that grants a lease and renews it in the background.

        Usage:

            async with client.lease.hold(ttl_s=10) as lease:
                await client.kv.put(b"online/alice", b"gateway-3", lease_id=lease.lease_id)
                await lease.lost.wait()
        """
        return HeldLease(self, self._failover, self._releases, ttl_s)


async def _renew_once(
    failover: Failover, lease_id: int, timeout_s: float
) -> lease_pb2.KeepAliveLeaseResponse:
    endpoint = failover.endpoint
    try:
        return await failover.attempt(
            _KEEP_ALIVE, lease_pb2.KeepAliveLeaseRequest(lease_id=lease_id), timeout_s
        )
    except (Unavailable, DeadlineExceeded, OutcomeUnknown):
        failover.leave(endpoint)
        raise


def elapsed_s() -> float:
    """Returns seconds that never go back, since an arbitrary moment."""
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


def loss_of(lease_id: int) -> LeaseLost:
    """Returns the error for a lost lease."""
    return LeaseLost(f"lease {lease_id} was not renewed in time and may have expired")


class Lost(asyncio.Event):
    """Set when the lease is gone, or may be. `is_set` reads the clock, so it is accurate even
    before the event loop sets it."""

    def __init__(self, lease: HeldLease) -> None:
        super().__init__()
        self._lease = lease

    def is_set(self) -> bool:
        return super().is_set() or self._lease.is_lost

    async def wait(self) -> Literal[True]:
        if not self.is_set():
            await super().wait()
        return True


class HeldLease:
    """A context manager that grants a lease, renews it every third of its TTL and revokes it on exit.

    Renewals fail over to other endpoints. When the TTL elapses without a renewal, or the cluster reports that
    the lease is gone, `lost` is set and renewals stop. The TTL is measured from when the last renewal was
    *sent*, so `lost` errs on the early side. A paused process detects the loss only when it resumes.

    Entering raises KvraftError. Exiting raises only LeaseLost, if the lease was lost and no other exception
    is propagating. A lease that cannot be revoked is left to expire.
    """

    __slots__ = (
        "_clock",
        "_confirm",
        "_confirming",
        "_failover",
        "_failure",
        "_is_held",
        "_is_lost",
        "_lease_id",
        "_leases",
        "_loop",
        "_on_lost",
        "_releases",
        "_renew_at_s",
        "_renewals",
        "_timer",
        "_until_s",
        "lost",
        "ttl_s",
    )

    def __init__(self, leases: Leases, failover: Failover, releases: Releases, ttl_s: float) -> None:
        self._leases = leases
        self._failover = failover
        self._releases = releases
        self._clock: Callable[[], float] = elapsed_s
        self._lease_id = 0
        self._is_held = False
        self._is_lost = False
        self._until_s = 0.0
        """It is certain to live until then."""
        self._renew_at_s = 0.0
        """When the next attempt begins, unless one is answered before."""
        self._timer: asyncio.TimerHandle | None = None
        self._renewals: set[asyncio.Task[None]] = set()
        """The renewals in flight."""
        self._confirm: Callable[[], Awaitable[bool]] | None = None
        """Set by a gateway: checks that the lease is still in effect, without renewing it."""
        self._confirming: asyncio.Task[None] | None = None
        self._failure: BaseException | None = None
        """A bug that ended the renewals."""
        self._on_lost = deque[Callable[[], None]]()
        self._loop: asyncio.AbstractEventLoop | None = None
        """In which it is held, from the moment at which it is entered."""
        self.ttl_s = ttl_s
        """Time to live (TTL) after each renewal, in seconds."""
        self.lost: asyncio.Event = Lost(self)
        """Set when the lease may have expired or been revoked."""

    @property
    def lease_id(self) -> int:
        """The lease ID, for `put(..., lease_id=)`. Raises RuntimeError before the block is entered."""
        if not self._lease_id:
            raise RuntimeError("the lease is not granted until the `with` block is entered")
        return self._lease_id

    @property
    def is_lost(self) -> bool:
        """Whether the lease may have been lost while held. Checks the clock, and is thread-safe."""
        if self._is_held and self._clock() >= self._until_s:
            self._is_lost = True
        return self._is_lost

    @property
    def remaining_s(self) -> float:
        """Seconds until the lease can expire without another renewal; 0 unless it is held. Thread-safe."""
        return max(0.0, self._until_s - self._clock()) if self._is_held and not self._is_lost else 0.0

    def when_lost(self, callback: Callable[[], None]) -> None:
        """Registers a callback to run once when `lost` is set, or soon if it is already set. The callback
        runs in the event loop and must not block."""
        self._on_lost.append(callback)  # before the next line: either it sees the loss, or the loss sees this
        if self.is_lost:
            self._tell()

    def check(self) -> None:
        """Raises LeaseLost if the lease was lost or released."""
        if self.is_lost:
            raise loss_of(self._lease_id)
        if self._lease_id and not self._is_held:
            raise LeaseLost(f"lease {self._lease_id} is no longer held: it was released")

    async def __aenter__(self) -> Self:
        await self.begin()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.end()
        if error is None and self.is_lost:
            raise loss_of(self._lease_id)

    async def begin(self) -> None:
        """Grants the lease. Raises KvraftError, or RuntimeError on a second call, even a concurrent one."""
        if self._loop is not None:
            raise RuntimeError(
                "this context manager is single-use and was already entered, possibly by another task or "
                "thread: create one for each block, as in `async with client.lock(name)`"
            )
        self._loop = asyncio.get_running_loop()
        sent_s, self._lease_id = await self._releases.take(self._grant, self._give_back)
        self._is_held = True
        self._releases.hold(self, self._abandon)
        self._lives_since(sent_s)
        self._tick()

    async def _grant(self) -> tuple[float, int]:
        """Returns when the lease was asked for, and its id. Raises KvraftError."""
        sent_s = self._clock()
        try:
            granted = await self._leases.grant(self.ttl_s)
        except OutcomeUnknown:
            # If it was granted, it will expire; another one replaces it.
            sent_s = self._clock()
            granted = await self._leases.grant(self.ttl_s)
        return sent_s, granted.lease_id

    async def _give_back(self, granted: tuple[float, int]) -> None:
        """Revokes a lease that was granted after its caller had stopped waiting."""
        _, self._lease_id = granted
        await self._revoke()

    async def end(self) -> None:
        """Revokes the lease, even if canceled. Never fails; does nothing if it was lost or released."""
        if self._stop():
            if self._is_lost:
                self._lose()  # the clock showed the loss before the timer fired
            else:
                await self._releases.run(self._revoke)
        if self._failure is not None:
            raise self._failure

    def _abandon(self) -> None:
        """Revokes the lease, which is lost for its block: the client is closed."""
        if self._stop() and not self._is_lost:
            self._releases.begin(self._revoke)
        self._lose()

    # --- the clock ------------------------------------------------------------------------------

    def _lives_since(self, sent_s: float) -> None:
        """Notes that the lease was granted or renewed by what was sent at this moment."""
        self._until_s = max(self._until_s, sent_s + self.ttl_s * (1 - CLOCK_MARGIN))
        self._renew_at_s = max(self._renew_at_s, sent_s + self.ttl_s / _RENEWALS_PER_TTL)

    def _tick(self) -> None:
        """Does what is due, and schedules the next check."""
        if self._timer is not None:
            self._timer.cancel()
        if not self._is_held:
            return
        if self.is_lost:
            self._lose()
            return
        loop = asyncio.get_running_loop()
        now_s = self._clock()
        if now_s >= self._renew_at_s:
            renewal = loop.create_task(self._renew(), name=f"lease {self._lease_id}")
            self._renewals.add(renewal)
            renewal.add_done_callback(self._renewed)
            self._renew_at_s = now_s + self._patience_s
            is_overdue = self._until_s - now_s < self.ttl_s / 2
            if is_overdue and self._confirm is not None and self._confirming not in self._renewals:
                self._confirming = loop.create_task(self._extend(self._confirm))
                self._renewals.add(self._confirming)
                self._confirming.add_done_callback(self._renewed)
        self._timer = loop.call_later(max(0.0, min(self._until_s, self._renew_at_s) - now_s), self._tick)

    @property
    def _patience_s(self) -> float:
        """After so long without an answer another endpoint is asked as well."""
        return self.ttl_s / _ATTEMPTS_PER_TTL

    async def _renew(self) -> None:
        """Makes one attempt, which may take as long as a lease lives: nodes that answer late have renewed it
        all the same. Raises KvraftError."""
        sent_s = self._clock()
        endpoint = self._failover.endpoint
        loop = asyncio.get_running_loop()
        leaving = loop.call_later(self._patience_s, self._failover.leave, endpoint)
        try:
            await _renew_once(self._failover, self._lease_id, self.ttl_s)
        finally:
            leaving.cancel()
        if not self._is_lost:  # a reported loss is final
            self._lives_since(sent_s)

    async def _extend(self, confirm: Callable[[], Awaitable[bool]]) -> None:
        """Postpones the loss if the lease is confirmed. Renewals continue."""
        sent_s = self._clock()
        if await confirm() and not self.is_lost:
            self._until_s = max(self._until_s, sent_s + self.ttl_s)

    def _renewed(self, renewal: asyncio.Task[None]) -> None:
        """An attempt has ended, somehow."""
        self._renewals.discard(renewal)
        if not self._is_held:
            return
        error = None if renewal.cancelled() else renewal.exception()
        if isinstance(error, LeaseNotFound | ClientClosed):
            self._lose()
        elif error is not None and not isinstance(error, KvraftError):
            self._failure = error
            self._lose()
        else:
            if error is not None or renewal.cancelled():
                again_s = self._clock() + min(_PAUSE_S_MAX, self._patience_s / 5)
                self._renew_at_s = min(self._renew_at_s, again_s)
            self._tick()

    # --- the end --------------------------------------------------------------------------------

    def _stop(self) -> bool:
        """Ends holding the lease; whether it was lost until now stays known. Returns whether it was held."""
        self._is_lost = self.is_lost
        was_held, self._is_held = self._is_held, False
        self._releases.let_go(self)
        if self._timer is not None:
            self._timer.cancel()
        for renewal in self._renewals:
            renewal.cancel()
        return was_held

    def _lose(self) -> None:
        """Marks the lease as lost, and reports it."""
        self._is_lost = True
        self._releases.let_go(self)
        if self._timer is not None:
            self._timer.cancel()
        self._tell()
        self.lost.set()

    def _tell(self) -> None:
        """Schedules each loss callback separately in the event loop. Thread-safe."""
        assert self._loop is not None
        with contextlib.suppress(IndexError):
            while True:
                self._loop.call_soon_threadsafe(self._on_lost.popleft())

    async def _revoke(self) -> None:
        # If this fails, the lease expires.
        with contextlib.suppress(KvraftError, ClientClosed):
            await self._leases.revoke(self._lease_id)
