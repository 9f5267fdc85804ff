"""The list of erased users: whole whatever happens to the disk, and about nobody who lives."""

from __future__ import annotations

import hashlib
import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from kvraft.backup.erasures import ErasureList, erased_after, lists_in
from kvraft.backup.errors import BackupError
from kvraft.backup.parts import Backup, BackupCell
from kvraft.restore.cells import check_covered
from kvraft.v1 import admin_pb2, backup_pb2

THEN = datetime(2026, 12, 20, tzinfo=UTC)


def users_erased(*arguments, **options) -> set[bytes]:
    return {each.user_id_sha256 for each in erased_after(*arguments, **options)}


def digest(user_id: str) -> bytes:
    return hashlib.sha256(user_id.encode()).digest()


def erasure(user_id: str, revision: int, time: datetime = THEN) -> admin_pb2.AuditEntry:
    entry = admin_pb2.AuditEntry(revision=revision, user_id_sha256=digest(user_id))
    entry.time.FromDatetime(time)
    return entry


def backup(revision: int, clock: datetime = THEN) -> Backup:
    manifest = backup_pb2.BackupManifest(revision=revision)
    manifest.clock.FromDatetime(clock)
    return Backup.of(manifest, backup_pb2.BackupSummary())


def test_restore_repeats_only_erasures_after_the_backup_across_clusters(tmp_path: Path) -> None:
    erasures = ErasureList(tmp_path / "list", 1)
    erasures.note([erasure("dora", 1_000)])
    erasures.note([erasure("eve", 30, THEN + timedelta(hours=2))])
    assert users_erased(erasures.path, backup(25, THEN + timedelta(hours=1))) == {digest("eve")}
    assert users_erased(erasures.path, backup(999)) == {digest("dora"), digest("eve")}
    assert users_erased(erasures.path, backup(1_000)) == {digest("eve")}


def test_truncated_erasure_list_is_repaired(tmp_path: Path) -> None:
    file, entries = tmp_path / "list", [erasure("dora", 1), erasure("eve", 2)]
    erasures = ErasureList(file, 1)
    erasures.note(entries)
    file.write_bytes(file.read_bytes()[:-40])
    with pytest.raises(BackupError, match=r"line 2 of .* is truncated.* Pass an intact"):
        erased_after(file, backup(0))
    assert users_erased(file, backup(0), accept_resurrection=True) == {digest("dora")}
    assert erasures.note([*entries, erasure("fay", 3)]) == 1
    assert users_erased(file, backup(0)) == {digest("dora"), digest("eve"), digest("fay")}
    assert [path.name for path in tmp_path.iterdir()] == ["list"]


def test_two_nodes_share_one_erasure_list(tmp_path: Path) -> None:
    one, other = (ErasureList(tmp_path / "list", node_id) for node_id in (1, 2))
    one.note([erasure("dora", 1)])
    version = one.version()
    other.note([erasure("dora", 1)])
    assert one.version() == version
    other.note([erasure("eve", 2)])
    assert one.version() != version
    assert users_erased(one.path, backup(0)) == {digest("dora"), digest("eve")}


def test_erasure_with_a_future_timestamp_is_refused(tmp_path: Path) -> None:
    erasures = ErasureList(tmp_path / "list", 1)
    erasures.note([erasure("dora", 1, datetime.now(UTC) + timedelta(days=1_000))])
    with pytest.raises(BackupError, match=r"line 1 of .* has the future timestamp"):
        erased_after(erasures.path, backup(0))


def test_binary_erasure_list_is_refused(tmp_path: Path) -> None:
    (tmp_path / "list").write_bytes(b"\x80\xff\x00")
    with pytest.raises(BackupError, match=r"line 1 of .*: invalid byte 0x80"):
        erased_after(tmp_path / "list", backup(0))


@pytest.mark.parametrize("kept", [(), (0,), (0, 1), (1, 2), (0, 2), (1, 0, 2)])
def test_erasure_list_with_missing_lines_is_refused(kept: tuple[int, ...], tmp_path: Path) -> None:
    file = tmp_path / "chat.cell1-erasures.jsonl"
    ErasureList(file, 1).note([erasure("dora", 1), erasure("eve", 2), erasure("fay", 3)])
    lines = file.read_text().splitlines(keepends=True)
    file.write_text("".join(lines[each] for each in kept))
    with pytest.raises(BackupError, match=r"is empty|is truncated|are missing"):
        erased_after(file, replace(backup(0), feature_level=3))


def test_edited_erasure_list_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "list"
    ErasureList(file, 1).note([erasure("dora", 1)])
    file.write_text(file.read_text().replace(digest("dora").hex(), digest("eve").hex()))
    with pytest.raises(BackupError, match=r"line 1 of .* was modified"):
        erased_after(file, backup(0))


def test_the_list_of_a_cell_without_erasures_is_accepted(tmp_path: Path) -> None:
    file = tmp_path / "chat.cell1-erasures.jsonl"
    ErasureList(file, 1).note([], creates=True)
    assert users_erased(file, replace(backup(0), feature_level=3)) == set()
    file.write_text("")  # as release 0.3.0 wrote it
    assert users_erased(file, replace(backup(0), feature_level=2)) == set()


def test_the_list_of_an_earlier_release_is_accepted_and_continued(tmp_path: Path) -> None:
    file = tmp_path / "list"
    line = {"revision": 1, "action": "erase-user", "user_id_sha256": digest("dora").hex()}
    file.write_text(json.dumps(line | {"time": THEN.isoformat()}) + "\n")
    assert users_erased(file, backup(0)) == {digest("dora")}
    assert ErasureList(file, 1).note([erasure("dora", 1), erasure("eve", 2)]) == 0
    assert users_erased(file, backup(0)) == {digest("dora"), digest("eve")}
    assert len(file.read_text().splitlines()) == 2


def test_a_copy_adds_erasures_but_covers_no_cell(tmp_path: Path) -> None:
    sharded = replace(backup(1), cell=BackupCell(0, 1, (0, 1)))
    first, second = (ErasureList(tmp_path / f"chat.cell{each}-erasures.jsonl", 1) for each in (0, 1))
    first.note([], creates=True)
    second.own_copy().note([erasure("dora", 5)])
    with pytest.raises(BackupError, match="does not cover cell 1"):
        check_covered(sharded, lists_in([tmp_path], "chat"))
    second.note([], creates=True)
    check_covered(sharded, lists := lists_in([tmp_path], "chat"))
    assert {user for each in lists for user in users_erased(each, sharded)} == {digest("dora")}
