"""kvctl and the library keep the keys of an owner apart, and send none to a node that would ignore it."""

from __future__ import annotations

import json

import pytest

from kvraft.client import FailedPrecondition, KeyRange, Put, SyncClient, Txn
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
