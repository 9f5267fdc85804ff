"""What no cluster can be made of is refused before anything is written."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from kvraft.backup.erasures import ErasureList
from kvraft.commands.main import main
from kvraft.node.protocols import levels
from kvraft.process import exit_codes
from kvraft.storage.data_directory import FORMAT_VERSION
from tests.unit.backup.test_file import KEY, parts, written
from tests.unit.restore.nodes import make_node

NODE = ("--node-id=1", "--cluster-name=chat", "--initial-member=1=127.0.0.1:7001,127.0.0.1:7002")
ACCEPTED = "--accept-resurrection"


def restore(file: Path, directory: Path, *words: str) -> Result:
    return CliRunner().invoke(main, ["restore", str(file), f"--data-dir={directory}", *NODE, *words])


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (written(parts())[:-1], "is truncated"),
        (written(parts(), KEY), "is encrypted"),
        (written(parts(data_format=FORMAT_VERSION + 1)), f"this version supports format {FORMAT_VERSION}"),
        (written(parts(data_format=FORMAT_VERSION, level=levels.OWN.level_max + 1)), "cannot be restored"),
    ],
)
def test_restore_refuses_an_invalid_file_with_the_reason(data: bytes, reason: str, tmp_path: Path) -> None:
    file, directory = tmp_path / "backup", tmp_path / "node"
    file.write_bytes(data)
    result = restore(file, directory, ACCEPTED)
    assert result.exit_code == exit_codes.CORRUPTION
    assert reason in result.stderr
    assert "nothing was changed" in result.stderr
    assert not directory.exists()


def test_restore_refuses_a_directory_that_holds_a_node(tmp_path: Path) -> None:
    file = tmp_path / "backup"
    file.write_bytes(written(parts(data_format=FORMAT_VERSION)))
    directory = make_node(tmp_path / "node")
    result = restore(file, directory, ACCEPTED)
    assert (result.exit_code, "use an empty directory" in result.stderr) == (4, True)


def test_restore_needs_a_valid_erasure_list_or_explicit_consent(tmp_path: Path) -> None:
    file, erasures = tmp_path / "backup", tmp_path / "erasures"
    file.write_bytes(written(parts(data_format=FORMAT_VERSION)))
    assert ACCEPTED in restore(file, tmp_path / "node").stderr
    erasures.write_text('{"revision": 8}\n')
    result = restore(file, tmp_path / "node", f"--erasures={erasures}")
    assert "line 1 of" in result.stderr
    assert not (tmp_path / "node").exists()


@pytest.mark.parametrize("names_file", [False, True])
def test_a_copy_does_not_replace_the_erasure_list(tmp_path: Path, names_file: bool) -> None:
    (file := tmp_path / "backup").write_bytes(written(parts(data_format=FORMAT_VERSION)))
    copy = ErasureList(tmp_path / "chat-erasures.jsonl", 1).own_copy()
    copy.note([], creates=True)
    result = restore(file, tmp_path / "node", f"--erasures={copy.path if names_file else tmp_path}")
    assert (result.exit_code, "no erasure list" in result.stderr) == (exit_codes.CORRUPTION, True)
    assert not (tmp_path / "node").exists()
