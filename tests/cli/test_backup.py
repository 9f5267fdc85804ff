"""kvctl backup, as far as it needs no files of a node."""

from __future__ import annotations

from pathlib import Path

from tests.cli.served import PATIENCE_S, Served
from tests.unit.backup.test_file import parts, written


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


def test_a_backup_is_verified_and_shown_from_a_pipe(served: Served) -> None:
    for command in ("verify", "show"):
        with served.process("backup", command, "-") as process:
            process.stdin.buffer.write(written(parts()))
            _, stderr = process.communicate(timeout=PATIENCE_S)
        assert (process.returncode, stderr) == (0, "")
