"""Leases entries, sends them and reports the outcomes.

The feed is one queue for all providers. The worker therefore waits for a busy provider only while that one
keeps responding. The entries of a provider that hangs or fails go back to the feed with a delay.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections import OrderedDict, defaultdict
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace

import structlog

from kvraft.api.limits import PUSH_ENTRIES_MAX, PUSH_LEASE_S_MAX
from kvraft.client import KvraftError, PushEntry, PushOutcome, PushResult
from kvraft.client.messaging.push import Push
from kvraft.push.https import NoResponse
from kvraft.push.metrics import Meters
from kvraft.push.provider import Notification, Outcome, Provider, Result

LEASE_S = 30.0
SEND_S = 20.0
"""The timeout of an attempt with all its requests. The rest of the lease is for the acknowledgement."""
POLL_S = 1.0
"""A stop waits for the current poll: canceling it could leave entries leased."""
STOP_S = 5.0
"""How long a stop waits for the providers."""
BATCH = 128
IN_FLIGHT = 256
"""No entries are leased while a responsive server has this many."""
STALL_S = 0.5
SLOW_S = 2.0
"""A server with `IN_FLIGHT` is failing if for `STALL_S` no attempt has ended that took less than this."""
FAILURES_MAX = 20
"""After this many in a row, a server gets one retry at a time until an attempt succeeds."""
OUTAGE_BACKOFF_S_MAX = 15
"""A delayed entry also holds back the device's newer messages."""
BACKOFF_S_MAX = 900
ATTEMPTS_MANY = 120
"""After this many, the token is a likelier cause than an outage."""
MISCONFIGURED_S_MAX = 86_400
"""Tokens of an old key or an unknown provider would otherwise be retried forever."""
RETRIES_PER_S = 300
"""For each server, so that its backlog does not crowd the others out of the feed."""
BAD_TOKEN_S = 3_600
"""How long a token that its provider has rejected is not tried again."""
_BAD_TOKENS_MAX = 50_000
_ACKNOWLEDGE_INTERVAL_S = 0.02

_FINAL = {
    Result.SENT: PushOutcome.SENT,
    Result.UNREGISTERED: PushOutcome.TOKEN_INVALID,
    Result.REJECTED: PushOutcome.DROPPED,
    Result.SKIPPED: PushOutcome.DROPPED,
}
_PROBLEMS = (Result.REJECTED, Result.MISCONFIGURED, Result.FAILED)

log = structlog.get_logger(__name__)


@dataclass(slots=True)
class _Server:
    """The health of a provider, or of one of the services of Web Push."""

    in_flight: int = 0
    failures: int = 0
    progress_s: float = 0.0
    """When a fast attempt last ended, or the first began."""
    last_retry_s: float = 0.0
    has_succeeded: bool = False

    def begin(self, now_s: float) -> None:
        if not self.in_flight:
            self.progress_s = now_s
        self.in_flight += 1

    def end(self, result: Result, began_s: float, now_s: float) -> None:
        self.in_flight -= 1
        if now_s - began_s < SLOW_S:
            self.progress_s = now_s
        if result in (Result.FAILED, Result.MISCONFIGURED):
            self.failures += 1
        elif result in (Result.SENT, Result.UNREGISTERED):
            self.failures, self.has_succeeded = 0, True

    def is_working(self) -> bool:
        return self.has_succeeded and self.failures < FAILURES_MAX

    def is_failing(self, now_s: float) -> bool:
        if self.failures >= FAILURES_MAX:
            return self.in_flight > 0
        return self.in_flight >= IN_FLIGHT and now_s - self.progress_s >= STALL_S

    def is_busy(self, now_s: float) -> bool:
        return self.in_flight >= IN_FLIGHT and not self.is_failing(now_s)

    def admits(self, entry: PushEntry, now_s: float) -> bool:
        # The failures may be those of a few bad tokens, so a new entry still gets its attempt.
        return not self.is_failing(now_s) or (entry.attempt == 1 and self.in_flight < IN_FLIGHT)

    def reserve_retry(self) -> float:
        """Returns the least delay that keeps to `RETRIES_PER_S`."""
        now_s = time.time()
        self.last_retry_s = min(max(self.last_retry_s, now_s) + 1 / RETRIES_PER_S, now_s + BACKOFF_S_MAX)
        return self.last_retry_s - now_s


