"""The log archive's retention, choice of history, memory copy and settings."""

from __future__ import annotations

import asyncio
import threading
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from kvraft.backup.archive import catalog, files, lineage
from kvraft.backup.archive.histories import History, Record
from kvraft.backup.archive.lineage import Choice
from kvraft.backup.archive.names import File, Kind
from kvraft.backup.archive.store import open_store
from kvraft.backup.errors import AmbiguousError, BackupError
from kvraft.backup.origin import Origin
from kvraft.backup_writer import archiver, recent
from kvraft.backup_writer.archive_maintenance import ArchiveMaintenance
from kvraft.config import reader
from kvraft.config.settings import ServerConfig
from kvraft.config.values import ConfigError
from kvraft.machine import shards
from kvraft.media.threads import DaemonThreads
from kvraft.raft.types import Entry, EntryKind
from kvraft.storage.interfaces import LogWrite
from kvraft.storage.log.contents import encode_write
from kvraft.v1.cell_pb2 import CELL_STATE_REMOVED, ShardMap
from tests.unit.media.test_store import NODE

KEY = bytes(range(32))


def base(time_ms, index, history_id=1):
    return File(cell_id=0, history_id=history_id, kind=Kind.BASE, time_ms=time_ms, last=index)


def log(time_ms, first, last, history_id=1):
    return File(cell_id=0, history_id=history_id, kind=Kind.LOG, time_ms=time_ms, first=first, last=last)


def start(time_ms, number, history_id):
    return File(cell_id=0, history_id=history_id, kind=Kind.START, time_ms=time_ms, first=number, last=0)


def expired(every, oldest_ms):
    ids = sorted({each.history_id for each in every})
    return set(catalog.expired([[each for each in every if each.history_id == n] for n in ids], oldest_ms))


def serving_at(every, time_ms, earlier_end_ms=0):
    """Returns the files of the history that a restore to a time takes."""
    found = [
        History(
            cell_id=0,
            files=[each for each in every if each.history_id == n],
            record=Record(origin=Origin(history_id=n), earlier_end_ms=earlier_end_ms),
        )
        for n in sorted({each.history_id for each in every})
    ]
    history = Choice(found, 0).serving_at(0, time_ms)
    return [] if history is None else history.files


def entries(first, last):
    return [Entry(index, 1, EntryKind.COMMAND, bytes(1_000)) for index in range(first, last + 1)]


def test_the_oldest_restorable_time_keeps_its_base_and_the_entries_after_it():
    gone = [base(10, 5), log(20, 6, 9)]
    kept = [base(25, 12), log(30, 10, 15), log(40, 16, 15), base(55, 20), log(60, 16, 22)]
    listing = dict.fromkeys([*(each.name for each in gone + kept), "cell0/notes.txt"], 0)
    assert catalog.expired([catalog.parse(listing)], 50) == gone


def test_an_earlier_history_expires_except_for_its_erasures():
    erasures = File(cell_id=0, history_id=1, kind=Kind.ERASURES, time_ms=20, last=9)
    gone, kept = [base(10, 5), log(20, 6, 9)], [erasures, base(60, 9, 2)]
    assert expired(gone + kept, 50) == set(gone)
    parts = [f"{each.name}.part" for each in (base(30, 9), base(70, 9, 2))]
    assert catalog.unfinished(parts, 50) == [base(30, 9)]
    assert expired([erasures, base(20 + 91 * 86_400_000, 9, 2)], 50) == {erasures}


def test_a_second_restore_can_choose_a_time_that_the_first_one_gave_up():
    original, restored = [base(10, 5), log(50, 6, 30)], [base(60, 9, 2), log(70, 10, 11, 2)]
    assert serving_at(original + restored, 40) == original
    assert serving_at(original + restored, 65) == restored
    assert serving_at(original + restored, None) == restored
    assert serving_at(original + restored, 9) == []


