"""`kvraft init`: its files, and what it refuses."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import stat
import subprocess
import sys
import tomllib
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner, Result

from kvraft.commands.apply import restoring
from kvraft.commands.init import additions, files, new_site, variables
from kvraft.commands.main import main
from kvraft.config import reader
from kvraft.config.settings import ServerConfig
from kvraft.local import issuer
from kvraft.process import exit_codes
from kvraft.proxy.policy import read_policy
from kvraft.push import keys
from kvraft.server import initial_auth
from kvraft.tls.authority import hosts_of
from kvraft.tls.private_keys import new_key
from tests.support.settings import push_config

LOCAL = ("localhost",) * 3


def init(directory: Path, *words: str) -> Result:
    return CliRunner().invoke(main, ["init", str(directory), *words])


def contents(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


@pytest.fixture
def after_loss(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A deployment that has lost node 1, and accepts a new member."""

    async def invite(_, node, members):
        copy = shutil.copytree(members[0].directory, directory / "node4")
        return replace(node, id=4, directory=copy)

    monkeypatch.setattr(additions.Existing, "_invite", invite)
    directory = tmp_path / "chat"
    assert init(directory, *LOCAL).exit_code == 0
    shutil.rmtree(directory / "node1")
    return directory


OLD, NEW = "localhost:7001,localhost:7003,localhost:7005", "localhost:7003,localhost:7005,localhost:7101"


def endpoints_in(file: Path) -> str:
    return subprocess.check_output(
        ["sh", "-c", '. "$0" && echo "$KVRAFT_ENDPOINTS"', file], text=True
    ).strip()


@pytest.mark.parametrize("flags", [[], ["--update-env"]])
def test_an_added_node_changes_only_the_generated_endpoints(after_loss: Path, flags: list[str]) -> None:
    before = contents(after_loss)
    assert init(after_loss, "--add=node", "localhost:7101", *flags).exit_code == 0
    assert {path.name for path, _ in before.items() - contents(after_loss).items()} == {"endpoints"}
    assert [endpoints_in(each) for each in after_loss.glob("*/env")] == [NEW, NEW]


def test_an_env_file_of_0_9_0_keeps_its_link_its_mode_and_its_other_lines(
    after_loss: Path, tmp_path: Path
) -> None:
    (after_loss / "service/endpoints").unlink()
    link = after_loss / "service/env"
    link.symlink_to(target := link.rename(tmp_path / "env"))
    target.write_text(f"export KVRAFT_ENDPOINTS={OLD}\nOTHER=kept\n")
    target.chmod(0o640)
    assert init(after_loss, "--add=node", "localhost:7101").exit_code == 0
    assert endpoints_in(link) == NEW
    assert target.read_text().endswith("\nOTHER=kept\n")
    assert stat.S_IMODE(target.stat().st_mode) == 0o640


@pytest.mark.parametrize(
    ("text", "is_outdated"),
    [
        ("export KVRAFT_ENDPOINTS=lb.test:7001\n", False),
        ("export KVRAFT_ENDPOINTS=lb-localhost:7001,localhost:7003\n# localhost:7001\n", False),
        ("export KVRAFT_ENDPOINTS=lb.test:7001,localhost:7001\n", True),
        (': "${KVRAFT_ENDPOINTS:-localhost:7001}"\n', True),
    ],
)
def test_the_endpoints_of_an_operator_stay(after_loss: Path, text: str, is_outdated: bool) -> None:
    (file := after_loss / "service/env").write_text(text)
    result = init(after_loss, "--add=node", "localhost:7101")
    assert (result.exit_code, file.read_text()) == (0, text)
    assert (f"line 1 of {file} names a former node" in result.stderr) == is_outdated


def test_endpoints_that_cannot_be_written_are_an_error_after_the_instructions(after_loss: Path) -> None:
    (after_loss / "service/endpoints.new").mkdir()
    result = init(after_loss, "--add=node", "localhost:7101")
    assert result.exit_code == 1
    assert "Added node 4" in result.stdout
    assert "service/endpoints cannot be written" in result.stderr


