"""python -m tests.support.requirements DIRECTORY    creates the PATH of a machine with only Python and make

This module is also the pytest plugin behind `@pytest.mark.needs("helm", ...)`. A test without that mark has
only `UTILITIES` on its PATH, so it fails on every machine if it runs another program. A marked test has all
programs except those of the requirements that it does not name. It is skipped if a requirement is not met.

With `KVRAFT_TEST_STRICT=1`, as in CI, every skip is a failure unless its reason is in `ACCEPTED_SKIPS`.
"""

from __future__ import annotations

import os
import runpy
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Generator, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support import runtimes

ROOT = Path(__file__).parents[2]
LOCK = ROOT / "tools" / "packaging" / "constraints.txt"

UTILITIES = (
    *("bash", "make", "sh", "grep", "sed"),
    # From coreutils and the C library.
    *("basename", "cat", "chmod", "cp", "cut", "date", "dirname", "echo", "env", "false", "getconf", "head"),
    *("install", "ln", "ls", "mkdir", "mktemp", "mv", "nohup", "printf", "rm", "sleep", "sort", "tail"),
    *("tee", "test", "touch", "tr", "true", "uname", "wc", "chown", "nice", "sync", "timeout", "realpath"),
)
"""The programs that every system with make is assumed to have."""

ACCEPTED_SKIPS = (
    "no IPv6 loopback address",
    # Another step of CI runs these tests on the interpreted modules.
    "mutants need the interpreted modules",
    "a compiled class cannot be patched",
    "the ownership check inspects Python frames",
    "reads an attribute that is private to the C type",
)


def _failure(*command: str | Path) -> str | None:
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    return (done.stderr.strip() or f"{command[0]} failed") if done.returncode else None


def _no_checkout() -> str | None:
    return None if (ROOT / ".git").exists() else "the source tree is not a git checkout"


def _no_releases() -> str | None:
    from tests.compat.releases import COMMITS

    for version, commit in COMMITS.items():
        if _no_checkout() or _failure("git", "cat-file", "-e", commit):
            return f"release {version} is not in the git history"
    return None


def _cannot_compile() -> str | None:
    if sys.platform != "linux":
        return "the system is not Linux"
    return runpy.run_path(str(ROOT / "tools" / "packaging" / "extensions.py"))["obstacle"]()


def _cannot_mount() -> str | None:
    with tempfile.TemporaryDirectory() as directory:
        return _failure("mount", "-t", "tmpfs", "tmpfs", directory) or _failure("umount", directory)


def _cannot_trace() -> str | None:
    from tests.faults.crashpoints import strace as attached
    from tests.faults.powerloss import strace as launched

    return attached.why_not() or launched.why_not()


def _no_webkit() -> str | None:
    if not Path("/usr/bin/python3").exists():
        return "the system has no Python of its own"
    return _failure("/usr/bin/python3", "-c", "import gi; gi.require_version('WebKit2', '4.1')")


@dataclass(frozen=True)
class Requirement:
    """Optional programs, and a condition that they need in order to work."""

    programs: tuple[str, ...]
    obstacle: Callable[[], str | None] = lambda: None
    """Returns why the installed programs cannot be used, or None."""


REQUIREMENTS = {
    "cc": Requirement(("cc",), _cannot_compile),
    "chromium": Requirement(("chromium",)),
    "curl": Requirement(("curl",)),
    "etcd": Requirement(("etcd",)),
    "git": Requirement(("git",), _no_checkout),
    "go": Requirement(("go", "gofmt")),
    "haproxy": Requirement(("haproxy",)),
    "helm": Requirement(("helm",)),
    "java": Requirement(("java", "javac", "mvn")),
    "jq": Requirement(("jq",)),
    "keycloak": Requirement(("kc.sh", "java")),
    "localedef": Requirement(("localedef", "locale-gen")),  # the last comes with the locales' sources
    "mount": Requirement(("mount", "umount"), _cannot_mount),
    "nginx": Requirement(("nginx",)),
    "node": Requirement(("node", "npm")),
    "prometheus": Requirement(("prometheus", "promtool")),
    "ps": Requirement(("ps",)),
    "python3.11": Requirement(("python3.11",)),
    "redis": Requirement(("redis-server",)),
    "releases": Requirement(("git",), _no_releases),
    "rust": Requirement(("cargo", "cc")),
    "seaweedfs": Requirement(("weed",)),
    "strace": Requirement(("strace",), _cannot_trace),
    "systemd": Requirement(("systemd-analyze",)),
    "tar": Requirement(("tar",)),
    "webkit": Requirement(("xvfb-run",), _no_webkit),
}
"""The arguments of the mark. `.ci/tools` installs their programs."""

