"""No value of a repeated option is dropped silently where it may be meant as a list."""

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
    ],
)
def test_a_selector_with_two_values_causes_a_warning(run: Run, line: str) -> None:
    assert "only the last --" in run(*line.split(), "--help").stderr


def test_a_caller_overrides_the_selector_of_a_wrapper(run: Run) -> None:
    for key in ("default/k", "mine/k"):
        run("put", key, "v")
    result = run("export", "--prefix", "default/", "--prefix", "mine/")
    assert (result.exit_code, result.stdout) == (0, run("export", "--prefix", "mine/").stdout)
    assert "only the last --prefix is used" in result.stderr


def test_repeated_option_uses_its_last_value(run: Run, server: FakeServer) -> None:
    result = run("--endpoints", dead_endpoint(), "--endpoints", server.endpoint, "put", "k", "v")
    assert result.exit_code == 0
    assert "only the last --endpoints is used; separate several values with commas" in result.stderr
    for line in (
        "put k v --timeout 1 --timeout 9",
        "export --prefix a --prefix a",
        "put -- --prefix --prefix",
    ):
        result = run(*line.split())
        assert result.exit_code == 0
        assert "warning" not in result.stderr


def test_kvraft_command_also_checks_repeated_options() -> None:
    refused = CliRunner().invoke(kvraft, ["restore", "b", "--take-shards=1", "--take-shards=2"])
    assert "--take-shards was given more than once" in refused.stderr
    warned = CliRunner().invoke(kvraft, ["config", "check", "--backup-keep=last=1", "--backup-keep=daily=1"])
    assert "only the last --backup-keep is used" in warned.stderr
