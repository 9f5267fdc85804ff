"""Commands in a working directory that has been deleted or holds Python files, and inaccessible paths."""

from __future__ import annotations

import errno
import os
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from kvraft.commands.main import main
from kvraft.version import __version__
from tests.unit.cli.served import run_at

CHECK = "config check --node-id=1 --cluster-name=chat --initial-member=1=127.0.0.1:7001,127.0.0.1:7002"
DELETED = "the working directory has been deleted"


@pytest.fixture
def _deleted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (directory := tmp_path / "deleted").mkdir()
    monkeypatch.chdir(directory)
    directory.rmdir()


@pytest.mark.usefixtures("_deleted")
@pytest.mark.parametrize(
    "command",
    [f"{CHECK} --data-dir=data", "dev --data-dir=data", "init chat localhost", "certs client certs ann"],
)
def test_a_relative_path_in_a_deleted_directory_is_explained(command: str) -> None:
    result = CliRunner().invoke(main, command.split())
    assert (result.exit_code, DELETED in result.stderr) == (2, True), result.output


@pytest.mark.usefixtures("_deleted")
def test_kvctl_explains_a_relative_path_in_a_deleted_directory() -> None:
    result = run_at("unix:admin.sock", "get", "key")
    assert (result.exit_code, DELETED in result.stderr) == (2, True), result.output


def test_an_inaccessible_file_is_an_error_of_its_setting(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def stat(path: Path, **options: bool) -> os.stat_result:
        if path == key:
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))
        return original(path, **options)

    key, original = tmp_path / "backup.key", Path.stat
    monkeypatch.setattr(Path, "stat", stat)
    result = CliRunner().invoke(main, [*CHECK.split(), f"--data-dir={tmp_path}", f"--backup-key-file={key}"])
    assert result.exit_code == 2
    assert f"--backup-key-file: {key} cannot be accessed: Permission denied" in result.stderr


def test_a_child_node_imports_nothing_from_the_working_directory(tmp_path: Path) -> None:
    for name in ("kvraft", "click"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit(1)")
    program = (
        "import os; from kvraft.local.child_nodes import PROGRAM; os.execv(PROGRAM[0], [*PROGRAM, 'version'])"
    )
    output = subprocess.check_output([sys.executable, "-P", "-c", program], cwd=tmp_path, text=True)
    assert output == f"{__version__}\n"
