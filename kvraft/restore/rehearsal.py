"""The process in which a node tests a restore, of a backup or of the log archive to its end.

    --backup FILE KEY_FILE SCRATCH
    LOCATION CLUSTER_NAME ENDPOINT REGION CELL KEY_FILE SCRATCH [HISTORY]

It prints what is wrong, and then exits with 1, or with 2 if the test could not finish. The node deletes the
scratch directory. After a package upgrade, a running node of an earlier release starts this version, so the
arguments must stay compatible.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
import sys
import traceback
from pathlib import Path

import structlog

from kvraft.api import text_files
from kvraft.backup.archive.store import open_store
from kvraft.backup.errors import BackupError
from kvraft.process import children, shortages
from kvraft.process.descriptors import disable_core_dumps
from kvraft.restore.replay import replay
from kvraft.restore.restoring import check_invariants, rehearse
from kvraft.restore.source import Source
from kvraft.storage.errors import StorageError
from kvraft.storage.state import open_received

_UNREADABLE = (errno.EIO, errno.EBADMSG)
"""A bad sector or a file system's checksum mismatch, which only a new base remedies."""


def _replay_archive(source: Source, key: bytes, scratch: Path, history_id: int | None) -> None:
    """Restores a history of the archive, by default the latest, to its end, and checks the result."""
    found = [each for each in source.histories if history_id in (None, each.origin.history_id)]
    if not found:
        raise BackupError("the files of this history are gone")
    scratch.mkdir(mode=0o700)
    with source.downloading(scratch / "downloads"):
        replayed = replay(source, found[-1], key, None, scratch)
    if replayed.skipped:
        raise BackupError(replayed.skipped[0])
    with contextlib.closing(open_received(scratch / "state", replayed.generation)) as state:
        check_invariants(state, "the replayed state")


def run(*arguments: str) -> int:
    """Runs a test, prints its problem, and returns the exit code."""
    try:
        match arguments:
            case "--backup", file, key_file, scratch:
                rehearse(Path(file), text_files.read_key(key_file) if key_file else None, Path(scratch))
            case location, cluster_name, endpoint, region, cell_id, key_file, scratch, *history:
                store = open_store(location, cluster_name, endpoint or None, region or None)
                key = text_files.read_key(key_file)
                source = Source(store, [key], f"cell{cell_id}")
                _replay_archive(source, key, Path(scratch), int(history[0]) if history else None)
            case _:
                raise BackupError(f"unexpected arguments: {' '.join(arguments)}")
    except BackupError as error:
        sys.stdout.write(str(error))
        return 1
    except (StorageError, OSError, ImportError) as error:
        sys.stdout.write(str(error))
        return 1 if isinstance(error, OSError) and error.errno in _UNREADABLE else 2
    except Exception as error:  # noqa: BLE001 - a restore of these files would fail in the same way
        if (shortage := shortages.describe(error)) is not None:
            sys.stdout.write(shortage)
            return 2
        traceback.print_exc()
        sys.stdout.write(f"unexpected error: {type(error).__name__}")
        return 1
    return 0


def _main(*arguments: str) -> int:
    os.nice(10)
    disable_core_dumps()
    if stat.S_ISFIFO(os.fstat(0).st_mode):
        children.exit_with_parent()
    structlog.configure(logger_factory=structlog.ReturnLoggerFactory())
    return run(*arguments)


if __name__ == "__main__":
    sys.exit(_main(*sys.argv[1:]))
