"""Commands that serve HTTP do it only where it is safe."""

from __future__ import annotations

from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from kvraft.commands.main import main
from kvraft.gateway.commands import allowed_origins
from kvraft.process import exit_codes
from kvraft.proxy import web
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
def test_insecure_flags_are_a_usage_error(command: str, flags: list[str], problem: str) -> None:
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


@pytest.mark.parametrize(
    ("names", "is_refused"),
    [("cert key", True), ("cert", True), ("key", True), ("ca cert key", False), ("", False)],
)
def test_a_client_certificate_without_a_ca_is_refused(
    monkeypatch: pytest.MonkeyPatch, names: str, is_refused: bool
) -> None:
    monkeypatch.setattr(web, "configure_logs", lambda **_: None)
    command = click.command("proxy")(
        web_flags("127.0.0.1:1")(lambda **flags: web.begin(web.WebSettings(**flags)))
    )
    words = [f"--{name}-file={__file__}" for name in names.split()]
    result = CliRunner().invoke(command, ["--endpoints=127.0.0.1:1", *words])
    assert result.exit_code == (2 if is_refused else 0)


def gateway_flags(path: Path, text: str, *words: str) -> dict[str, object]:
    path.write_text(f'endpoints = "127.0.0.1:1"\n{text}')
    return main.commands["gateway"].make_context("gateway", [f"--config={path}", *words]).params


def test_flags_override_the_gateways_file(tmp_path: Path) -> None:
    text = 'timeout = "1m30s"\nworkers = 2\nallow_origin = ["https://a"]\ncache = "k/"\nsse_online = true'
    flags = gateway_flags(tmp_path / "gateway.toml", text, "--workers=3")
    names = ("timeout_s", "workers", "origins", "cached", "sse_online", "insecure")
    assert [flags[each] for each in names] == [90, 3, ("https://a",), ("k/",), True, False]
    assert gateway_flags(tmp_path / "gateway.toml", "insecure = false", "--timeout=0.5")["insecure"] is False


def test_paths_in_the_gateways_file_may_start_at_home(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "file").touch()
    flags = gateway_flags(
        tmp_path / "gateway.toml", 'ca_file = "~/file"\npolicy_file = "~/file"\ncache = "~/"'
    )
    assert [flags[each] for each in ("ca_file", "policy_file", "cached")] == [
        *[tmp_path / "file"] * 2,
        ("~/",),
    ]


@pytest.mark.parametrize(
    "words",
    [
        "gateway --config=~/file",
        "gateway --endpoints=a:1 --policy-file=~/file",
        "console --endpoints=a:1 --ca-file=~/file",
        "serve --config=~/file",
        "init chat a --jwks-file=~/file",
    ],
)
def test_paths_in_flags_may_start_at_home(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, words: str
) -> None:
    """A shell does not expand `~` after `=`."""
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "file").write_text('endpoints = "a:1"\nca_file = "~/file"')
    name, *flags = words.split()
    command = main.get_command(click.Context(main), name)
    assert tmp_path / "file" in command.make_context(name, flags).params.values()


@pytest.mark.parametrize(
    ("text", "allowed"),
    [
        ("HTTPS://App.Example.org:443/", "https://app.example.org"),
        ("http://a:80, http://a:443 http://[0:0::1]:08000", "http://a http://a:443 http://[::1]:8000"),
        (
            "https://Bücher.example,https://straße.example",
            "https://xn--bcher-kva.example https://xn--strae-oqa.example",
        ),
        ("* null file:// capacitor://Localhost", "* null file:// capacitor://Localhost"),
    ],
)
def test_origins_are_spelled_as_browsers_send_them(text: str, allowed: str) -> None:
    assert allowed_origins([text]) == tuple(allowed.split())


@pytest.mark.parametrize(
    "text",
    ["https://a.org,b.org", "https://*.a.org", "https://a.org/chat", "https://a.org:99999", "https://[1]"],
)
def test_an_invalid_origin_is_an_error(text: str) -> None:
    with pytest.raises(ValueError, match="is not an origin"):
        allowed_origins([text])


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
        ('require_auth = ""', "must be true or false"),
        ('sse_online = " "', "must be true or false"),
        ("workers", "Expected '='"),
    ],
)
def test_a_mistake_in_the_gateways_file_is_named(tmp_path: Path, text: str, problem: str) -> None:
    with pytest.raises(click.BadParameter, match=problem):
        gateway_flags(tmp_path / "gateway.toml", text)
