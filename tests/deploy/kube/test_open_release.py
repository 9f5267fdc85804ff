"""A release without TLS and auth, and the sections of the manual that apply to it."""

from __future__ import annotations

from kvraft.machine.features import LATEST
from tests.deploy.kube import sources
from tests.deploy.kube.cache import ROOT
from tests.deploy.kube.kubectl import get, helm, kubectl
from tests.deploy.kube.messenger import CHART, MAINTENANCE, NAMESPACE, kvctl, refusal, revision
from tests.deploy.kube.rollbacks import refused_rollback
from tests.deploy.lab.reader import Reader

OPEN = "tls.enabled=false,auth.enabled=false"


def add_and_remove_a_cell_without_auth() -> None:
    helm("upgrade", "chat", CHART, "--reuse-values", "--set=cells=2", "--wait")
    kvctl("cell", "add", "1", f"chat-cell1-1.chat-cell1-nodes.{NAMESPACE}.svc:7002")
    kvctl("shard", "move", "0", "--to=1")
    assert "chat-cell1 is still serving" in refusal("cells=1")
    kvctl("cell", "drain", "1")
    kvctl("cell", "remove", "1", "--audit-file=/run/kvraft/audit-cell1.jsonl")
    kubectl("delete", "statefulset", "chat-cell1")
    helm("upgrade", "chat", CHART, "--reuse-values", "--set=cells=1", "--wait")
    assert [each["metadata"]["name"] for each in get("statefulsets")] == ["chat"]


def test_an_open_release_of_the_last_version_is_upgraded_and_secured(reader: Reader) -> None:
    sources.publish(ROOT)
    old = sources.publish_last_release()
    kubectl("create", "namespace", NAMESPACE)
    kubectl("config", "set-context", "--current", "--namespace", NAMESPACE)
    values = "--set=image.repository=registry.example.org/kvraft,gateway.replicas=2"
    helm("install", "chat", old / sources.CHART, values, "--wait")
    kvctl("put", "greeting", "hello")
    kvctl("device", "add", "ann", "phone")
    assert f"set {OPEN}." in refusal("replicas=3")
    stays_open = {"--reset-then-reuse-values": f"--reset-then-reuse-values --set {OPEN}"}
    assert "gives anonymous callers full access" in reader.follow(
        MAINTENANCE, "Upgrade", replacing=stays_open
    )
    assert f"level {LATEST}" in kvctl("upgrade", "finalize")
    assert "all must restart together" in refusal("tls.enabled=true")
    add_and_remove_a_cell_without_auth()
    without_tls = revision()
    reader.follow(MAINTENANCE, "Securing an existing release")
    assert "with and without TLS" in refused_rollback(reader, without_tls)
    assert "hello" in kvctl("get", "greeting")
    assert "an anonymous write was refused" in helm("test", "chat", "--logs")
