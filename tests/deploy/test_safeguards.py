"""What keeps an upgrade from stopping the service, and a restore from losing data or a key."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import jwt
import pytest

from kvraft.config.settings import load_config
from kvraft.server.tls import NodeTls
from tests.deploy.api_server import api_server
from tests.deploy.containers import Release, script
from tests.deploy.rendering import OPEN, objects_of, rendered, template, validated
from tests.deploy.upgrades import READY, checked, running
from tests.support.certificates import issue

pytestmark = pytest.mark.needs("helm")

SECURED = "tls.enabled=true,auth.enabled=true"
ONE = "founders=1,replicas=1"
BACKUPS = "backups.archive=saved"
KEYS = f"{BACKUPS},auth.issuer.name=login,auth.issuer.generateKey=true"
AFTER_A_DRY_RUN = f"{BACKUPS},restore.until=latest,restore.dryRun=true,stopped=true"
RECOVERY = "recover.pod=2,recover.acceptDataLoss=00029d99c3f632f7"
CLAIMS = {f"PersistentVolumeClaim/data-chat-{pod}": {"spec": {}} for pod in (1, 2, 3)}
SURVIVOR = {"PersistentVolumeClaim/data-chat-2": {"spec": {}}}
FENCED = {"PersistentVolumeClaim/data-chat-3": {"spec": {}}}


def nodes(replicas: int, ready: int, *, is_open: bool = False, name: str = "chat") -> dict[str, Any]:
    pod = {"spec": {"volumes": [{"name": "config"}, *([] if is_open else [{"name": "peers"}])]}}
    stateful_set = {"spec": {"replicas": replicas, "template": pod}, "status": {"readyReplicas": ready}}
    config = {"data": {"pod-1.toml" if is_open else "initial-auth.json": "e30="}}
    pods = {f"Pod/{name}-{pod + 1}": READY for pod in range(ready)}
    return {f"StatefulSet/{name}": stateful_set, f"Secret/{name}-config": config} | pods


def job(name: str, state: str) -> dict[str, Any]:
    labels = {"kvraft/dry-run": "chat"} if "dry-run" in name else {}
    return {f"Job/{name}": {"metadata": {"name": name, "labels": labels}, "status": {state: 1}}}


@pytest.mark.parametrize(
    ("installed", "values", "problem"),
    [
        (nodes(3, 3, is_open=True), SECURED, "all must restart together"),
        (nodes(3, 3), OPEN, "all must restart together"),
        (nodes(3, 3, is_open=True), f"{SECURED},stopped=true", None),
        (nodes(0, 0, is_open=True), SECURED, None),
        (nodes(1, 1, is_open=True), f"{SECURED},{ONE}", None),
        (nodes(1, 1, is_open=True), ONE, f"set {OPEN}."),
        (nodes(3, 3, is_open=True), "stopped=true", f"set {OPEN}."),
        (nodes(3, 3), ONE, "chat-2 is still a member"),
        (nodes(3, 1), ONE, None),
        (nodes(4, 4), "replicas=3", "chat-4 is still a member"),
        (nodes(4, 3), "replicas=3", None),
        (nodes(3, 1) | nodes(3, 3, name="chat-cell1"), f"cells=2,{ONE}", "chat-cell1-2 is still a member"),
        (nodes(3, 3) | nodes(3, 3, name="chat-cell1"), "cells=1", "chat-cell1 is still serving"),
        (nodes(3, 3) | nodes(3, 3, name="chat-cell1"), "strictChecks=false", "chat-cell1 is still serving"),
        (
            nodes(3, 3) | nodes(3, 0, name="chat-cell1") | nodes(3, 3, name="chat-cell2"),
            "cells=1",
            "chat-cell2 is still serving",
        ),
        (nodes(3, 2), "recover.pod=2", "has a quorum"),
        (nodes(3, 0), "recover.pod=2", None),
        (nodes(0, 0) | CLAIMS, RECOVERY, "data-chat-1 must be deleted"),
        (nodes(0, 0) | SURVIVOR, RECOVERY, None),
        (nodes(0, 0) | SURVIVOR | FENCED, f"{RECOVERY},recover.logFrom=data-chat-3", None),
        (nodes(3, 3) | job("chat-dry-run-1", "failed"), AFTER_A_DRY_RUN, "repeat the dry run"),
        (nodes(3, 3) | job("chat-dry-run-1", "succeeded"), AFTER_A_DRY_RUN, None),
        (
            nodes(0, 0) | job("chat-restore", "failed"),
            f"{BACKUPS},restore.until=latest",
            "set stopped=true first",
        ),
        (nodes(3, 0), "replicas=3", "a rolling restart cannot finish"),
        (nodes(3, 3) | CLAIMS, f"{BACKUPS},restore.until=latest", "data-chat-2 must be deleted"),
        (nodes(3, 3) | CLAIMS, f"{BACKUPS},restore.until=latest,restore.dryRun=true", None),
        (nodes(0, 0) | job("chat-restore", "failed"), BACKUPS, "has not succeeded"),
        (nodes(0, 0) | job("chat-restore", "failed"), f"{BACKUPS},stopped=true", None),
        (nodes(0, 0) | job("chat-restore", "succeeded"), BACKUPS, None),
    ],
)
def test_an_upgrade_is_compared_with_the_running_release(
    installed: dict[str, Any], values: str, problem: str | None
) -> None:
    result = checked(installed, values)
    assert (result.returncode == 0, (problem or "") in result.stderr) == (problem is None, True), (
        result.stderr
    )


def test_a_recovery_reads_the_log_on_another_claim(tmp_path: Path) -> None:
    objects = validated(rendered(f"--set={RECOVERY},recover.logFrom=data-chat-3"))
    arguments = Release(objects, tmp_path).container("Job/chat-recover").arguments
    assert arguments[:2] == ["recover", str(tmp_path / "data-chat-2")]
    assert f"--log-from={tmp_path / 'data-chat-3'}" in arguments
    assert "the survivor's own claim" in template(f"--set={RECOVERY},recover.logFrom=data-chat-2").stderr


def set_up(cluster: dict[str, Any], values: str, directory: Path) -> subprocess.CompletedProcess[str]:
    """Runs the setup Job."""
    container = Release(rendered(f"--set={values}"), directory).container("Job/chat-setup")
    words = [
        each.replace("/var/run/secrets/kubernetes.io/serviceaccount", str(directory))
        for each in container.words
    ]
    with api_server(cluster, directory) as port:
        address = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(port)}
        return subprocess.run(
            words, env=container.environment | address, capture_output=True, text=True, check=False
        )


def test_the_keys_are_generated_once_and_belong_to_no_tool(tmp_path: Path) -> None:
    cluster = {}
    assert set_up(cluster, KEYS, tmp_path / "first").returncode == 0
    first = json.dumps(cluster)
    assert set_up(cluster, KEYS, tmp_path / "second").returncode == 0
    assert json.dumps(cluster) == first
    assert len(cluster["Secret/chat-backup-key"]["stringData"]["key"]) >= 32
    signing = cluster["Secret/chat-signing-key"]["stringData"]
    token = jwt.encode({"sub": "ann"}, signing["key.pem"], "ES256")
    assert jwt.decode(token, jwt.PyJWKSet.from_json(signing["jwks.json"])["1"]) == {"sub": "ann"}
    assert [each["metadata"]["labels"] for each in cluster.values()] == 4 * [{}]


def test_the_setup_job_does_not_replace_a_deleted_key(tmp_path: Path) -> None:
    cluster = {"Secret/chat-backup-key": {}}  # from a release that kept no record
    assert set_up(cluster, KEYS, tmp_path / "first").returncode == 0
    for key in ("signing", "backup"):
        del cluster[f"Secret/chat-{key}-key"]
        result = set_up(cluster, KEYS, tmp_path / key)
        assert (result.returncode, f"chat-{key}-key no longer exists" in result.stderr) == (1, True)
        assert f"Secret/chat-{key}-key" not in cluster


def test_a_new_installation_does_not_replace_a_deleted_key() -> None:
    cluster = {"ConfigMap/chat-backup-key": {"data": {}}}
    assert "no longer exists" in checked(cluster, KEYS, is_install=True).stderr


@pytest.mark.parametrize(
    ("before", "changes", "after", "lost"),
    [
        pytest.param("backups.archive=saved", {}, "backups.archive=saved", "backup", id="running"),
        pytest.param(KEYS, {"Secret/chat-backup-key": {"data": {}}}, KEYS, "signing", id="without a record"),
        pytest.param(
            "stopped=true", {"ConfigMap/chat-backup-key": {"data": {}}}, KEYS, "backup", id="recorded"
        ),
        pytest.param("replicas=3", {}, KEYS, None, id="new keys"),
    ],
)
def test_an_upgrade_does_not_replace_a_deleted_key(
    before: str, changes: dict[str, Any], after: str, lost: str | None
) -> None:
    installed = running(rendered(f"--set={before}"))
    result = checked(installed | changes, after)
    assert (result.returncode != 0, f"chat-{lost}-key no longer exists" in result.stderr) == 2 * (bool(lost),)


def test_an_installation_whose_setup_job_failed_can_be_corrected() -> None:
    installed = {name: each | {"status": {}} for name, each in running(rendered(f"--set={KEYS}")).items()}
    result = checked(installed, f"{KEYS},stopped=true")
    assert result.returncode == 0, result.stderr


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


@pytest.mark.parametrize(
    ("before", "problem"),
    [
        ({}, "create it from your copy of the key"),
        ({"Secret/chat-backup-key": {}} | SURVIVOR, "the claim data-chat-2 still exists"),
        ({"Secret/chat-backup-key": {}}, ""),
    ],
)
def test_a_restore_gets_a_volume_only_with_its_key_and_without_old_data(
    before: dict[str, Any], problem: str, tmp_path: Path
) -> None:
    cluster = dict(before)
    result = set_up(cluster, f"{BACKUPS},restore.until=latest", tmp_path)
    assert (result.returncode != 0, problem in result.stderr) == (bool(problem), True), result.stderr
    assert cluster.keys() - before.keys() == (set() if problem else {"PersistentVolumeClaim/data-chat-1"})


def test_after_a_failed_restore_no_empty_cluster_starts(tmp_path: Path) -> None:
    release = Release(rendered(f"--set={BACKUPS},restore.until=latest"), tmp_path)

    def run(name: str, ordinal: int = 0) -> subprocess.CompletedProcess[str]:
        container = release.container(name, ordinal)
        path = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
        environment = container.environment | path
        return subprocess.run(
            container.words, env=environment, capture_output=True, text=True, timeout=60, check=False
        )

    failed = run("Job/chat-restore")
    assert (failed.returncode, "no log archive" in failed.stderr) == (6, True), failed.stderr
    release.objects = rendered(f"--set={BACKUPS}")
    refused = run("StatefulSet/chat", 1)
    assert (refused.returncode, "unfinished-restore" in refused.stderr) == (4, True), refused.stderr


@pytest.mark.parametrize("port", ["clients", "peers"])
def test_a_node_notices_that_its_ca_was_replaced(port: str, tmp_path: Path) -> None:
    release = Release(validated(rendered()), tmp_path)
    node = release.container("StatefulSet/chat", 1)
    config, _ = load_config(file=node.root / "etc/kvraft/config/pod-1.toml", environment={}, flags={})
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


@pytest.mark.parametrize(
    ("owner", "values", "is_handed_over"),
    [
        ({}, "gateway.autoscaling.maxReplicas=10", True),
        ({"subresource": "scale"}, "gateway.autoscaling.maxReplicas=10", False),
        ({}, "replicas=3", False),
        ({}, "guardJob=false,gateway.autoscaling.maxReplicas=10", False),
    ],
)
def test_the_upgrade_that_enables_the_autoscaler_keeps_the_gateways(
    owner: dict[str, str], values: str, is_handed_over: bool
) -> None:
    fields = {"operation": "Apply", "fieldsV1": {"f:spec": {"f:replicas": {}}}} | owner
    deployment = {"metadata": {"managedFields": [fields]}, "spec": {"replicas": 3}}
    hooks = validated(
        objects_of(checked({"Deployment/chat-gateway": deployment}, values, only="handover.yaml"))
    )
    assert bool(hooks) == is_handed_over
    if is_handed_over:
        (container,) = hooks["Job/chat-handover"]["spec"]["template"]["spec"]["containers"]
        assert [each["value"] for each in container["env"]] == ["chat-gateway", "3"]
