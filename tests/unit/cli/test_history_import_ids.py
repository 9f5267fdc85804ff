"""kvctl msg import --history, with IDs whose characters only some versions of Python know."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import Any

import pytest

from kvctl.import_export import history_lines
from kvctl.import_export.json_lines import Fields
from tests.unit.cli.served import Served
from tests.unit.cli.test_history_import import ids, line, load, node
from tests.unit.cli.test_history_import_again import UPDATE, counts, succeeds

__all__ = ["node"]

NEW = "\U0001fae8"
"""Added in Unicode 15, which Python 3.11 does not know."""
UNASSIGNED = "\U00050000"


def hashed(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:32]


def export(first_id: str, second_id: str, group_id: str) -> list[dict[str, Any]]:
    to = {"to": None, "group": group_id}
    return [
        {"kind": "group", "group": group_id, "members": ["ann", "bob"]},
        {"kind": "read", "group": group_id, "user": "bob", "time": line(1)["time"]},
        line(1, id=first_id, **to),
        line(2, id=second_id, reply_to=first_id, **to),
        line(1, id=first_id),
        line(2, id=second_id, reply_to=first_id),
    ]


@pytest.mark.parametrize(
    ("given", "is_kept"),
    [
        (NEW, True),
        (UNASSIGNED, True),
        ("é", True),
        ("\U00013439", False),
        ("\u200b", False),
        ("\ue000", False),
    ],
    ids=ascii,
)
def test_an_id_is_kept_unless_a_character_is_invisible(given: str, *, is_kept: bool) -> None:
    fields = Fields.parse(json.dumps(line(1, id=given)), history_lines.FIELDS)
    assert history_lines.parse(fields, None, Path()).key == (given if is_kept else hashed(given))


@pytest.mark.parametrize("options", [(), UPDATE])
@pytest.mark.parametrize("was_hashed", [False, True], ids=["by Python 3.14", "by Python 3.11"])
def test_a_run_continues_the_import_of_any_python(
    node: Served, options: tuple[str, ...], *, was_hashed: bool
) -> None:
    given = [f"m1{NEW}", f"m2{NEW}", f"g{NEW}"]
    first_id, second_id, group_id = map(hashed, given) if was_hashed else given
    assert load(node, *export(first_id, second_id, group_id)).exit_code == 0
    later = [line(3, id=f"m3{NEW}", reply_to=given[0], **to) for to in ({}, {"to": None, "group": given[2]})]
    assert counts(node, *export(*given), *later, options=options) == {"present": 4, "imported": 2, "exit": 0}
    expected = [first_id, second_id, f"m3{NEW}"]
    assert ids(node, "bob", peer="ann") == ids(node, "bob", group=group_id) == expected
    succeeds(node, "msg send ann bob live --keep-history")
    assert counts(node, *export(*given), *later, options=options) == {"present": 6, "exit": 0}


def test_an_update_does_not_bring_back_a_hashed_group_that_was_deleted(node: Served) -> None:
    load(node, *export("m1", "m2", hashed(NEW)))
    with node.client() as client:
        client.groups.delete(hashed(NEW))
    result = load(node, *export("m1", "m2", NEW), options=UPDATE)
    assert (result.exit_code, "the group was deleted" in result.stderr) == (10, True)


def test_a_renamed_line_has_the_file_of_the_earlier_run(tmp_path: Path) -> None:
    def parsed(message_id: str, group_id: str) -> history_lines.Line:
        given = line(1, id=message_id, to=None, group=group_id, media={"path": "file"})
        return history_lines.parse(Fields.parse(json.dumps(given), history_lines.FIELDS), None, tmp_path)

    (tmp_path / "file").write_bytes(b"content")
    renamed = history_lines.with_ids(parsed(NEW, NEW), hashed(NEW), {NEW: hashed(NEW)})
    assert renamed == parsed(hashed(NEW), hashed(NEW))
