"""python -m tests.support.selection [PYTEST_OPTION...]    rewrites omitted.txt; needs Python 3.14 and Linux

It runs every candidate for the main suite. It then omits, one at a time, the file that covers the fewest
lines per CPU second that no other file covers, until only `TIME_SHARE` of the CPU time remains.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import sysconfig
import tempfile
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from tests.support import suites
from tests.support.selection import recorder

ROOT = suites.TESTS.parent
TIME_SHARE = 0.35
COVERAGE_MIN = 0.95
CHEAP_S = 2.0
"""A file that takes less CPU time stays, whatever it covers."""
HOOK = Path(sysconfig.get_path("purelib"), "record_lines.pth")
"""Python runs it at every start, whatever environment a test has passed. In a venv it does so twice."""
HOOK_CODE = (
    "import runpy, sys; sys.monitoring.get_tool(sys.monitoring.COVERAGE_ID) or "
    "runpy.run_path({program!a})['record']({directory!a})\n"
)


@dataclass
class Measured:
    """The cost and the coverage of one test file."""

    cpu_s: float = 0
    lines: set[int] = field(default_factory=set)


def run_candidates(directory: Path, options: list[str]) -> int:
    """Writes the workers' measurements into the directory, and returns pytest's exit code."""
    sources = (file for package in ("kvraft", "cli") for file in (ROOT / package).rglob("*.py"))
    (directory / recorder.SOURCES).write_text("\n".join(str(x) for x in sources if "_pb2" not in x.name))
    command = [sys.executable, "-m", "pytest", "-p", "tests.support.selection.plugin"]
    command += ["--suite=main", *options]
    variables = os.environ | {recorder.DIRECTORY_VARIABLE: str(directory), "KVRAFT_PURE_PYTHON": "1"}
    omitted = suites.OMITTED_FILE.read_text()
    HOOK.write_text(HOOK_CODE.format(program=recorder.__file__, directory=str(directory)))
    suites.OMITTED_FILE.write_text("")
    try:
        return subprocess.run(command, env=variables, check=False).returncode
    finally:
        suites.OMITTED_FILE.write_text(omitted)
        HOOK.unlink()


def read_measurements(directory: Path) -> dict[str, Measured]:
    """Returns the measurements by file."""
    files: dict[str, Measured] = {}
    for output in directory.glob("*.jsonl"):
        for record in map(json.loads, output.read_text().splitlines()):
            measured = files.setdefault(record["file"], Measured())
            measured.cpu_s += record["cpu_s"]
            measured.lines.update(record["lines"])
    return files


def choose(files: Mapping[str, Measured], time_share: float) -> set[str]:
    """Returns the files to omit."""
    runs = Counter(line for each in files.values() for line in each.lines)
    candidates = {name for name, each in files.items() if each.cpu_s >= CHEAP_S}
    candidates -= {recorder.IMPORTS, *suites.ALWAYS_MAIN}
    excess_s = (1 - time_share) * sum(each.cpu_s for each in files.values())
    omitted = set()

    def value(name: str) -> tuple[float, str]:
        """Counts one line more, so that the slowest of the redundant files goes first."""
        return (1 + sum(runs[line] == 1 for line in files[name].lines)) / files[name].cpu_s, name

    while excess_s > 0 and candidates:
        omitted.add(name := min(candidates, key=value))
        candidates.remove(name)
        runs.subtract(files[name].lines)
        excess_s -= files[name].cpu_s
    return omitted


def main(options: list[str]) -> str | None:
    """Returns an error message, or None."""
    with tempfile.TemporaryDirectory() as directory:
        if run_candidates(Path(directory), options):
            return "the tests failed, so the selection is unchanged"
        files = read_measurements(Path(directory))
    omitted = choose(files, TIME_SHARE)
    covered = set().union(*(each.lines for each in files.values()))
    kept = set().union(*(each.lines for name, each in files.items() if name not in omitted))
    print(
        f"without {len(omitted)} of {len(files)} files, {len(kept):,} of {len(covered):,} lines are covered"
    )
    if len(kept) < COVERAGE_MIN * len(covered):
        return f"that is less than {COVERAGE_MIN:.0%}, so the selection is unchanged"
    suites.OMITTED_FILE.write_text("".join(f"{name}\n" for name in sorted(omitted)))
    return None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]) if sys.version_info >= (3, 14) else __doc__)
