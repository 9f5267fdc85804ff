"""The manual's three pages on Kubernetes, as written, under a checked load."""

from __future__ import annotations

import re
import time

import pytest

from tests.deploy.kube.kubectl import get, kubectl
from tests.deploy.kube.messenger import (
    ARCHIVE_LAG_S,
    KUBERNETES,
    MAINTENANCE,
    NAMESPACE,
    PAUSE_MAX_S,
    RECOVERY,
    await_pods,
    configure_ingress,
    kvctl,
    members,
    refusal,
    revision,
)
from tests.deploy.kube.prober import Prober
from tests.deploy.kube.rollbacks import refused_rollback, roll_back
from tests.deploy.lab.commands import eventually, run
from tests.deploy.lab.load import Issuer, Load
from tests.deploy.lab.reader import Reader, blocks_under

IN_OTHER_TESTS = {
    KUBERNETES: ("Lost keys", "Inside another chart"),
    MAINTENANCE: ("Upgrade", "Securing an existing release"),
    RECOVERY: (),
}
"""test_parent.py and test_open_release.py follow these sections."""


def lose_volumes(*pods: str) -> None:
    kubectl("delete", "pvc", *(f"data-{each}" for each in pods), "--wait=false")
    earlier = {each["metadata"]["uid"] for each in get("pods", *pods)}
    # kubectl's own wait can hang if a pod returns under the same name.
    kubectl("delete", "pods", *pods, "--grace-period=1", "--wait=false")
    eventually(lambda: earlier.isdisjoint(each["metadata"]["uid"] for each in get("pods")))


def verify(load: Load) -> None:
    """Everything that a stopped load had sent is there, and it can continue."""
    await_pods()
    load.verify_stored()
    assert "no violations" in kvctl("check")
    eventually(lambda: kvctl("status", "--check"))
    load.start()


def stop_until_archived(load: Load) -> None:
    load.stop()
    time.sleep(ARCHIVE_LAG_S)


def maintain(reader: Reader, load: Load) -> None:
    of_three_nodes = revision()
    with load.phase("adding and removing a member", PAUSE_MAX_S):
        reader.follow(MAINTENANCE, "Scaling", 0)
        assert members() == [1, 2, 3, 4]
        reader.follow(MAINTENANCE, "Scaling", 1)
    with load.phase("another member with the same pod name", PAUSE_MAX_S):
        reader.follow(MAINTENANCE, "Scaling", 0)
        assert members() == [1, 2, 3, 5]
        assert "chat-4 is still a member" in refusal("replicas=3,invitations.4=")
        assert "chat-4 is still a member" in refused_rollback(reader, of_three_nodes)
        reader.follow(MAINTENANCE, "Scaling", 1)
    assert members() == [1, 2, 3]
    assert "kvctl member remove" in refusal("replicas=1")
    assert "this revision would recover it" in refusal("recover.pod=1")
    assert "must be deleted first" in refusal("restore.until=latest")
    with load.phase("a lost volume, and larger ones", PAUSE_MAX_S):
        reader.follow(MAINTENANCE, "Volumes")
        await_pods()
    eventually(lambda: kvctl("status", "--check"))


def recover(reader: Reader, load: Load) -> None:
    load.stop()
    lose_volumes("chat-1", "chat-3")
    eventually(lambda: not get("statefulset/chat")["status"].get("readyReplicas"))
    eventually(lambda: "quorum loss" in kubectl("logs", "chat-1"))
    reader.follow(RECOVERY, "Quorum loss on Kubernetes")
    verify(load)


def recover_and_restore_one_cell(reader: Reader, load: Load) -> None:
    load.stop()
    lose_volumes("chat-cell1-1", "chat-cell1-3")
    eventually(lambda: not get("statefulset/chat-cell1")["status"].get("readyReplicas"))
    in_cell = {"recover.pod=2": "recover.pod=2,recover.cell=1", "chat-": "chat-cell1-"}
    reader.follow(RECOVERY, "Quorum loss on Kubernetes", 0, 1, replacing=in_cell)
    eventually(lambda: kvctl("cell", "rejoin", "1", "--timeout=300"))
    kubectl("exec", "chat-cell1-2", "--", "rm", "-r", "/data/replaced")
    verify(load)
    stop_until_archived(load)
    reader.follow(RECOVERY, "Restoring one cell on Kubernetes")
    verify(load)