def test_nodes_on_one_machine_have_a_valid_secured_configuration(tmp_path: Path) -> None:
    directory = tmp_path / 'my "chät"'
    assert init(directory, *LOCAL, "--cluster-name=chat").exit_code == 0
    file = directory / "node2" / "kvraft.toml"
    checked = CliRunner().invoke(main, ["config", "check", f"--config={file}"])
    assert (checked.exit_code, "warning" in checked.output) == (0, False), checked.output
    config = reader.load(ServerConfig, file, {}, {})
    assert (config.node_id, config.client_address, config.require_auth) == (2, "localhost:7003", True)
    assert config.tls_client_ca_file is not None
    gateway = tomllib.loads((directory / "gateway" / "gateway.toml").read_text("utf-8"))
    assert (gateway["listen"], gateway["require_auth"]) == ("localhost:7007", True)
    assert (config.flush_replay_ms, config.backup_archive_interval_ms) == (5_000, 10_000)


@pytest.mark.parametrize(
    ("words", "addresses"),
    [
        ("localhost localhost", "localhost:9601 localhost:9602 127.0.0.1:9603"),
        ("127.0.0.1:8001", "127.0.0.1:10601 127.0.0.1:10602"),
        ("localhost --metrics-port=7002", "localhost:7004 127.0.0.1:7005"),
        ("10.0.0.1 b --no-systemd", "10.0.0.1:9601 [::]:9601 127.0.0.1:9602"),
        ("localhost --metrics-port=0", ""),
    ],
)
def test_every_process_serves_metrics(tmp_path: Path, words: str, addresses: str) -> None:
    init(tmp_path / "chat", *words.split())
    *nodes, gateway = (
        tomllib.loads(each.read_text())
        for each in (*sorted(tmp_path.glob("chat/node*/*.toml")), tmp_path / "chat/gateway/gateway.toml")
    )
    found = [*(each.get("ops_address") for each in nodes), gateway.get("metrics_address")]
    assert list(filter(None, found)) == addresses.split()


def test_a_public_gateway_has_limits_and_listens_on_ipv6_too(tmp_path: Path) -> None:
    init(tmp_path / "chat", "localhost", "--gateway=chat.example.org:8443", "--issuer=login")
    gateway = tomllib.loads((tmp_path / "chat/gateway/gateway.toml").read_text())
    policy = read_policy(Path(gateway["policy_file"]))
    assert (gateway["listen"], policy.streams_max) == ("[::]:8443", 100)


@pytest.mark.parametrize(("flags", "is_unlimited"), [([], False), (["--operations-per-second=0"], True)])
def test_the_issuer_is_unlimited_only_on_request(
    tmp_path: Path, flags: list[str], is_unlimited: bool
) -> None:
    init(tmp_path / "chat", "localhost", "--issuer=login", *flags)
    *_, update, _ = initial_auth.read(tmp_path / "chat/node1/initial-auth.json")
    assert update.update_issuer.clear_rate_limit is is_unlimited


def test_a_node_in_a_deep_directory_gets_the_default_admin_socket(tmp_path: Path) -> None:
    deep = tmp_path / ("x" * 100) / "chat"
    assert init(deep, *LOCAL).exit_code == 0
    assert "local_socket" not in tomllib.loads((deep / "node1/kvraft.toml").read_text())


def test_files_are_private_and_machines_get_no_foreign_secret(tmp_path: Path) -> None:
    result = init(tmp_path, "a.example.org", "10.0.0.2", "fd00::3", "--cluster-name=chat", "--issuer=login")
    assert "a.example.org:7001,10.0.0.2:7001,[fd00::3]:7001" in result.output
    assert [path for path in tmp_path.rglob("*") if stat.S_IMODE(path.stat().st_mode) & 0o077] == []
    written = contents(tmp_path)
    for name in ("admin/token", "service/token", "service/issuer-key.pem", "peer-ca-key.pem"):
        secret = written[tmp_path / name]
        assert [path for path, data in written.items() if secret in data] == [tmp_path / name]
        assert secret.decode() not in result.output
    assert len({written[tmp_path / f"node{each}" / "kvraft.toml"] for each in (1, 2, 3)}) == 1
    assert b"KVRAFT_CLIENT_ADDRESS=0.0.0.0:7001" in written[tmp_path / "node1" / "node.env"]