def test_a_history_with_a_fast_clock_gives_way_to_its_successor_and_expires_by_its_time():
    fast = [start(5, 1, 1), base(10, 5), base(9_000, 20), log(9_010, 21, 30)]
    restored = [start(60, 2, 2), base(60, 9, 2), log(9_005, 10, 11, 2)]
    for time_ms, expected in ((None, restored), (9_001, restored), (30, fast)):
        assert serving_at(fast + restored, time_ms, earlier_end_ms=9_010) == expected
    with pytest.raises(AmbiguousError):  # release 0.5.0 has not recorded that those files were already there
        serving_at(fast + restored, None)
    assert expired(fast + restored, 9) == set()
    assert expired(fast + restored, 61) == set(fast[1:])


def test_a_fast_clock_does_not_expire_the_moment_before_its_jump():
    before, after = [base(25, 9), log(30, 10, 15)], [log(9_000, 16, 17), base(9_001, 17)]
    assert not expired(before + after, 8_000)


def test_the_only_restorable_point_never_expires():
    gone, newest = [base(10, 5), log(20, 6, 9)], [base(25, 9), log(30, 10, 15), log(40, 16, 15)]
    assert expired(gone + newest, 1_000) == set(gone)
    without_base = [start(50, 2, 2), log(60, 16, 17, 2)]
    assert expired(newest + without_base, 1_000).isdisjoint(newest)
    assert expired([*newest, base(1_500, 99)], 1_000) == set(newest)


def test_a_stalled_archive_holds_an_erased_user_until_its_next_base_is_old():
    def until(*bases):
        return catalog.held_until_ms(bases, erase_ms=20, now_ms=500, keep_ms=100)

    assert (until(10), until(10, 450), until(450), until()) == (600, 550, 0, 0)


def test_a_gap_separates_the_periods_that_can_be_restored():
    history = [base(10, 5), log(20, 6, 9), base(18, 8), log(30, 10, 12), log(50, 17, 20), base(55, 20)]
    assert catalog.ranges([*history, log(60, 21, 20)]) == [(10, 30), (55, 60)]


def test_overlapping_files_continue_a_base_up_to_a_gap():
    history = [log(20, 1, 9), log(21, 4, 7), log(30, 8, 15), log(50, 17, 20)]
    assert catalog.last_index(history, base(10, 5)) == 15


@pytest.mark.parametrize("lead_ms", [7_200_000, -7_200_000])
def test_a_calendar_time_selects_the_moment_after_the_clocks_were_set(lead_ms):
    now_ms = 1_800_000_000_000
    wrong = [base(now_ms + lead_ms, 5), log(now_ms + lead_ms + 90_000, 6, 7)]  # idle since its last entry
    later = [log(now_ms + lead_ms + each * 10_000, each + 6, each + 6) for each in (2, 3)]
    history = [*wrong, *(File.parse(replace(each, lead_ms=lead_ms).name) for each in later)]
    assert serving_at(history, now_ms + 25_000) == history
    assert catalog.point_at(history, now_ms + 25_000) == catalog.Point(
        8, now_ms + lead_ms + 25_000, now_ms + 25_000
    )
    assert catalog.ranges(history) == [(now_ms + min(lead_ms, 20_000), now_ms + 30_000)]


def test_the_files_of_a_removed_cell_expire_and_those_of_a_dead_cell_do_not(tmp_path):
    store = open_store(str(tmp_path), "test")
    erasures = replace(base(10, 5), kind=Kind.ERASURES)
    for cell_id in (1, 2):
        for file in (erasures, base(10, 5), log(20, 6, 7)):
            store.write(replace(file, cell_id=cell_id).name, ())
    shard_map = ShardMap(cells=[{"cell_id": 0}, {"cell_id": 1}, {"cell_id": 2, "state": CELL_STATE_REMOVED}])
    config = reader.load(ServerConfig, None, {}, NODE)

    def kinds_left(oldest_ms):
        node = SimpleNamespace(
            state={shards.MAP: shard_map.SerializeToString()},
            time_ms=lambda: oldest_ms + config.backup_archive_keep_ms,
        )
        threads = DaemonThreads(1, "test")
        own = SimpleNamespace(is_known=True, origin=AsyncMock(return_value=Origin(history_id=1)))
        maintenance = ArchiveMaintenance(node, own, config, store=store, threads=threads, add_base=None)
        asyncio.run(maintenance._maintain(may_change=True))
        threads.close()
        return [{each.kind for each in catalog.parse(store.listing(f"cell{n}"))} for n in (1, 2)]

    every = {Kind.ERASURES, Kind.BASE, Kind.LOG}
    assert kinds_left(15) == [every, every]
    assert kinds_left(21) == [every, {Kind.ERASURES}]


