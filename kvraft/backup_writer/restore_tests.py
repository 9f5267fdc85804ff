"""Runs the weekly restore tests in a child process (`kvraft.restore.rehearsal`), because they would hold the
GIL for hours. The child ends when its standard input does, so it cannot outlive the node."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Sequence
from dataclasses import replace
from io import BufferedReader
from pathlib import Path

from kvraft.backup.errors import BackupError
from kvraft.backup_writer import blocking
from kvraft.node.disk.jobs import Job
from kvraft.process import children
from kvraft.process.children import IncompleteCheckError
from kvraft.process.directories import remove_tree

_POLL_S = 0.1


async def run(job: Job, copy_bytes: int, scratch: Path, *arguments: object) -> None:
    """Runs one test once its copy fits, and deletes `scratch`, also if it is cancelled. An argument may be an
    open file.

    Raises BackupError if the test fails, RequestError (NO_SPACE) or IncompleteCheckError if it has no result,
    and OSError."""
    while not job.account.may_copy(copy_bytes):  # noqa: ASYNC110 - other programs free space too
        await asyncio.sleep(_POLL_S)
    job.copy_bytes = copy_bytes
    try:
        async with job.stoppable():
            await _execute(arguments)
    finally:
        try:
            await asyncio.to_thread(remove_tree, scratch)
        except OSError:
            job.account.running.add(replace(job, copy_bytes=0))  # the rows stay until the next start
            raise
        job.copy_bytes = 0


async def _execute(arguments: Sequence[object]) -> None:
    files = {f"/dev/fd/{each.fileno()}": each for each in arguments if isinstance(each, BufferedReader)}
    words = (
        f"/dev/fd/{each.fileno()}" if isinstance(each, BufferedReader) else str(each) for each in arguments
    )
    try:
        code, problem = await blocking.run_child(
            [*children.command("kvraft.restore.rehearsal"), *words],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            pass_fds=[file.fileno() for file in files.values()],
        )
    except OSError as error:
        raise IncompleteCheckError(f"the test could not start: {error}") from error
    for path, file in files.items():
        problem = problem.replace(path, file.name)
    problem = problem.strip()
    if code == 1 and problem:  # Python also exits with 1 if an import fails, but prints nothing
        raise BackupError(problem)
    if code:
        cause = problem or children.describe_exit(code)
        raise IncompleteCheckError(f"the test could not finish: {cause}")
