"""A node's defaults, and the settings of 0.9.0 that it ignores."""

import tomllib

import pytest
from click.testing import CliRunner

from kvraft.api import removed
from kvraft.commands.main import main

BASE = (
    'node_id = 1\ncluster_name = "chat"\ndata_dir = "/data"\n'
    'initial_members = [{id = 1, client_address = "127.0.0.1:1", peer_address = "127.0.0.1:2"}]\n'
)
KEY = 'backup_key_file = "backup.key"\n'
DIRECTORY = 'backup_directory = "/backups"\n'


@pytest.fixture
def config(tmp_path, monkeypatch):
    """Runs `kvraft config` on a file with further lines."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "backup.key").write_bytes(bytes(32))

    def config(command, text="", *flags, **variables):
        (tmp_path / "node.toml").write_text(BASE + text)
        words = ["config", command, "--config=node.toml", *flags]
        return CliRunner().invoke(main, words, env=variables, catch_exceptions=False)

    return config


def shown(config, text="", *flags, **variables):
    return tomllib.loads(config("show", text, *flags, **variables).stdout)


def test_a_minimal_configuration_gets_no_advice(config):
    result = config("check")
    assert (result.exit_code, result.stderr) == (0, "")


@pytest.mark.parametrize(
    ("key", "value"), [("queue_timeout_ms", 8_000), ("flush_replay_ms", 5_000), ("memory_bytes_max", "auto")]
)
def test_the_default_of_a_limit(config, key, value):
    assert shown(config)[key] == value


def test_an_explicit_flush_interval_is_not_postponed(config):
    assert shown(config, "flush_interval_ms = 500")["flush_replay_ms"] == 0
    assert shown(config, "flush_interval_ms = 500", "--flush-replay-ms=1s")["flush_replay_ms"] == 1_000


@pytest.mark.parametrize(
    ("text", "interval_ms"),
    [
        (KEY + DIRECTORY, 10_000),
        (KEY + 'backup_archive_store = "/archive"', 10_000),
        (KEY + DIRECTORY + "backup_archive_interval_ms = 0", 0),
        (DIRECTORY, 0),
        (KEY, 0),
    ],
)
def test_the_log_is_archived_given_a_place_and_a_key(config, text, interval_ms):
    assert shown(config, text)["backup_archive_interval_ms"] == interval_ms


@pytest.mark.parametrize("key", removed.NODE)
def test_a_removed_setting_is_ignored_with_one_line_from_every_source(config, key):
    flag, variable = key.replace("_", "-"), f"KVRAFT_{key.upper()}"
    for name, result in {
        key: config("check", f"{key} = false"),
        f"--{flag}": config("check", "", f"--{flag}"),
        f"--no-{flag}": config("check", "", f"--no-{flag}"),
        variable: config("check", "", **{variable: "true"}),
    }.items():
        assert result.exit_code == 0
        (line,) = result.stderr.splitlines()
        assert f"{name} is ignored" in line


def test_any_other_unknown_key_is_refused(config):
    result = config("check", "strict_everything = true")
    assert result.exit_code == 2
    assert "strict_everything is an unknown key" in result.stderr


def test_defaults_keeps_a_closed_cluster_closed(config):
    assert shown(config, 'defaults = "0.9"')["require_auth"] is True
    assert shown(config, "", "--defaults=0.8")["require_auth"] is True
    assert shown(config, "", KVRAFT_DEFAULTS="0.9")["require_auth"] is True


def test_an_explicit_require_auth_overrides_defaults(config):
    assert shown(config, "require_auth = false", "--defaults=0.9")["require_auth"] is False
    assert shown(config, 'defaults = "0.9"', "--no-require-auth")["require_auth"] is False


def test_the_check_names_the_replacement_of_defaults(config):
    assert "require_auth = true" in config("check", 'defaults = "0.9"').stderr
    assert "after finalizing" in config("check", 'defaults = "0.9"').stderr
