"""A release of 0.9.0 upgrades with its own values, or is refused before any change."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Iterator
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from tests.compat.releases import unpack
from tests.deploy.rendering import CHART, OPEN, Objects, objects_of, rendered
from tests.deploy.upgrades import looked_up, objections, revision, running

pytestmark = pytest.mark.needs("helm", "releases")

LAST = "0.9.0"
FEATURES = (
    "defaults=0.9,cells=2,balance.schedule=@hourly,nodeSelector.a=b,podAnnotations.a=1,"
    "gateway.workers=2,gateway.hook.url=https://a.test,gateway.hook.secret=hook,"
    "push.replicas=1,push.keysSecret=keys,push.providers.webpush.key_file=vapid.pem,push.env[0].name=A,"
    "backups.archive=saved,media.claimName=files,auth.issuer.name=login,auth.issuer.generateKey=true"
)
DIFFERENCES = {
    "*.image": "it has the version",
    "*.app.kubernetes.io/version": "it has the version",
    "StatefulSet/*.kvraft/template": "a digest of the pod, with its image",
    "StatefulSet/*.kvraft/config": "a digest; the new image restarts the nodes anyway",
    "StatefulSet/*.kvraft/auth": "a new annotation, which restarts no pod",
    "Secret/*.kvraft.dev/postpones-flushes": "every node postpones them",
    "Secret/*.initial-auth.json": "only a new cluster reads it",
    "PrometheusRule/*": "the alerts belong to the version",
    "*.command": "so do the scripts",
    "Job/chat-pre-*.env.TARGET.value": "the input of a script",
    "Job/*.env.SETTINGS.value": "the same",
    "Job/*-restore.*.env.VOLUME.*": "the same",
    "Role/*.rules": "only the chart's Jobs have these permissions",
    "*/chat-guard.*.helm.sh/hook": "the guard also checks an installation",
    "Job/chat-pre-*.helm.sh/hook*": "the same",
}
"""The only fields that may be added, changed or removed, with the reason why no program notices."""

Charts = Callable[[str], Path]


@pytest.fixture(scope="module")
def charts(tmp_path_factory: pytest.TempPathFactory) -> Charts:
    """Returns a release's chart."""

    @cache
    def chart(version: str) -> Path:
        tree = tmp_path_factory.mktemp(version)
        unpack(version, tree, "deploy")
        found = (tree / "deploy/helm/kvraft").rename(tree / "chart")
        shutil.copy(tree / "deploy/prometheus/kvraft.rules.yml", found)  # in place of the symbolic link
        return found

    return chart


@pytest.fixture(scope="module")
def reusing(charts: Charts, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The chart as `--reuse-values` renders it, with the values.yaml of the installed chart."""
    chart = shutil.copytree(CHART, tmp_path_factory.mktemp("reusing") / "chart")
    shutil.copy(charts(LAST) / "values.yaml", chart)
    return chart


def fields(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """Yields every value with its path. The items of a list have their names as keys, if they have any."""
    if isinstance(value, list) and all(isinstance(each, dict) and "name" in each for each in value):
        value = {each["name"]: each for each in value}
    if isinstance(value, dict) and value:
        for key, each in value.items():
            yield from fields(each, f"{path}.{key}" if path else key)
    else:
        yield path, value


def unexplained(before: Objects, after: Objects) -> list[str]:
    def comparable(objects: Objects) -> dict[str, Any]:
        """The name of a repeated Job has a digest of its pod."""
        text = json.dumps(objects)
        for name in (key.removeprefix("Job/") for key in objects if key.startswith("Job/")):
            if fnmatchcase(name, "*-" + 5 * "[0-9a-f]"):
                text = text.replace(name, name[:-6])
        return dict(fields(json.loads(text)))

    old, new = comparable(before), comparable(after)
    return sorted(
        path
        for path in old.keys() | new.keys()
        if old.get(path, "absent") != new.get(path, "absent")
        and not any(fnmatchcase(path, pattern) for pattern in DIFFERENCES)
    )


@pytest.mark.parametrize("values", [FEATURES, f"{FEATURES},restore.until=latest"], ids=["running", "restore"])
def test_a_secured_release_keeps_its_objects(values: str, charts: Charts, reusing: Path) -> None:
    before = rendered(f"--set={values}", chart=charts(LAST))
    for chart in (CHART, reusing):
        assert unexplained(before, rendered(f"--set={values}", chart=chart)) == []


@pytest.mark.parametrize("reuses_defaults", [False, True])
@pytest.mark.parametrize(
    ("before", "after", "problem"),
    [
        ("defaults=0.9", "defaults=0.9", ""),
        ("defaults=0.8", "defaults=0.8", ""),
        ("defaults=0.9", "defaults=", ""),
        ("replicas=3", "replicas=3", f"set {OPEN}."),
        ("replicas=3", OPEN, ""),
        ("replicas=3", "tls.enabled=true,auth.enabled=true,stopped=true", ""),
        ("tls.enabled=true", "tls.enabled=true", "set auth.enabled=false."),
        ("tls.enabled=true", "auth.enabled=false", ""),
    ],
)
def test_an_upgrade_neither_opens_nor_locks_a_release(
    before: str, after: str, problem: str, reuses_defaults: bool, charts: Charts, reusing: Path
) -> None:
    installed = running(rendered(f"--set={before}", chart=charts(LAST)))
    target = rendered(f"--set={after}", "--is-upgrade", chart=reusing if reuses_defaults else CHART)
    found = objections(installed, target)
    assert problem in found if problem else not found


def test_a_release_whose_network_policy_keeps_the_guard_out_is_upgraded(charts: Charts) -> None:
    installed = running(rendered("--set=replicas=3", chart=charts(LAST)))
    assert objections(installed, revision(OPEN), metrics="") == ""


def test_an_open_release_with_defaults_keeps_its_gateways() -> None:
    assert rendered(f"--set=defaults=0.9,{OPEN}")["Deployment/chat-gateway"]["spec"]["replicas"] == 2


def test_a_backup_key_that_was_a_manifest_stays_one_for_a_rollback(charts: Charts) -> None:
    installed = running(rendered("--set=backups.archive=saved", chart=charts(LAST)))
    objects = objects_of(looked_up(installed, f"{OPEN},backups.archive=saved", "backup-key.yaml"))
    assert objects["Secret/chat-backup-key"]["data"] == installed["Secret/chat-backup-key"]["data"]


def test_a_deleted_key_that_was_a_manifest_is_not_replaced(charts: Charts) -> None:
    installed = running(rendered("--set=backups.archive=saved,stopped=true", chart=charts(LAST)))
    del installed["Secret/chat-backup-key"]
    assert "no longer exists" in objections(installed, revision(f"{OPEN},backups.archive=saved"))


def test_an_older_release_is_upgraded_with_a_stop(charts: Charts) -> None:
    installed = running(rendered("--set=defaults=0.8", chart=charts("0.8.0")))
    stopped = revision("defaults=0.8,stopped=true")
    assert "no rolling upgrade" in objections(installed, revision("defaults=0.8"))
    assert objections(installed, stopped) == ""
    assert objections(running(stopped), revision("defaults=0.8")) == ""
