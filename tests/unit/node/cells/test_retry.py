"""The retry loop for reaching a cell, on a virtual clock."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from itertools import repeat

import pytest

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.node.cells.retry import PATIENCE_S, Retries

MOVED, UNKNOWN = RequestError.of(Reason.SHARD_MOVED), errors.outcome_unknown("the connection was lost")


class Host:
    def __init__(self) -> None:
        self.node_refusal = None
        self.time_s = 0.0
        self.refreshes = 0

    def now_s(self) -> float:
        return self.time_s

    async def wait(self, seconds: float) -> None:
        self.time_s += seconds

    async def refresh_map(self) -> None:
        self.refreshes += 1

    def run(self, failures: Iterable[RequestError], **options: bool) -> str:
        left = iter(failures)

        async def attempt() -> str:
            if (failure := next(left, None)) is not None:
                raise failure
            return "result"

        return asyncio.run(Retries(self).run(attempt, **options))


def test_a_call_follows_a_move_with_a_newer_map() -> None:
    host = Host()
    assert host.run([MOVED, UNKNOWN]) == "result"
    assert host.refreshes == 2


def test_retries_time_out_with_an_error_that_released_clients_know() -> None:
    host = Host()
    with pytest.raises(RequestError) as failed:
        host.run(repeat(MOVED))
    assert (failed.value.reason, failed.value.applied) == (Reason.NO_LEADER, "no")
    assert PATIENCE_S <= host.time_s < PATIENCE_S + 0.5


@pytest.mark.parametrize(
    ("failures", "is_idempotent", "reason"),
    [
        ([errors.no_space()], True, Reason.NO_SPACE),
        ([UNKNOWN, errors.no_space()], True, Reason.OUTCOME_UNKNOWN),
        ([UNKNOWN], False, Reason.OUTCOME_UNKNOWN),
    ],
)
def test_final_retry_error_reflects_all_attempts(
    failures: list[RequestError], is_idempotent: bool, reason: Reason
) -> None:
    with pytest.raises(RequestError) as failed:
        Host().run(failures, is_idempotent=is_idempotent)
    assert failed.value.reason is reason


def test_a_stopping_node_does_not_retry() -> None:
    host = Host()
    host.node_refusal = errors.shutting_down()
    with pytest.raises(RequestError) as failed:
        host.run([MOVED])
    assert (failed.value.reason, host.time_s) == (Reason.SHUTTING_DOWN, 0)