def restore_after_losing_all_volumes(reader: Reader, load: Load, issuer: Issuer) -> None:
    with load.phase("a dry run", PAUSE_MAX_S):
        plans = reader.follow(RECOVERY, "Restore on Kubernetes", 0)
    histories = re.findall(r"^History (\w+) up to", plans, re.MULTILINE)
    assert len(histories) == 2
    stop_until_archived(load)
    lose_volumes(*(f"{name}-{pod}" for name in ("chat", "chat-cell1") for pod in (1, 2, 3)))
    me = "https://chat.example.org/v1/me"
    eventually(lambda: "CREDENTIALS_INVALID" in run("curl", "-s", me, "--oauth2-bearer", issuer.token("ann")))
    time.sleep(ARCHIVE_LAG_S)  # the empty cluster writes a history too
    with pytest.raises(AssertionError, match="Name the history that you are replacing"):
        reader.follow(RECOVERY, "Restore on Kubernetes", 0)
    chosen = {"dryRun=true": f"dryRun=true --set 'restore.histories={{{','.join(histories)}}}'"}
    reader.follow(RECOVERY, "Restore on Kubernetes", replacing=chosen)
    verify(load)
    with load.phase("a rollback to the restore", PAUSE_MAX_S):
        assert "this revision would restore it" in refused_rollback(reader, revision() - 1)


def add_a_cell(reader: Reader, load: Load) -> None:
    of_one_cell = revision()
    with load.phase("a second cell", PAUSE_MAX_S):
        reader.follow(MAINTENANCE, "Cells")
        assert "chat-cell1 is still serving" in refusal("cells=1")
        assert "chat-cell1 is still serving" in refused_rollback(reader, of_one_cell)


def enable_the_autoscaler_and_roll_back(reader: Reader, load: Load) -> None:
    without_autoscaler = revision()
    with load.phase("enabling the autoscaler, and a rollback", PAUSE_MAX_S):
        reader.follow(MAINTENANCE, "Gateway autoscaling")
        assert get("horizontalpodautoscalers")
        assert get("deployment/chat-gateway")["spec"]["replicas"] == 2
        roll_back(reader, without_autoscaler)
    assert get("horizontalpodautoscalers") == []
    assert get("deployment/chat-gateway")["spec"]["replicas"] == 2


def restore_after_losing_the_namespace(reader: Reader, load: Load) -> None:
    kubectl("delete", "namespace", NAMESPACE)
    kubectl("create", "namespace", NAMESPACE)
    (installation,) = blocks_under(KUBERNETES, "Installation")[-1:]
    reader.type(re.findall(r"kubectl create secret .*", installation.code)[0])
    reader.type(re.findall(r"`(kubectl create secret .*?)`", RECOVERY.read_text())[0])
    reader.type("helm install chat deploy/helm/kvraft -f values.yaml --set cells=2,stopped=true")
    reader.follow(RECOVERY, "Restore on Kubernetes")
    kubectl("wait", "job", "--selector=kvraft/configure=chat", "--for=condition=complete", "--timeout=5m")
    reader.follow(KUBERNETES, "Keys and credentials")
    verify(load)
    load.stop()


def test_the_manual_from_installation_to_removal(reader: Reader) -> None:
    reader.type("export AWS_ACCESS_KEY_ID=kvraft AWS_SECRET_ACCESS_KEY=kvraft-secret")
    with Prober(NAMESPACE) as prober:
        reader.follow(KUBERNETES, "Installation")
        reader.follow(KUBERNETES, "Keys and credentials")
        configure_ingress()
        issuer = Issuer("chat-login", reader.directory / "signing-key.pem", "1")
        with Load(issuer) as load:
            maintain(reader, load)
            recover(reader, load)
            add_a_cell(reader, load)
            recover_and_restore_one_cell(reader, load)
            restore_after_losing_all_volumes(reader, load, issuer)
            enable_the_autoscaler_and_roll_back(reader, load)
            reader.follow(KUBERNETES.with_name("placement.md"), "Kubernetes")
            stop_until_archived(load)
            reader.follow(MAINTENANCE, "Uninstalling")
            assert get("persistentvolumeclaims") == []
            assert get("secrets", "chat-backup-key", "chat-signing-key")
            restore_after_losing_the_namespace(reader, load)
            reader.follow(MAINTENANCE, "Removing a cell")
            load.verify_stored()
        prober.verify()
    reader.follow(KUBERNETES, "Further values")  # test_argo.py uses these files
    for page, headings in IN_OTHER_TESTS.items():
        assert reader.skipped(page) == [str(block) for each in headings for block in blocks_under(page, each)]
    print(f"{load.ledger.acknowledged} messages were acknowledged; the longest pauses: {load.pauses}")
