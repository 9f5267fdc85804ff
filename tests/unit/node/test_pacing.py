"""The pacer limits the work of each iteration, and loses none."""

from __future__ import annotations

import pytest

from kvraft.node.pacing import WAKE_WORK, WORK_MAX, Pacer

ITEM_WORK = WORK_MAX // 10


def started() -> tuple[Pacer, list[None]]:
    """Returns a pacer, and its outstanding requests for `resume`."""
    pacer, requests = Pacer(), list[None]()
    pacer.start(lambda: requests.append(None))
    return pacer, requests


@pytest.mark.parametrize("failing", [0, 3, 13, 29])
def test_a_failed_action_is_reported_and_skips_no_other_item(failing: int) -> None:
    (pacer, requests), seen, reported = started(), [], []

    def action(item: int) -> None:
        seen.append(item)
        if item == failing:
            raise OSError("the state cannot be read")

    try:
        pacer.for_each(range(30), action, ITEM_WORK)
    except OSError as error:
        reported.append(error)
    while requests:
        requests.pop()
        try:
            pacer.resume()
        except OSError as error:
            reported.append(error)
    assert seen == list(range(30))
    assert len(reported) == 1


def test_all_jobs_share_one_budget_and_take_turns() -> None:
    (pacer, requests), seen = started(), []
    for name in "abc":
        pacer.for_each(name * 25, seen.append, ITEM_WORK)
    assert "".join(seen) == "a" * 10
    assert len(requests) == 1
    for name in "abca":
        seen.clear()
        pacer.resume()
        assert "".join(seen).startswith(name * 5)
        assert len(seen) == 10


def test_wakeups_are_limited_and_neither_they_nor_the_jobs_starve() -> None:
    (pacer, _), woken, seen = started(), [], []
    pacer.for_each(range(1_000), seen.append, ITEM_WORK)
    for _ in range(1_000):
        pacer.wake(lambda: woken.append(None))
    assert not woken
    pacer.resume()
    assert len(woken) == WORK_MAX // WAKE_WORK
    assert len(seen) > 10