@pytest.mark.needs("git")
def test_git_does_not_add_a_deployment(tmp_path: Path) -> None:
    assert init(tmp_path / "chat", "localhost").exit_code == 0
    (tmp_path / "server.py").touch()
    subprocess.run(["git", "init", "-q"], cwd=tmp_path, check=True)
    assert subprocess.check_output(["git", "add", "--dry-run", "."], cwd=tmp_path) == b"add 'server.py'\n"


def test_an_existing_issuer_is_registered(tmp_path: Path) -> None:
    jwks = tmp_path / "jwks.json"
    jwks.write_text(issuer.jwks_of(new_key(), "k7"))
    flags = ["--issuer=https://login", "--audience=web", f"--jwks-file={jwks}", "--jwks-url=https://login/k"]
    slip = init(tmp_path / "chat", "localhost", *flags, "--require-claim=aal")
    assert (slip.exit_code, "CLAIM=VALUE" in slip.output, (tmp_path / "chat").exists()) == (2, True, False)
    flags += ["--require-claim=aal=aal2", "--require-claim=sts!=pending"]
    assert init(tmp_path / "chat", "localhost", *flags, "--audience=ios").exit_code == 0
    *_, update, enable = initial_auth.read(tmp_path / "chat/node1/initial-auth.json")
    found = update.update_issuer.issuer
    assert (found.name, found.audience, found.jwks_url) == ("https://login", "web", "https://login/k")
    assert found.additional_audiences == ["ios"]
    assert found.required_claims == ["aal=aal2", "sts!=pending"]
    assert ("k7" in found.jwks, enable.HasField("enable_auth")) == (True, True)
    assert not (tmp_path / "chat/service/issuer-key.pem").exists()


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ('{"keys": [\n{"kid": "1"},\n]}', "line 2, column 13: invalid JSON: trailing comma"),
        ("-----BEGIN PUBLIC KEY-----", "it is PEM"),
        ('{"keys": [{"kty": "EC"}]}', "has no usable signing key; the first is a key without a kid"),
    ],
)
def test_a_mistake_in_the_key_set_is_named(tmp_path: Path, text: str, problem: str) -> None:
    (file := tmp_path / "jwks.json").write_text(text)
    assert f"{file}: {problem}" in init(tmp_path / "chat", "a", "--issuer=i", f"--jwks-file={file}").output


def test_a_gateway_under_another_name_takes_no_port_of_a_node(tmp_path: Path) -> None:
    assert (
        "https://chat.example.org:7007"
        in init(tmp_path / "chat", *LOCAL, "--gateway=chat.example.org").output
    )


def storage_lines(unit: Path) -> list[str]:
    """Returns the lines that protect the file system, or make systemd wait for a part of it."""
    pattern = r"^(?:ProtectSystem=|Read\w+Paths=|Bind\w*Paths=|\w+MountsFor=|.*(?:\.mount|-fs\.target)).*"
    return re.findall(pattern, unit.read_text(), re.MULTILINE)


def test_no_unit_waits_for_the_storage_of_backups_or_media(tmp_path: Path) -> None:
    init(tmp_path / "chat", "a", "--media-store=/nas/chat media", "--backup-directory=/backups")
    template = Path(__file__).parents[3] / "deploy/systemd/kvraft@.service"
    for unit in (tmp_path / "chat/node1/kvraft.service", template):
        assert storage_lines(unit) == [
            "ProtectSystem=full",
            *(f"ReadOnlyPaths=-{each}" for each in ("/etc/kvraft", "/opt/kvraft", "/run", "/var/lib")),
        ]
        assert "\nRestrictSUIDSGID" not in unit.read_text(), "a shared directory needs the setgid bit"


