"""The report of `make bench-chat`."""

from __future__ import annotations

from bench.chat.report import Result, tables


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