def test_a_store_that_hangs_during_a_base_does_not_hold_the_snapshot(monkeypatch):
    monkeypatch.setattr(archiver, "STALL_S", 0.01)
    threads, released = DaemonThreads(1, "test"), threading.Event()

    async def parts():
        while True:
            yield b"rows"

    async def story():
        async with asyncio.timeout(10):
            await archiver._feed(threads, b"manifest", parts(), lambda _: released.wait())

    try:
        with pytest.raises(BackupError, match="does not respond"):
            asyncio.run(story())
    finally:
        released.set()
        threads.close()


def test_a_log_file_that_lacks_a_whole_frame_or_was_renamed_is_refused():
    file = log(20, 1, 4)
    writes = [encode_write(LogWrite(entries=tuple(entries(first, first + 1))), 0) for first in (1, 3)]
    chunks = list(files.encode(KEY, files.log_frames(file, 9, 7, writes)))
    assert files.read_log(file, b"".join(chunks), KEY) == (9, 7, writes)
    with pytest.raises(BackupError, match="truncated"):
        files.read_log(file, b"".join(chunks[:-1]), KEY)
    with pytest.raises(BackupError, match="another name"):
        files.read_log(log(20, 1, 4, history_id=2), b"".join(chunks), KEY)


def test_the_memory_copy_is_bounded_and_has_no_gap(monkeypatch):
    monkeypatch.setattr(recent, "BYTES_MAX", 6_000)
    held = recent.RecentEntries()
    for first in (1, 3, 5):
        held.add(entries(first, first + 1))
    assert held.between(1, 5) == entries(3, 5)
    held.add(entries(20, 21))  # after a snapshot
    assert held.between(1, 21) == entries(20, 21)
    monkeypatch.setattr(recent, "AGE_S_MAX", -1)
    held.expire()
    assert held.between(1, 21) == []


@pytest.mark.parametrize(
    ("flags", "problem"),
    [
        ({"backup_key_file": __file__}, "needs backup_directory or backup_archive_store"),
        ({"backup_directory": "/backups"}, "needs backup_key_file"),
        ({"backup_archive_interval_ms": "10"}, "must be 0 or at least 100"),
        ({"backup_directory": "/backups", "backup_s3_region": "eu"}, "not an s3:// URL"),
    ],
)
def test_an_incomplete_configuration_is_refused(flags, problem):
    with pytest.raises(ConfigError, match=problem):
        reader.load(ServerConfig, None, {}, NODE | {"backup_archive_interval_ms": "10s"} | flags)


def test_the_archive_counts_for_the_time_until_which_backups_hold_an_erased_user():
    flags = {
        "backup_archive_interval_ms": "10s",
        "backup_archive_store": "s3://bucket",
        "backup_key_file": __file__,
    }
    assert reader.load(ServerConfig, None, {}, NODE | flags).backups_kept == timedelta(days=4)


def test_documented_lineage_example():
    def history(number, began, ended, site="east", **origin):
        origin = {"deployment_id": 1, "parent_id": 1, **origin}
        record = Record(origin=Origin(history_id=number, number=number, **origin), peer_addresses=(site,))
        own = [start(began, number, number), base(began, 5, number), log(ended, 6, 9, number)]
        return History(cell_id=0, files=own, record=record)

    def replaced(site, **origin_of_c):
        return Choice([a, r, b, history(4, 7, 8, **origin_of_c)], 0, peer_addresses=[site]).replaced_id

    a, r = history(1, 1, 4, parent_id=0), history(2, 2, 9, "west", deployment_id=2)
    b, c = history(3, 5, 6), history(4, 7, 8)
    lineages = [lineage.of(head, [a, r, b, c]) for head in (c, b, r)]
    assert lineages == [([a, b, c], []), ([a, b], [c]), ([a, r], [])]
    assert replaced("east") == replaced("east", parent_end_index=9, chosen_id=1) == 4
    assert replaced("west") == replaced("west", chosen_id=1) == replaced("east", parent_end_index=9) == 0
