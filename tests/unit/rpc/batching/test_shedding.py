"""When the writes of a connection are refused without being decoded."""

from __future__ import annotations

from kvraft.rpc.batching.shedding import PERIOD_MS, Intake


def admitted(periods: list[tuple[int, int, int]]) -> list[int]:
    """Each period has a burst of calls, and the numbers of calls that are served and wasted."""
    intake, found = Intake(0), []
    for number, (calls, served, wasted) in enumerate(periods):
        found.append(intake.admit(calls, number * PERIOD_MS))
        intake.served += served
        intake.wasted += wasted
    return found


def test_a_few_timeouts_limit_nothing() -> None:
    assert admitted([(1_000, 5_000, 100)] * 3) == [1_000] * 3


def test_the_limit_lasts_as_long_as_the_excess() -> None:
    first, *during, after = admitted(
        [(1_000, 100, 900), *[(1_000, 100, 0)] * 3, (100, 100, 0), (1_000, 0, 0)]
    )
    assert first == after == 1_000
    assert all(100 <= each <= 200 for each in during)


def test_callers_that_wait_for_their_responses_recover_from_an_outage() -> None:
    assert admitted([(1_000, 0, 1_000), (1_000, 5_000, 0), (1_000, 5_000, 0)])[-1] == 1_000


def test_an_old_period_does_not_count() -> None:
    intake = Intake(0)
    intake.wasted = 1_000
    assert intake.admit(1_000, 60_000) == 1_000


def test_calls_that_are_refused_after_decoding_use_up_the_limit() -> None:
    intake, decoded = Intake(0), 0
    intake.wasted = 1_000
    for _ in range(100):
        count = intake.admit(50, PERIOD_MS)
        intake.wasted += count
        decoded += count
    assert 0 < decoded <= 50


def test_a_crowd_of_calls_that_expire_before_their_stated_deadlines_is_limited() -> None:
    intake = Intake(0)
    intake.in_flight = 1_000
    for _ in range(100):
        intake.note_failure(None, left_ms=1_900)
    assert intake.admit(1_000, PERIOD_MS) == 0
