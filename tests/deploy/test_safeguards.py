"""What keeps a restore or recovery from losing data, and the Jobs from losing a key."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from kvraft.config import reader
from kvraft.config.settings import ServerConfig
from kvraft.server.tls import NodeTls
from tests.deploy.containers import Release, script
from tests.deploy.rendering import rendered, template, validated
from tests.support.certificates import issue

pytestmark = pytest.mark.needs("helm")

BACKUPS = "backups.archive=saved"
RECOVERY = "recover.pod=2,recover.acceptDataLoss=00029d99c3f632f7"


def run(release: Release, name: str, ordinal: int = 0, **variables: str) -> subprocess.CompletedProcess[str]:
    container = release.container(name, ordinal)
    environment = container.environment | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    return subprocess.run(
        container.words, env=environment | variables, capture_output=True, text=True, timeout=60, check=False
    )


def run_with_stub(release: Release, name: str, kvraft: str) -> subprocess.CompletedProcess[str]:
    """Runs a Job with shell code in place of `kvraft`. The file `calls` gets the arguments of each call."""
    stub = release.directory / "kvraft"
    stub.write_text(f'#!/bin/sh\necho "$@" >> "{release.directory}/calls"\n{kvraft}\n')
    stub.chmod(0o700)
    return run(release, name, PATH=f"{release.directory}:{os.environ['PATH']}")


def with_data_dir(path: str) -> str:
    return f"env[0].name=KVRAFT_DATA_DIR,env[0].value={path}"


def test_a_recovery_uses_the_nodes_data_directory_on_both_claims(tmp_path: Path) -> None:
    values = f"{RECOVERY},recover.logFrom=data-chat-3,{with_data_dir('/data/node')}"
    release = Release(validated(rendered(f"--set={values}")), tmp_path)
    run_with_stub(release, "Job/chat-recover", """echo '"cluster_id": "00029d99c3f632f7"'""")
    recovery = (tmp_path / "calls").read_text().splitlines()[1]
    assert recovery.endswith(f" {tmp_path}/data-chat-2/node --log-from={tmp_path}/data-chat-3/node")


def test_an_inspection_uses_the_nodes_data_directory(tmp_path: Path) -> None:
    release = Release(rendered(f"--set=recover.pod=2,{with_data_dir('/data/node')}"), tmp_path)
    run_with_stub(release, "Job/chat-inspect-2", "")
    assert (tmp_path / "calls").read_text() == f"inspect --check {tmp_path}/data-chat-2/node\n"


def test_a_recovery_does_not_read_the_survivors_log_as_anothers() -> None:
    assert "the survivor's own claim" in template(f"--set={RECOVERY},recover.logFrom=data-chat-2").stderr


def test_a_recovery_that_leaves_the_old_cluster_fails(tmp_path: Path) -> None:
    release = Release(rendered(f"--set={RECOVERY}"), tmp_path)
    result = run_with_stub(release, "Job/chat-recover", """echo '"cluster_id": "00029d99c3f632f7"'""")
    assert result.returncode == 4
    assert "still has cluster" in result.stderr


def test_a_restore_refuses_a_data_directory_outside_the_claim(tmp_path: Path) -> None:
    values = f"{BACKUPS},restore.until=latest,{with_data_dir('/run/kvraft/node')}"
    result = run_with_stub(Release(rendered(f"--set={values}"), tmp_path), "Job/chat-restore", "")
    assert result.returncode == 4
    assert not (tmp_path / "calls").exists()


def test_a_restore_whose_result_is_unreadable_fails_and_starts_no_node(tmp_path: Path) -> None:
    release = Release(rendered(f"--set={BACKUPS},restore.until=latest"), tmp_path)
    kvraft = 'for last; do :; done; [ "$1" = restore ] || exit 6; mkdir -p "$last/log" "$last/state"'
    assert run_with_stub(release, "Job/chat-restore", f'{kvraft}; : > "$last/FORMAT"').returncode == 6
    release.objects = rendered(f"--set={BACKUPS}")
    assert run(release, "StatefulSet/chat", 1).returncode == 4


@pytest.mark.parametrize("file", ["key.pem", "jwks.json"])
def test_either_file_of_the_signing_key_gives_its_key_set(
    file: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    generated = script("setup.py")["signing_key"]()
    (tmp_path / file).write_text(generated[file])
    monkeypatch.setenv("SIGNING_DIR", str(tmp_path))
    assert script("configure.py")["public_keys"]() == generated["jwks.json"]


@pytest.mark.parametrize("file", ["key.pem", "signing-key.pem"])
def test_a_signing_secret_without_a_usable_key_is_explained(
    file: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / file).write_text("not a key")
    monkeypatch.setenv("SIGNING_DIR", str(tmp_path))
    with pytest.raises(SystemExit, match=r"needs key\.pem"):
        script("configure.py")["public_keys"]()


def test_after_a_failed_restore_no_empty_cluster_starts(tmp_path: Path) -> None:
    release = Release(rendered(f"--set={BACKUPS},restore.until=latest"), tmp_path)
    failed = run(release, "Job/chat-restore")
    assert (failed.returncode, "no log archive" in failed.stderr) == (6, True), failed.stderr
    release.objects = rendered(f"--set={BACKUPS}")
    refused = run(release, "StatefulSet/chat", 1)
    assert (refused.returncode, "unfinished-restore" in refused.stderr) == (4, True), refused.stderr


@pytest.mark.parametrize("port", ["clients", "peers"])
def test_a_node_notices_that_its_ca_was_replaced(port: str, tmp_path: Path) -> None:
    release = Release(validated(rendered()), tmp_path)
    node = release.container("StatefulSet/chat", 1)
    config = reader.load(ServerConfig, node.root / "etc/kvraft/config/pod-1.toml", {}, {})
    tls = NodeTls(config)
    assert tls.check() == []

    replacement = issue(None, ca_name=f"chat-{port}-ca")
    release.secret(f"chat-{port}-ca").update({"ca.crt": replacement.pem.decode(), "tls.key": "private"})
    release.container("StatefulSet/chat", 1)
    (warning,) = tls.check()
    assert f"{port} will not trust the next renewal" in warning
    assert sorted(os.listdir(node.root / "etc/kvraft/authorities")) == ["clients.crt", "peers.crt"]


def test_only_the_charts_own_cas_are_watched() -> None:
    objects = rendered("--set=cells=2,tls.peers.issuer.name=mine")
    volumes = objects["StatefulSet/chat-cell1"]["spec"]["template"]["spec"]["volumes"]
    (sources,) = (each["projected"]["sources"] for each in volumes if each["name"] == "authorities")
    assert [(each["secret"]["name"], each["secret"]["optional"]) for each in sources] == [
        ("chat-clients-ca", True)
    ]
