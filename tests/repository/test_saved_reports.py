"""The report of a failed test outlasts its run."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.acceptance

TESTS = """
import os, pathlib, pytest
from bench import failure_reports

failure_reports.DIRECTORY = pathlib.Path("failures")

def test_fails(tmp_path):
    (tmp_path / "cell0").mkdir()
    for name in ("node1.log", "0000000000000001.log", "key.pem"):
        (tmp_path / "cell0" / name).write_text("elected")
    print("seed", 2)
    assert "sent" == "delivered"

def test_crashes():
    os._exit(3)

def test_stalls():
    print("STALLED: in a failover")

def test_passes():
    pass

@pytest.mark.xfail
def test_is_expected_to_fail():
    assert False
"""


def run(directory: Path, selection: str) -> subprocess.CompletedProcess[str]:
    (directory / "test_example.py").write_text(TESTS)
    variables = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    variables |= {"PYTHONPATH": str(Path(__file__).parents[2]), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-p", "tests.support.saved_reports"]
    command += ["--basetemp=tmp", "-k", selection]
    return subprocess.run(command, cwd=directory, env=variables, capture_output=True, text=True, check=False)


def test_a_report_with_output_and_logs_survives_a_crash(tmp_path: Path) -> None:
    assert run(tmp_path, "test_fails or test_crashes").returncode == 3
    (saved,) = (tmp_path / "failures").iterdir()
    files = {each.name: each.read_text() for each in saved.rglob("*.*")}
    report = files.pop("report.txt")
    assert "seed 2" in report
    assert "'sent' == 'delivered'" in report
    assert files == {"node1.log": "elected"}


def test_the_output_names_the_reports_of_failures_and_stalls(tmp_path: Path) -> None:
    output = run(tmp_path, "not test_crashes").stdout
    names = [each.name for each in (tmp_path / "failures").iterdir()]
    assert sorted(each.split("-")[2] for each in names) == ["test_fails", "test_stalls"]
    assert all(f"report saved in failures/{each}\n" in output for each in names)