def test_all_nodes_encrypt_their_backups_with_one_key(tmp_path: Path) -> None:
    directory = tmp_path / "chat"
    output = init(directory, *LOCAL).output
    key = (directory / "backup.key").read_bytes()
    for node in ("node1", "node2", "node3"):
        config = reader.load(ServerConfig, directory / node / "kvraft.toml", {}, {})
        assert (config.backup_directory, config.backup_key_file.read_bytes()) == (directory / "backups", key)
        assert (config.archive_location, config.backup_archive_interval_ms) == (
            f"{directory}/backups",
            10_000,
        )
    assert (len(bytes.fromhex(key.decode())), (directory / "backups").is_dir()) == (32, True)
    assert f"copy {directory}/backup.key to" in output
    assert f"copy {directory}/backups to another machine" in output
    assert key.decode().strip() not in output
    assert key not in contents(directory / "gateway").values()


def test_the_instructions_name_the_backup_directory(tmp_path: Path) -> None:
    output = init(tmp_path / "chat", "a", "--backup-directory=/srv/chat backups").output
    assert "mount separate storage at /srv/chat backups" in output


def test_a_cell_and_a_gateway_get_the_edited_settings_and_unused_ports(tmp_path: Path) -> None:
    directory = tmp_path / "chat"
    init(directory, "localhost", "--gateway=chat.example.org", "--allow-origin=https://app")
    with (directory / "node1/kvraft.toml").open("a") as file:
        file.write('STATE_QUOTA_BYTES = "1GiB"\n')
    (directory / "gateway/policy.toml").write_text("streams_max = 7\n")
    before = contents(directory)
    assert (
        "kvctl cell add 1 localhost:7005 localhost:7007" in init(directory, "--add=cell", *LOCAL[:2]).output
    )
    assert "https://other.example.org:7008" in init(directory, "--add=gateway", "other.example.org").output
    assert "kvctl cell add 2 localhost:7010" in init(directory, "--add=cell", "localhost").output
    assert before.items() <= contents(directory).items()

    own = directory / "cell1/node2"
    config = reader.load(ServerConfig, own / "kvraft.toml", {}, {})
    assert (config.cell, config.node_id, config.ops_address) == (1, 2, "localhost:9604")
    assert (config.data_dir, config.tls_cert_file) == (own / "data", own / "server.pem")
    assert (config.state_quota_bytes, config.require_auth, config.initial_auth_file) == (1 << 30, True, None)
    assert (config.backup_directory, config.backup_key_file) == (directory / "backups", own / "backup.key")
    assert config.backup_key_file.read_bytes() == before[directory / "backup.key"]
    gateway = tomllib.loads((directory / "gateway2/gateway.toml").read_text())
    assert gateway["endpoints"] == "localhost:7001,localhost:7004,localhost:7006"
    assert (gateway["allow_origin"], read_policy(Path(gateway["policy_file"])).streams_max) == (
        ["https://app"],
        7,
    )
    assert hosts_of(Path(gateway["tls_cert_file"])) == ["other.example.org", "chat.example.org"]

    certificate = (own / "server.pem").read_bytes()
    CliRunner().invoke(main, ["certs", "node", str(directory), "--cell=1", "--id=2", "--host=localhost"])
    assert (own / "server.pem").read_bytes() != certificate


def edit(file: Path, old: str, new: str) -> None:
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


def test_additions_to_a_closed_deployment_of_0_9_0_are_closed(tmp_path: Path) -> None:
    directory = tmp_path / "chat"
    init(directory, "localhost")
    for file in ("node1/kvraft.toml", "gateway/gateway.toml"):
        edit(directory / file, "require_auth = true", 'defaults = "0.9"')
    for kind in ("cell", "gateway"):
        assert init(directory, f"--add={kind}", "localhost").exit_code == 0
    config = reader.load(ServerConfig, directory / "cell1/node1/kvraft.toml", {}, {})
    assert config.require_auth
    assert tomllib.loads((directory / "gateway2/gateway.toml").read_text())["defaults"] == "0.9"


