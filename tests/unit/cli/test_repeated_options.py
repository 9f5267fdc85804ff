"""No value of a repeated option is dropped silently."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from kvraft.commands.main import main as kvraft
from kvraft.machine import features
from tests.support.fakes.kv_server import FakeServer, dead_endpoint
from tests.unit.cli.conftest import Run
from tests.unit.cli.served import serving

JWKS = Path(__file__).with_name("scripts") / "jwks.json"


def test_every_audience_is_kept() -> None:
    with serving() as served:
        served.node.node.told.feature_level = features.LATEST
        audiences = ["--audience", "web", "--audience", "ios", "--audience=web"]
        assert (
            served.run("issuer", "set", "login", str(JWKS), *audiences).stdout
            == "login is trusted for audience web, ios\n"
        )
        listed = json.loads(served.run("issuer", "list", "-o", "json").stdout)
    assert (listed["audience"], listed["additional_audiences"]) == ("web", ["ios"])


@pytest.mark.parametrize(
    "line",
    [
        "del --prefix a --prefix=b",
        "del --range a b --range c d",
        "-o table export --prefix a --prefix b",
        "msg send ann bob hi --media a --media b",
        "audit list --user ann --user bob",
        "check --cell 0 --cell 1",
        "export -fa -fb",
        "export -f a --file b",
        "put k v --lease 1 --lease 2",
    ],
)
def test_an_option_with_two_values_is_refused(run: Run, line: str) -> None:
    result = run(*line.split())
    assert (result.exit_code, "was given more than once" in result.stderr) == (2, True)


@pytest.mark.parametrize(
    ("command", "first", "second"),
    [
        ("msg import --history f", "--no-evict", "--evict"),
        ("quota set", "--evict-history", "--no-evict-history"),
        ("change subscribe s", "--no-payloads", "--payloads"),
    ],
)
def test_both_halves_of_a_flag_are_refused(run: Run, command: str, first: str, second: str) -> None:
    result = run(*command.split(), first, second)
    assert (result.exit_code, "contradict each other" in result.stderr) == (2, True)
    assert "contradict" not in run(*command.split(), first, first).stderr


def test_a_deletion_with_two_prefixes_deletes_nothing(run: Run) -> None:
    for key in ("tmp/k", "old/k"):
        run("put", key, "v")
    assert run("del", "--prefix", "tmp/", "--prefix", "old/").exit_code == 2
    assert run("ls", "--count").stdout == "2\n"


def test_a_caller_overrides_the_connection_of_a_wrapper(run: Run, server: FakeServer) -> None:
    for line in (
        f"--endpoints {dead_endpoint()} --endpoints {server.endpoint} put k v",
        "put k v --timeout 1 --timeout 9",
        "put k v -o json -o table",
        "export --prefix a --prefix a",
        "put -- --prefix --prefix",
    ):
        result = run(*line.split())
        assert (result.exit_code, result.stderr) == (0, "")


@pytest.mark.parametrize(
    "line",
    ["restore b --take-shards=1 --take-shards=2", "config check --backup-keep=last=1 --backup-keep=daily=1"],
)
def test_kvraft_refuses_a_repeated_option_that_resembles_a_list(line: str) -> None:
    result = CliRunner().invoke(kvraft, line.split())
    assert (result.exit_code, "was given more than once" in result.stderr) == (2, True)
