"""The libraries that the scripts are run with. A line of `LANGUAGES` is all that the suite wants to know."""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from uuid import uuid4

import pytest

ROOT = Path(__file__).parents[2]


@dataclass(frozen=True, slots=True, kw_only=True)
class Language:
    """Where a library is, and how its driver is built and run."""

    name: str
    directory: Path = ROOT
    """In which it is built."""
    build: Sequence[str] = ()
    """Makes the driver, if it has to be made."""
    needs: str = ""
    """Its toolchain in `tests.support.requirements`."""
    run: Sequence[str]
    check: Sequence[str] = ()
    """Proves its format, lint and own tests. Python's are in `make check` and `make test`."""

    @property
    def missing(self) -> str:
        """Why it cannot be run here; empty: it can."""
        if self.build and shutil.which(self.build[0]) is None:
            return f"{self.name}: {self.build[0]} is not installed"
        return ""

    @property
    def parameter(self) -> object:
        """This language as a test's parameter, with the mark of its toolchain."""
        return self.parameter_with()

    def parameter_with(self, *marks: pytest.MarkDecorator) -> object:
        """The same with further marks."""
        needs = [pytest.mark.needs(self.needs)] if self.needs else []
        return pytest.param(self, id=self.name, marks=[*needs, *marks])

    def make(self) -> None:
        """Builds the driver, once for all workers of a test run. Raises CalledProcessError."""
        if not self.build:
            return
        stamp = _BUILT / f"{self.name}.run"
        folder = os.open(self.directory, os.O_RDONLY)
        try:
            fcntl.flock(folder, fcntl.LOCK_EX)
            if not stamp.exists() or stamp.read_text() != _RUN:
                subprocess.run(self.build, cwd=self.directory, check=True)
                _BUILT.mkdir(parents=True, exist_ok=True)
                stamp.write_text(_RUN)
        finally:
            os.close(folder)


_RUN = os.environ.get("PYTEST_XDIST_TESTRUNUID") or uuid4().hex
_BUILT = ROOT / "dist" / "clients"
_JAVA = ROOT / "clients" / "java"
_CLASSES = ":".join(f"{_JAVA}/target/{part}" for part in ("test-classes", "classes", "dependency/*"))

LANGUAGES = {
    each.name: each
    for each in (
        Language(name="python", run=(sys.executable, "-m", "tests.clients.python_driver")),
        Language(
            name="go",
            needs="go",
            directory=ROOT / "clients" / "go",
            build=("go", "build", "-o", f"{_BUILT}/go-driver", "./internal/driver"),
            run=(f"{_BUILT}/go-driver",),
            check=("sh", "-c", "gofmt -d . && go vet ./... && go test -vet=off ./..."),
        ),
        Language(
            name="java",
            needs="java",
            directory=_JAVA,
            build=("mvn", "-q", "test-compile", "dependency:copy-dependencies"),
            run=("java", "-XX:TieredStopAtLevel=1", "-cp", _CLASSES, "dev.kvraft.Driver"),
            check=("mvn", "-q", "verify"),
        ),
        Language(
            name="typescript",
            needs="node",
            directory=ROOT / "clients" / "ts",
            build=("npm", "run", "--silent", "setup"),
            run=("node", f"{ROOT}/clients/ts/test/driver.js"),
            check=("npm", "run", "--silent", "check"),
        ),
    )
}

QUICK_IN_THE_GATE = [
    each.parameter if each.name in ("python", "go") else each.parameter_with(pytest.mark.release)
    for each in LANGUAGES.values()
]
"""The parameters of a test that leaves Java and TypeScript, which take the most CPU time, to the release
gate. `make clients` runs them too."""
