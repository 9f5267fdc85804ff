"""Commands that serve HTTP do it only where it is safe."""

from __future__ import annotations

from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from kvraft.commands.main import main
from kvraft.process import exit_codes
from kvraft.proxy.web import web_flags


@pytest.mark.parametrize("command", ["gateway", "console"])
@pytest.mark.parametrize(
    ("flags", "problem"),
    [
        (["--listen=0.0.0.0:8000"], "tokens would cross the network in plaintext"),
        (["--listen=here"], "--listen: 'here' is not host:port"),
        ([f"--tls-cert-file={Path(__file__)}"], "--tls-cert-file and --tls-key-file must be set together"),
    ],
)
def test_what_is_not_safe_is_refused(command: str, flags: list[str], problem: str) -> None:
    result = CliRunner().invoke(main, [command, "--endpoints=127.0.0.1:1", *flags])
    assert (result.exit_code, problem in result.output) == (exit_codes.USAGE, True), result.output


@pytest.mark.parametrize(
    ("words", "expected"),
    [([], "ca client key"), (["--endpoints=b:1"], ""), ([f"--ca-file={__file__}"], "test_web")],
)
def test_the_tls_variables_belong_to_the_endpoints_variable(words: list[str], expected: str) -> None:
    @click.command()
    @web_flags(listen="127.0.0.1:1")
    def command(**flags: object) -> None:
        click.echo(" ".join(flags[each].stem for each in ("ca_file", "cert_file", "key_file") if flags[each]))

    files = {"KVRAFT_CA_FILE": "ca.pem", "KVRAFT_CERT_FILE": "client.pem", "KVRAFT_KEY_FILE": "key.pem"}
    assert (
        CliRunner().invoke(command, words, env={"KVRAFT_ENDPOINTS": "a:1", **files}).output == f"{expected}\n"
    )


def gateway_flags(path: Path, text: str, *words: str) -> dict[str, object]:
    path.write_text(f'endpoints = "127.0.0.1:1"\n{text}')
    return main.commands["gateway"].make_context("gateway", [f"--config={path}", *words]).params


def test_flags_override_the_gateways_file(tmp_path: Path) -> None:
    text = 'timeout = "1m30s"\nworkers = 2\nallow_origin = ["https://a"]\ncache = "k/"\nsse_online = true'
    flags = gateway_flags(tmp_path / "gateway.toml", text, "--workers=3")
    names = ("timeout_s", "workers", "origins", "cached", "sse_online", "insecure")
    assert [flags[each] for each in names] == [90, 3, ("https://a",), ("k/",), True, False]
    assert gateway_flags(tmp_path / "gateway.toml", "insecure = false", "--timeout=0.5")["insecure"] is False


def test_endpoints_may_be_a_list(tmp_path: Path) -> None:
    (path := tmp_path / "gateway.toml").write_text('endpoints = ["a:1", "b:1"]')
    assert (
        main.commands["gateway"].make_context("gateway", [f"--config={path}"]).params["endpoints"]
        == "a:1,b:1"
    )


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("worker = 2", "unknown key 'worker'"),
        ("workers = [2]", "workers cannot be"),
        ("workers = 2.5", "not a valid integer"),
        ('timeout = "1h"', "not in the range"),
        ('timeout = "5GiB"', "not a duration"),
        ("workers", "Expected '='"),
    ],
)
def test_a_mistake_in_the_gateways_file_is_named(tmp_path: Path, text: str, problem: str) -> None:
    with pytest.raises(click.BadParameter, match=problem):
        gateway_flags(tmp_path / "gateway.toml", text)