def test_an_addition_uses_the_key_and_policy_that_the_settings_name(tmp_path: Path) -> None:
    directory = tmp_path / "chat"
    init(directory, "a")
    edit(directory / "node1/kvraft.toml", "/etc/kvraft/backup.key", "/etc/keys/second.key")
    edit(directory / "gateway/gateway.toml", "/etc/kvraft/policy.toml", "/etc/strict.toml")
    assert "Copy /etc/keys/second.key" in init(directory, "--add=cell", "b").output
    assert "Copy /etc/strict.toml" in init(directory, "--add=gateway", "c").output
    node, gateway = (
        tomllib.loads((directory / each).read_text())
        for each in ("cell1/node1/kvraft.toml", "gateway2/gateway.toml")
    )
    assert (node["backup_key_file"], gateway["policy_file"]) == ("/etc/keys/second.key", "/etc/strict.toml")
    assert not (directory / "cell1/node1/backup.key").exists()


def test_an_added_node_can_reach_the_stores_of_the_others(tmp_path: Path) -> None:
    directory = tmp_path / "chat"
    init(directory, "a", "--media-store=s3://media")
    edit(directory / "node1/kvraft.toml", "media_store", 'backup_archive_store = "/usr/archive"\nmedia_store')
    output = init(directory, "--add=cell", "b").output
    for step in ("Mount /usr/archive", "Mount /mnt/backups", "credentials for s3://media"):
        assert step in output


def test_saved_copies_of_a_directory_are_not_members(tmp_path: Path) -> None:
    directory = tmp_path / "chat"
    init(directory, "a")
    init(directory, "--add=cell", "b")
    for name, copy in (("node1", "node1.bak"), ("cell1", "cell1 copy"), ("gateway", "gateway-old")):
        shutil.copytree(directory / name, directory / copy)
    (directory / "gateway-old/gateway.toml").write_text("listen =")
    assert "kvctl cell add 2 c:7002" in init(directory, "--add=cell", "c").output


def test_the_id_of_a_cell_that_was_set_aside_is_not_reused(tmp_path: Path) -> None:
    directory = tmp_path / "chat"
    init(directory, "a")
    init(directory, "--add=cell", "b")
    (directory / "cell1").rename(directory / "cell1.old")
    (directory / "cell20261229.tar").touch()
    assert init(directory, "--add=cell", "--cell=1", "b").exit_code == exit_codes.USAGE
    assert "kvctl cell add 2 b:7002" in init(directory, "--add=cell", "b").output


def test_a_mount_point_for_backups_is_marked_only_after_its_storage_is_mounted(tmp_path: Path) -> None:
    output = init(
        tmp_path / "chat", "a", "b", "c", "--no-systemd", f"--backup-directory={tmp_path}/a b"
    ).output
    assert list((tmp_path / "a b").iterdir()) == []
    assert f"truncate -s 0 '{tmp_path}/a b/.chat.location'" in output


def test_the_backup_directory_of_a_local_cluster_is_marked(tmp_path: Path) -> None:
    init(tmp_path / "chat", *LOCAL)
    assert (tmp_path / "chat/backups/.chat.location").exists()


def test_only_the_nodes_need_the_backup_directory(tmp_path: Path) -> None:
    (tmp_path / "mnt").touch()
    flags = "--no-systemd", f"--backup-directory={tmp_path}/mnt/backups"
    assert init(tmp_path / "here", *LOCAL, *flags).exit_code == exit_codes.USAGE
    assert init(tmp_path / "elsewhere", "a", "b", *flags).exit_code == 0


def test_an_added_cell_has_its_own_addresses(tmp_path: Path) -> None:
    init(directory := tmp_path / "chat", "10.0.0.1")
    assert f"  kvraft apply {directory} --wheels dist\n" in init(directory, "--add=cell", "10.0.1.1").output
    own = variables.read(directory / "cell1/node1/node.env")
    assert own == {"KVRAFT_NODE_ID": "1", "KVRAFT_OPS_ADDRESS": "10.0.1.1:9601"}


