"""Saves the report of a failed test or benchmark, with the logs of its servers, which are temporary."""

from __future__ import annotations

import os
import re
import tempfile
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

DIRECTORY = Path(__file__).parents[1] / "failures"
LOG_BYTES_MAX = 4 << 20
"""Of a longer log, only the end is kept."""
_SEGMENT = re.compile(r"[0-9a-f]{16}\.log")
"""A file of a node's write-ahead log."""


def save(name: str, text: str, log_directories: Iterable[Path] = ()) -> str:
    """Writes a new subdirectory of `DIRECTORY`. Returns a line that names it, or says why that failed: an
    exception would hide the original failure."""
    label = re.sub(r"\W+", "-", name, flags=re.ASCII).strip("-")[:100]
    try:
        DIRECTORY.mkdir(exist_ok=True)
        target = Path(tempfile.mkdtemp(prefix=f"{time.strftime('%Y%m%d-%H%M%S')}-{label}-", dir=DIRECTORY))
        (target / "report.txt").write_text(f"{text}\n", "utf-8", "backslashreplace")
    except OSError as error:
        return f"the report of {name} could not be saved: {error}"
    for directory in log_directories:
        _copy_logs(directory, target / directory.name)
    return f"report saved in {DIRECTORY.name}/{target.name}"


def _copy_logs(source: Path, target: Path) -> None:
    for parent, _, names in os.walk(source):
        for log in (Path(parent, each) for each in names):
            with suppress(OSError):  # a test may have made it unreadable
                if log.suffix == ".log" and not _SEGMENT.fullmatch(log.name) and log.is_file():
                    _copy_end(log, target / log.relative_to(source))


def _copy_end(log: Path, copy: Path) -> None:
    copy.parent.mkdir(parents=True, exist_ok=True)
    with log.open("rb") as file:
        file.seek(max(0, log.stat().st_size - LOG_BYTES_MAX))
        copy.write_bytes(file.read(LOG_BYTES_MAX))
