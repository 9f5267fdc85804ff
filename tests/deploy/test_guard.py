"""The guard Job, which runs before an installation, an upgrade, a rollback and a sync by Argo CD."""

from __future__ import annotations

import pytest

from kvraft.machine.features import LATEST
from tests.deploy.rendering import OPEN, Objects, rendered, validated
from tests.deploy.upgrades import METRICS, objections, revision, running

pytestmark = pytest.mark.needs("helm")

SECURED = "tls.enabled=true,auth.enabled=true"
ONE = "founders=1,replicas=1"
FOUR_NODES = "replicas=4,invitations.4=kvraft1-a"
BACKUPS = "backups.archive=saved,backups.keySecret=own"
KEYS = "backups.archive=saved,auth.issuer.name=login,auth.issuer.generateKey=true"
RESTORE = f"{BACKUPS},restore.until=latest"
DRY_RUN = f"{RESTORE},restore.dryRun=true"
RECOVERY = "recover.pod=2,recover.acceptDataLoss=00029d99c3f632f7"
STOPPED = "stopped=true"
CHANGES = ("pre-upgrade", "pre-rollback")


def expect(problem: str, found: str) -> None:
    """An empty problem means that the change is allowed."""
    assert problem in found if problem else not found, found


def claims(*pods: int) -> Objects:
    return {f"PersistentVolumeClaim/data-chat-{pod}": {"spec": {}} for pod in pods}


def with_jobs(installed: Objects, status: dict[str, int]) -> Objects:
    return {
        key: each | {"status": status} if key.startswith("Job/") else each for key, each in installed.items()
    }


@pytest.mark.parametrize("hook", CHANGES)
@pytest.mark.parametrize(
    ("current", "ready", "target", "problem"),
    [
        ("", 3, "", ""),
        ("", 3, FOUR_NODES, ""),
        (FOUR_NODES, 4, "", "chat-4 is still a member"),
        (FOUR_NODES, 3, "", ""),
        ("", 3, ONE, "chat-2 is still a member"),
        ("", 1, ONE, ""),
        ("cells=2", 3, f"cells=2,{ONE}", "chat-cell1-2 is still a member"),
        ("cells=2", 3, "", "chat-cell1 is still serving"),
        ("cells=2,stopped={1}", 3, "", ""),
        ("cells=3,stopped={1}", 3, "", "chat-cell2 is still serving"),
        ("", 3, OPEN, "all must restart together"),
        (OPEN, 3, SECURED, "all must restart together"),
        (f"{OPEN},{ONE}", 1, f"{SECURED},{ONE}", ""),
        (STOPPED, 0, OPEN, ""),
        ("", 2, "recover.pod=2", "has a quorum, but this revision would recover it"),
        ("", 1, "recover.pod=2", ""),
        ("", 3, RESTORE, "has a quorum, but this revision would restore it"),
        ("", 0, RESTORE, "data-chat-2 must be deleted"),
        (STOPPED, 0, RESTORE, ""),
        ("", 3, DRY_RUN, ""),
    ],
)
def test_only_a_harmful_change_is_refused(
    current: str, ready: int, target: str, problem: str, hook: str
) -> None:
    expect(problem, objections(running(revision(current), ready), revision(target), hook))


@pytest.mark.parametrize(("hook", "problem"), [("pre-upgrade", ""), ("pre-rollback", "would stop it")])
def test_only_an_upgrade_may_stop_the_nodes(hook: str, problem: str) -> None:
    expect(problem, objections(running(revision()), revision(STOPPED), hook))


@pytest.mark.parametrize(
    ("hook", "target", "problem"),
    [
        ("pre-upgrade", "", "a rolling restart cannot finish"),
        ("pre-upgrade", "image.tag=broken,trustedCa.configMap=a", ""),
        ("pre-rollback", "", ""),
    ],
)
def test_nodes_that_do_not_start_need_a_stop_or_a_rollback(hook: str, target: str, problem: str) -> None:
    installed = running(revision("image.tag=broken,trustedCa.configMap=a"), ready=0)
    expect(problem, objections(installed, revision(target), hook))


@pytest.mark.parametrize("hook", [*CHANGES, "pre-install"])
@pytest.mark.parametrize(
    ("existing", "target", "problem"),
    [
        (claims(1, 2, 3), RECOVERY, "data-chat-1 must be deleted"),
        (claims(2), RECOVERY, ""),
        (claims(2, 3), RECOVERY, "data-chat-3 must be deleted"),
        (claims(2, 3), f"{RECOVERY},recover.logFrom=data-chat-3", ""),
        (claims(1, 3), RESTORE, "data-chat-3 must be deleted"),
        (claims(1), RESTORE, ""),
    ],
)
def test_old_data_cannot_stay_beside_a_new_cluster(
    existing: Objects, target: str, problem: str, hook: str
) -> None:
    installed = {} if hook == "pre-install" else running(revision(STOPPED))
    expect(problem, objections(installed | existing, revision(target), hook))


@pytest.mark.parametrize(
    ("current", "state", "target", "problem"),
    [
        (DRY_RUN, "failed", f"{DRY_RUN},{STOPPED}", "repeat the dry run"),
        (DRY_RUN, "active", f"{DRY_RUN},{STOPPED}", "repeat the dry run"),
        (DRY_RUN, "succeeded", f"{DRY_RUN},{STOPPED}", ""),
        (RESTORE, "failed", RESTORE, "set stopped=true first"),
        (RESTORE, "active", RESTORE, ""),
        (RESTORE, "failed", BACKUPS, "job/chat-restore has not succeeded"),
        (RESTORE, "active", BACKUPS, "job/chat-restore has not succeeded"),
        (RESTORE, "failed", STOPPED, ""),
        (RESTORE, "succeeded", BACKUPS, ""),
        (RECOVERY, "failed", "", "job/chat-recover has not succeeded"),
        (RECOVERY, "active", "", "job/chat-recover has not succeeded"),
        (RECOVERY, "succeeded", "", ""),
    ],
)
def test_a_step_waits_for_the_job_of_the_step_before(
    current: str, state: str, target: str, problem: str
) -> None:
    expect(problem, objections(with_jobs(running(revision(current)), {state: 1}), revision(target)))