OTHER_NAMES = {"chromium": "google-chrome"}


def program(name: str) -> str:
    """Returns the path of a program, for callers that do not search PATH."""
    path = shutil.which(name)
    assert path is not None, f"{name} is not on PATH: does the test lack a `needs` mark?"
    return path


def browser(*, is_full: bool = False) -> str:
    """Returns the path of Chromium's headless shell, which is Playwright's default and needs less CPU time.
    The full browser also has notifications and recording, and serves where the shell is missing."""
    full = program("chromium")
    return full if is_full else shutil.which("chromium-headless-shell") or full


def _installed() -> dict[str, Path]:
    """Returns all programs by name. Debian has servers in /usr/sbin, which is not on a user's PATH."""
    found: dict[str, Path] = {}
    for directory in [*os.get_exec_path(), "/usr/sbin"]:
        if not os.access(directory, os.R_OK | os.X_OK):  # such as root's, after `su`
            continue
        for file in Path(directory).absolute().glob("*"):
            if file.name not in found and os.access(file, os.X_OK) and file.is_file():
                found[file.name] = file
    return {name: found[other] for name, other in OTHER_NAMES.items() if other in found} | found


def _link(directory: Path, names: Iterable[str], programs: Mapping[str, Path]) -> str:
    """Creates a directory with those of the named programs that are installed, unless it exists."""
    if not directory.exists():
        directory.mkdir()
        for name in programs.keys() & names:
            runtimes.link(directory / name, programs[name])
    return str(directory)


def _needs(item: pytest.Item) -> list[str]:
    return sorted({name for mark in item.iter_markers("needs") for name in mark.args})


class Plugin:
    """Sets the PATH of each test, and skips the test if a requirement is not met."""

    def __init__(self, config: pytest.Config) -> None:
        self._is_strict = os.environ.get("KVRAFT_TEST_STRICT") == "1"
        self._programs = _installed()
        self._obstacles: dict[str, str | None] = {}
        self._directory = Path(tempfile.mkdtemp(prefix="kvraft-path-"))
        config.add_cleanup(lambda: shutil.rmtree(self._directory))

    def _set_path(self, needs: list[str]) -> None:
        if needs:
            # Compilers, build tools and wrapper scripts run further programs, which differ between systems.
            optional = {name for each in REQUIREMENTS.values() for name in each.programs}
            groups = {name: REQUIREMENTS[name].programs for name in needs}
            groups["others"] = self._programs.keys() - optional - set(OTHER_NAMES.values())
        else:
            groups = {"utilities": UTILITIES}
        directories = [_link(self._directory / name, each, self._programs) for name, each in groups.items()]
        # `subprocess` searches `os.defpath` if it is given an environment without PATH.
        os.environ["PATH"] = os.defpath = os.pathsep.join(directories)

    def _obstacle(self, name: str) -> str | None:
        if name not in self._obstacles:
            requirement = REQUIREMENTS[name]
            missing = [each for each in requirement.programs if each not in self._programs]
            self._obstacles[name] = f"{missing[0]} is not installed" if missing else requirement.obstacle()
        return self._obstacles[name]

    def pytest_collectstart(self) -> None:
        # Modules may read PATH on import. The parent of parallel workers collects nothing, and keeps its own.
        self._set_path([])

    def pytest_itemcollected(self, item: pytest.Item) -> None:
        if "releases" in getattr(item, "fixturenames", ()):
            item.add_marker(pytest.mark.needs("releases"))
        if unknown := set(_needs(item)) - REQUIREMENTS.keys():
            raise pytest.UsageError(f"{item.nodeid} needs {sorted(unknown)}, which REQUIREMENTS lacks")

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> Generator[None]:
        self._set_path(_needs(item))
        for name in _needs(item):
            if obstacle := self._obstacle(name):
                item.add_marker(pytest.mark.skip(reason=f"needs {name}: {obstacle}"))
        return (yield)

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        self._refuse_skip(report)
        return report

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_make_collect_report(self) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
        report = yield
        self._refuse_skip(report)
        return report

    def _refuse_skip(self, report: pytest.TestReport | pytest.CollectReport) -> None:
        if self._is_strict and report.skipped and not hasattr(report, "wasxfail"):
            reason = report.longrepr[2].removeprefix("Skipped: ")
            if reason not in ACCEPTED_SKIPS:
                report.outcome, report.longrepr = "failed", f"KVRAFT_TEST_STRICT forbids this skip: {reason}"


def main(directory: str) -> None:
    """Creates a directory with links to Python and `UTILITIES`."""
    programs = _installed() | {"python3": Path(sys.executable).resolve()}
    _link(Path(directory), [*UTILITIES, "python3"], programs)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]) if len(sys.argv) == 2 else __doc__)