def test_an_added_push_worker_has_the_same_provider_keys(tmp_path: Path, monkeypatch) -> None:
    """tests/cluster/operations/test_init.py covers the token."""

    async def token(_, worker, days) -> str:
        return f"{worker.directory.name}-{days:g}"

    monkeypatch.setattr(additions.Existing, "_push_token", token)
    directory = tmp_path / "chat"
    init(directory, "10.0.0.1", "--gateway=chat.example.org")
    init(directory, "--add=push", "10.0.3.1")
    edit(directory / "push/push.toml", "\n# ", "\n")
    edit(directory / "push/push.toml", '[providers.fcm]\nkey_file = "service-account.json"', "# my note")
    keys.create_p256(directory / "push/AuthKey.p8")
    init(directory, "--add=push", "10.0.3.2", "--token-days=7")
    file = directory / "push2/push.toml"
    first, second = push_config(directory / "push/push.toml"), push_config(file)
    assert (second.endpoints, second.token_file.read_text()) == ("10.0.0.1:7001", "push2-7")
    assert (first.metrics_address, second.metrics_address) == ("10.0.3.1:9603", "10.0.3.2:9604")
    assert second.providers["webpush"].subject == "https://chat.example.org"
    for name in ("webpush", "apns"):
        assert keys.public_text(first.providers[name].key) == keys.public_text(second.providers[name].key)
    assert first.tls.key_file.read_bytes() != second.tls.key_file.read_bytes()
    assert "# my note" in file.read_text()
    assert all(each.stat().st_mode & 0o077 == 0 for each in file.parent.iterdir())


@pytest.mark.parametrize(
    ("words", "problem"),
    [
        ("--add=push b:9000", "set their port with --metrics-port"),
        ("--add=push b --cell=1", "--cell cannot be used with --add"),
        ("--add=cell b a", "one node per machine"),
        ("--add=node a", "delete the directory of a removed member"),
        ("--add=node localhost", "cannot reach a loopback address"),
        ("--add=node b c", "takes one HOST"),
        ("--add=node b --cell=1", "no node of cell 1"),
        ("--add=cell b --cell=0", "cell 0 already exists"),
        ("--add=cell b --issuer=login", "--issuer cannot be used with --add"),
        ("--add=gateway b --cell=1", "--cell cannot be used with --add"),
        ("--add=gateway a", "port 443 of a is used twice"),
        ("b --cell=1", "--cell needs --add"),
    ],
)
def test_a_bad_addition_writes_nothing(tmp_path: Path, words: str, problem: str) -> None:
    init(tmp_path / "chat", "a")
    before = sorted(tmp_path.rglob("*"))
    result = init(tmp_path / "chat", *shlex.split(words))
    assert (result.exit_code, problem in result.output) == (exit_codes.USAGE, True), result.output
    assert sorted(tmp_path.rglob("*")) == before


def test_an_addition_names_a_missing_or_damaged_deployment(tmp_path: Path) -> None:
    assert "is not a deployment" in init(tmp_path / "chat", "--add=cell", "b").output
    init(tmp_path / "chat", "a")
    (tmp_path / "chat/node1/node.env").write_text("")
    assert "node1/kvraft.toml lacks 'node_id'" in init(tmp_path / "chat", "--add=cell", "b").output


def test_a_node_starts_without_the_initial_auth_file(tmp_path: Path) -> None:
    init(tmp_path / "chat", "localhost")
    (tmp_path / "chat/node1/initial-auth.json").unlink()
    words = ["config", "check", f"--config={tmp_path}/chat/node1/kvraft.toml"]
    assert CliRunner().invoke(main, words).exit_code == 0


def test_init_overwrites_no_existing_file(tmp_path: Path) -> None:
    init(tmp_path / "chat", "localhost")
    before = contents(tmp_path)
    for target in ("chat", "chat/admin/token"):
        result = init(tmp_path / target, "localhost")
        assert (result.exit_code, "already exists" in result.output) == (exit_codes.USAGE, True)
    assert contents(tmp_path) == before


