"""Reads a state in a child process, because LMDB maps its file, and a damaged one can crash the reader.

A child can also fail to start, or be killed. Its end therefore counts as damage only if it crashes while it
reads, and a second child does too.
"""

from __future__ import annotations

import contextlib
import pickle
import signal
import subprocess
import sys
from pathlib import Path
from typing import cast

from kvraft.machine.machine import read_revision
from kvraft.process import children
from kvraft.process.children import IncompleteCheckError
from kvraft.process.descriptors import disable_core_dumps
from kvraft.storage.errors import CorruptionError, DamagedStateError
from kvraft.storage.interfaces import Applied, HistoryLimits
from kvraft.storage.state import LayeredState, examine_state

Summary = tuple[Applied, int, int | None, str]
"""The last applied entry and the revision. If everything was verified, also the number of rows, and any
damage in the watch history."""

_MODULE = "kvraft.restore.state_reader"
_READING, _RESULT = b"kvraft: reading\n", b"kvraft: result\n"
"""The child prints these before it opens the state, and before the pickled summary or exception."""
_CRASHES = (signal.SIGSEGV, signal.SIGBUS, signal.SIGABRT, signal.SIGFPE)
_ATTEMPTS = 2
_UNUSED_LIMITS = HistoryLimits(revisions_max=0, bytes_max=0, age_ms_max=0)
"""Only a flush applies them."""


def read(directory: Path, generation: int, *, reads_all: bool) -> Summary:
    """Reads a state in this process. Raises DataDirectoryError, StorageError, CorruptionError."""
    with contextlib.closing(examine_state(directory, generation)) as state:
        revision = read_revision(state)
        if not reads_all:
            return state.applied, revision, None, ""
        return state.applied, revision, state.verify(), _history_problem(state, revision)


def _history_problem(state: LayeredState, revision: int) -> str:
    state.history.begin(revision, _UNUSED_LIMITS)
    first = state.history.oldest_revision
    try:
        while revisions := state.read_history(first):
            first = revisions[-1][0] + 1
    except DamagedStateError as error:
        return str(error)
    return ""


def read_in_child(directory: Path, generation: int, *, reads_all: bool) -> Summary:
    """Like `read`. Also raises IncompleteCheckError."""
    command = [*children.command(_MODULE), str(directory), str(generation), "all" if reads_all else "some"]
    for _ in range(_ATTEMPTS):
        code, output = _run(command)
        if code == 0 and _RESULT in output:
            result = pickle.loads(output.partition(_RESULT)[2])  # noqa: S301 - from our own child
            if isinstance(result, Exception):
                raise result
            return cast(Summary, result)
        if _READING not in output or -code not in _CRASHES:
            raise IncompleteCheckError(children.describe_exit(code))
    raise CorruptionError(f"{directory} is damaged: the process reading it crashed")


def _run(command: list[str]) -> tuple[int, bytes]:
    try:
        child = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)  # noqa: S603
    except OSError as error:
        raise IncompleteCheckError(f"its process could not start: {error}") from error
    with child:
        assert child.stdout is not None
        output = child.stdout.read()
        return child.wait(), output


def _main(directory: str, generation: str, extent: str) -> None:
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    disable_core_dumps()
    children.exit_with_parent()
    sys.stdout.buffer.write(_READING)
    sys.stdout.buffer.flush()
    result: Summary | Exception
    try:
        result = read(Path(directory), int(generation), reads_all=extent == "all")
    except Exception as error:  # noqa: BLE001 - the parent raises it
        result = error
    sys.stdout.buffer.write(_RESULT + pickle.dumps(result))


if __name__ == "__main__":
    _main(*sys.argv[1:])
