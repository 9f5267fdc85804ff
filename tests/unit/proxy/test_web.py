"""Commands that serve HTTP do it only where it is safe."""

from __future__ import annotations

from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from kvraft.commands.main import main
from kvraft.config import reader
from kvraft.config.values import ConfigError
from kvraft.gateway.settings import GatewaySettings
from kvraft.process import exit_codes
from tests.support.settings import from_flags


@pytest.mark.parametrize("command", ["gateway", "console"])
@pytest.mark.parametrize(
    ("flags", "problem"),
    [
        (["--listen=0.0.0.0:8000"], "tokens would cross the network in plaintext"),
        (["--listen=here"], "--listen must be host:port"),
        ([f"--tls-cert-file={Path(__file__)}"], "--tls-cert-file is set, but tls_key_file is not"),
    ],
)
def test_insecure_flags_are_a_usage_error(command: str, flags: list[str], problem: str) -> None:
    result = CliRunner().invoke(main, [command, "--endpoints=127.0.0.1:1", *flags])
    assert (result.exit_code, problem in result.output) == (exit_codes.USAGE, True), result.output


def load(environment: dict[str, str] | None = None, **flags: object) -> GatewaySettings:
    return reader.load(GatewaySettings, None, environment or {}, flags)


@pytest.mark.parametrize(
    ("flags", "expected"),
    [({}, "ca cert key"), ({"endpoints": "b:1"}, ""), ({"ca_file": __file__}, "test_web")],
)
def test_the_tls_variables_belong_to_the_endpoints_variable(
    tmp_path: Path, flags: dict[str, str], expected: str
) -> None:
    variables = {"KVRAFT_ENDPOINTS": "a:1"}
    for name in ("ca", "cert", "key"):
        (tmp_path / name).touch()
        variables[f"KVRAFT_{name.upper()}_FILE"] = str(tmp_path / name)
    settings = load(variables, **flags)
    files = (settings.ca_file, settings.cert_file, settings.key_file)
    assert " ".join(each.stem for each in files if each) == expected


def test_an_empty_variable_of_kvctl_is_unset() -> None:
    assert load({"KVRAFT_ENDPOINTS": "a:1", "KVRAFT_CA_FILE": ""}).tls is None
    assert load({"KVRAFT_ENDPOINTS": ""}, endpoints="b:1").endpoints == "b:1"


@pytest.mark.parametrize("names", ["cert key", "cert", "key"])
def test_a_client_certificate_without_a_ca_is_refused(names: str) -> None:
    with pytest.raises(ConfigError, match=r"is set, but \w+_file is not"):
        load(endpoints="a:1", **{f"{name}_file": __file__ for name in names.split()})


def gateway_settings(path: Path, text: str, *words: str) -> GatewaySettings:
    path.write_text(f'endpoints = "127.0.0.1:1"\n{text}')
    return from_flags(GatewaySettings, main.commands["gateway"], f"--config={path}", *words)


def test_flags_override_the_gateways_file(tmp_path: Path) -> None:
    text = 'timeout = "1m30s"\nworkers = 2\nallow_origin = ["https://a"]\ncache = "k/"\nsse_online = true'
    settings = gateway_settings(tmp_path / "gateway.toml", text, "--workers=3")
    names = ("timeout_s", "workers", "origins", "cached", "sse_online", "insecure")
    assert [getattr(settings, each) for each in names] == [90, 3, ("https://a",), ("k/",), True, False]
    assert not gateway_settings(tmp_path / "gateway.toml", "insecure = true", "--no-insecure").insecure


def test_paths_in_the_gateways_file_may_start_at_home(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "file").touch()
    text = 'ca_file = "~/file"\ncache = "~/"'
    settings = gateway_settings(tmp_path / "gateway.toml", text, "--policy-file=~/file")
    assert settings.ca_file == settings.policy_file == tmp_path / "file"
    assert settings.cached == ("~/",)


@pytest.mark.parametrize(
    "words",
    [
        "gateway --config=~/file",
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
    assert load(endpoints="a:1", allow_origin=[text]).origins == tuple(allowed.split())


@pytest.mark.parametrize(
    "text",
    ["https://a.org,b.org", "https://*.a.org", "https://a.org/chat", "https://a.org:99999", "https://[1]"],
)
def test_an_invalid_origin_is_an_error(text: str) -> None:
    with pytest.raises(ValueError, match="--allow-origin must be a list of origins"):
        load(endpoints="a:1", allow_origin=[text])


def test_endpoints_may_be_a_list(tmp_path: Path) -> None:
    (path := tmp_path / "gateway.toml").write_text('endpoints = ["a:1", "b:1"]')
    assert reader.load(GatewaySettings, path, {}, {}).endpoints == "a:1,b:1"


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("worker = 2", "worker is an unknown key; did you mean workers"),
        ("workers = [2]", "workers must be an integer"),
        ("workers = 2.5", "workers must be an integer"),
        ('timeout = "1h"', "timeout must be a duration from 100ms to 10m"),
        ('timeout = "5GiB"', "timeout must be a duration"),
        ("memory_max = 800", "memory_max: 800 bytes are too few; give a unit"),
        ('require_auth = ""', "require_auth must be true or false"),
        ('sse_online = " "', "sse_online must be true or false"),
        ("workers", "invalid TOML: Expected '='"),
    ],
)
def test_a_mistake_in_the_gateways_file_is_named(tmp_path: Path, text: str, problem: str) -> None:
    with pytest.raises(ConfigError, match=f"gateway.toml: line 2: {problem}"):
        gateway_settings(tmp_path / "gateway.toml", text)
