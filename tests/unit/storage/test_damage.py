"""Flipped bits in the state's file: a scan finds them, no copy passes them on, and reads miss no row."""

from __future__ import annotations

import contextlib
import random
import shutil
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvraft.internal.v1.command_pb2 import CommandBatch
from kvraft.machine.machine import BATCH_VERSION, Machine
from kvraft.raft.configuration import Configuration
from kvraft.storage.errors import CorruptionError, DamagedStateError
from kvraft.storage.interfaces import Cleaned, HistoryLimits
from kvraft.storage.state import FIRST_GENERATION, LayeredState, create_rewrite_target, open_state, rewrite
from tests.unit.storage.damage import flip, hide_last_row, key_offset, live_bytes, random_place

Rows = dict[bytes, bytes]
THREE_VOTERS = Configuration.of([1, 2, 3])


def opened(directory: Path) -> contextlib.closing[LayeredState]:
    return contextlib.closing(open_state(directory, FIRST_GENERATION))


def data_file(directory: Path) -> Path:
    return directory / "00000001" / "data.mdb"


def churn(state: LayeredState, rows: Rows, chance: random.Random, count: int) -> None:
    """Adds, changes and deletes rows. Their keys are long, so that the tree has three levels."""
    for _ in range(count):
        key = b"\x01%04d" % chance.randrange(1_200) + bytes(120)
        if key in rows and chance.random() < 0.3:
            state.delete(key, rows.pop(key))
        else:
            value = chance.randbytes(chance.choice((0, 20, 20, 60, 200) * 4 + (5_000,)))
            state.put(key, value, rows.get(key))
            rows[key] = value
    state.mark_applied(state.applied.index + 1, 1)
    state.flush_now()


@pytest.fixture(scope="module")
def sound(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Rows]:
    directory, rows, chance = tmp_path_factory.mktemp("sound"), {}, random.Random(1)
    with opened(directory) as state:
        state.history.begin(0, HistoryLimits(revisions_max=100, bytes_max=1 << 20, age_ms_max=1_000))
        for revision in range(1, 5):
            state.history.record([(revision, [(b"\x01key", b"value", None)])], 0)
            churn(state, rows, chance, 400)
    return directory, dict(sorted(rows.items()))


@pytest.fixture
def rows(sound: tuple[Path, Rows], tmp_path: Path) -> Rows:
    """The rows of a copy of that state in `tmp_path`."""
    shutil.copytree(sound[0], tmp_path, dirs_exist_ok=True)
    return sound[1].copy()


def flips(directory: Path, count: int, *kinds: str, **options) -> Iterator[tuple[str, int, int]]:
    """Damages a sound file in another place for each step."""
    file, chance = data_file(directory), random.Random(count)
    raw = file.read_bytes()
    places = {kind: each for kind, each in live_bytes(raw, **options).items() if not kinds or kind in kinds}
    for _ in range(count):
        place = random_place(places, chance)
        flip(file, *place[1:])
        yield place
        file.write_bytes(raw)


def check_scans(directory: Path, rows: Rows, count: int) -> None:
    found = Counter[bool]()
    for place in flips(directory, count):
        try:
            with opened(directory) as state:
                state.verify()
        except CorruptionError:
            found[True] += 1
            continue
        found[False] += 1
        with opened(directory) as state:  # the flip must then change nothing
            assert list(state.scan(b"", None)) == list(rows.items()), place
            assert all(state.get(key) == value for key, value in rows.items()), place
            assert [revision for revision, _ in state.read_history(1)] == [1, 2, 3, 4], place
            churn(state, changed := rows.copy(), random.Random(2), 400)
            assert dict(state.scan(b"", None)) == changed, place
    assert found[True] > count / 2


def test_a_scan_finds_every_flipped_bit_that_changes_anything(tmp_path: Path, rows: Rows) -> None:
    check_scans(tmp_path, rows, 40)


@pytest.mark.release(covered_by="test_a_scan_finds_every_flipped_bit_that_changes_anything")
def test_a_scan_finds_1000_flipped_bits(tmp_path: Path, rows: Rows) -> None:
    check_scans(tmp_path, rows, 1_000)


