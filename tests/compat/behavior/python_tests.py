"""Runs a release's Python tests of its public behavior against this version."""

from __future__ import annotations

import filecmp
import os
import shutil
import subprocess
import sys
from collections.abc import Collection, Iterator
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tests.compat.behavior.corrections import OF_INTERNALS, REPLACED
from tests.compat.behavior.layout import unpack_tests
from tests.compat.behavior.selection import Module
from tests.compat.releases import ROOT, unpack

SUITES = {
    "kvctl": ["unit/cli/test_*.py"],
    "client": ["unit/client/**/test_*.py"],
    "nodes": [
        f"cluster/**/test_{each}.py"
        for each in (
            *("local_*", "dev_auth", "client_*", "cell_kvctl", "admin_socket"),
            *("sessions", "contacts_groups", "messages", "receive", "leases", "watch", "media"),
        )
    ],
    "services": [
        *(f"unit/{each}/**/test_*.py" for each in ("etcd", "commands", "config")),
        *("unit/gateway/test_hook.py", "unit/rpc/auth/test_auth_alarms.py"),
    ],
    "servers": ["cluster/**/test_*.py"],
}
"""Patterns below `tests`. A file belongs to the first suite that matches it."""
SLOW_SUITES = ("servers",)
TRANSCRIPTS = "test_scripts.py"
"""Left to `transcripts`, which compares each command."""
PACKAGE = "released"
"""Takes the place of `tests`, which stays importable."""
OPTIONS = (
    *(f"--config-file={ROOT / 'pyproject.toml'}", "--quiet", "--continue-on-collection-errors"),
    *("-p", "no:cacheprovider", "-p", "no:tests.support.suites", "-p", "tests.conftest"),
    # Without --strict-markers, because a mark of the release may be gone.
    *("-o", "addopts=--import-mode=importlib", "-W", "ignore::pytest.PytestUnknownMarkWarning"),
)
COMPLETED = (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED, pytest.ExitCode.NO_TESTS_COLLECTED)
CONFTEST = """
import importlib
globals().update({{n: v for n, v in vars(importlib.import_module("{}")).items() if not n.startswith("__")}})
"""
ROOT_CONFTEST = """
import pathlib, tests.docs.blocks, tests.support.suites
tests.docs.blocks.MANUAL = pathlib.Path(__file__).parents[1] / "docs"
tests.support.suites.TESTS = pathlib.Path(__file__).parent  # a test's environment depends on its suite
"""


def extract(version: str, directory: Path) -> Path:
    """Writes what the tests of a release read, and the source of its kvctl."""
    unpack_tests(version, directory)
    unpack(version, directory, "docs", "kvraft", "cli")
    if version != "0.1.0":  # it has no such directory
        unpack(version, directory, "deploy/prometheus")
    return directory


def _files(root: Path, suite: str) -> list[Path]:
    suites: dict[Path, str] = {}
    for name, patterns in SUITES.items():
        for file in (file for pattern in patterns for file in (root / "tests").glob(pattern)):
            suites.setdefault(file.relative_to(root / "tests"), name)
    return sorted(file for file, name in suites.items() if name == suite and file.name != TRANSCRIPTS)


def _successor(today: Path, file: Path) -> Path:
    """Returns the present path of a released test file, which may have moved into a subdirectory."""
    same = today / "tests" / file
    return same if same.exists() else min(same.parent.glob(f"*/{file.name}"), default=same)


def _changed(release: Path, today: Path, suite: str) -> Iterator[tuple[Path, Module, Module, list[str]]]:
    """Yields each file's name, its released and present module, and the tests that have changed."""
    changed_files = {
        file.name
        for file in (*release.glob("docs/**/*.*"), *release.glob("tests/**/*.*"))
        if not (same := today / file.relative_to(release)).exists() or not filecmp.cmp(file, same)
    }
    for file in _files(release, suite):
        text, successor = (release / "tests" / file).read_text(), _successor(today, file)
        for old_name, new_name in REPLACED.items():
            text = text.replace(old_name, new_name)
        new_text = successor.read_text() if successor.exists() else ""
        if text != new_text or "__file__" in text:
            old, new = Module(text), Module(new_text)
            missing = old.missing_from(new, changed_files)
            if tests := [each for each in missing if f"{file.as_posix()}::{each}" not in OF_INTERNALS]:
                yield file, old, new, tests


def differences(
    release: Path, suite: str, *options: str, today: Path = ROOT, corrected: Collection[str] = ()
) -> dict[str, str]:
    """Returns the failures by test, given the result of `extract`. `options` are pytest's.

    A changed test that is `corrected` counts as a failure without running, since any failure is accepted."""
    found, modules = {}, {}
    for file, old, new, changed in _changed(release, today, suite):
        names = {".".join((*file.with_suffix("").parts, each)): each for each in changed}
        found |= {name: "it has changed" for name in names if name in corrected}
        if unlisted := [test for name, test in names.items() if name not in corrected]:
            modules[file] = old.cut(unlisted, new)
    if not modules:
        return found
    tests = shutil.copytree(release / "tests", release / PACKAGE, dirs_exist_ok=True)
    for file, text in modules.items():
        (tests / file).write_text(text)
    for directory in {parent for file in modules for parent in file.parents[:-1]}:
        has_fixtures = (ROOT / "tests" / directory / "conftest.py").exists()
        text = CONFTEST.format(".".join(("tests", *directory.parts, "conftest"))) if has_fixtures else ""
        (tests / directory / "conftest.py").write_text(text)
    (tests / "conftest.py").write_text(ROOT_CONFTEST)
    report = release / "report.xml"
    report.unlink(missing_ok=True)
    command = [sys.executable, "-m", "pytest", *OPTIONS, *options, f"--junit-xml={report}"]
    command += [f"--rootdir={release}", f"--confcutdir={release}", *(tests / file for file in modules)]
    environment = os.environ | {"KVRAFT_TEST_STRICT": "1"}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode in COMPLETED, done.stdout + done.stderr
    return found | {name.removeprefix(f"{PACKAGE}."): text for name, text in failures_in(report).items()}


def failures_in(report: Path) -> dict[str, str]:
    """Reads a JUnit report."""
    return {
        f"{case.get('classname')}.{case.get('name')}".lstrip("."): problem.text
        for case in ElementTree.parse(report).iter("testcase")
        for problem in (*case.iter("failure"), *case.iter("error"))
    }
