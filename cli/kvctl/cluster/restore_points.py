"""The restore points in a backup directory or a bucket."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from importlib.util import find_spec
from pathlib import Path

import click

from kvraft.backup import frames
from kvraft.backup.archive import catalog, histories
from kvraft.backup.archive.histories import History
from kvraft.backup.archive.names import File, time_of
from kvraft.backup.archive.reader import Downloads
from kvraft.backup.archive.store import SUFFIX, Store, cluster_names, open_store
from kvraft.backup.archive.verification import (
    missing_cells,
    missing_keys,
    supersedes,
    unrelated,
    verify_history,
)
from kvraft.media.settings import S3_SCHEME

_BACKUP = re.compile(r"(.+)-([0-9]{8}T[0-9]{6}Z)\.(kvraft|cells|partial)")


@dataclass(frozen=True, slots=True)
class RestorePoint:
    """A scheduled backup, or a period of the log archive."""

    cluster: str
    cell_id: int | None
    """None for a backup."""
    kind: str
    first_time: datetime
    last_time: datetime
    size_bytes: int
    name: str
    history_id: int = 0
    """0 for a backup."""
    deployment_id: int = 0
    parent_id: int = 0
    """The history that this one was restored from; 0 if there is none, or it is unknown."""
    fork_time: datetime | None = None


def stores(location: str, s3_endpoint: str | None, s3_region: str | None) -> dict[str, Store]:
    """Returns the archives at a location, or the one that it names, by cluster. Raises OSError."""
    if location.startswith(S3_SCHEME) and find_spec("obstore") is None:  # kvraft-client omits it
        raise click.UsageError("reading from S3 requires the obstore package: pip install 'obstore>=0.12.1'")
    parent, _, last = location.rstrip("/").rpartition("/")
    if last.endswith(SUFFIX):
        location, names = parent or ".", [last.removesuffix(SUFFIX)]
    else:
        names = cluster_names(location, s3_endpoint, s3_region)
    return {name: open_store(location, name, s3_endpoint, s3_region) for name in names}


def find(location: str, s3_endpoint: str | None, s3_region: str | None) -> list[RestorePoint]:
    """Returns the backups and then the periods of each cell, oldest first, by the names and sizes of their
    files. Raises OSError."""
    found = list(_backups(Path(location))) if Path(location).is_dir() else []
    for name, store in stores(location, s3_endpoint, s3_region).items():
        for history in histories.read(store, store.listing()):
            whole = [each for each in history.files if each.size_bytes >= frames.BYTES_MIN or each.is_marker]
            found += periods(name, history, whole)
    return found


def verify(
    cluster: str, store: Store, keys: Sequence[bytes], tell: Callable[[float], None]
) -> tuple[list[RestorePoint], list[str], list[str]]:
    """Reads an archive. Returns its intact periods, its problems and its warnings. `tell` receives the
    fraction that has been read. Raises OSError."""
    every = histories.read(store, store.listing(), keys)
    total_bytes, done_bytes = sum(file.size_bytes for each in every for file in each.files), 0

    def add(size_bytes: int) -> None:
        nonlocal done_bytes
        done_bytes += size_bytes
        tell(done_bytes / (total_bytes or 1))

    with tempfile.TemporaryDirectory() as scratch:
        downloads = Downloads(store, Path(scratch))
        results = {each: verify_history(each, downloads, keys, add) for each in every if each.has_data}
    strays = unrelated(every, results)
    results = {history: verified for history, verified in results.items() if history not in strays}
    newer = [each for each in strays if supersedes(each, results)]
    unread = [
        f"{each.folder} is the newest history, and was not read: its cluster has another key. Add that key "
        "as --old-key, or delete the folder if its cluster was started by mistake"
        for each in newer
    ]
    warnings = [
        f"skipped {each.folder} of another cluster, which has another key"
        for each in strays
        if each not in newer
    ]
    found = [period for history, each in results.items() for period in periods(cluster, history, each.intact)]
    problems = [problem for each in results.values() for problem in each.problems]
    unreadable = list(missing_keys(results))
    if earlier := sum(len(each.undecrypted) for each in results.values()) - len(unreadable):
        warnings.append(
            f"files from before a key change: {earlier:,}. Only their checksums were verified. To verify and "
            "list their periods, add --old-key"
        )
    return found, [*unread, *missing_cells(list(results)), *unreadable, *problems], warnings


def _backups(directory: Path) -> Iterator[RestorePoint]:
    for path in sorted(directory.iterdir()):
        if match := _BACKUP.fullmatch(path.name):
            try:
                time = datetime.fromisoformat(match[2])
            except ValueError:
                continue
            size_bytes = sum(each.stat().st_size for each in (path.iterdir() if path.is_dir() else [path]))
            kind = "partial backup" if match[3] == "partial" else "backup"
            yield RestorePoint(match[1], None, kind, time, time, size_bytes, path.name)


def periods(cluster: str, history: History, usable: Collection[File]) -> Iterator[RestorePoint]:
    """Yields the periods that some files of a history can restore."""
    origin, name = history.origin, f"{cluster}{SUFFIX}/{history.folder}"
    for first_ms, last_ms in catalog.ranges(usable):
        size_bytes = sum(each.size_bytes for each in usable if first_ms <= each.calendar_ms <= last_ms)
        # Tables show whole seconds, which must lie inside the period.
        first, last = time_of(min(-(-first_ms // 1_000) * 1_000, last_ms)), time_of(last_ms)
        yield RestorePoint(
            *(cluster, history.cell_id, "archive", first, last, size_bytes, name),
            history_id=origin.history_id,
            deployment_id=origin.deployment_id,
            parent_id=origin.parent_id,
            fork_time=time_of(origin.fork_time_ms) if origin.parent_id else None,
        )
