"""What is said of contenders that were measured in turns."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from bench.peers import report, results, workloads
from bench.peers.contenders import KEYS, PAIRS
from bench.peers.results import Comparison, Measured, Round


def _round(rate: float, failures: int = 0, p50_ms: float = 1) -> Round:
    measured = Measured(operations_per_s=rate, p50_ms=p50_ms, p99_ms=2, operations=10, failures=failures)
    return Round(measured=measured, client_us=3, leader_us=4, follower_us=5)


def _comparison(callers: int = 64, **rounds: list[Round]) -> Comparison:
    return Comparison(
        operation="put", callers=callers, seconds=1, machine="this one", versions=["theirs 2"], rounds=rounds
    )


def test_a_ratio_is_the_median_of_those_of_the_rounds() -> None:
    """The machine was slow in the second round, and both were: the medians by themselves would say 1.0."""
    found = _comparison(
        theirs=[_round(1_000), _round(100), _round(2_000)], ours=[_round(2_000), _round(200), _round(1_000)]
    )
    assert found.ratio("ours", "theirs") == 2
    (theirs, ours) = report.table([found]).splitlines()[-2:]
    assert "| theirs | 1,000 |  |" in theirs
    assert "| ours | 1,000 | 2.00 | 1.0 | 2.0 | 4 | 5 | 3 |" in ours


def test_benchmark_failures_are_reported() -> None:
    assert "ours (7 FAILED)" in report.table([_comparison(ours=[_round(1), _round(1, failures=7)])])


def test_new_measurement_replaces_the_earlier_one(tmp_path: Path) -> None:
    file = tmp_path / "new" / "peers.json"
    results.keep(file, _comparison(callers=64, ours=[_round(1)]))
    results.keep(file, _comparison(callers=1, ours=[_round(2)]))
    again = _comparison(callers=64, ours=[_round(3)])
    assert results.keep(file, again) == results.load(file)
    assert [each.callers for each in results.load(file)] == [1, 64]
    assert again in results.load(file)


def test_workloads_with_other_connections_are_kept_apart(tmp_path: Path) -> None:
    shared = _comparison(ours=[_round(1)])
    results.keep(tmp_path / "peers.json", replace(shared, connections=64))
    assert [each.connections for each in results.keep(tmp_path / "peers.json", shared)] == [1, 64]


def test_the_summary_has_per_round_ratios_of_throughput_latency_and_cpu_time() -> None:
    name, reference = PAIRS[0]
    ours = [_round(200, p50_ms=3), _round(30, p50_ms=24), _round(100, p50_ms=1)]
    rounds = {
        reference: [_round(100, p50_ms=1), _round(10, p50_ms=8), _round(200, p50_ms=2)],
        name: [replace(each, leader_us=3) for each in ours],
    }
    summary = report.summary([replace(_comparison(), rounds=rounds)])
    assert f"| put | 64 | {name} | {reference} | 2.00 | 0.50-3.00 | 3.00 | 0.75 |" in summary


def test_the_suite_names_existing_contenders() -> None:
    assert {key for _, keys in workloads.core_suite() for key in keys} <= set(KEYS)
