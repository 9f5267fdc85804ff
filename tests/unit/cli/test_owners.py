"""kvctl and the library keep the keys of an owner apart, and send none to a node that would ignore it."""

from __future__ import annotations

import json
import time
from pathlib import Path

import pytest

from kvraft.client import FailedPrecondition, Grant, KeyRange, Put, SyncClient, Txn
from tests.support.fakes.kv_server import FakeServer
from tests.unit.cli.served import Served


def test_every_key_command_takes_an_owner(served: Served) -> None:
    def run(*arguments: str, stdin: bytes | None = None) -> str:
        result = served.run(*arguments, "--owner", "ann", stdin=stdin)
        assert result.exit_code == 0, result.output
        return result.stdout

    served.run("put", "a", "of nobody")
    run("put", "a", "1")
    run("cas", "b", "--expect", "0", "2")
    run("txn", stdin=b'value("a") = "1"\n\nput c 3\n')
    run("touch", "a", "--ttl", "1h")
    assert run("incr", "b") == run("get", "b") == "3\n"
    assert run("ls") == run("ls", "--page-size", "5") == "a\t1\nb\t3\nc\t3\n"
    assert run("ls", "--count") == "3\n"
    assert json.loads(run("export", "--prefix", "c")) == {"key": "c", "value": "3", "owner": "ann"}
    run("del", "a")
    assert run("del", "--prefix", "", "--yes").startswith("deleted 2 keys")
    assert served.run("del", "--prefix", "", "--yes", "--owner", "").exit_code == 2
    assert served.run("ls").stdout == "a\tof nobody\n"


def as_reader_of_keys(served: Served, directory: Path, *grants: str) -> str:
    """Enables auth. Returns the option of a principal that can read all keys, and has these grants."""
    served.node.node.wall_ms = int(time.time() * 1_000)
    with served.client() as admin:
        admin.auth.update_principal("root", ["admin"])
        admin.auth.create_token("root")
        admin.auth.update_role("reader", [Grant.parse(each) for each in ("read:keys:", *grants)])
        admin.auth.update_principal("reader", ["reader"])
        (file := directory / "token").write_text(admin.auth.create_token("reader").token)
        admin.auth.enable()
    return f"--token-file={file}"


def test_an_export_needs_no_access_to_users_if_no_key_has_had_an_owner(
    served: Served, tmp_path: Path
) -> None:
    served.run("put", "a", "1")
    result = served.run("export", as_reader_of_keys(served, tmp_path))
    assert (result.exit_code, result.stderr) == (0, "")
    assert json.loads(result.stdout) == {"key": "a", "value": "1"}


@pytest.mark.parametrize("prefix", ["", "other"])
def test_an_export_fails_if_it_may_omit_owned_keys(served: Served, tmp_path: Path, prefix: str) -> None:
    """The result must not depend on the prefix, or it would reveal the names of the owned keys."""
    served.run("put", "secret", "1", "--owner", "ann")
    file = tmp_path / "keys.jsonl"
    result = served.run("export", "--prefix", prefix, "-f", str(file), as_reader_of_keys(served, tmp_path))
    assert result.exit_code != 0
    assert "--no-owned-keys" in result.stderr
    assert not file.exists()


@pytest.mark.parametrize(("grant", "is_allowed"), [("read:users:", True), ("read:users:a", False)])
def test_owned_keys_need_a_grant_for_all_users(
    served: Served, tmp_path: Path, grant: str, is_allowed: bool
) -> None:
    served.run("put", "secret", "1", "--owner", "ann")
    result = served.run("export", as_reader_of_keys(served, tmp_path, grant))
    assert (result.exit_code == 0) == is_allowed
    assert ("secret" in result.stdout) == is_allowed


def test_an_export_omits_owned_keys_on_request(served: Served, tmp_path: Path) -> None:
    served.run("put", "a", "1")
    served.run("put", "secret", "1", "--owner", "ann")
    result = served.run("export", "--no-owned-keys", as_reader_of_keys(served, tmp_path))
    assert (result.exit_code, result.stderr) == (0, "")
    assert json.loads(result.stdout) == {"key": "a", "value": "1"}


@pytest.mark.parametrize("fields", [{"owner": ""}, {"owner": "a\n"}, {"owner": "ann", "key": "k" * 401}])
def test_an_import_stops_at_a_key_that_cannot_have_its_owner(served: Served, fields: dict[str, str]) -> None:
    result = served.run("import", "-", stdin=json.dumps({"key": "k", "value": "v"} | fields).encode())
    assert result.exit_code == 2
    assert "line 1" in result.stderr


@pytest.mark.parametrize(
    "call",
    [
        lambda kv: kv.put(b"k", b"v", ttl_s=5),
        lambda kv: kv.put(b"k", b"v", owner="ann"),
        lambda kv: kv.compare_and_set(b"k", b"v", expected_revision=1, keep_expiry=True),
        lambda kv: kv.batch_write([Put(b"k", b"v", ttl_s=5)]),
        lambda kv: kv.txn(success=[Txn(success=[Put(b"k", b"v", ttl_s=5)])]),
        lambda kv: kv.delete_range(KeyRange(), owner="ann"),
        lambda kv: kv.get(b"k", owner="ann"),
        lambda kv: kv.range(owner="ann"),
        lambda kv: kv.count(owner="ann"),
        lambda kv: list(kv.stream_range(owner="ann")),
    ],
)
def test_an_older_node_gets_no_field_that_it_would_ignore(server: FakeServer, call) -> None:
    node = server.node
    node.put(b"k", b"kept")
    with SyncClient(server.endpoint) as client, pytest.raises(FailedPrecondition, match="feature level 9"):
        call(client.kv)
    assert node.keys[b"k"].value == b"kept"


def test_a_put_with_a_ttl_waits_until_a_new_node_has_learned_its_level(
    server: FakeServer, monkeypatch
) -> None:
    node, header, levels = server.node, type(server.node).header, [1, 1, 9]

    def header_of_a_starting_node(self):
        node.feature_level = levels.pop(0) if levels else 9
        return header(self)

    monkeypatch.setattr(type(node), "header", header_of_a_starting_node)
    with SyncClient(server.endpoint) as client:
        client.kv.put(b"k", b"v", ttl_s=60)
    assert b"k" in node.keys
