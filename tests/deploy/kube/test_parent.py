"""The chart as a dependency of an application's chart, whose objects have the same release label."""

from __future__ import annotations

import json
from pathlib import Path

import yaml

from tests.deploy.kube import sources
from tests.deploy.kube.cache import ROOT
from tests.deploy.kube.kubectl import get, helm, kubectl
from tests.deploy.kube.messenger import KUBERNETES, MAINTENANCE, NAMESPACE, RECOVERY, kvctl
from tests.deploy.lab.commands import eventually, run
from tests.deploy.lab.reader import Reader

SMALL = {
    "founders": 1,
    "replicas": 1,
    "gateway": {"replicas": 1},
    "config": {"backup_archive_interval_ms": "1s"},
}
LABELS = {"app.kubernetes.io/instance": "chat", "app.kubernetes.io/name": "app"}
IN_THE_PARENT = {
    "deploy/helm/kvraft": "./app",
    "stopped=": "kvraft.stopped=",
    "restore.": "kvraft.restore.",
    "restore=null": "kvraft.restore=null",
    "until kubectl exec": "# with one cell, not: kubectl exec",
}


def application() -> list[dict]:
    """Returns the claims of the backups and of a database, and a migration."""

    def own(version: str, kind: str, name: str, **spec: object) -> dict:
        return {
            "apiVersion": version,
            "kind": kind,
            "metadata": {"name": name, "labels": LABELS},
            "spec": spec,
        }

    size = {"requests": {"storage": "1Gi"}}
    container = {
        "name": "main",
        "image": "registry.example.org/pause:1",
        "command": ["/busybox", "true"],
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }
    security = {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}}
    pod = {"restartPolicy": "Never", "containers": [container], "securityContext": security}
    return [
        own("v1", "PersistentVolumeClaim", "backups", accessModes=["ReadWriteMany"], resources=size),
        own(
            "v1",
            "PersistentVolumeClaim",
            "data-chat-postgresql-0",
            accessModes=["ReadWriteOnce"],
            resources=size,
        ),
        own("batch/v1", "Job", "chat-migration", template={"spec": pod}),
    ]


def complete(chart: Path) -> None:
    (chart / "templates").mkdir()
    (chart / "templates" / "app.yaml").write_text(yaml.safe_dump_all(application()))
    values = yaml.safe_load((chart / "values.yaml").read_text())
    (chart / "values.yaml").write_text(json.dumps({"kvraft": values["kvraft"] | SMALL}))


def applications_objects() -> set[str]:
    found = get("jobs,persistentvolumeclaims", "--selector=app.kubernetes.io/name=app")
    return {each["metadata"]["uid"] for each in found if "deletionTimestamp" not in each["metadata"]}


def lose_the_keys(reader: Reader) -> None:
    upgrade = ("upgrade", "chat", reader.directory / "app", "--reuse-values")
    kubectl("delete", "secret", "chat-backup-key", "chat-signing-key")
    assert "chat-backup-key no longer exists" in run("helm", *upgrade, check=False)
    reader.follow(KUBERNETES, "Lost keys")
    helm(*upgrade, "--wait", "--wait-for-jobs")
    assert "received from helm-test-ann" in helm("test", "chat", "--logs")


def upgrade_under_a_full_quota(reader: Reader) -> None:
    """Helm itself creates a Secret, so only the records of the keys are limited."""
    kubectl("create", "quota", "full", "--hard=configmaps=1")
    eventually(lambda: get("quota/full")["status"].get("used"))
    helm("upgrade", "chat", reader.directory / "app", "--reuse-values", "--wait", "--wait-for-jobs")
    kubectl("delete", "quota", "full")


def test_the_manual_leaves_the_parents_objects_alone(reader: Reader) -> None:
    sources.publish(ROOT)
    kubectl("create", "namespace", NAMESPACE)
    kubectl("config", "set-context", "--current", "--namespace", NAMESPACE)
    reader.follow(KUBERNETES, "Inside another chart", 0, 1)
    complete(reader.directory / "app")
    reader.follow(KUBERNETES, "Inside another chart", 2)
    before = applications_objects()
    assert len(before) == len(application())
    reader.follow(KUBERNETES, "Keys and credentials")
    kvctl("put", "greeting", "hello")

    upgrade_under_a_full_quota(reader)
    lose_the_keys(reader)
    reader.follow(RECOVERY, "Restore on Kubernetes", replacing=IN_THE_PARENT)
    assert "hello" in eventually(lambda: kvctl("get", "greeting"), 60)
    assert applications_objects() == before

    removal = {"helm uninstall chat": "helm upgrade chat ./app --reuse-values --set kvraft.enabled=false"}
    reader.follow(MAINTENANCE, "Uninstalling", replacing=removal)
    assert get("statefulsets") == []
    assert len(get("persistentvolumeclaims")) == 2
    assert applications_objects() == before
