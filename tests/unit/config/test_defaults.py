"""`defaults` in the node, the gateway and the push worker, and the checks of their configuration."""

import re
import tomllib

import pytest
from click.testing import CliRunner

from kvraft.api import recommended
from kvraft.commands.main import main
from kvraft.config.settings import load_config
from kvraft.proxy import web
from kvraft.push import config as push_config
from kvraft.push import keys
from tests.compat.releases import KEPT_POLICIES

DEFAULTS = 'defaults = "0.8"\n'
BASES = {
    "node": 'node_id = 1\ncluster_name = "chat"\ndata_dir = "/data"\n'
    'initial_members = [{id = 1, client_address = "127.0.0.1:1", peer_address = "127.0.0.1:2"}]\n',
    "push": 'endpoints = "127.0.0.1:1"\n'
    'providers.webpush = {key_file = "vapid.pem", subject = "mailto:ops@example.org"}\n',
}
CHECKS = {"node": "config check", "push": "push check"}
BACKUPS = 'backup_directory = "/backups"\nbackup_key_file = "vapid.pem"\n'
NODE_KEYS = ("require_auth", "pace_writes", "avoid_slow_nodes", "flush_replay_ms")
BACKUP_KEYS = ("backup_directory", "backup_key_file", "backup_archive_interval_ms")
LATER_KEYS = (
    "backup_erasure_copies",
    "confirm_damage",
    "media_expires_with_message",
    "memory_bytes_max",
    "strict_backup_location",
    "strict_delete_range",
    "strict_import",
    "strict_update_mask",
)
"""The node's settings that `DEFAULTS` does not select."""
PUSH_KEYS = ("per_conversation", "badge_excludes_muted", "fast_recovery")


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Runs a command on a configuration file with further lines."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(web, "configure_logs", lambda **_: None)
    keys.create_p256(tmp_path / "vapid.pem")

    def run(component, text, *flags, command=None, **variables):
        (tmp_path / "config.toml").write_text(BASES[component] + text)
        words = [*(command or CHECKS[component]).split(), "--config=config.toml", *flags]
        return CliRunner().invoke(main, words, env=variables, catch_exceptions=False)

    return run


def named(result, state="is not set"):
    assert (result.exit_code, result.stdout[:6], result.stdout.count("\n")) == (0, "good: ", 1), result.output
    return set(re.findall(rf"(?m)^recommended: (\w+) {state}", result.stderr))


def node(run, text, *flags, keys=NODE_KEYS, **variables):
    shown = tomllib.loads(run("node", text, *flags, command="config show", **variables).stdout)
    return [shown[key] for key in keys]


@pytest.mark.parametrize(
    ("component", "selected", "manual"),
    [
        ("node", (*NODE_KEYS, *KEPT_POLICIES["0.8", "node"]), BACKUP_KEYS + LATER_KEYS),
        ("push", PUSH_KEYS, ()),
    ],
)
def test_a_check_names_what_is_missing_with_and_without_defaults(run, component, selected, manual):
    plain = run(component, "")
    assert named(plain) == {*selected, *manual}
    assert f'defaults = "{recommended.LATEST}"' in plain.stderr
    for result in (
        run(component, DEFAULTS),
        run(component, "defaults = 0.8"),
        run(component, "", "--defaults=0.8.0"),
        run(component, "", KVRAFT_DEFAULTS="0.8"),
    ):
        assert (named(result), result.stdout) == (set(manual), plain.stdout)
        assert DEFAULTS.strip() not in result.stderr


@pytest.mark.parametrize("component", CHECKS)
def test_an_unknown_release_is_an_error(run, component):
    for result in (
        run(component, 'defaults = "99.1"'),
        run(component, "", "--defaults=99.1"),
        run(component, "", KVRAFT_DEFAULTS="99.1"),
    ):
        assert result.exit_code == 2
        assert "has no defaults of release '99.1'; it has \"0.8\"" in result.stderr