@pytest.mark.parametrize(
    ("words", "problem"),
    [
        ("a..b", "not a DNS name"),
        ("https://a", "not a DNS name"),
        ("a:99999", "not a DNS name"),
        ("a:65535", "port 65536 of a is out of range"),
        ("0.0.0.0", "is a wildcard"),
        ("localhost:7001 127.0.0.1:7002", "port 7002 of 127.0.0.1 is used twice"),
        ("a b c --gateway=a:7002", "port 7002 of a is used twice"),
        ("localhost b c", "cannot reach a loopback address"),
        ("a b b", "one node per machine"),
        ("a --cluster-name=a/b", "cluster name"),
        ("a --allow-origin=https://app/chat", "without a path"),
        ("a --allow-origin=https://a.org,b.org", "'b.org' is not an origin"),
        ("a --media-store=media", "absolute path"),
        ("a --media-store=ftp://media", "--media-store must be"),
        ("a --media-store=/var/tmp/media", "the systemd unit hides it"),
        ("a --backup-directory=backups", "absolute path"),
        ("a --backup-directory=/tmp/backups", "the systemd unit hides it"),
        ("a --backup-directory=s3://backups", "set backup_command"),
        ("a:443 --gateway=b", "cannot bind port 443"),
        ("a --audience=web", "need --issuer"),
        ("a --operations-per-second=0", "need --issuer"),
        ("a --metrics-port=80", "cannot bind port 80"),
        ("a --metrics-port=65535", "too few ports"),
        ("a --issuer=", "invalid issuer"),
        ("a --issuer=i --jwks-url=http://login/keys", "must use https"),
        (f"a --issuer=i --jwks-file={shlex.quote(__file__)}", "invalid issuer"),
    ],
)
def test_init_writes_nothing_on_bad_input(tmp_path: Path, words: str, problem: str) -> None:
    result = init(tmp_path / "chat", *shlex.split(words))
    assert (result.exit_code, problem in result.output) == (exit_codes.USAGE, True), result.output
    assert list(tmp_path.iterdir()) == []


def test_a_failed_write_can_be_retried(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise OSError("No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(files, "write_gateway", fail)
        assert "No space left" in init(tmp_path / "chat", "localhost").output
    assert init(tmp_path / "chat", "localhost").exit_code == 0


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        ({"users": []}, "only the keys"),
        ({"tokens": {}}, "tokens must be a list"),
        ({"tokens": [7]}, "invalid token"),
        ({"principals": [{"name": "root"}, {"nam": "x"}]}, "invalid principal number 2"),
        ({"tokens": [{"principal": "root", "sha256": "AAAA"}]}, "invalid token"),
        ({"tokens": []}, "no token belongs to a principal with the role admin"),
        ({"principals": []}, "the principal 'chat-service' is not defined"),
        ({"principals": [{"name": "root", "roles": ["boss"]}]}, "the role 'boss' is not defined"),
    ],
)
def test_a_wrong_initial_auth_file_is_refused(
    tmp_path: Path, change: dict[str, object], problem: str
) -> None:
    init(tmp_path / "chat", "localhost")
    file = tmp_path / "chat/node1/initial-auth.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | change))
    result = CliRunner().invoke(main, ["config", "check", f"--config={file.with_name('kvraft.toml')}"])
    assert (result.exit_code, problem in result.output) == (exit_codes.USAGE, True), result.output


def test_initial_auth_needs_require_auth(tmp_path: Path) -> None:
    init(tmp_path / "chat", "localhost")
    words = ["config", "check", f"--config={tmp_path}/chat/node1/kvraft.toml"]
    assert (
        "needs require_auth" in CliRunner().invoke(main, words, env={"KVRAFT_REQUIRE_AUTH": "false"}).output
    )


@pytest.mark.parametrize(
    "ports",
    [(8001, 8003), (8001, 8003, 8005), (8001, 10601), (8001, 8003, 10603), (8001, 0, 8004), (0, 7001)],
)
def test_no_default_port_of_a_new_site_takes_that_of_a_later_cell(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ports: tuple[int, ...]
) -> None:
    cells = SimpleNamespace(ends_ms=dict.fromkeys(range(len(ports)), 0), peer_addresses=())
    monkeypatch.setattr(new_site.overview, "of", lambda *_: cells)
    monkeypatch.setattr(restoring, "restore", lambda *_, **__: None)
    (tmp_path / "chat.archive").mkdir()
    (key := tmp_path / "key").write_bytes(bytes(32))
    hosts = [f"localhost:{each}".removesuffix(":0") for each in ports]
    result = init(
        tmp_path / "new", *hosts, "--restore=latest", f"--from={tmp_path}", f"--encryption-key={key}"
    )
    assert result.exit_code == 0, result.output
    site = additions.Existing(tmp_path / "new", None)
    assert all(port in (0, node.address.port) for port, node in zip(ports, site.nodes, strict=True))
    used = [port for each in (*site.nodes, *site.gateways) for port in (each.address.port, each.metrics_port)]
    used += [each.address.peer.port for each in site.nodes]
    assert len(set(used)) == len(used)


