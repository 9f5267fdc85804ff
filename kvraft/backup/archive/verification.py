"""Checks that the files of a history can be decrypted, are whole, and leave no gap. It applies no entry."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import product

from kvraft.backup.archive import catalog, files
from kvraft.backup.archive.histories import History
from kvraft.backup.archive.lineage import are_related
from kvraft.backup.archive.names import File, Kind, format_time
from kvraft.backup.archive.reader import Downloads, concurrently
from kvraft.backup.archive.store import Store
from kvraft.backup.errors import BackupError, WrongKeyError
from kvraft.backup.frames import FrameReader, with_any_key
from kvraft.backup.parts import Backup, verify

CONCURRENT_MS = 120_000
"""The last files of two running clusters are closer than this; a longer pause raises ARCHIVE_STALLED."""


@dataclass(frozen=True, slots=True)
class Verified:
    """The result for one history."""

    intact: list[File]
    problems: list[str]
    undecrypted: list[File]
    """Files with valid checksums that none of the keys opens."""


def verify_base(file: File, downloads: Downloads, key: bytes) -> Backup:
    """Reads a whole base. Raises BackupError, OSError."""
    with downloads.path(file).open("rb") as opened:
        backup = verify(opened, key)
    if (backup.history_id or backup.cluster_id, backup.index) != (file.history_id, file.last):
        raise BackupError("it was written under another name")
    return backup


def verify_history(
    history: History, downloads: Downloads, keys: Sequence[bytes], tell: Callable[[int], None]
) -> Verified:
    """`tell` receives the size of each file that has been read. Raises OSError."""
    intact, problems, undecrypted, vanished = [], [], [], []
    for file, problem in concurrently(partial(_problem, downloads, keys), history.files):
        tell(file.size_bytes)
        if problem is None:
            intact.append(file)
        elif isinstance(problem, FileNotFoundError):
            vanished.append(file)
        elif isinstance(problem, WrongKeyError):
            undecrypted.append(file)
        else:
            problems.append(f"{file.name} is unusable: {problem}")
    if vanished:
        _check_deleted(downloads.store, vanished)
    return Verified([*intact, *vanished], [*problems, *_gaps(history)], undecrypted)


def _check_deleted(store: Store, vanished: Sequence[File]) -> None:
    """Raises OSError unless a node has deleted these files, because they had expired or were replaced."""
    listing = store.listing()
    if not listing:
        raise OSError("the archive disappeared while it was being read")
    if unread := [each.name for each in vanished if each.name in listing]:
        raise OSError(f"{unread[0]} is listed, but could not be opened or downloaded")


def unrelated(every: Sequence[History], results: Mapping[History, Verified]) -> list[History]:
    """Returns the histories of clusters that share neither a key nor an ancestor with one that the keys open,
    such as nodes that were started empty. Deployment 0 is unknown, and may be any cluster."""
    opened = [each for each in results if catalog.of_kind(results[each].intact, Kind.BASE)]
    related = (a for a, b in product(every, opened) if a.cell_id == b.cell_id and are_related(a, b, every))
    ids = {0, *(each.origin.deployment_id for each in related)}
    return [h for h in results if opened and results[h].undecrypted and h.origin.deployment_id not in ids]


def supersedes(history: History, others: Iterable[History]) -> bool:
    """Returns whether a history is the newest: it began after the others had ended, or has outlasted them."""
    end_ms = max(each.end_ms for each in others)
    return history.start.calendar_ms >= end_ms or history.end_ms > end_ms + CONCURRENT_MS


def missing_keys(results: Mapping[History, Verified]) -> Iterator[str]:
    """Yields a problem for each undecrypted file, unless it precedes a key change. The nodes then write a new
    base, so that the new key alone restores every later time."""
    for history, verified in results.items():
        own_id = history.origin.deployment_id
        related = [each for each in results if own_id in (0, each.origin.deployment_id)]
        current = [each.record.cell_ids for each in related if each.cell_id == 0][-1:]
        is_removed = any(cell_ids and history.cell_id not in cell_ids for cell_ids in current)
        bases = [
            base
            for each in related
            if is_removed or each.cell_id == history.cell_id
            for base in catalog.of_kind(results[each].intact, Kind.BASE)
        ]
        for file in verified.undecrypted:
            if not any(_precedes(file, base) for base in bases):
                yield f"{file.name} is unusable: the backup was encrypted with another key"


def _precedes(file: File, base: File) -> bool:
    if file.has_data and (file.cell_id, file.history_id) == (base.cell_id, base.history_id):
        return (file.last, file.time_ms) <= (base.last, base.time_ms)
    return file.calendar_ms <= base.calendar_ms


def missing_cells(histories: Sequence[History]) -> Iterator[str]:
    """Yields a problem for each current cell of a deployment that has no data in the archive."""
    present = {(each.origin.deployment_id, each.cell_id) for each in histories if each.has_data}
    newest = {each.origin.deployment_id: each for each in histories if each.cell_id == 0 and each.has_data}
    for deployment_id, home in newest.items():
        for cell_id in home.record.cell_ids:
            if (deployment_id, cell_id) not in present:
                yield f"cell{cell_id} has no history that is known to belong to {home.folder}"


def _problem(
    downloads: Downloads, keys: Sequence[bytes], file: File
) -> BackupError | FileNotFoundError | None:
    try:
        try:
            with_any_key(partial(_read, downloads, file), keys)
        except WrongKeyError as error:
            with downloads.path(file).open("rb") as opened:
                for _ in FrameReader(opened, keys[0]).packed_frames():
                    pass
            return WrongKeyError(str(error))
    except BackupError as error:
        return BackupError(str(error))
    except FileNotFoundError as error:
        return error
    finally:
        downloads.discard(file)
    return None


def _read(downloads: Downloads, file: File, key: bytes) -> None:
    if file.kind is Kind.BASE:
        verify_base(file, downloads, key)
    elif file.kind is Kind.ERASURES:
        files.read_erasures(file, downloads.path(file).read_bytes(), key)
    elif file.kind is Kind.LOG and not file.is_marker:
        files.read_log(file, downloads.path(file).read_bytes(), key)


def _gaps(history: History) -> Iterator[str]:
    """A gap before a later base only ends a period. The nodes leave such gaps after an outage of the
    store."""
    if not history.has_data:
        return
    if not history.bases:
        yield f"{history.folder} has no base"
        return
    if catalog.last_index(history.files, history.bases[-1]) < history.last_index:
        time = format_time(catalog.ranges(history.files)[-1][1])
        yield f"{history.folder} lacks log files after {time}"
    if not catalog.has_erasures_since(history.files, history.bases[0].time_ms):
        yield f"{history.folder} lacks erasures files"
