"""Audit exports: `audit verify` and `restore --erasures` accept only complete, unchanged ones."""

from __future__ import annotations

import hashlib
import json
import re
from datetime import UTC, datetime
from pathlib import Path

import pytest

from kvctl.process.files import open_output
from kvraft.backup.erasures import ErasureList, check_continuous, erased_after
from kvraft.backup.errors import BackupError
from kvraft.backup.parts import Backup
from kvraft.machine.users.auth import audit
from kvraft.machine.users.core import keys
from kvraft.v1 import backup_pb2
from tests.unit.backup.test_erasures import erasure
from tests.unit.cli.served import Served
from tests.unit.restore.test_restoring import restore

BACKUP = Backup.of(backup_pb2.BackupManifest(), backup_pb2.BackupSummary())
USERS = ("ann", "bob", "cat")


def users_erased(*arguments, **options) -> set[bytes]:
    return {each.user_id_sha256 for each in erased_after(*arguments, **options)}


def erase(served: Served, *user_ids: str) -> None:
    for user_id in user_ids:
        served.run("device", "add", user_id, "phone")
        served.run("user", "erase", user_id, "--yes", "--note", "request é")


def as_released(export: str) -> str:
    """Returns an export as releases 0.2.0 and 0.3.0 wrote it."""
    return re.sub(r', "line": .*}', "}", export)


def test_a_damaged_export_is_refused(served: Served, tmp_path: Path) -> None:
    erase(served, *USERS)
    export, file = served.run("audit", "export").stdout, tmp_path / "audit.jsonl"
    damaged = ["", "\n", "[]\n", "[" * 100_000, "".join(export.splitlines(keepends=True)[:2])]
    damaged.append(export.partition("\n")[2])
    for text in (export, as_released(export)):
        file.write_text(text)
        assert served.run("audit", "verify", str(file)).exit_code == 0
        assert users_erased(file, BACKUP) == {hashlib.sha256(each.encode()).digest() for each in USERS}
        first, _, last = text.splitlines(keepends=True)
        damaged += [text[:-30], first + last]
        for change in (
            {"note": "other"},
            {"action": "unknown"},
            {"user_id_sha256": "00" * 32},
            {"revision": float("inf")},
            {"revision": 1 << 70},
            {"time": "0001-01-01T00:00:00+10:00"},
            {"cell_id": float("nan")},
        ):
            damaged.append(text.replace(last, json.dumps(json.loads(last) | change)))
    for text in damaged:
        file.write_text(text)
        result = served.run("audit", "verify", str(file))
        assert (result.exit_code, str(file) in result.stderr) == (1, True), text
        with pytest.raises(BackupError):
            erased_after(file, BACKUP)


def test_exports_can_be_appended_beginning_with_that_of_an_empty_log(served: Served, tmp_path: Path) -> None:
    file = tmp_path / "audit.jsonl"
    assert served.run("audit", "export", "-f", str(file)).exit_code == 0
    assert users_erased(file, BACKUP) == set()
    assert served.run("audit", "verify", str(file)).exit_code == 0
    erase(served, "ann")
    first = served.run("audit", "export").stdout
    since = ("audit", "export", "--since", str(json.loads(first)["revision"]))
    assert served.run(*since).stdout == ""
    erase(served, "bob")
    file.write_text(
        file.read_text() + first + served.run(*since).stdout + served.run("audit", "export").stdout
    )
    assert served.run("audit", "verify", str(file)).exit_code == 0
    assert len(users_erased(file, BACKUP)) == 2


