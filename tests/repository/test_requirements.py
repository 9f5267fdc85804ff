"""A test can neither run an optional program without its mark, nor be skipped unnoticed in CI."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.requirements import ROOT, UTILITIES

CONFTEST = """
from tests.support import requirements

def pytest_configure(config):
    config.addinivalue_line("markers", "needs")
    config.pluginmanager.register(requirements.Plugin(config))
"""
TESTS = """
import os, subprocess, pytest

PATH_ON_IMPORT = os.environ["PATH"]

@pytest.mark.needs("helm")
def test_marked(): subprocess.run(["helm"], check=True)

def test_unmarked(): subprocess.run(["helm"], check=True)

def test_path_on_import(): subprocess.run(["helm"], env={"PATH": PATH_ON_IMPORT}, check=True)

def test_default_path(): assert os.get_exec_path({}) == os.get_exec_path()

@pytest.mark.needs("curl")
def test_another_mark(): subprocess.run(["helm"], check=True)

@pytest.mark.needs("etcd")
def test_missing(): pass

def test_skipping(): pytest.skip("no reason")

def test_accepted(): pytest.skip("no IPv6 loopback address")
"""


@pytest.fixture
def environment(tmp_path: Path) -> dict[str, str]:
    """A machine with helm and curl, and without etcd."""
    for name in ("helm", "curl"):
        (tmp_path / name).write_text("#!/bin/sh\n")
        (tmp_path / name).chmod(0o755)
    return {
        "PATH": f"{tmp_path}{os.pathsep}{os.environ['PATH']}",
        "PYTHONPATH": str(ROOT),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    }


def python(directory: Path, environment: dict[str, str], *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, *arguments]
    return subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, check=False
    )


@pytest.mark.parametrize(("strict", "skipped"), [("0", "SKIPPED"), ("1", "FAILED")])
def test_marks_decide_which_programs_a_test_finds(
    tmp_path: Path, environment: dict[str, str], strict: str, skipped: str
) -> None:
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_it.py").write_text(TESTS)
    printed = python(tmp_path, environment | {"KVRAFT_TEST_STRICT": strict}, "-m", "pytest", "-vra").stdout
    assert dict(re.findall(r"(?m)^test_it.py::test_(\w+) (\w+)", printed.replace("ERROR", "FAILED"))) == {
        "marked": "PASSED",
        "unmarked": "FAILED",
        "path_on_import": "FAILED",
        "default_path": "PASSED",
        "another_mark": "FAILED",
        "missing": skipped,
        "skipping": skipped,
        "accepted": "SKIPPED",
    }
    assert "needs etcd: etcd is not installed" in printed


def test_a_skipped_module_fails_in_ci(tmp_path: Path, environment: dict[str, str]) -> None:
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_it.py").write_text("import pytest\npytest.importorskip('absent')\n")
    ran = python(tmp_path, environment | {"KVRAFT_TEST_STRICT": "1"}, "-m", "pytest")
    assert ran.returncode == pytest.ExitCode.INTERRUPTED
    assert "forbids this skip: could not import 'absent'" in ran.stdout


def test_a_bare_path_has_no_optional_programs(tmp_path: Path, environment: dict[str, str]) -> None:
    ran = python(tmp_path, environment, "-m", "tests.support.requirements", "bare")
    assert ran.returncode == 0, ran.stderr
    assert {"make", "python3"} <= set(os.listdir(tmp_path / "bare")) <= {*UTILITIES, "python3"}


def test_no_test_searches_for_programs() -> None:
    """A search or an absolute path would evade the mark. The listed modules serve commands outside pytest,
    or name paths on an imitated machine."""
    searching = re.compile(r"\bwhich\(|/usr/(local/)?s?bin|(?<![\w/}])/s?bin/(?!sh\b)")
    tests = ROOT / "tests"
    found = {
        str(file.relative_to(tests)) for file in tests.rglob("*.py") if searching.search(file.read_text())
    }
    assert found - {"support/requirements.py", "repository/test_requirements.py"} == {
        "clients/languages.py",
        "clients/windows/__main__.py",
        "cluster/drills/faults/__main__.py",
        "faults/crashpoints/strace.py",
        *(f"deploy/kube/{name}.py" for name in ("cluster", "images")),
        "deploy/lab/preparation.py",
        *(f"deploy/machines/{name}.py" for name in ("file_server", "manual", "site", "test_scaling")),
        "deploy/machines/test_own_setups.py",
        "deploy/image.py",
        "docs/console_pictures.py",
        "docs/systemd_hosts.py",
        *(f"docs/{name}.py" for name in ("test_messenger_webkit", "webkit_window")),  # the system's Python
        "faults/powerloss/strace.py",
        "repository/test_makefile.py",  # only make, which needs no mark
        *(f"unit/commands/apply/{name}.py" for name in ("machines", "test_changes")),
    }
