from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.support.fakes.kv_server import FakeNode
from tests.unit.cli.conftest import Run
from tests.unit.cli.served import Served


def test_cas_creates_updates_and_deletes_a_key(run: Run, node: FakeNode) -> None:
    assert run("cas", "k", "--expect", "0", "1").stdout == "revision 1\n"
    assert run("cas", "k", "2", "--expect", "1").stdout == "revision 2\n"
    assert node.keys[b"k"].value == b"2"
    assert run("cas", "k", "--expect", "2", "--delete").stdout == "revision 3\n"
    assert node.keys == {}


def test_failed_cas_exits_1_and_reports_the_current_revision(run: Run, node: FakeNode) -> None:
    absent = run("cas", "k", "--expect", "7", "v")
    assert (absent.exit_code, absent.stdout) == (1, "")
    assert absent.stderr == "kvctl: nothing was changed: k does not exist, expected revision 7\n"
    node.put(b"k", b"v")
    present = run("cas", "k", "--expect", "0", "v")
    assert present.exit_code == 1
    assert present.stderr == "kvctl: nothing was changed: k is at revision 1, expected no such key\n"


def test_cas_prints_its_outcome_as_json(run: Run, node: FakeNode) -> None:
    held = run("cas", "k", "--expect", "0", "v", "-o", "json")
    answer = json.loads(held.stdout)
    assert (held.exit_code, answer["succeeded"], answer["current"]) == (0, True, None)
    failed = run("cas", "k", "--expect", "0", "w", "-o", "json")
    answer = json.loads(failed.stdout)
    assert (failed.exit_code, failed.stderr, answer["succeeded"]) == (1, "", False)
    assert (answer["current"]["value"], answer["current"]["mod_revision"]) == ("v", 1)


@pytest.mark.parametrize(
    "arguments", [["v"], ["--expect", "1"], ["v", "--expect", "1", "--delete"], ["v", "--expect", "-1"]]
)
def test_cas_rejects_missing_or_conflicting_arguments(run: Run, node: FakeNode, arguments: list[str]) -> None:
    assert run("cas", "k", *arguments).exit_code == 2
    assert node.calls == []


def test_cas_reads_its_value_from_stdin_or_a_file(run: Run, node: FakeNode, tmp_path: Path) -> None:
    (tmp_path / "value").write_bytes(b"\xff\n")
    assert run("cas", "a", "--expect", "0", stdin=b"\x00\n").exit_code == 0
    assert run("cas", "b", "--expect", "0", "--file", str(tmp_path / "value")).exit_code == 0
    assert run("cas", "c", "--expect", "0", "--file", "-", stdin=b"").exit_code == 0
    assert [each.value for each in node.keys.values()] == [b"\x00\n", b"\xff\n", b""]


def test_a_dash_as_the_value_is_stdin(run: Run, node: FakeNode) -> None:
    run("cas", "k", "--expect", "0", "-", stdin=b"v")
    assert node.keys[b"k"].value == b"v"


def test_cas_sets_keeps_and_drops_a_lease(served: Served) -> None:
    def cas(*options: str) -> tuple[int, str]:
        before = client.kv.get(b"k").kv
        result = served.run("cas", "k", "v", "--expect", str(before.mod_revision if before else 0), *options)
        assert result.exit_code == 0
        return client.kv.get(b"k").kv.lease_id, result.stderr

    with served.client() as client:
        client.lease.grant(600, lease_id=7)
        assert cas("--keep-lease") == cas() == (0, "")
        assert cas("--lease", "7") == cas("--keep-lease") == (7, "")
        assert served.run("cas", "k", "v", "--expect", "1", "--keep-lease").exit_code == 1
        assert cas("--lease", "0") == (0, "")


def test_cas_does_not_make_a_leased_key_permanent_unasked(served: Served) -> None:
    with served.client() as client:
        client.lease.grant(600, lease_id=7)
        revision = client.kv.put(b"k", b"old", lease_id=7).header.revision
        assert served.run("cas", "k", "new", f"--expect={revision}").exit_code == 2
        assert client.kv.get(b"k").kv.mod_revision == revision


@pytest.mark.parametrize(
    "options", ["v --lease 7 --keep-lease", "--delete --lease 7", "--delete --keep-lease", "v --file -"]
)
def test_cas_rejects_conflicting_options(run: Run, node: FakeNode, options: str) -> None:
    assert run("cas", "k", "--expect", "1", *options.split()).exit_code == 2
    assert node.calls == []
