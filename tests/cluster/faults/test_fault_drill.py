"""The verdicts of `make fault-drill`, on recorded times. No namespace is created."""

from __future__ import annotations

import math
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.cluster.drills.faults.__main__ import main
from tests.cluster.drills.faults.flows import Flow, Normal, Operation
from tests.cluster.drills.faults.scenarios import FAULTS
from tests.cluster.drills.faults.trial import COLUMNS, Result


def flow_with(latencies_s: dict[int, float]) -> Flow:
    """An operation is acknowledged every second for 20 s. It arrives at once, or after its latency."""
    operations = [Operation(second, second, is_acknowledged=True) for second in range(20)]
    arrivals = [(second, second + latencies_s.get(second, 0)) for second in range(20)]
    return Flow("", "", operations=operations, arrivals=[each for each in arrivals if each[1] <= 20])


@pytest.mark.parametrize(
    ("latencies_s", "expected_s"),
    [({}, 0), ({0: 3}, 3), ({0: 3, 10: 2}, 12), ({16: 2}, math.inf), ({5: 99}, math.inf)],
    ids=["unaffected", "failover", "relapse", "recent relapse", "stuck receiver"],
)
def test_recovery_ends_with_the_last_late_arrival(latencies_s: dict[int, float], expected_s: float) -> None:
    assert flow_with(latencies_s).recovery_s(0, 20, Normal()) == expected_s


def test_a_quickly_retried_error_delays_recovery() -> None:
    flow = flow_with({})
    flow.operations[7].has_failed = True
    assert flow.recovery_s(0, 20, Normal()) == 7


def test_normal_latency_allows_an_outlier_but_not_one_slow_node_of_three() -> None:
    normal = FAULTS["slow-leader"].normal
    assert flow_with({18: 0.4}).recovery_s(0, 20, normal) == 0
    assert flow_with(dict.fromkeys(range(0, 20, 3), 0.2)).recovery_s(0, 20, normal) == math.inf


@pytest.mark.parametrize(
    ("arrivals", "expected"),
    [
        ("02", []),
        ("021", []),
        ("01", ["lost [2]"]),
        ("0112", ["duplicated [1]"]),
        ("20", ["reordered [2, 0]"]),
    ],
)
def test_only_an_unacknowledged_operation_may_be_missing_or_late(arrivals: str, expected: list[str]) -> None:
    flow = Flow("", "", operations=[Operation(0, 0, is_acknowledged=number != 1) for number in range(3)])
    for number in arrivals:
        flow.arrive(number)
    assert flow.violations() == expected


@pytest.mark.parametrize("column", COLUMNS)
@pytest.mark.parametrize("seconds", [31, math.inf])
def test_a_missed_target_fails_the_drill_and_etcd_has_none(column: str, seconds: float) -> None:
    result = Result(FAULTS["hang"], held_s=40, seconds=dict.fromkeys(COLUMNS, 1) | {column: seconds})
    assert len(result.failures()) == (column != "etcd")


@pytest.mark.parametrize("strict", [0, 1])
def test_refused_namespaces_print_a_skip_that_fails_only_a_gate(strict: int, tmp_path: Path) -> None:
    (tmp_path / "ip").write_text("#!/bin/sh\necho Operation not permitted >&2; exit 1\n")
    (tmp_path / "ip").chmod(0o755)
    ran = CliRunner().invoke(main, env={"PATH": str(tmp_path), "KVRAFT_TEST_STRICT": str(strict)})
    assert ran.output.startswith("SKIPPED: the fault drill needs root and `ip netns`: Operation not")
    assert ran.exit_code == strict
