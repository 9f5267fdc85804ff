"""The log archive as one restore sees it: one listing, its histories, and the lineages that it may follow."""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Collection, Generator, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path

from kvraft.backup.archive import catalog, files, histories
from kvraft.backup.archive.files import Erasure
from kvraft.backup.archive.histories import History
from kvraft.backup.archive.names import File, Kind
from kvraft.backup.archive.reader import Downloads, concurrently
from kvraft.backup.archive.store import Store
from kvraft.backup.errors import BackupError
from kvraft.raft.types import Entry
from kvraft.storage.data_directory import FORMAT_VERSION
from kvraft.storage.log.contents import decode_write


class Source:
    """It never writes to the store. Methods raise OSError, and FileNotFoundError if a node has deleted a file
    since the listing."""

    def __init__(self, store: Store, keys: Sequence[bytes], prefix: str = "") -> None:
        """The first of `keys` is that of the data. A later one may be needed for what was written since."""
        self.store, self.keys = store, list(dict.fromkeys(keys))
        self.histories = histories.read(store, store.listing(prefix), self.keys)
        # At once, because a running cell replaces these files.
        listed = [
            each for history in self.histories for each in catalog.of_kind(history.files, Kind.ERASURES)
        ]
        self._erasures = dict(concurrently(self._read_erasures, listed))

    @contextlib.contextmanager
    def downloading(self, directory: Path) -> Iterator[None]:
        """Provides `downloads`, in a directory that is deleted afterwards."""
        directory.mkdir(mode=0o700)
        self.downloads = Downloads(self.store, directory)
        try:
            yield
        finally:
            shutil.rmtree(directory)

    def logs(
        self, wanted: Iterable[File], key: bytes
    ) -> Generator[tuple[File, tuple[list[Entry], int | None] | BackupError], None, None]:
        """Yields each log file with its entries and the state digest after them, or with its damage."""
        with contextlib.closing(concurrently(self._download, wanted)) as downloaded:
            for file, path in downloaded:
                try:
                    contents = ([], None) if path is None else _decode(file, path.read_bytes(), key)
                except BackupError as error:
                    yield file, BackupError(f"{file.name} is unusable: {error}")
                else:
                    yield file, contents

    def _download(self, file: File) -> Path | None:
        return None if file.is_marker else self.downloads.path(file)

    def _read_erasures(self, file: File) -> list[Erasure] | BackupError:
        read, problems = partial(files.read_erasures, file, self.store.read(file.name)), []
        for key in self.keys:
            try:
                return read(key)
            except BackupError as error:
                problems.append(error)
        return problems[0]

    def erasures(self, of: Iterable[History]) -> set[Erasure]:
        """Returns those that can be read."""
        found = (
            self._erasures.get(each) for history in of for each in history.files if each.kind is Kind.ERASURES
        )
        return {erasure for each in found if isinstance(each, list) for erasure in each}

    def repetitions(self, lineage: Sequence[History]) -> set[Erasure]:
        """Returns the erasures that a restore by release 0.5.0 has repeated, and dated at its own time."""
        found: set[Erasure] = set()
        for number, history in enumerate(lineage):
            if number and not history.origin.parent_id:
                earlier = self.erasures(lineage[:number])
                users = {user for _, _, user in earlier}
                new = self.erasures([history]) - earlier
                found |= {each for each in new if each[0] <= history.start.time_ms and each[2] in users}
        return found

    def check_erasures(self, lineage: Collection[History], since_ms: int) -> bool:
        """Returns whether a cell's files hold all its erasures after a replicated time. Raises BackupError if
        one that does is damaged."""
        for file in (each for history in lineage for each in history.files):
            if file.time_ms >= since_ms and isinstance(error := self._erasures.get(file), BackupError):
                raise BackupError(
                    f"{file.name} is unusable: {error}. Erased users could return: pass the erasure lists as "
                    "--erasures, and add --accept-resurrection"
                )
        active = [h for h in lineage if any(each.has_data and each.time_ms >= since_ms for each in h.files)]
        has_any = any(each.kind is Kind.ERASURES for history in lineage for each in history.files)
        return has_any and all(catalog.has_erasures_since(each.files, since_ms) for each in active)


def _decode(file: File, data: bytes, key: bytes) -> tuple[list[Entry], int]:
    log = files.read_log(file, data, key)
    if log.data_format > FORMAT_VERSION:
        raise BackupError(f"it has data format {log.data_format}, but this version supports {FORMAT_VERSION}")
    return [entry for each in log.writes for entry in decode_write(memoryview(each))[0].entries], log.digest
