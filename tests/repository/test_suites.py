"""Each test is in exactly one suite, and each suite reports its slowest files."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import slowest, suites
from tests.support.selection.__main__ import Measured, choose

CONFTEST = """
from support.slowest import *
from support.suites import *

def pytest_configure(config):
    for name in ("acceptance", "needs", "release", "nightly", "sampled"):
        config.addinivalue_line("markers", name)
"""
MARKED = """
import pytest
def test_plain(): pass
@pytest.mark.acceptance
def test_long(): pass
@pytest.mark.needs("git")
def test_with_git(): pass
@pytest.mark.nightly(covered_by="test_long")
@pytest.mark.acceptance
def test_longer(): pass
@pytest.mark.release(covered_by="test_long")
@pytest.mark.needs("git")
def test_story(): pass
"""


def pytest_in(
    directory: Path, files: dict[str, str], suite: str, *options: str, mode: str = "--collect-only"
) -> subprocess.CompletedProcess[str]:
    (support := directory / "support").mkdir(exist_ok=True)
    shutil.copy(suites.__file__, support)
    shutil.copy(slowest.__file__, support)
    for name, text in {
        "conftest.py": CONFTEST,
        "support/selection/omitted.txt": "unit/test_omitted.py",
        **files,
    }.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    return subprocess.run(
        [sys.executable, "-m", "pytest", mode, "--quiet", f"--suite={suite}", *options],
        cwd=directory,
        env=os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.parametrize(
    ("suite", "expected"),
    [
        ("main", {"unit plain", "crashes plain"}),
        (
            "acceptance",
            {"unit long", "unit with_git", "other plain", "omitted plain"}
            | {"crashes plain", "crashes long", "crashes with_git"},  # the first again, on compiled nodes
        ),
        ("release", {"unit story", "crashes story"}),
        ("nightly", {"unit longer", "crashes longer"}),
        ("kubernetes", {"chart plain"}),
        ("systemd", {"units plain"}),
    ],
)
def test_each_suite_selects_its_own_tests(tmp_path: Path, suite: str, expected: set[str]) -> None:
    files = dict.fromkeys(("unit/test_unit.py", "cluster/faults/test_crashes.py"), MARKED)
    plain = (
        "cluster/test_other.py",
        "unit/test_omitted.py",
        "deploy/kube/test_chart.py",
        "deploy/machines/test_units.py",
    )
    files |= dict.fromkeys(plain, "def test_plain(): pass")
    ran = pytest_in(tmp_path, files, suite)
    assert set(map(" ".join, re.findall(r"test_(\w+)\.py::test_(\w+)", ran.stdout))) == expected


@pytest.mark.parametrize(("suite", "expected"), [("main", ["1"]), ("nightly", ["2", "3"])])
def test_ci_runs_the_first_case_of_a_sample(tmp_path: Path, suite: str, expected: list[str]) -> None:
    text = (
        'import pytest\n@pytest.mark.sampled\n@pytest.mark.parametrize("n", [1, 2, 3])\ndef test_it(n): pass'
    )
    assert (
        re.findall(r"test_it\[(\d)", pytest_in(tmp_path, {"unit/test_unit.py": text}, suite).stdout)
        == expected
    )


SEEDED = """
import pytest
@pytest.mark.parametrize("seed", [1, 2])
def test_ci(seed): pass
@pytest.mark.nightly(covered_by="test_ci")
@pytest.mark.parametrize("cells", [1, 3])
@pytest.mark.parametrize("seed", [7, 8, 9])
def test_seeds(seed, cells): pass
@pytest.mark.nightly(covered_by="test_ci")
@pytest.mark.parametrize("mutant", ["a", "b"])
def test_mutants(mutant): pass
"""


@pytest.mark.parametrize(
    ("suite", "options", "expected"),
    [
        ("nightly", [], "7-1 7-3 8-1 8-3 9-1 9-3 a b"),
        ("nightly", ["--seed-share=0.1"], "7-1 7-3 a b"),
        ("main", ["--seed-share=0.1"], "1 2"),
    ],
)
def test_a_short_run_omits_only_nightly_seeds(
    tmp_path: Path, suite: str, options: list[str], expected: str
) -> None:
    ran = pytest_in(tmp_path, {"unit/test_unit.py": SEEDED}, suite, *options)
    assert re.findall(r"\[(.+)\]", ran.stdout) == expected.split()


@pytest.mark.parametrize(
    "cover", ["", "test_longer", "unit/test_gone.py::test_it", "cluster/test_other.py::test_longer"]
)
def test_a_nightly_test_needs_a_case_in_ci(tmp_path: Path, cover: str) -> None:
    text = f"{MARKED}\n@pytest.mark.nightly(covered_by={cover!r})\ndef test_alone(): pass"
    ran = pytest_in(tmp_path, {"unit/test_unit.py": text, "cluster/test_other.py": MARKED}, "main")
    assert ran.returncode == pytest.ExitCode.USAGE_ERROR
    assert "unit/test_unit.py::test_alone has no case before the nightly suite" in ran.stderr


@pytest.mark.parametrize("cover", ["", "test_story", "cluster/test_other.py::test_story"])
def test_a_test_of_the_release_gate_needs_a_case_in_the_landing_gate(tmp_path: Path, cover: str) -> None:
    text = f"{MARKED}\n@pytest.mark.release(covered_by={cover!r})\ndef test_alone(): pass"
    ran = pytest_in(tmp_path, {"unit/test_unit.py": text, "cluster/test_other.py": MARKED}, "main")
    assert ran.returncode == pytest.ExitCode.USAGE_ERROR
    assert "unit/test_unit.py::test_alone has no case before the release suite" in ran.stderr


def test_a_mark_that_its_suite_would_miss_is_an_error(tmp_path: Path) -> None:
    hidden = "from pytest import mark as m\n@m.acceptance\ndef test_long(): pass"
    ran = pytest_in(tmp_path, {"unit/test_unit.py": hidden}, "main")
    assert ran.returncode == pytest.ExitCode.USAGE_ERROR
    assert "--suite=acceptance would miss unit/test_unit.py" in ran.stderr


def test_the_quickstarts_test_may_be_saved_in_the_checkout(pytestconfig: pytest.Config) -> None:
    assert not suites.pytest_ignore_collect(suites.TESTS.parent / "test_failover.py", pytestconfig)


def test_files_listed_in_the_suites_exist() -> None:
    listed = (*suites.MAIN, *suites.LONGEST, *suites.OMITTED, *suites.ALWAYS_MAIN, *suites.DEVELOPMENT_TOOLS)
    assert [name for name in listed if not (suites.TESTS / name).exists()] == []


def test_the_selection_omits_the_slowest_redundant_file_but_no_kind_of_test() -> None:
    files = {
        "unit/test_unique.py": Measured(40, {1, 2, 3, 4, 5, 6, 7, 8}),
        "unit/test_slow_twin.py": Measured(30, {9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20}),
        "unit/test_fast_twin.py": Measured(20, {9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20}),
        "docs/test_docs.py": Measured(110, {1}),
    }
    assert choose(files, time_share=0.9) == {"unit/test_slow_twin.py"}
    assert choose(files, time_share=0.7) == {"unit/test_slow_twin.py", "unit/test_unique.py"}
    assert not suites.OMITTED & set(suites.ALWAYS_MAIN)


@pytest.mark.acceptance
def test_the_main_suite_is_collected_without_a_compiler() -> None:
    program = "import sys, pytest; sys.modules['kvraft.transport.nghttp2'] = None; sys.exit(pytest.main())"
    ran = subprocess.run(
        [sys.executable, "-c", program, "--suite=main", "--collect-only", "--assert=plain", "-qq"],
        cwd=suites.TESTS.parent,
        env=os.environ | {"KVRAFT_PURE_PYTHON": "1", "KVRAFT_TEST_STRICT": ""},
        capture_output=True,
        text=True,
        check=False,
    )
    assert ran.returncode == 0, ran.stdout[-3_000:] + ran.stderr


def test_ci_fails_with_a_step_although_it_cannot_write_its_table(tmp_path: Path) -> None:
    shutil.copytree(suites.TESTS.parent / ".ci", tmp_path / ".ci", ignore=shutil.ignore_patterns("tools"))
    (make := tmp_path / "make").write_text("#!/bin/sh\nexit 1\n")
    make.chmod(0o755)
    ran = subprocess.run(
        ["bash", "-c", "trap '' XFSZ; ulimit -f 0; exec bash .ci/run"],
        cwd=tmp_path,
        env={"PATH": f"{tmp_path}:{os.environ['PATH']}"},
        capture_output=True,
        check=False,
    )
    assert ran.returncode == 1


def test_a_suite_prints_its_slowest_files(tmp_path: Path) -> None:
    files = {
        "conftest.py": f"{CONFTEST}\ndef pytest_runtest_logreport(report): report.duration = 10",
        "unit/test_fast.py": "def test_a(): pass",
        "unit/test_slow.py": "def test_a(): pass\ndef test_b(): pass\ndef test_c(): pass",
    }
    printed = " ".join(pytest_in(tmp_path, files, "main", mode="--exitfirst").stdout.split())
    assert "seconds share cases file 90 75% 3 unit/test_slow.py 30 25% 1 unit/test_fast.py" in printed