def test_the_hooks_secret_becomes_a_credential_of_every_gateway(tmp_path: Path) -> None:
    init(directory := tmp_path / "chat", "a")
    setting = 'hook_secret_file = "/run/credentials/kvraft-gateway.service/hook.secret"\n'
    edit(directory / "gateway/gateway.toml", "listen", f"{setting}listen")
    (directory / "gateway/hook.secret").write_text("first")
    assert init(directory, "--add=gateway", "b").exit_code == 0
    assert setting in (directory / "gateway2/gateway.toml").read_text()
    assert (directory / "gateway2/hook.secret").read_text() == "first"


def test_a_gateway_on_this_machine_gets_a_copy_of_the_hooks_secret(tmp_path: Path) -> None:
    init(directory := tmp_path / "chat", *LOCAL)
    (secret := directory / "gateway/own.secret").write_text("first")
    config = directory / "gateway/gateway.toml"
    config.write_text(f'{config.read_text()}hook_secret_file = "{secret}"\n')
    assert init(directory, "--add=gateway", "localhost").exit_code == 0
    copy = Path(tomllib.loads((directory / "gateway2/gateway.toml").read_text())["hook_secret_file"])
    assert (copy.parent, copy.read_text()) == (directory / "gateway2", "first")


def test_a_node_can_be_added_on_the_gateways_machine(tmp_path: Path) -> None:
    init(tmp_path / "chat", "a", "--gateway=b")
    assert "Nodes:     b:7001" in init(tmp_path / "chat", "--add=cell", "b").output


@pytest.mark.cold_start
def test_init_prints_no_warning_of_a_library(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "kvraft", "init", tmp_path / "chat", "a", "b", "c"]
    ran = subprocess.run(command, capture_output=True, text=True, check=True)
    assert "Warning" not in ran.stderr


@pytest.mark.parametrize(
    ("name", "line", "problem"),
    [
        ("node1/kvraft.toml", 'join = "s3cr3t"', "line 1: join must be"),
        ("node1/kvraft.toml", 'cell = "s3cr3t"', "line 1: cell must be"),
        ("node1/kvraft.toml", 'DATA_DIR = "/s3cr3t"', "data_dir repeats"),
        ("node1/node.env", "KVRAFT_JOIN=s3cr3t", "KVRAFT_JOIN must be"),
        ("gateway/gateway.toml", "listen = 443", "line 1: listen must be"),
    ],
)
def test_an_invalid_setting_is_refused_with_its_place_and_without_its_value(
    tmp_path: Path, name: str, line: str, problem: str
) -> None:
    assert init(tmp_path / "chat", "10.0.0.1").exit_code == 0
    file = tmp_path / "chat" / name
    others = re.sub(rf"(?m)^{line.split(maxsplit=1)[0]} = .*\n", "", file.read_text())
    file.write_text(f"{line}\n{others}")
    output = init(tmp_path / "chat", "--add=gateway", "10.0.0.9").output
    assert output.startswith(f"kvraft: {file}: ")
    assert problem in output
    assert "s3cr3t" not in output


def test_the_keys_of_a_member_may_be_in_any_letter_case(tmp_path: Path) -> None:
    assert init(tmp_path / "chat", "10.0.0.1").exit_code == 0
    file = tmp_path / "chat/node1/kvraft.toml"
    file.write_text(file.read_text().replace("{ id =", "{ ID ="))
    assert init(tmp_path / "chat", "--add=gateway", "10.0.0.9").exit_code == 0