def test_a_count_fails_instead_of_being_wrong(tmp_path: Path, rows: Rows) -> None:
    keys, failures = list(rows), 0
    for place in flips(tmp_path, 60, tables=(b"rows",)):
        with opened(tmp_path) as state, contextlib.closing(state.view()) as view:
            try:
                assert sum(view.count(keys[3], keys[-3])) == len(keys) - 6, place
            except DamagedStateError:
                failures += 1
    assert failures > 15


@pytest.mark.parametrize(
    ("end", "changed"),
    [(b"\x01c", None), (b"\x01cuser\0", None), (b"\x02", b"\x01buser"), (b"\x02", b"\x01cuser")],
    ids=["beyond the bound", "at the bound", "from a changed key", "to a changed key"],
)
def test_a_count_notices_a_damaged_key_that_stays_in_order(
    tmp_path: Path, end: bytes, changed: bytes | None
) -> None:
    with opened(tmp_path) as state:
        state.put(b"\x01buser", b"value", None)
        state.mark_applied(1, 1)
        state.flush_now()
        if changed:
            state.put(changed, b"new", state.get(changed))
        flip(data_file(tmp_path), key_offset(data_file(tmp_path), b"buser") + 1, 0)
        with contextlib.closing(state.view()) as view, pytest.raises(DamagedStateError):
            sum(view.count(b"\x01", end))


def test_a_read_fails_instead_of_missing_a_row(tmp_path: Path, rows: Rows) -> None:
    keys, failures = list(rows), 0
    for place in flips(tmp_path, 12, "leaf key", "branch key", tables=(b"rows",)):
        with opened(tmp_path) as state:
            for first, key in enumerate(keys):
                wanted, end = (
                    keys[first : first + 2],
                    key[:1] + b"%04d\xff" % int(keys[first : first + 2][-1][1:5]),
                )
                for read, expected in (
                    (lambda: [state.get(key)], [rows[key]]),  # noqa: B023 - called at once
                    (lambda: [each for each, _ in state.scan(key, end)], wanted),  # noqa: B023
                    (lambda: [each for each, _ in state.scan(key, end, reverse=True)], wanted[::-1]),  # noqa: B023
                ):
                    try:
                        assert read() == expected, place
                    except DamagedStateError:
                        failures += 1
    assert failures


def test_only_a_command_on_user_data_leaves_a_miss_unverified(tmp_path: Path) -> None:
    with opened(tmp_path) as state:
        for key in (b"\x01key", b"\x04user"):
            state.put(key, b"value", None)
        state.mark_applied(1, 1, THREE_VOTERS)
        state.flush_now()
        list(Machine(state).apply(CommandBatch(version=BATCH_VERSION).SerializeToString(), 1))
        for part in (b"key", b"user"):
            flip(data_file(tmp_path), key_offset(data_file(tmp_path), part) + 1)
        with pytest.raises(DamagedStateError):
            state.get(b"\x04user")
        state.is_applying = True
        assert state.get(b"\x04user") is None
        with pytest.raises(DamagedStateError):
            state.get(b"\x01key")
        state.is_applying = False
        with pytest.raises(DamagedStateError):
            state.get(b"\x04user")  # a read does not trust the command's miss


