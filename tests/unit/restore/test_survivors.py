"""`kvraft inspect` and `recover` count the log of a fenced node, and promise no more than they keep."""

from __future__ import annotations

import json
import re
import shlex
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from kvraft.commands.main import main
from kvraft.process import exit_codes
from kvraft.raft.types import Index, Standing
from kvraft.restore.terminal import WORDS
from kvraft.storage.state.mismatch_file import Mismatch, write_mismatch
from tests.unit.restore.nodes import make_node
from tests.unit.restore.test_inspection import contents, found_in
from tests.unit.restore.test_new_cluster import recover

CONFIRMED = ("--unsafe-new-cluster", f"--yes={WORDS}")


def advice(*arguments: object) -> str:
    return CliRunner().invoke(main, ["inspect", *map(str, arguments)]).stdout


def follow(text: str) -> str:
    command = shlex.split(re.search(r"run `kvraft (.*?)`", text)[1])
    result = CliRunner().invoke(main, [*command, *CONFIRMED])
    assert result.exit_code == 0, result.output
    return result.stdout


@pytest.mark.parametrize("fault", ["diverged", "damaged", "unreadable"])
def test_the_advised_recovery_keeps_the_entries_that_only_a_fenced_node_has(
    tmp_path: Path, fault: str
) -> None:
    sound = make_node(tmp_path / "sound node", 1, last=8, applied=3)
    standing = Standing.DIVERGED if fault == "diverged" else Standing.MEMBER
    fenced = make_node(tmp_path / "fenced node", 2, last=10, applied=5, standing=standing, is_compacted=True)
    if fault != "diverged":
        (fenced / "state/00000001" / ("DAMAGED" if fault == "damaged" else "data.mdb")).write_text(
            "x" * 9_000
        )
    before, text = contents(fenced), advice(sound, fenced)
    assert "lacks entries 9 to 10" in text
    assert ("loses no acknowledged write" if fault == "unreadable" else f"Start {fenced} too") in text
    objects = map(json.loads, advice("-o", "json", sound, fenced).splitlines())
    assert [(each["last_index"], each["log_source"]) for each in objects] == [(8, False), (10, True)]
    assert "takes entries 9 to 10" in follow(text)
    assert found_in(sound).applied.index == 10
    assert contents(fenced) == before


@pytest.mark.parametrize("has_gap", [False, True])
def test_a_state_with_a_mismatch_is_chosen_only_if_no_sound_one_can_take_its_log(
    tmp_path: Path, has_gap: bool
) -> None:
    sound = make_node(tmp_path / "sound", 1, last=8, applied=3)
    suspect = make_node(tmp_path / "suspect", 2, last=10, applied=9, is_compacted=has_gap)
    write_mismatch(suspect / "state/00000001", Mismatch(Index(9), 1, is_suspended=False))
    follow(advice(sound, suspect))
    recovered, unchanged = (suspect, sound) if has_gap else (sound, suspect)
    assert (found_in(recovered).applied.index, found_in(unchanged).identity.cluster_id) == (10, 7)


def test_the_entries_of_a_later_term_replace_the_survivors_own(tmp_path: Path) -> None:
    sound = make_node(tmp_path / "sound", 1, last=12)
    fenced = make_node(tmp_path / "fenced", 2, last=9, next_term_from=8, standing=Standing.DIVERGED)
    assert "takes entries 8 to 9" in follow(advice(sound, fenced))
    recovered = found_in(sound)
    assert (recovered.applied.index, recovered.applied.term, recovered.term) == (9, 2, 2)


def test_entries_beyond_a_gap_between_the_logs_are_named_as_lost(tmp_path: Path) -> None:
    sound = make_node(tmp_path / "sound", 1, last=6)
    fenced = make_node(
        tmp_path / "fenced", 2, last=12, applied=9, standing=Standing.DIVERGED, is_compacted=True
    )
    text = advice(sound, fenced)
    assert "loses entries 7 to 12" in text
    assert "without data loss" not in text
    result = recover(sound, *CONFIRMED, f"--log-from={fenced}")
    assert result.exit_code == exit_codes.DATA_DIRECTORY_REFUSED
    assert "loses entries 7 to 12; nothing was changed" in result.stderr


@pytest.mark.parametrize("second", ["a copy", "no voter", "of another cluster"])
def test_only_different_voters_of_one_cluster_are_a_majority(tmp_path: Path, second: str) -> None:
    sound, other = make_node(tmp_path / "sound", 1), tmp_path / "other"
    if second == "a copy":
        shutil.copytree(sound, other)
    elif second == "no voter":
        make_node(other, 4)
    else:
        make_node(other, 2, last=20, cluster_id=8, standing=Standing.DIVERGED)
        assert "another cluster" in recover(sound, *CONFIRMED, f"--log-from={other}").stderr
    text = advice(sound, other)
    assert "majority" not in text
    assert "acknowledged after entry 10" in text


def test_a_shorter_log_takes_no_entry_away(tmp_path: Path) -> None:
    sound, other = make_node(tmp_path / "sound", 1, last=10), make_node(tmp_path / "other", 2, last=7)
    assert recover(sound, *CONFIRMED, f"--log-from={other}").exit_code == 0
    assert found_in(sound).applied.index == 10


def test_fenced_voters_and_a_sound_learner_need_a_recovery(tmp_path: Path) -> None:
    fenced = [make_node(tmp_path / str(each), each, standing=Standing.DIVERGED) for each in (1, 2)]
    text = advice(*fenced, make_node(tmp_path / "learner", 4))
    assert "start these nodes" not in text
    assert "loses no acknowledged write" in text
