"""The gateway's default settings, its removed ones, and `--check`."""

import pytest
from click.testing import CliRunner

from kvraft.api import removed
from kvraft.client.errors import ResourceExhausted
from kvraft.gateway import app
from kvraft.gateway.commands import gateway as command
from kvraft.proxy import web
from kvraft.proxy.policy import read_policy

DEFAULTS = 'defaults = "0.9"\n'


@pytest.fixture
def check(tmp_path, monkeypatch):
    """Runs `kvraft gateway --check` on a configuration file with further lines."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(web, "configure_logs", lambda **_: None)

    def check(text, *flags, **variables):
        (tmp_path / "config.toml").write_text('endpoints = "127.0.0.1:1"\n' + text)
        words = ["--check", "--config=config.toml", *flags]
        return CliRunner().invoke(command, words, env=variables, catch_exceptions=False)

    return check


@pytest.fixture
def settings(check, monkeypatch):
    """Returns the settings with which a gateway would start."""
    built = []
    monkeypatch.setattr(app, "application", lambda settings, _policy: built.append(settings))

    def settings(text, *flags, **variables):
        result = check(text, *flags, **variables)
        assert result.exit_code == 0, result.output
        return built.pop()

    return settings


def test_the_default_settings_need_no_advice(check):
    assert check("").output == "good: gateway on 127.0.0.1:8080, nodes at 127.0.0.1:1\n"


@pytest.mark.parametrize("key", removed.GATEWAY)
def test_the_check_names_a_removed_key_or_flag(check, key):
    flag = key.replace("_", "-")
    for source, result in {
        f"config.toml: line 2: {key}": check(f"{key} = false"),
        f"--{flag}": check("", f"--{flag}"),
        f"--no-{flag}": check("", f"--no-{flag}"),
    }.items():
        assert result.exit_code == 0
        assert result.stderr == f"{removed.notice(source)}\n"


def test_the_check_names_a_removed_variable(check):
    assert (
        check("", KVRAFT_REQUIRE_LEADER="true").stderr
        == f"{removed.notice('environment variable KVRAFT_REQUIRE_LEADER')}\n"
    )


def test_defaults_keep_a_gateway_closed(settings):
    assert settings(DEFAULTS).require_auth
    assert settings("defaults = 0.8").require_auth
    assert settings("", "--defaults=0.9").require_auth
    assert settings("", KVRAFT_DEFAULTS="0.9").require_auth


def test_require_auth_overrides_defaults_from_any_source(settings):
    assert not settings("require_auth = false", "--defaults=0.9").require_auth
    assert not settings(DEFAULTS, "--no-require-auth").require_auth
    assert not settings(DEFAULTS, KVRAFT_REQUIRE_AUTH="false").require_auth


def test_hook_fail_open_applies_only_to_an_outage(settings):
    hook = 'hook_url = "https://127.0.0.1:1"\nhook_secret_file = "config.toml"\n'
    assert settings(hook, "--hook-fail-open").hook_fail_open_on_outage
    assert settings(hook + "hook_fail_open = true").hook_fail_open_on_outage
    assert not settings(hook + "hook_fail_open = false").hook_fail_open_on_outage


@pytest.mark.parametrize(
    ("policy", "limit"),
    [(None, 100), ("requests_per_second = 5", 100), ("streams_max = 500", 500), ("streams_max = 0", None)],
)
def test_a_token_has_a_limited_number_of_streams(tmp_path, policy, limit):
    (path := tmp_path / "policy.toml").write_text(policy or "")
    allowance = read_policy(policy and path).allowance()
    allowance.check_streams((limit or 1_000_000) - 1)
    if limit:
        with pytest.raises(ResourceExhausted):
            allowance.check_streams(limit)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ('listen = "0.0.0.0:8080"', "plaintext"),
        (
            'cert_file = "config.toml"\nkey_file = "config.toml"',
            "line 2: cert_file is set, but ca_file is not",
        ),
        ('allow_origin = ["app.example.org"]', "line 2: allow_origin must be a list of origins"),
        ('metrics_address = "9601"', "host:port"),
        ('policy_file = "config.toml"', "line 1: endpoints is an unknown key"),
        ("hook_content = true", "line 2: hook_content is set, but hook_url is not"),
        ("check = true", "line 2: check is an unknown key"),
    ],
)
def test_the_check_refuses_what_a_start_refuses(check, text, problem):
    result = check(text)
    assert result.exit_code == 2
    assert problem in result.stderr


@pytest.mark.parametrize("name", ["TLS_CERT_FILE", "TLS_KEY_FILE", "TLS_CLIENT_CA_FILE"])
def test_a_gateway_does_not_take_the_tls_files_of_a_node(settings, tmp_path, name):
    (tmp_path / "node.pem").touch(0o600)
    assert not settings("", **{f"KVRAFT_{name}": "node.pem"}).server_tls.cert_file


def test_an_insecure_node_does_not_make_a_gateway_insecure(check):
    result = check('listen = "0.0.0.0:8080"\n', KVRAFT_INSECURE="true")
    assert result.exit_code == 2
    assert "plaintext" in result.output