def test_searches_beside_large_values_do_not_read_them_each_time(tmp_path: Path) -> None:
    with opened(tmp_path) as state:
        state.put(b"a", bytes(2 << 20), None)
        state.mark_applied(1, 1)
        state.flush_now()
        assert state.get(b"b") is None
        flip(data_file(tmp_path), data_file(tmp_path).stat().st_size // 2)
        assert all(state.get(b"b%d" % number) is None for number in range(1_000))
        assert list(state.scan(b"b", None)) == []
        with pytest.raises(DamagedStateError):
            state.get(b"0")  # on its other side


def test_a_command_on_one_of_three_voters_reads_few_large_values_for_its_misses(tmp_path: Path) -> None:
    with opened(tmp_path) as state:
        state.put(b"\x01b", bytes(2 << 20), None)
        state.mark_applied(1, 1, THREE_VOTERS)
        state.flush_now()
        state.is_applying = True
        assert state.get(b"\x01a") is None
        flip(data_file(tmp_path), data_file(tmp_path).stat().st_size // 2)
        assert all(state.get(b"\x01c%d" % number) is None for number in range(100))
        with pytest.raises(DamagedStateError):
            all(state.get(b"\x01d%d" % number) is None for number in range(1_000))


READS = (
    lambda state, key: state.get(key),
    lambda state, key: list(state.scan(key, key + b"\0")),
    lambda state, key: list(state.scan(key, key + b"\0", reverse=True)),
)


@pytest.mark.parametrize("value_bytes", [10, 400_000])
@pytest.mark.parametrize(("voters", "is_command"), [([1], True), ([1, 2], True), ([1, 2, 3], False)])
def test_a_miss_is_verified_unless_a_majority_would_notice_it(
    tmp_path: Path, voters: list[int], is_command: bool, value_bytes: int
) -> None:
    keys, file = [b"\x04row%d" % number for number in range(8)], data_file(tmp_path)
    with opened(tmp_path) as state:
        for key in keys:
            state.put(key, bytes(value_bytes), None)
        state.mark_applied(1, 1, THREE_VOTERS)
        state.mark_applied(2, 1, Configuration.of(voters, [4, 5]))
        state.flush_now()
        state.is_applying = is_command
        assert all(state.get(key + b"!") is None for key in keys)
        offset = key_offset(file, keys[5]) + 4
        for bit in range(8):  # some turn the key into that of another row
            flip(file, offset, bit)
            for read in READS:
                with pytest.raises(DamagedStateError):
                    read(state, keys[5])
            flip(file, offset, bit)


def make_stale(directory: Path, rows: Rows) -> None:
    """Puts back an earlier version of a row, with its checksum, as a disk does that loses a write."""
    file, key = data_file(directory), next(key for key, value in reversed(rows.items()) if len(value) == 20)
    offset = key_offset(file, key)
    earlier = file.read_bytes()[offset : offset + len(key) + 28]
    with opened(directory) as state:
        state.put(key, bytes(20), rows[key])
        state.mark_applied(state.applied.index + 1, 1)
        state.flush_now()
    raw, offset = file.read_bytes(), key_offset(file, key)
    file.write_bytes(raw[:offset] + earlier + raw[offset + len(earlier) :])


DAMAGE = {
    "a row count": lambda directory, rows: hide_last_row(data_file(directory), list(rows)[500]),
    "a lost write": make_stale,
}


@pytest.mark.parametrize("damage", DAMAGE)
def test_the_rows_of_a_snapshot_or_backup_end_with_an_error(tmp_path: Path, rows: Rows, damage: str) -> None:
    DAMAGE[damage](tmp_path, rows)
    with (
        opened(tmp_path) as state,
        contextlib.closing(state.view()) as view,
        pytest.raises(DamagedStateError),
    ):
        list(view.consume())


@pytest.mark.parametrize("damage", DAMAGE)
def test_a_rewrite_of_a_damaged_state_never_completes(tmp_path: Path, rows: Rows, damage: str) -> None:
    DAMAGE[damage](tmp_path, rows)
    with opened(tmp_path) as state:
        state.begin_rewrite(lambda: create_rewrite_target(tmp_path), Cleaned(revision=0, time_ms=0))
        with pytest.raises(DamagedStateError):
            state.flush_now()
        assert not state.rewrite.is_complete


def test_a_sound_state_passes_while_it_changes(tmp_path: Path, rows: Rows, monkeypatch) -> None:
    monkeypatch.setattr(rewrite, "COMMIT_BYTES", 10_000)
    monkeypatch.setattr(rewrite, "COPY_BYTES_PER_FLUSH", 40_000)
    chance, expected = random.Random(3), list(rows.items())
    with opened(tmp_path) as state, contextlib.closing(state.view()) as view:
        state.begin_rewrite(lambda: create_rewrite_target(tmp_path), Cleaned(revision=0, time_ms=0))
        for position, row in enumerate(view.consume()):
            assert row == expected[position]
            if position % 60 == 0:
                churn(state, rows, chance, 100)
        assert state.rewrite.is_complete
        assert state.verify() == len(rows)
