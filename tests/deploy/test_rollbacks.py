"""The guard Job, which runs where `lookup` does not: before a rollback, and before a sync by Argo CD."""

from __future__ import annotations

import copy
import json
from collections.abc import Callable
from functools import cache
from pathlib import Path

import pytest

from kvraft.machine.features import LATEST
from tests.deploy.api_server import api_server
from tests.deploy.containers import script
from tests.deploy.rendering import OPEN, Objects, rendered, validated
from tests.deploy.upgrades import running

pytestmark = pytest.mark.needs("helm")

FOUR_NODES = "replicas=4,invitations.4=kvraft1-a"
RESTORE = "backups.archive=saved,restore.until=latest"
Guard = Callable[..., str]


@cache
def revision(values: str = "") -> Objects:
    return rendered(f"--set={values}")


@pytest.fixture
def guard(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Guard:
    """Returns a function that runs a revision's hook beside a release, and returns its objections."""
    main = script("guard.py")["main"]

    def run(installed: Objects, target: str, *, hook: str = "pre-rollback", metrics: str = "") -> str:
        (job,) = (each for name, each in revision(target).items() if name.endswith(f"-{hook}"))
        assert job["metadata"]["annotations"]["helm.sh/hook"] == hook
        (variable,) = job["spec"]["template"]["spec"]["containers"][0]["env"]
        monkeypatch.setitem(main.__globals__, "ACCOUNT", tmp_path)
        monkeypatch.setitem(main.__globals__, "metrics_of", lambda _: metrics)
        with api_server(installed, tmp_path) as port:
            monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
            monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(port))
            try:
                main(json.loads(variable["value"]))
            except SystemExit as refusal:
                return str(refusal)
        return ""

    return run


@pytest.mark.parametrize(
    ("current", "target", "problem"),
    [
        (FOUR_NODES, "", "chat-4 is still a member"),
        ("cells=2", "", "chat-cell1 is still serving"),
        ("", OPEN, "with and without TLS"),
        ("", "stopped=true", "this revision would stop it"),
        ("", RESTORE, "this revision would restore it"),
        ("", "recover.pod=2", "this revision would recover it"),
        ("", "", ""),
        ("", FOUR_NODES, ""),
        ("stopped=true", OPEN, ""),
        ("stopped=true", RESTORE, ""),
    ],
)
def test_only_a_harmful_rollback_is_refused(current: str, target: str, problem: str, guard: Guard) -> None:
    found = guard(running(revision(current)), target)
    assert (problem in found, bool(found)) == (True, bool(problem)), found


@pytest.mark.parametrize(("shards", "is_refused"), [(512, True), (0, False)])
def test_a_ready_cell_may_leave_once_it_owns_no_shard(shards: int, is_refused: bool, guard: Guard) -> None:
    found = guard(running(revision("cells=2")), "", metrics=f"kvraft_cell_shards {shards}.0")
    assert bool(found) == is_refused, found


def test_a_pod_that_never_became_a_member_may_leave(guard: Guard) -> None:
    assert guard(running(revision(FOUR_NODES)) | {"Pod/chat-4": {"status": {"phase": "Pending"}}}, "") == ""


def test_an_image_below_the_finalized_level_is_refused(guard: Guard) -> None:
    metrics = f'kvraft_build_info{{feature_level="{LATEST + 1}",python="3.14",version="9.0.0"}} 1.0'
    assert f"finalized at feature level {LATEST + 1}" in guard(running(revision()), "", metrics=metrics)


@pytest.mark.parametrize(
    ("metrics", "is_refused"), [("", True), (f'kvraft_build_info{{feature_level="{LATEST}"}} 1.0', False)]
)
def test_another_image_needs_a_readable_level(metrics: str, is_refused: bool, guard: Guard) -> None:
    found = guard(running(revision("image.tag=1.0.1")), "", metrics=metrics)
    assert (bool(found), "no pod of chat reports its feature level" in found) == (is_refused, is_refused)


def test_an_image_that_does_not_start_can_be_rolled_back(guard: Guard) -> None:
    pods = {f"Pod/chat-{ordinal}": {"status": {"phase": "Pending"}} for ordinal in (1, 2, 3)}
    assert guard(running(revision("image.tag=1.0.1")) | pods, "") == ""


def test_another_release_is_ignored(guard: Guard) -> None:
    assert guard(running(rendered("--set=cells=2", release="other")), "") == ""


@pytest.mark.parametrize(
    ("annotations", "is_refused"),
    [
        pytest.param({"kvraft/owner": "chat/kvraft"}, True, id="renamed"),
        pytest.param({}, True, id="installed by 0.8.0"),
        pytest.param({"kvraft/owner": "chat/second"}, False, id="another alias"),
    ],
)
def test_a_sync_cannot_change_the_name(annotations: dict[str, str], is_refused: bool, guard: Guard) -> None:
    installed = copy.deepcopy(running(revision()))
    installed["StatefulSet/chat"]["metadata"]["annotations"] = annotations
    found = guard(installed, "fullnameOverride=store", hook="pre-upgrade")
    assert (bool(found), "set it to chat" in found) == (is_refused, is_refused), found


def test_a_sync_cannot_remove_the_name(guard: Guard) -> None:
    assert "set it to store" in guard(running(revision("fullnameOverride=store")), "", hook="pre-upgrade")


@pytest.mark.parametrize(("target", "is_refused"), [("", True), ("cells=2,stopped=true", False)])
def test_a_sync_is_checked_too_but_may_stop_the_nodes(target: str, is_refused: bool, guard: Guard) -> None:
    assert bool(guard(running(revision("cells=2")), target, hook="pre-upgrade")) == is_refused


@pytest.mark.parametrize(
    ("current", "target", "problem"),
    [
        (OPEN, "", "auth.enabled defaults to true"),
        (f"{OPEN},founders=1,replicas=1", "auth.enabled=false", "tls.enabled defaults to true"),
        ("auth.enabled=false", "", "auth.enabled defaults to true"),
        ("auth.enabled=false", "auth.enabled=true", ""),
        (OPEN, OPEN, ""),
        ("", "", ""),
    ],
)
def test_a_sync_secures_a_release_only_on_request(
    current: str, target: str, problem: str, guard: Guard
) -> None:
    found = guard(running(revision(current)), target, hook="pre-upgrade")
    assert problem in found if problem else not found


def test_a_sync_does_not_roll_an_image_into_a_cluster_below_level_8(guard: Guard) -> None:
    installed, metrics = running(revision("image.tag=0.8.0")), 'kvraft_build_info{feature_level="7"} 1.0'
    assert "needs stopped=true" in guard(installed, "", hook="pre-upgrade", metrics=metrics)


def test_a_release_without_the_guard_has_no_role() -> None:
    assert [name for name in revision("guardJob=false") if name.startswith("Role")] == []


def test_the_guard_can_reach_the_nodes() -> None:
    objects = validated(revision("networkPolicy.monitoring[0].ipBlock.cidr=10.0.0.0/8"))
    labels = objects["Job/chat-pre-rollback"]["spec"]["template"]["metadata"]["labels"]
    assert {"podSelector": {"matchLabels": labels}} in objects["NetworkPolicy/chat"]["spec"]["ingress"][-1][
        "from"
    ]