@pytest.mark.parametrize("hook", [*CHANGES, "pre-install"])
def test_a_recorded_key_is_not_replaced(hook: str) -> None:
    found = objections({"ConfigMap/chat-backup-key": {}}, revision(KEYS), hook)
    assert "chat-backup-key no longer exists" in found
    assert "chat-signing-key" not in found


@pytest.mark.parametrize(
    ("current", "ready", "state", "problem"),
    [
        pytest.param(KEYS, 0, "succeeded", "chat-signing-key no longer exists", id="generated"),
        pytest.param(KEYS, 3, "failed", "chat-backup-key no longer exists", id="in use"),
        pytest.param(KEYS, 0, "failed", "", id="never generated"),
        pytest.param("", 3, "succeeded", "", id="new keys"),
    ],
)
def test_a_key_without_a_record_is_generated_only_once(
    current: str, ready: int, state: str, problem: str
) -> None:
    installed = with_jobs(running(revision(current), ready), {state: 1})
    expect(problem, objections(installed, revision(KEYS)))


def test_a_failed_setup_job_can_be_deleted_to_repeat_it() -> None:
    installed = {key: each for key, each in running(revision(KEYS), 0).items() if not key.startswith("Job/")}
    assert objections(installed, revision(KEYS)) == ""


@pytest.mark.parametrize(
    ("current", "level", "problem"),
    [
        ("", LATEST + 1, f"finalized at feature level {LATEST + 1}"),
        ("image.tag=1.0.1", LATEST, ""),
        ("image.tag=1.0.1", None, "no pod of chat reports its feature level"),
        ("", None, ""),
        ("image.tag=0.8.0", 7, "no rolling upgrade"),
    ],
)
def test_the_image_must_support_the_running_level(current: str, level: int | None, problem: str) -> None:
    metrics = f'kvraft_build_info{{feature_level="{level}",version="9.0.0"}} 1.0' if level else ""
    expect(problem, objections(running(revision(current)), revision(), "pre-rollback", metrics))


@pytest.mark.parametrize("label", [None, "stable", "0a3f7c1"])
@pytest.mark.parametrize(("metrics", "problem"), [(METRICS, ""), ("", "no pod of chat reports")])
def test_a_tool_may_have_replaced_the_version_label(label: str | None, metrics: str, problem: str) -> None:
    installed = running(revision("image.tag=1.0.1"))
    installed["StatefulSet/chat"]["metadata"]["labels"] = (
        {"app.kubernetes.io/version": label} if label else {}
    )
    expect(problem, objections(installed, revision(), metrics=metrics))


def test_the_sidecar_of_a_service_mesh_may_be_the_first_container() -> None:
    installed = running(revision("image.tag=1.0.1"))
    for pod in (1, 2, 3):
        installed[f"Pod/chat-{pod}"]["spec"]["containers"].insert(0, {"name": "linkerd-proxy"})
    assert objections(installed, revision()) == ""


def test_another_release_is_ignored() -> None:
    assert objections(running(rendered("--set=cells=2", release="other")), revision()) == ""


@pytest.mark.parametrize(
    ("annotations", "problem"),
    [
        pytest.param({"kvraft/owner": "chat/kvraft"}, "set it to chat", id="renamed"),
        pytest.param({}, "set it to chat", id="installed by 0.8.0"),
        pytest.param({"kvraft/owner": "chat/second"}, "", id="another alias"),
    ],
)
def test_the_name_cannot_change(annotations: dict[str, str], problem: str) -> None:
    installed = running(revision())
    installed["StatefulSet/chat"]["metadata"]["annotations"] = annotations
    expect(problem, objections(installed, revision("fullnameOverride=store")))


def test_the_name_cannot_be_removed() -> None:
    assert "set it to store" in objections(running(revision("fullnameOverride=store")), revision())


@pytest.mark.parametrize(
    ("current", "target", "problem"),
    [
        (OPEN, "", f"set {OPEN}."),
        (OPEN, STOPPED, f"set {OPEN}."),
        (OPEN, f"{SECURED},{STOPPED}", ""),
        (f"{OPEN},{ONE}", "auth.enabled=false", "set tls.enabled=false."),
        ("auth.enabled=false", "", "set auth.enabled=false."),
        ("auth.enabled=false", SECURED, ""),
        (OPEN, OPEN, ""),
    ],
)
def test_a_release_is_secured_only_on_request(current: str, target: str, problem: str) -> None:
    expect(problem, objections(running(revision(current)), revision(target)))


def test_without_guard_job_an_installation_has_no_role() -> None:
    assert [name for name in revision("guardJob=false") if name.startswith("Role")] == []


def test_without_guard_job_an_upgrade_by_helm_is_still_checked() -> None:
    target = revision("guardJob=false", "--is-upgrade")
    assert "chat-cell1 is still serving" in objections(running(revision("cells=2")), target)


def test_the_guard_can_reach_the_nodes() -> None:
    objects = validated(revision("networkPolicy.monitoring[0].ipBlock.cidr=10.0.0.0/8"))
    labels = objects["Job/chat-pre-rollback"]["spec"]["template"]["metadata"]["labels"]
    admitted = objects["NetworkPolicy/chat"]["spec"]["ingress"][-1]["from"]
    assert {"podSelector": {"matchLabels": labels}} in admitted
