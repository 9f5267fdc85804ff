"""A write of kvctl is one revision, and no client stays registered."""

from __future__ import annotations

import json

import pytest

from tests.unit.cli.served import Served


@pytest.mark.parametrize(
    "arguments",
    [
        ["put", "k", "v"],
        ["cas", "new", "--expect", "0", "v"],
        ["del", "there"],
        ["device", "add", "ann", "phone"],
    ],
)
def test_single_write_command_uses_one_revision(served: Served, arguments: list[str]) -> None:
    with served.client() as client:
        client.kv.put(b"there", b"v")
        before = client.kv.get(b"there").header.revision
        answer = json.loads(served.run("-o", "json", *arguments).stdout)
        assert answer["header"]["revision"] == before + 1
        assert client.kv.get(b"there").header.revision == before + 1


def test_a_write_whose_response_is_lost_is_retried_and_applied_once(served: Served) -> None:
    node = served.node.node
    before, node.lost_answers = node.revision, 1
    assert served.run("cas", "new", "--expect", "0", "v").exit_code == 0
    assert (node.lost_answers, node.revision) == (0, before + 1)
