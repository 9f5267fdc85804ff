"""kvctl prints what the transcripts of the last release show."""

from __future__ import annotations

from pathlib import Path

import pytest

import kvraft
from kvraft.machine import features
from tests.compat import transcripts
from tests.compat.breaks import problems
from tests.compat.releases import LAST, Tree, unpack
from tests.unit.cli.test_scripts import utc  # noqa: F401 - a fixture


@pytest.mark.needs("releases")
@pytest.mark.usefixtures("utc")
def test_kvctl_matches_the_transcripts_of_the_last_release(tmp_path: Path) -> None:
    unpack(LAST, tmp_path, transcripts.SCRIPTS)
    found = transcripts.differences(tmp_path, transcripts.Comparison(), tmp_path)
    assert problems("transcripts", (f"{name}\n{text}" for name, text in found.items())) == []


def test_kvctl_accepts_the_import_fields_of_the_last_release(last: Tree) -> None:
    assert transcripts.refused_fields(last) == {}


@pytest.mark.parametrize(
    ("old", "new", "differs"),
    [
        ('{"a": [{"b": 1}]}', '{"a": [{"b": 1, "c": 2}], "d": 3}', False),
        ('{"feature_level": 1}', f'{{"feature_level": {features.LATEST}}}', False),
        ("ID  LEVEL\n7   1", f"ID    LEVEL\n7     {features.LATEST}", False),
        ("kvctl 0.2.0", f"kvctl {kvraft.__version__}", False),
        ('{"a": [{"b": 1}]}', '{"a": [{"c": 1}]}', True),
        ('{"a": 1}', '{"a": true}', True),
        ('{"count": 1}', f'{{"count": {features.LATEST}}}', True),
        ("done", "done\nexit code 3", True),
        ("revision 1", "revision 2", True),
    ],
)
def test_a_transcript_may_only_gain_fields(old: str, new: str, differs: bool) -> None:
    changed = transcripts.Comparison().changed(f"$ kvctl it\n{old}\n", f"$ kvctl it\n{new}\n")
    assert list(changed) == (["kvctl it"] if differs else [])


@pytest.mark.usefixtures("utc")
def test_a_transcript_that_was_rewritten_is_replayed(tmp_path: Path) -> None:
    (scripts := tmp_path / transcripts.SCRIPTS).mkdir(parents=True)
    (scripts / "keys.txt").write_text("$ kvctl put k v\nrevision 1\n$ kvctl get k\nother\n")
    found = transcripts.differences(tmp_path, transcripts.Comparison(), tmp_path)
    assert found == {"keys.txt: kvctl get k": "- other\n+ v"}
