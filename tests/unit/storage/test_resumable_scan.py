"""A scan that continues after a restart."""

from __future__ import annotations

import random
from contextlib import closing
from itertools import islice
from pathlib import Path

import pytest

from kvraft.storage import chunks
from kvraft.storage.errors import DamagedStateError
from kvraft.storage.state import lmdb_pages, resumable_scan
from kvraft.storage.state.meta_records import decode_record, encode_record
from tests.unit.storage.damage import flip
from tests.unit.storage.test_damage import DAMAGE, Rows, churn, data_file, opened


@pytest.fixture
def rows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Rows:
    monkeypatch.setattr(chunks, "CHUNK_ROWS_MAX", 100)
    monkeypatch.setattr(resumable_scan, "SAVE_INTERVAL_S", 0)
    monkeypatch.setattr(lmdb_pages, "BATCH_PAGES", 1)
    rows: Rows = {}
    with opened(tmp_path) as state:
        churn(state, rows, random.Random(1), 1_200)
    return dict(sorted(rows.items()))


def scan(directory: Path, steps_max: int | None = None) -> list[int]:
    with (
        opened(directory) as state,
        closing(resumable_scan.verify(state, data_file(directory).parent)) as steps,
    ):
        return list(islice(steps, steps_max))


def test_a_scan_that_is_interrupted_after_every_step_finishes(tmp_path: Path, rows: Rows) -> None:
    expected = [*range(100, len(rows), 100), len(rows)]
    assert [scan(tmp_path, 1) for _ in expected] == [[each] for each in expected]
    assert scan(tmp_path) == []
    assert scan(tmp_path) == expected, "the next scan is a new one"


@pytest.mark.parametrize("damage", DAMAGE)
def test_a_resumed_scan_finds_damage(tmp_path: Path, rows: Rows, damage: str) -> None:
    DAMAGE[damage](tmp_path, rows)
    assert scan(tmp_path, 2) == [100, 200]
    with pytest.raises(DamagedStateError):
        scan(tmp_path)


@pytest.mark.parametrize("fault", ["outdated", "damaged", "of another release", "unwritable"])
def test_an_unusable_position_only_restarts_the_scan(tmp_path: Path, rows: Rows, fault: str) -> None:
    scan(tmp_path, 2)
    file = data_file(tmp_path).with_name(resumable_scan.POSITION_FILE)
    if fault == "outdated":
        with opened(tmp_path) as state:
            churn(state, rows, random.Random(2), 100)
    elif fault == "damaged":
        flip(file, file.stat().st_size // 2, 0)
    elif fault == "of another release":
        file.write_bytes(encode_record({**decode_record(file, file.read_bytes(), "scan"), "pages": 7}))
    else:
        file.unlink()
        file.mkdir()
    assert scan(tmp_path) == [*range(100, len(rows), 100), len(rows)]