def test_a_restore_needs_exports_without_a_gap_after_the_backup(served: Served, tmp_path: Path) -> None:
    def export(name: str, since: int = 0) -> str:
        assert served.run("audit", "export", f"--since={since}", "-f", str(tmp_path / name)).exit_code == 0
        return name

    def revision() -> int:
        served.node.node.wall_ms += 1_000
        return json.loads(served.run("-o", "json", "put", "key", "value").stdout)["header"]["revision"]

    def erased_again(*names: str) -> int | None:
        directory = tmp_path / "+".join(("node", *names))
        result = restore(backup, directory, *(f"--erasures={tmp_path / each}" for each in names))
        if result.exit_code:
            assert ("are missing between" in result.stderr, directory.exists()) == (True, False), (
                result.stderr
            )
            return None
        return int(re.findall(r"Users erased again: (\d+)", result.stdout)[0])

    backup = tmp_path / "backup"
    erase(served, "old")
    for user_id in (*USERS, "dan"):
        served.run("device", "add", user_id, "phone")
    at_backup = revision()
    assert served.run("backup", "create", str(backup)).exit_code == 0
    assert erased_again(export("unchanged", revision())) == 0
    revisions = [at_backup]
    for user_id in USERS:
        erase(served, user_id)
        export(user_id, revisions[-1])
        revisions.append(revision())
    served.run("session", "revoke", "dan")
    (tmp_path / "released").write_text(as_released((tmp_path / "cat").read_text()))
    entries = [erasure(each, 1, datetime.now(UTC)) for each in USERS]
    ErasureList(tmp_path / "chat-erasures.jsonl", 1).note(entries)
    expected = {
        (export("since-backup", at_backup),): 3,
        ("cat", "ann", "bob"): 3,
        ("cat", "chat-erasures.jsonl"): 3,
        ("cat",): None,
        ("released",): None,
        ("ann", "cat"): None,
        (export("logout", revisions[-1]),): None,
        ("logout", "since-backup"): 3,
        (export("empty", revision()),): None,
        ("empty", "since-backup"): 3,
    }
    assert {names: erased_again(*names) for names in expected} == expected
    assert served.run("audit", "verify", str(tmp_path / "empty")).exit_code == 0


def test_dropped_logouts_do_not_invalidate_an_export(
    served: Served, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(audit, "DELETIONS_MAX", 2)
    file, text = tmp_path / "audit.jsonl", ""
    served.run("device", "add", "dan", "phone")
    for user_id in USERS:
        erase(served, user_id)
        for _ in range(3):
            served.run("session", "revoke", "dan")
        text += served.run("audit", "export").stdout
    file.write_text(text)
    assert served.run("audit", "verify", str(file)).stdout.startswith("5 entries verified")
    assert len(users_erased(file, BACKUP)) == len(USERS)
    check_continuous([file], BACKUP, lambda _: set())


def test_a_missing_logout_is_detected(served: Served, tmp_path: Path) -> None:
    served.run("device", "add", "dan", "phone")
    for _ in range(3):
        served.run("session", "revoke", "dan")
    file, rows = str(tmp_path / "audit.jsonl"), served.node.node.state.rows
    served.run("audit", "export", "-f", file)
    first, second, third = (key for key, _ in served.node.node.state.scan(*keys.DELETIONS))
    del rows[second]
    assert served.run("audit", "verify").exit_code == 1
    del rows[first], rows[third]
    assert served.run("audit", "verify", file).exit_code == 1


def test_the_pages_of_the_log_hold_each_entry_once(served: Served) -> None:
    served.run("device", "add", "dan", "phone")
    for user_id in USERS:
        erase(served, user_id)
        served.run("session", "revoke", "dan")
    with served.client() as client:
        pages = [client.admin.audit(page_size=1)]
        while token := pages[-1].next_page_token:
            pages.append(client.admin.audit(page_size=1, page_token=token))
    assert [entry.action for page in pages for entry in page.entries] == ["delete", "erase-user"] * 3


def test_a_replaced_file_keeps_its_permissions(tmp_path: Path) -> None:
    file = tmp_path / "value"
    file.touch(0o640)
    with open_output(file) as out:
        out.write(b"new")
    assert (file.read_bytes(), file.stat().st_mode & 0o777) == (b"new", 0o640)


def test_a_value_that_cannot_be_written_leaves_the_old_file(
    served: Served, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(_: int) -> None:
        raise OSError(28, "No space left on device")

    file = tmp_path / "value"
    file.write_bytes(b"old")
    served.run("put", "key", "new")
    monkeypatch.setattr("os.fsync", full)
    assert served.run("get", "key", "--to-file", str(file)).exit_code != 0
    assert file.read_bytes() == b"old"
