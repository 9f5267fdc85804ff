"""kvctl backup, as far as it needs no files of a node."""

from __future__ import annotations

import os
import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvraft.client import BackupChunk
from kvraft.client.sync.cluster import SyncCluster
from tests.unit.backup.test_file import parts, written
from tests.unit.cli.served import PATIENCE_S, Served


def test_short_backup_key_is_a_usage_error(served: Served, tmp_path: Path) -> None:
    key, file = tmp_path / "key", tmp_path / "file"
    key.write_bytes(b"short")
    result = served.run("backup", "create", str(file), f"--encryption-key={key}")
    assert (result.exit_code, "at least 32" in result.stderr) == (2, True)
    assert not file.exists()


def test_damaged_backup_file_is_named_in_the_error(served: Served, tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.write_bytes(written(parts())[:-1])
    result = served.run("backup", "verify", str(file))
    assert (result.exit_code, f"{file}: the backup is truncated" in result.stderr) == (1, True)


def test_a_backup_to_a_descriptor_is_whole_and_described(served: Served, tmp_path: Path) -> None:
    key, file = tmp_path / "key", tmp_path / "file"
    key.write_bytes(bytes(32))
    served.run("put", "k", stdin=random.Random(1).randbytes(100_000))
    with file.open("wb") as opened:
        created = served.run("backup", "create", f"/dev/fd/{opened.fileno()}", f"--encryption-key={key}")
    verified = served.run("backup", "verify", str(file), f"--encryption-key={key}")
    assert (created.exit_code, verified.exit_code, created.stdout) == (0, 0, verified.stdout)


def test_a_backup_to_stdout_has_no_summary(served: Served) -> None:
    backup = served.run("backup", "create", "-").stdout_bytes
    assert served.run("backup", "verify", "-", stdin=backup).exit_code == 0


@pytest.mark.parametrize("name", ["-", "/dev/stderr", os.devnull])
def test_a_backup_to_a_stream_is_verified(served: Served, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def damaged(*_: object, **__: object) -> Iterator[BackupChunk]:
        yield BackupChunk(written(parts(digest=1)), 1.0)

    monkeypatch.setattr(SyncCluster, "backup", damaged)
    result = served.run("backup", "create", name)
    assert (result.exit_code, "with digest 0000000000000001" in result.stderr) == (1, True)


def test_a_backup_is_verified_and_shown_from_a_pipe(served: Served) -> None:
    for command in ("verify", "show"):
        with served.process("backup", command, "-") as process:
            process.stdin.buffer.write(written(parts()))
            _, stderr = process.communicate(timeout=PATIENCE_S)
        assert (process.returncode, stderr) == (0, "")
