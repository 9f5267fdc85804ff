"""When a call is sent again, where to, and what it ends with: without nodes, and without waiting."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable

import pytest

from kvraft.client import (
    DeadlineExceeded,
    FailedPrecondition,
    KvraftError,
    NotFound,
    OutcomeUnknown,
    Unavailable,
)
from kvraft.client.wire.attempts import Attempts
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.links import Links
from kvraft.client.wire.pacing import Pacing
from tests.support.fakes.skipping_loop import SkippingLoop

GONE = Unavailable("gone", reason="CONNECT_FAILED")
LATE = DeadlineExceeded("late", reason="REVISION_NOT_REACHED")
UNKNOWN = OutcomeUnknown("unknown", reason="CONNECTION_LOST")


class Connected(Endpoint):
    async def settle(self, timeout_s: float) -> None:
        """Needs no network."""


class Ring:
    """Leads to one endpoint after the other."""

    def __init__(self) -> None:
        self._endpoints = [Connected(address, Links(None)) for address in ("a:1", "b:1")]

    async def find(self) -> Endpoint:
        return self._endpoints[0]

    def leave(self, endpoint: Endpoint) -> None:
        assert endpoint is self._endpoints[0]
        self._endpoints.reverse()


def with_attempts(scenario: Callable[[Attempts], Awaitable[None]], *, repeatable: bool = True) -> None:
    async def run() -> None:
        await scenario(Attempts(Ring(), lambda: Pacing(5.0, 2, random.Random(1)), repeatable=repeatable))

    with asyncio.Runner(loop_factory=SkippingLoop) as runner:
        runner.run(run())


@pytest.mark.parametrize("error", [GONE, LATE, UNKNOWN, FailedPrecondition("no", reason="NOT_LEADER")])
def test_retryable_error_moves_to_the_next_endpoint(error: KvraftError) -> None:
    async def scenario(attempts: Attempts) -> None:
        asked = []
        for _ in range(3):
            asked.append((await attempts.next()).address)
            attempts.failed(error)
        assert asked == ["a:1", "b:1", "a:1"]

    with_attempts(scenario)


def test_a_response_that_is_too_large_is_requested_once_more() -> None:
    async def scenario(attempts: Attempts) -> None:
        for _ in range(2):
            await attempts.next()
            attempts.failed(OutcomeUnknown("too large", reason="ANSWER_TOO_LARGE"))
        with pytest.raises(OutcomeUnknown, match="too large"):
            await attempts.next()

    with_attempts(scenario)


def test_application_error_is_raised_without_a_retry() -> None:
    async def scenario(attempts: Attempts) -> None:
        await attempts.next()
        attempts.failed(NotFound("no such user", reason="USER_NOT_FOUND"))
        with pytest.raises(NotFound):
            await attempts.next()

    with_attempts(scenario)


def test_unknown_outcome_is_retried_only_if_safe() -> None:
    async def scenario(attempts: Attempts) -> None:
        await attempts.next()
        attempts.failed(GONE)
        await attempts.next()
        attempts.failed(UNKNOWN)
        with pytest.raises(OutcomeUnknown):
            await attempts.next()

    with_attempts(scenario, repeatable=False)


@pytest.mark.parametrize(("first", "final"), [(GONE, Unavailable), (UNKNOWN, OutcomeUnknown)])
def test_one_attempt_of_unknown_outcome_leaves_the_call_unknown(
    first: KvraftError, final: type[KvraftError]
) -> None:
    async def scenario(attempts: Attempts) -> None:
        await attempts.next()
        attempts.failed(first)
        with pytest.raises(final):  # noqa: PT012 - which attempt is the last one is not said
            while True:
                await attempts.next()
                attempts.failed(GONE)

    with_attempts(scenario)


def test_refusal_after_an_unknown_outcome_stays_unknown() -> None:
    """As of a member that the first attempt has removed."""

    async def scenario(attempts: Attempts) -> None:
        await attempts.next()
        attempts.failed(UNKNOWN)
        await attempts.next()
        attempts.failed(NotFound("no such member", reason="NODE_NOT_FOUND"))
        with pytest.raises(NotFound, match="an earlier attempt may have been applied") as refused:
            await attempts.next()
        assert (refused.value.reason, refused.value.applied) == ("NODE_NOT_FOUND", "unknown")

    with_attempts(scenario)


def test_stream_progress_resets_the_timeout() -> None:
    async def scenario(attempts: Attempts) -> None:
        for _ in range(1_000):
            await attempts.next()
            attempts.succeeded()
            attempts.failed(GONE)

    with_attempts(scenario)
