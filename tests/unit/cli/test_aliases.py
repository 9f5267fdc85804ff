"""What fingers type that know other tools: it works, or the right command is named."""

from __future__ import annotations

import shlex

import click
import pytest

from kvctl.aliases import ALIASES, HINTS, OPTION_HINTS
from kvctl.root import kvctl
from kvraft.version import __version__
from tests.support.fakes.kv_server import FakeNode
from tests.unit.cli.conftest import Run
from tests.unit.cli.served import Served
from tools.codegen.command_tree import commands, groups


def test_an_alias_does_what_its_command_does(run: Run, node: FakeNode) -> None:
    assert run("set", "k", "v").stdout.startswith("revision ")
    assert node.keys[b"k"].value == b"v"
    assert run("list").stdout == "k\tv\n"
    assert run("rm", "k").stdout.startswith("deleted 1 key")
    assert run("GET", "k").exit_code == 1
    assert run("version").stdout == f"kvctl {__version__}\n"
    assert run("help", "put").stdout == run("put", "--help").stdout
    assert run("endpoint", "status").stdout == run("status").stdout
    assert run("get", "k", "-w", "json").exit_code == 1


def test_subcommand_aliases_work_inside_command_groups(served: Served) -> None:
    assert served.run("device", "create", "ann", "phone").stdout == "registered\n"
    assert served.run("device", "ls", "ann").stdout == served.run("device", "list", "ann").stdout
    assert served.run("lease", "ls").exit_code == 0
    assert served.run("help", "device", "ls").stdout == served.run("device", "list", "--help").stdout


def test_prefix_flag_is_accepted_in_etcdctl_order(run: Run, node: FakeNode) -> None:
    for arguments in (["a/", "--prefix"], ["--prefix", "a/"], ["--prefix", "--yes", "a/"]):
        node.put(b"a/1", b"")
        assert run("del", *arguments).stdout.startswith("deleted 1 keys")


@pytest.mark.parametrize("words", HINTS, ids=" ".join)
def test_foreign_command_gets_a_hint_with_the_kvctl_equivalent(run: Run, words: tuple[str, ...]) -> None:
    result = run(*words)
    assert result.exit_code == 2
    assert f"Use: {HINTS[words]}" in result.stderr


@pytest.mark.parametrize(("command", "option"), OPTION_HINTS)
def test_foreign_option_gets_a_hint_with_the_kvctl_equivalent(run: Run, command: str, option: str) -> None:
    result = run(*filter(None, [command]), option, "k")
    assert result.exit_code == 2
    assert f"Use: {OPTION_HINTS[command, option]}" in result.stderr


def test_aliases_and_hints_name_real_commands_and_shadow_none() -> None:
    every = {path for path, _ in commands()}
    grouped = {path for path, _ in groups()}
    for alias, meant in ALIASES.items():
        assert meant in every
        assert alias not in every
    for text in [*HINTS.values(), *OPTION_HINTS.values()]:
        if not text.startswith(("nothing", "--", "kvraft restore")):
            words = shlex.split(text.replace(",", " ").replace("(", " ").replace("$", " "))
            assert words[0] == "kvctl"
            assert (words[1],) in every | grouped, text
    assert not {words for words in HINTS if words in every}


def test_unknown_command_is_a_usage_error(run: Run) -> None:
    assert "No such command 'frobnicate'" in run("frobnicate").stderr
    assert "No such command 'frobnicate'" in run("help", "frobnicate").stderr
    assert "Did you mean 'health'" in run("helth").stderr
    assert "'dead'" in run("msg", "deed").stderr
    assert isinstance(kvctl, click.Group)


@pytest.mark.parametrize(
    ("endpoints", "told"),
    [("http://{}", ""), ("http://{}/", ""), ("https://{}", "no CA certificate is configured")],
)
def test_endpoints_may_be_http_urls(run: Run, node: FakeNode, endpoints: str, told: str) -> None:
    node.put(b"k", b"v")
    at = run("status", "-o", "json").stdout.split('"endpoint": "')[1].split('"')[0]
    result = run("--endpoints", endpoints.format(at), "get", "k")
    assert result.exit_code == (2 if told else 0)
    assert told in result.stderr


@pytest.mark.parametrize("option", ["-o JSON", "-o Table", "-w JSON", "-w simple", "--write-out=SIMPLE"])
def test_an_output_format_is_accepted_before_and_after_the_command(run: Run, option: str) -> None:
    run("put", "k", "v")
    expected = run("get", "k", "-o", "json" if "JSON" in option else "table").stdout
    assert run(*option.split(), "get", "k").stdout == expected
    assert run("get", "k", *option.split()).stdout == expected


@pytest.mark.parametrize("word", ["list", "ls"])
def test_listing_messages_suggests_the_queues(run: Run, word: str) -> None:
    assert "Use: kvctl msg queues" in run("msg", word).stderr
