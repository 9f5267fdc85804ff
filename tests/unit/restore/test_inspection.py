"""What lies in data directories is told without a node, and without changing a byte."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable
from hashlib import blake2b
from pathlib import Path

import pytest
from click.testing import CliRunner

from kvraft.commands.main import main
from kvraft.process import exit_codes
from kvraft.raft.types import Standing
from kvraft.restore.inspection import Found, Unreadable, inspect
from kvraft.restore.survivors import survivor
from kvraft.storage.data_directory import DataDirectory
from tests.unit.restore.nodes import MEMBERS, make_node


def contents(path: Path) -> dict[str, tuple[str, int]]:
    return {
        str(each.relative_to(path)): (blake2b(each.read_bytes()).hexdigest(), each.stat().st_mtime_ns)
        for each in path.rglob("*")
        if each.is_file()
    }


def found_in(path: Path) -> Found:
    found = inspect(path)
    assert isinstance(found, Found), found
    return found


def test_inspect_reports_a_node_without_changing_its_files(tmp_path: Path) -> None:
    path = make_node(tmp_path / "node", 2, last=10, applied=5, term=3)
    before = contents(path)
    found = inspect(path, reads_all=True)
    assert contents(path) == before
    assert isinstance(found, Found)
    assert (found.identity.node_id, found.identity.cluster_id, found.identity.incarnation) == (2, 7, 2)
    assert (found.term, found.last_index, found.last_term) == (3, 10, 3)
    assert (found.applied.index, found.revision, found.rows) == (5, 5, 6)
    assert found.configuration == MEMBERS


def test_inspect_reads_a_copy_without_lock_files(tmp_path: Path) -> None:
    copy = tmp_path / "copy"
    shutil.copytree(make_node(tmp_path / "node"), copy)
    (copy / "LOCK").unlink()
    (copy / "state" / "00000001" / "lock.mdb").unlink()
    before = contents(copy)
    assert found_in(copy).last_index == 10
    assert contents(copy) == before


def test_inspect_refuses_a_running_node_and_suggests_kvctl_status(tmp_path: Path) -> None:
    path = make_node(tmp_path / "node")
    directory = DataDirectory.open(path)
    found = inspect(path)
    directory.close()
    assert isinstance(found, Unreadable)
    assert "in use by process" in found.problem
    assert "kvctl status" in found.problem
    assert found.exit_code == exit_codes.DATA_DIRECTORY_REFUSED


def flip_log(path: Path) -> None:
    (segment,) = (path / "log").glob("*.log")
    data = bytearray(segment.read_bytes())
    data[100] ^= 1
    segment.write_bytes(data)


def lose_format(path: Path) -> None:
    (path / "FORMAT").unlink()


@pytest.mark.parametrize(
    ("damage", "code"),
    [
        (flip_log, exit_codes.CORRUPTION),
        (lose_format, exit_codes.DATA_DIRECTORY_REFUSED),
    ],
)
def test_inspect_reports_damage_along_with_readable_data(
    damage: Callable[[Path], None], code: int, tmp_path: Path
) -> None:
    sound, damaged = make_node(tmp_path / "sound", 1), make_node(tmp_path / "damaged", 2)
    damage(damaged)
    result = CliRunner().invoke(main, ["inspect", "-o", "JSON", str(sound), str(damaged)])
    assert result.exit_code == code
    first, second = map(json.loads, result.stdout.splitlines())
    assert (first["node_id"], first["last_index"]) == (1, 10)
    assert first["survivor"] is (code == exit_codes.CORRUPTION), "somebody else may be able to read it"
    assert str(damaged) in second["problem"]


@pytest.mark.usefixtures("reads_apart")
def test_inspect_reports_a_state_that_crashes_its_reader(tmp_path: Path) -> None:
    path = make_node(tmp_path / "node")
    with (path / "state" / "00000001" / "data.mdb").open("r+b") as file:
        file.truncate(2 * 4096)
    found = inspect(path)
    assert isinstance(found, Unreadable)
    assert "the process reading it crashed" in found.problem
    assert found.exit_code == exit_codes.CORRUPTION


def test_the_survivor_has_the_newest_entry_of_the_highest_term(tmp_path: Path) -> None:
    longest = found_in(make_node(tmp_path / "1", 1, last=9, term=1))
    newest = found_in(make_node(tmp_path / "2", 2, last=7, term=2))
    shorter = found_in(make_node(tmp_path / "3", 3, last=6, term=2))
    diverged = found_in(make_node(tmp_path / "4", 3, last=8, term=2, standing=Standing.DIVERGED))
    stranger = found_in(make_node(tmp_path / "5", 3, cluster_id=8))
    assert survivor([longest, newest, shorter, diverged]) is newest
    assert survivor([longest, stranger]) is None
    assert survivor([diverged]) is None


def test_inspect_recommends_which_node_to_recover(tmp_path: Path) -> None:
    one, two = make_node(tmp_path / "1", 1, last=9), make_node(tmp_path / "2", 2, last=7)
    text = CliRunner().invoke(main, ["inspect", str(one), str(two)]).stdout
    assert "9 of term 1" in text
    assert "a majority is readable: start these nodes" in text
    flip_log(two)
    text = CliRunner().invoke(main, ["inspect", str(one), str(two)]).stdout
    assert (
        f"{one} is the most up to date: to continue without the other nodes, run `kvraft recover {one}"
        in text
    )


def test_inspect_does_not_advise_recovery_while_another_node_may_run(tmp_path: Path) -> None:
    stopped, running = make_node(tmp_path / "1", 1), make_node(tmp_path / "2", 2)
    directory = DataDirectory.open(running)
    text = CliRunner().invoke(main, ["inspect", str(stopped), str(running)]).stdout
    directory.close()
    assert f"no survivor selected, because {running} may have newer data: stop its node" in text
    assert "kvraft recover" not in text
