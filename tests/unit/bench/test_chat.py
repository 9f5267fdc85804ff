"""The report of `make bench-chat`."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock

from bench.chat.generator import Latency
from bench.chat.report import Result, tables
from bench.chat.scenarios import overload


def _rounds(contender: str, *figures: dict[str, float]) -> list[Result]:
    return [
        Result(scenario="saturation", case="busy", contender=contender, round=number, figures=each)
        for number, each in enumerate(figures)
    ]


def test_a_ratio_is_the_median_of_the_ratios_within_each_round() -> None:
    ours = _rounds("ours", {"cpu": 2_000}, {"cpu": 200}, {"cpu": 1_000})
    theirs = _rounds("theirs", {"cpu": 1_000}, {"cpu": 100}, {"cpu": 2_000})
    lines = tables([*ours, *theirs], ["cpu"], ["theirs"]).splitlines()
    assert "| busy | ours | 3 | 1,000 | passed |" in lines
    assert lines[-1] == "| busy | ours to theirs | 2.00 (0.50 to 2.00) |"


def test_a_loss_in_one_round_fails_the_verification() -> None:
    results = _rounds("ours", {"lost": 0}, {"lost": 2}, {"lost": 0, "redelivered": 5})
    assert [each.has_failed for each in results] == [False, True, False]
    assert tables(results, [], []).endswith("| FAILED, 2 lost, 5 redelivered |")


def test_all_retry_policies_are_compared_with_the_same_peak() -> None:
    def measured(rate: float) -> Any:
        none = Latency(count=0, p50_ms=0, p99_ms=0, max_ms=0)
        counts = {"seconds": 1, "offered": 0, "skipped": 0, "failures": {}}
        return SimpleNamespace(messages_per_s=rate, completed=none, refused=none, **counts), {1: 0.0}

    run = MagicMock(options=MagicMock(factors=[3], retries=["drop", "immediate"]))
    run.started.return_value.__enter__.return_value = None, MagicMock(pid=1, take_verdict=dict)
    run.measure.side_effect = map(measured, (100, 100, 125))
    shares = {case: figures.get("% of peak") for case, figures in overload(run)}
    assert shares == {"capacity": None, "3 x, drop": 80, "3 x, immediate": 100}
