"""The priorities of the lines that a process writes to systemd's journal."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

PROGRAM = """
import logging, sys, structlog
from kvraft.process import log_output, logs
log_output.make_nonblocking("stderr")
logs.configure_logs(level="debug", log_format=sys.argv[1])
log = structlog.get_logger()
for level in ("debug", "info", "warning", "error", "critical"):
    getattr(log, level)(level)
logging.getLogger("grpc").warning("from a library")
print("kvraft: warning: a flag is repeated", file=sys.stderr)
print("kvraft: the file is invalid", file=sys.stderr)
try:
    1 / 0
except ZeroDivisionError:
    log.exception("failed")
log_output.finish()
print(*sys.stderr.recent, sep="\\n")
"""


def run(log_format: str, stderr: Path, journal: Path) -> tuple[list[str], list[str]]:
    """Returns the lines of stderr, and those that the process keeps for a debug bundle."""
    journal.touch()
    stream = f"{journal.stat().st_dev}:{journal.stat().st_ino}"
    with stderr.open("w") as file:
        recent = subprocess.check_output(
            [sys.executable, "-c", PROGRAM, log_format],
            stderr=file,
            env=os.environ | {"JOURNAL_STREAM": stream},
            text=True,
        )
    return stderr.read_text().splitlines(), recent.splitlines()


def test_every_line_in_the_journal_has_its_priority(tmp_path: Path) -> None:
    lines, recent = run("text", tmp_path / "journal", tmp_path / "journal")
    assert [line[:3] for line in lines[:8]] == ["<7>", "<6>", "<4>", "<3>", "<2>", "<4>", "<4>", "<3>"]
    assert {line[:3] for line in lines[8:]} == {"<3>"}
    assert lines[-1] == "<3>ZeroDivisionError: division by zero"
    assert recent == [line[3:] for line in lines]


def test_redirected_output_has_no_priorities(tmp_path: Path) -> None:
    lines, _ = run("json", tmp_path / "log", tmp_path / "journal")
    assert [json.loads(line)["event"] for line in lines[:2]] == ["debug", "info"]
    assert not any(line.startswith("<") for line in lines)