class Worker:
    """Serves the feed. `run` may be called once."""

    def __init__(
        self, feed: Push, providers: Mapping[str, Provider], ttl_s: int, *, badge_excludes_muted: bool = True
    ) -> None:
        self._badge_excludes_muted = badge_excludes_muted
        self._bad_tokens = OrderedDict[int, tuple[float, Outcome]]()
        """The time and outcome of each rejection, by the hash of the provider and the token."""
        self._feed, self._providers, self._ttl_s = feed, providers, ttl_s
        self._now_s = asyncio.get_running_loop().time
        self._servers: defaultdict[tuple[str, str], _Server] = defaultdict(_Server)
        self._tasks = asyncio.TaskGroup()
        self._deadlines: set[asyncio.Timeout] = set()
        self._results: list[PushResult] = []
        self.meters = Meters()
        # A rate needs a sample before the first failure.
        self.meters.notifications.update({(name, result): 0 for name in providers for result in Result})

    async def run(self, stop: asyncio.Event) -> None:
        """Returns after `stop`, when every leased entry has been sent or returned to the feed."""
        async with self._tasks:
            while not stop.is_set():
                if any(each.is_busy(self._now_s()) for each in self._servers.values()):
                    await asyncio.sleep(_ACKNOWLEDGE_INTERVAL_S)
                    continue
                for entry in await self._lease():
                    self._start(entry)
            self.meters.is_ready = False
            await asyncio.sleep(0)  # the last attempts set their deadlines
            for deadline in self._deadlines:
                if not deadline.expired():
                    deadline.reschedule(min(deadline.when() or 0, self._now_s() + STOP_S))

    async def _lease(self) -> tuple[PushEntry, ...]:
        try:
            leased = await self._feed.lease(
                max_entries=BATCH,
                lease_s=LEASE_S,
                wait_s=POLL_S,
                badge_excludes_muted=self._badge_excludes_muted,
            )
        except KvraftError as error:  # also a refusal: the token file may be replaced, or the role granted
            self.meters.is_ready = False
            log.warning("cannot lease entries", error=str(error))
            await asyncio.sleep(POLL_S)
            return ()
        if not self.meters.is_ready:
            self.meters.is_ready = True
            log.info("serving the push feed", providers=list(self._providers))
        return leased.entries

    def _start(self, entry: PushEntry) -> None:
        provider = self._providers.get(entry.provider)
        server = self._servers[(entry.provider, provider.server_of(entry.token)) if provider else ("", "")]
        rejection = self._bad_tokens.get(hash((entry.provider, entry.token)))
        if not entry.token:  # iOS allows only calls on a VoIP token
            self._finish(entry, server, Outcome(Result.SKIPPED))
        elif provider is None:
            self._finish(entry, server, Outcome.of_unknown(entry.provider))
        elif rejection and abs(time.time() - rejection[0]) < BAD_TOKEN_S:
            self._finish(entry, server, rejection[1])
        elif server.admits(entry, self._now_s()):
            server.begin(self._now_s())
            self._tasks.create_task(self._send(entry, provider, server))
        else:
            self._finish(entry, server, Outcome(Result.DEFERRED))

    async def _send(self, entry: PushEntry, provider: Provider, server: _Server) -> None:
        began_s, deadline = self._now_s(), asyncio.timeout(SEND_S)
        try:
            async with deadline:
                self._deadlines.add(deadline)
                outcome = await provider.send(entry.token, Notification.of(entry, self._ttl_s))
        except (NoResponse, TimeoutError) as error:
            outcome = Outcome(Result.FAILED, f"no response: {str(error) or 'timed out'}")
        except Exception as error:  # noqa: BLE001 - one token must not stop all workers, or be quoted in a log
            outcome = Outcome(Result.MISCONFIGURED, f"unexpected {type(error).__name__}")
        finally:
            self._deadlines.discard(deadline)
        if outcome.is_token_bad:
            self._bad_tokens[hash((entry.provider, entry.token))] = time.time(), replace(outcome, body=b"")
            if len(self._bad_tokens) > _BAD_TOKENS_MAX:
                self._bad_tokens.popitem(last=False)
        server.end(outcome.result, began_s, self._now_s())
        self.meters.seconds[entry.provider,].note(self._now_s() - began_s)
        self._finish(entry, server, outcome)

    def _finish(self, entry: PushEntry, server: _Server, outcome: Outcome) -> None:
        name = entry.provider if entry.provider in self._providers else ""
        self.meters.notifications[name, outcome.result] += 1
        if outcome.result in _PROBLEMS:
            # Logs are limited by event, so one provider's errors do not hide another's.
            # They name no user, because an erasure cannot reach them.
            log.warning(f"{name or 'unknown provider'}: notification {outcome.result}", reason=outcome.reason)
        if not self._results:
            self._tasks.create_task(self._flush())
        self._results.append(_result(entry, server, outcome))

    async def _flush(self) -> None:
        await asyncio.sleep(_ACKNOWLEDGE_INTERVAL_S)
        results, self._results = self._results, []
        for first in range(0, len(results), PUSH_ENTRIES_MAX):
            self._tasks.create_task(self._acknowledge(results[first : first + PUSH_ENTRIES_MAX]))

    async def _acknowledge(self, results: list[PushResult]) -> None:
        try:
            with suppress(KvraftError):  # a failover can outlast one call's timeout
                await self._feed.acknowledge(results)
                return
            await self._feed.acknowledge(results)
        except KvraftError as error:
            log.warning("cannot acknowledge entries; they will be sent again", error=str(error))


def _result(entry: PushEntry, server: _Server, outcome: Outcome) -> PushResult:
    if outcome.result in _FINAL:
        return entry.result(_FINAL[outcome.result])
    is_misconfigured, is_persistent = outcome.result is Result.MISCONFIGURED, entry.attempt >= ATTEMPTS_MANY
    age_s = time.time() - entry.create_time.timestamp()
    if is_misconfigured and is_persistent and age_s >= MISCONFIGURED_S_MAX:
        return entry.result(PushOutcome.DROPPED)
    # The token is the likelier cause only while the server accepts others.
    blames_token = is_persistent and outcome.result is Result.FAILED and server.is_working()
    limit_s = BACKOFF_S_MAX if is_misconfigured or blames_token else OUTAGE_BACKOFF_S_MAX
    backoff_s = min(limit_s, 2 ** min(entry.attempt, 10)) * random.uniform(0.5, 1)
    delay_s = max(backoff_s, outcome.delay_s * random.uniform(1, 1.1), server.reserve_retry())
    return entry.result(PushOutcome.RETRY, retry_delay_s=min(delay_s, PUSH_LEASE_S_MAX))
