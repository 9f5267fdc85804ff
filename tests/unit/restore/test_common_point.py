"""The point at which the cells of a restore agree, from logs that hold only what crosses cells."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from kvraft.backup.archive import catalog, files
from kvraft.backup.archive.names import File, Kind
from kvraft.backup.archive.store import open_store
from kvraft.backup.errors import BackupError
from kvraft.internal.v1.command_pb2 import Command, CommandBatch
from kvraft.raft.types import Entry, EntryKind
from kvraft.restore import common_point
from kvraft.restore.source import Source
from kvraft.storage.interfaces import LogWrite
from kvraft.storage.log.contents import encode_write

KEY, START_MS = bytes(32), 1_790_000_000_000


class Cells:
    """Cell N owns shard N. Times are true times, to which each cell's clock adds its error."""

    def __init__(self, *errors_ms: int) -> None:
        self.errors_ms = errors_ms
        self.logs: list[list[tuple[int, tuple[str, int], Command]]] = [[] for _ in errors_ms]
        self._seqs: dict[tuple[int, int], int] = {}
        self._count = 0

    def send(self, time_ms: int, source: int, destination: int) -> None:
        seq = self._seqs[source, destination] = self._seqs.get((source, destination), 0) + 1
        entry, self._count = {"source": source, "destination": destination, "seq": seq}, self._count + 1
        effect = {"effect": {"clock_ms": START_MS + time_ms + self.errors_ms[source]}}
        self.logs[source].append((time_ms, ("sent", self._count), Command(put={"key": b"message"})))
        delivery = Command(list={"commands": [{"cell": {"deliver": entry | effect}}]})
        self.logs[destination].append((time_ms + 3, ("delivered", self._count), delivery))
        self.logs[source].append((time_ms + 6, ("confirmed", self._count), Command(cell={"confirm": entry})))

    def restore(self, root: Path, ends_ms: list[int], until_ms: int | None = None) -> set[tuple[str, int]]:
        """Returns the steps of each message that the restored cells have."""
        store, steps = open_store(str(root), "chat"), []
        for cell_id, (log, error_ms, end_ms) in enumerate(
            zip(self.logs, self.errors_ms, ends_ms, strict=True)
        ):
            kept = sorted((each for each in log if each[0] <= end_ms), key=lambda each: each[0])
            steps.append([step for _, step, _ in kept])
            batches = (
                CommandBatch(
                    time_ms=START_MS + at + error_ms, groups=[{"commands": [each.SerializeToString()]}]
                )
                for at, _, each in kept
            )
            entries = tuple(
                Entry(n, 1, EntryKind.COMMAND, b.SerializeToString()) for n, b in enumerate(batches, 1)
            )
            names = {"cell_id": cell_id, "history_id": 1 + cell_id}
            store.write(File(**names, kind=Kind.BASE, time_ms=START_MS - 60_000, last=0).name, [b""])
            file = File(
                **names, kind=Kind.LOG, time_ms=START_MS + end_ms + error_ms, first=1, last=len(entries)
            )
            writes = [encode_write(LogWrite(entries=entries), 0)]
            store.write(file.name, files.encode(KEY, files.log_frames(file, 9, 0, writes)))
        source, found = Source(store, [KEY]), set()
        limits = {
            each.cell_id: (
                each,
                catalog.point_at(each.files, START_MS + until_ms) if until_ms else common_point.end_of(each),
            )
            for each in source.histories
        }
        with source.downloading(root / "downloads"):
            for cell_id, log in enumerate(self.logs):
                point = common_point.find(source, cell_id, limits, range(len(self.logs)))
                in_time = (
                    sum(at + self.errors_ms[cell_id] <= until_ms for at, _, _ in log) if until_ms else None
                )
                found.update(steps[cell_id][: point.index if point else in_time])
        return found


def assert_agree(steps: set[tuple[str, int]]) -> None:
    for step, needed in (("delivered", "sent"), ("confirmed", "delivered")):
        assert {number for each, number in steps if each == step} <= {
            n for each, n in steps if each == needed
        }


@pytest.mark.parametrize("is_timed", [False, True], ids=["latest", "a time"])
@pytest.mark.parametrize("seed", range(6))
def test_no_cell_keeps_what_depends_on_a_lost_entry(tmp_path: Path, seed: int, is_timed: bool) -> None:
    random = Random(seed)
    cells = Cells(*(random.randrange(-1_000, 1_000) for _ in range(3)))
    times_ms = sorted(random.sample(range(40_000), 1_500))
    for time_ms in times_ms:
        cells.send(time_ms, *random.sample(range(3), 2))
    ends_ms = [random.randrange(30_000, 40_000) for _ in range(3)]
    steps = cells.restore(tmp_path, ends_ms, 25_000 if is_timed else None)
    assert_agree(steps)
    safe_ms = 25_000 - 1_100 if is_timed else min(ends_ms) - 100
    assert steps >= {("confirmed", number) for number, at in enumerate(times_ms, 1) if at < safe_ms}


@pytest.mark.parametrize("apart_ms", [10_000, 3_600_000])
def test_a_cell_that_only_sent_after_another_had_stopped_keeps_everything(
    tmp_path: Path, apart_ms: int
) -> None:
    cells = Cells(0, 0)
    cells.send(1_000, 0, 1)
    cells.logs[0].append((apart_ms, ("sent", 2), Command(put={"key": b"waits in the outbox"})))
    assert ("sent", 2) in cells.restore(tmp_path, [2_000 + apart_ms, 2_000])


@pytest.mark.parametrize("source", [0, 1])
def test_a_stalled_archive_sets_no_other_cell_back_unasked(tmp_path: Path, source: int) -> None:
    cells = Cells(0, 0)
    cells.send(1_000, 0, 1)
    cells.send(1_800_000, source, 1 - source)
    with pytest.raises(
        BackupError, match=r"cell 1 ends long before.*--until 2026-09-21T14:13:22.000Z, or add"
    ):
        cells.restore(tmp_path, [3_600_000, 2_000])
