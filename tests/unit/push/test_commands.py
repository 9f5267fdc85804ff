"""The configuration file and the commands that connect to nothing."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner
from cryptography.hazmat.primitives import serialization

import kvraft.push
from kvraft.push.commands import push
from tests.support.settings import push_config
from tests.unit.push.mocks import Mocks, pem, point, rsa_key, unb64

ENDPOINTS = 'endpoints = ["127.0.0.1:1"]\n'
OPTIONAL = 'ttl = "1d"\nlog_level = "info"\nmetrics_address = "127.0.0.1:9601"\n'


@pytest.fixture
def file(tmp_path: Path, monkeypatch) -> Path:
    """The example in the command's help, which these tests only read."""
    mocks = Mocks(tmp_path, monkeypatch)
    mocks.fcm.url = "https://127.0.0.1:1"
    mocks.write_account()
    (mocks.directory / "fcm.json").rename(tmp_path / "service-account.json")
    for name in ("AuthKey.p8", "vapid.pem"):
        (tmp_path / name).write_text(pem(mocks.apns.key))
    (tmp_path / "ca.pem").write_bytes((mocks.directory / "tls/mock/ca.pem").read_bytes())
    (tmp_path / "token").write_text("secret")
    (tmp_path / "push.toml").write_text(OPTIONAL + push.help[push.help.index("\b") :].replace("\b", ""))
    return tmp_path / "push.toml"


def run(*words):
    return CliRunner().invoke(push, list(map(str, words)), catch_exceptions=False)


def test_the_example_in_the_help_is_valid(file: Path) -> None:
    for words in (["check", "--config", file], ["--config", file, "check"]):
        assert run(*words).output == "good: providers apns, fcm, webpush\n"
    assert "Missing option '--config'" in run().output


def test_the_check_names_each_removed_setting(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file.write_text('defaults = "0.9"\nper_conversation = false\nfast_recovery = true\n' + file.read_text())
    monkeypatch.setenv("KVRAFT_DEFAULTS", "0.9")
    result = run("--defaults=0.9", "check", "--config", file)
    assert result.exit_code == 0
    assert [line.partition(" is ignored")[0] for line in result.stderr.splitlines()] == [
        f"{file}: line 1: defaults",
        f"{file}: line 2: per_conversation",
        f"{file}: line 3: fast_recovery",
        "environment variable KVRAFT_DEFAULTS",
        "--defaults",
    ]


def test_push_providers_have_their_default_addresses(file: Path) -> None:
    text = file.read_text().replace("allowed_hosts", "#")
    development = text[text.index("[providers.apns]") : text.index("[providers.fcm]")]
    file.write_text(text + development.replace("providers.apns", "providers.dev").replace("false", "true"))
    providers = push_config(file).providers
    assert {name: providers[name].url for name in ("apns", "dev", "fcm")} == {
        "apns": "https://api.push.apple.com",
        "dev": "https://api.sandbox.push.apple.com",
        "fcm": "https://fcm.googleapis.com",
    }
    assert {"push.services.mozilla.com", "jmt17.google.com"} <= set(providers["webpush"].allowed_hosts)


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        ("ttl =", "tll =", "line 1: tll is an unknown key"),
        ('"1d"', '"29d"', "ttl must be a duration from 1s to 28d"),
        ('"1d"', "true", "ttl must be a duration"),
        ('"1d"', "", "line "),
        ('"info"', '"loud"', "log_level must be debug, info"),
        ("127.0.0.1:9601", "9601", "metrics_address must be host:port"),
        ("10.0.0.2:7001", "10.0.0.2:x", "endpoints must list host:port"),
        ('"ca.pem"', '"missing.pem"', "missing.pem"),
        ('"token"', '"missing-token"', "token_file: the file cannot be accessed: No such file"),
        ("sandbox = false", 'sandbox = "no"', "providers.apns.sandbox must be true or false"),
        ("sandbox = false", 'url = "http://127.0.0.1"', "providers.apns.url must be an origin"),
        ("sandbox =", "sandbx =", "providers.apns.sandbx is an unknown key"),
        ("ABC123DEFG", "AuthKey", "providers.apns.key_id must be 10 capital letters and digits"),
        ("topic =", "#", "providers.apns has no topic"),
        ("AuthKey.p8", "missing.p8", "missing.p8 cannot be accessed"),
        ("AuthKey.p8", "ca.pem", "key_file must be a PEM file with an unencrypted P-256 private key"),
        ("AuthKey.p8", "-----BEGIN PRIVATE KEY-----MIGH", "give the name of a file"),
        ("service-account.json", "vapid.pem", "is not the JSON key of a service account"),
        ("providers.fcm", "providers.android", "providers.android must be a table whose type is apns"),
        ("mailto:", "", "providers.webpush.subject must be your contact"),
        ('"push.example.org"', '"https://push.example.org"', "allowed_hosts must be a list of names"),
    ],
)
def test_invalid_push_configuration_is_reported(file: Path, old: str, new: str, problem: str) -> None:
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))
    result = run("check", "--config", file)
    assert (result.exit_code, result.output.count("\n")) == (2, 1)
    assert result.output.startswith(f"kvraft: {file}: line ")
    assert problem in result.output
    assert "MIGH" not in result.output


def test_a_damaged_service_account_is_not_quoted(file: Path) -> None:
    account = file.with_name("service-account.json")
    account.write_text(json.dumps(json.loads(account.read_text()) | {"private_key": pem(rsa_key())[:500]}))
    assert run("check", "--config", file).output.endswith("private_key must be an RSA private key\n")


def test_push_worker_requires_a_provider(file: Path) -> None:
    file.write_text(ENDPOINTS)
    assert "no provider is configured" in run("--config", file).output


@pytest.mark.skipif(sys.platform != "linux", reason="other systems have their own store of CAs")
def test_missing_system_ca_certificates_are_reported(file: Path, monkeypatch) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(file))
    assert "install ca-certificates" in run("check", "--config", file).output


def test_missing_push_extra_is_reported(file: Path, monkeypatch) -> None:
    for name in ("process", "apns", "https"):
        monkeypatch.delitem(sys.modules, f"kvraft.push.{name}", raising=False)
        monkeypatch.delattr(kvraft.push, name, raising=False)
    monkeypatch.setitem(sys.modules, "pyreqwest.client", None)
    result = run("check", "--config", file)
    assert result.exit_code == 2
    assert "pip install 'PATH[push]', where PATH is kvraft's wheel or source directory" in result.output


def test_a_key_is_created_once(tmp_path: Path) -> None:
    first, second = (run("key", tmp_path / "vapid.pem").output for _ in range(2))
    key = serialization.load_pem_private_key((tmp_path / "vapid.pem").read_bytes(), None)
    assert first == second
    assert unb64(first.strip()) == point(key)
    assert (tmp_path / "vapid.pem").stat().st_mode & 0o077 == 0
    (tmp_path / "notes").write_text("mine")
    assert (run("key", tmp_path / "notes").exit_code, (tmp_path / "notes").read_text()) == (2, "mine")