def test_a_missing_setting_has_its_reason_and_remedy(run):
    (line,) = (each for each in run("node", "").stderr.splitlines() if "pace_writes" in each)
    assert "large groups" in line
    assert "`pace_writes = true`" in line


def test_a_node_gets_the_values_only_with_the_key(run):
    assert node(run, "") == [False, False, False, 0]
    assert node(run, DEFAULTS) == [True, True, True, 5_000]
    assert 'pace_writes = true   # defaults = "0.8"\n' in run("node", DEFAULTS, command="config show").stdout


def test_explicit_node_settings_win_from_every_source(run):
    off = "require_auth = false\npace_writes = false\navoid_slow_nodes = false\nflush_replay_ms = 0\n"
    flags = ["--no-require-auth", "--no-pace-writes", "--no-avoid-slow-nodes", "--flush-replay-ms=0"]
    variables = {f"KVRAFT_{key.upper()}": "0" for key in NODE_KEYS}
    assert node(run, off, "--defaults=0.8") == [False, False, False, 0]
    assert node(run, DEFAULTS, *flags) == [False, False, False, 0]
    assert node(run, DEFAULTS, **variables) == [False, False, False, 0]
    checked = run("node", DEFAULTS + BACKUPS + off)
    assert (named(checked), named(checked, "is disabled explicitly$")) == (set(LATER_KEYS), set(NODE_KEYS))


def test_damage_is_confirmed_only_by_nodes_that_keep_voting(run):
    assert node(run, "", "--defaults=0.9", keys=["confirm_damage"]) == [True]
    assert node(run, "fence_damaged_state = false", "--defaults=0.9", keys=["confirm_damage"]) == [False]
    assert "needs fence_damaged_state" in run("node", "confirm_damage = true").stderr


def test_an_explicit_flush_interval_is_not_postponed(run):
    text = DEFAULTS + "flush_interval_ms = 500\n"
    assert node(run, text, keys=["flush_replay_ms"]) == [0]
    assert node(run, text, "--flush-replay-ms=1s", keys=["flush_replay_ms"]) == [1_000]


@pytest.mark.parametrize(
    ("text", "interval_ms"),
    [
        (BACKUPS, 10_000),
        ('backup_archive_store = "/archive"\nbackup_key_file = "vapid.pem"', 10_000),
        (BACKUPS + "backup_archive_interval_ms = 0", 0),
        ('backup_directory = "/backups"', 0),
        ('backup_key_file = "vapid.pem"', 0),
    ],
)
def test_the_archive_needs_a_place_and_a_key(run, text, interval_ms):
    assert node(run, DEFAULTS + text, keys=["backup_archive_interval_ms"]) == [interval_ms]


def test_a_new_member_gets_the_defaults_and_the_opt_outs(run, tmp_path):
    run("node", DEFAULTS + "require_auth = false\nflush_interval_ms = 500")
    flags = load_config(file=tmp_path / "config.toml", environment={}, flags={})[0].join_flags
    assert node(run, "", *flags) == [False, True, True, 0]


def test_a_fixed_memory_limit_is_an_opt_out(run, tmp_path):
    checked = run("node", 'defaults = "0.9"\nmemory_bytes_max = "1GiB"')
    assert named(checked, "has a fixed value instead of auto$") == {"memory_bytes_max"}
    flags = load_config(file=tmp_path / "config.toml", environment={}, flags={})[0].join_flags
    assert node(run, "", *flags, keys=["memory_bytes_max"]) == [1 << 30]


def test_explicit_push_settings_win(run, tmp_path):
    checked = run("push", "fast_recovery = false", command="push --defaults=0.8 check")
    assert (named(checked), named(checked, "is disabled")) == (set(), {"fast_recovery"})
    file = tmp_path / "config.toml"
    assert push_config.read(file).policy == push_config.Policy()
    assert push_config.read(file, "0.8").policy == push_config.Policy(
        per_conversation=True, badge_excludes_muted=True
    )
