"""The values files and the documented procedures of released charts keep their results."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Iterator
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from kvraft.commands.main import main
from tests.compat.releases import EARLIER, unpack
from tests.deploy.containers import Release
from tests.deploy.rendering import CHART, Objects, objects_of, rendered, validated
from tests.deploy.upgrades import checked, running

pytestmark = pytest.mark.needs("helm", "releases")

RELEASES = EARLIER[EARLIER.index("0.7.0") :]
TLS = "tls.enabled=true,tls.clients.issuer.name=a,tls.peers.issuer.name=b"
FEATURES = (
    f"{TLS},cells=2,balance.schedule=@hourly,nodeSelector.a=b,podAnnotations.a=1,podAntiAffinity=required,"
    "gateway.replicas=8,gateway.workers=2,gateway.hook.url=https://a.test,gateway.hook.secret=hook,"
    "push.replicas=1,push.keysSecret=keys,push.providers.webpush.key_file=vapid.pem,push.env[0].name=A,"
    "backups.claimName=saved,media.claimName=files,restore.file=monday"
)
"""Together with the release's own values files."""

EVERY_RELEASE = {
    "*.image": "it has the version",
    "*.app.kubernetes.io/version": "it has the version",
    "StatefulSet/*.kvraft/template": "a digest of the pod, with its image",
    "StatefulSet/*.kvraft/owner": "a new annotation, which restarts no pod",
    "StatefulSet/*.env.KVRAFT_BACKUP_VOLUME.*": "with it, the nodes still accept another backup claim",
    "*.metadata.namespace": "the addresses in the manifests have always had that namespace",
    "PrometheusRule/*": "the alerts belong to the version",
}
DIFFERENCES = {
    "0.7.0": {
        "StatefulSet/*.kvraft/config": "a digest; the new image restarts the nodes anyway",
        "Deployment/*.startupProbe.*": "it only allows a slower start",
        "Deployment/*.topologySpreadConstraints": "preferences, which leave no pod pending",
        "Deployment/*.fsGroupChangePolicy": "it does not apply to the gateway's kinds of volumes",
        "PersistentVolumeClaim/*.annotations.*": "further tools keep a restored volume",
        "Job/*.labels.kvraft/restore": "a new label",
        "Job/*-restore.*.command": "it marks the volume until the same restore has succeeded",
    },
    "0.8.0": {
        "Deployment/chat-gateway.*.env.KVRAFT_REQUIRE_LEADER.*": "see the test of require_leader",
        "Deployment/chat-gateway.spec.strategy.*": "see the test of require_leader",
        "Job/chat-configure.*.command": "its script no longer takes a cluster with new users for empty",
        "Job/chat-configure.*.env.JWKS.valueFrom.*": "it mounts the Secret, which may have only the key",
        "Job/chat-configure.*.env.SIGNING_DIR.*": "the same",
        "Job/chat-configure.*.volume*.signing.*": "the same",
        "Job/*-restore.*.command": "it no longer empties a node's volume that lacks only FORMAT",
        "Job/chat-setup.*.command": "it records each key, and uses that record only with guardJob",
        "Role/chat-setup.rules": "the Job records the keys in ConfigMaps",
    },
}
"""The only fields that may be added, changed or removed, with the reason why no program notices."""

Charts = Callable[[str], Path]


@pytest.fixture(scope="module")
def charts(tmp_path_factory: pytest.TempPathFactory) -> Charts:
    """Returns a release's chart. Its values files are in `tests/deploy` beside it."""

    @cache
    def chart(version: str) -> Path:
        tree = tmp_path_factory.mktemp(version)
        unpack(version, tree, "deploy", "tests/deploy")
        found = (tree / "deploy/helm/kvraft").rename(tree / "chart")
        shutil.copy(tree / "deploy/prometheus/kvraft.rules.yml", found)  # in place of the symbolic link
        return found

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


def unexplained(version: str, before: Objects, after: Objects) -> list[str]:
    def comparable(objects: Objects) -> dict[str, Any]:
        """The name of a repeated Job has a digest of its pod."""
        text = json.dumps(objects)
        for name in (key.removeprefix("Job/") for key in objects if key.startswith("Job/")):
            if fnmatchcase(name, "*-" + 5 * "[0-9a-f]"):
                text = text.replace(name, name[:-6])
        return dict(fields(json.loads(text)))

    old, new = comparable(before), comparable(after)
    explained = EVERY_RELEASE | DIFFERENCES.get(version, {})
    return sorted(
        path
        for path in old.keys() | new.keys()
        if old.get(path, "absent") != new.get(path, "absent")
        and not any(fnmatchcase(path, pattern) for pattern in explained)
    )


@pytest.mark.parametrize("version", RELEASES)
def test_released_values_keep_their_results(version: str, charts: Charts, tmp_path: Path) -> None:
    released = charts(version)
    files = [each for each in released.parent.glob("tests/deploy/*.yaml") if is_values_file(each)]
    assert len(files) >= 2
    for file in files:
        before, after = (rendered(f"--values={file}", chart=each) for each in (released, CHART))
        assert unexplained(version, before, after) == [], file.name

    # `--reuse-values` replaces the new chart's values.yaml with that of the installed chart.
    reusing = shutil.copytree(CHART, tmp_path / "chart")
    shutil.copy(released / "values.yaml", reusing)
    before = rendered(f"--set={FEATURES}", chart=released)
    for chart in (CHART, reusing):
        assert unexplained(version, before, rendered(f"--set={FEATURES}", chart=chart)) == []


def is_values_file(file: Path) -> bool:
    """The others are rendered from the file of the same name that ends with .values.yaml."""
    return not file.with_suffix(".values.yaml").exists()


@pytest.mark.parametrize(
    ("values", "requires_leader"),
    [
        pytest.param("gateway.replicas=8", False, id="0.7.0"),
        pytest.param("gateway.replicas=8,defaults=0.8", True, id="0.8.0"),
        pytest.param("gateway.replicas=8,gateway.config.require_leader=true", True, id="explicit"),
    ],
)
def test_only_defaults_or_its_own_value_select_require_leader(
    values: str, requires_leader: bool, tmp_path: Path
) -> None:
    """Without it, a gateway that starts during quorum loss serves stale reads, and a rollout needs no spare
    capacity. With it, a gateway that is not ready replaces none."""
    objects = rendered(f"--set={values}")
    container = Release(objects, tmp_path).container("Deployment/chat-gateway")
    result = CliRunner().invoke(main, [*container.arguments, "--check"], env=container.environment)
    assert result.exit_code == 0, result.output
    assert ("require_leader" not in result.output) == requires_leader, "the check names a missing setting"
    strategy = {"rollingUpdate": {"maxUnavailable": 0}} if requires_leader else None
    assert objects["Deployment/chat-gateway"]["spec"].get("strategy") == strategy


ARCHIVE = "backups.archive=saved,backups.keySecret=key"
SECOND_CELL = ("StatefulSet/chat-cell1", "Pod/chat-cell1-*")
SECOND_CELLS_DATA = (*SECOND_CELL, "PersistentVolumeClaim/data-chat-cell1-*")
RESTORING_ONE_CELL = f"cells=2,{ARCHIVE},restore.cell=1,restore.until=latest"
JOINED = "founders=3,replicas=4,invitations.4=kvraft1-a"
PROCEDURES = {
    "0.7.0": {
        "adding a node": ("replicas=3", (), JOINED),
        "removing a node": (JOINED, (), f"{JOINED},replicas=3"),
        "removing the second of two nodes": ("replicas=2", (), "replicas=1"),
        "larger volumes": ("replicas=3", ("StatefulSet/chat",), "storage.size=50Gi"),
        "adding a cell": ("cells=1", (), "cells=2"),
        "removing a cell": ("cells=2", (), "cells=1"),
        "restoring all cells": (ARCHIVE, ("*",), f"{ARCHIVE},restore.until=latest"),
        "starting restored cells": (f"{ARCHIVE},restore.until=latest", (), ARCHIVE),
        "restoring one cell": (f"cells=2,{ARCHIVE}", SECOND_CELLS_DATA, RESTORING_ONE_CELL),
        "starting one restored cell": (RESTORING_ONE_CELL, (), f"cells=2,{ARCHIVE}"),
    },
    "0.8.0": {
        "removing a cell": ("cells=2", SECOND_CELL, "cells=1"),
        "removing a cell, with defaults": ("defaults=0.8,cells=2", SECOND_CELL, "defaults=0.8,cells=1"),
    },
}
"""The steps of each release's manual: the installed values, the objects that it deletes with kubectl, and the
new values. kvctl changes no object: a removed cell stays ready, and for a moment so does a removed member.
test_safeguards.py has the other steps of 0.8.0."""


SLOW = pytest.mark.release(covered_by="test_released_procedures_are_not_refused")


@pytest.mark.parametrize(
    ("version", "name"),
    [
        pytest.param(version, name, marks=() if name.startswith("removing") else SLOW)
        for version, steps in PROCEDURES.items()
        for name in steps
    ],
)
def test_released_procedures_are_not_refused(version: str, name: str, charts: Charts) -> None:
    before, deleted, after = PROCEDURES[version][name]
    installed = {
        key: each
        for key, each in running(rendered(f"--set={before}", chart=charts(version))).items()
        if not any(fnmatchcase(key, pattern) for pattern in deleted)
    }
    result = checked(installed, after, is_install=not installed)
    assert result.returncode == 0, result.stderr


@pytest.mark.parametrize(
    ("before", "after", "problem", "pods"),
    [
        (
            "cells=2",
            "cells=1",
            "chat-cell1 is still serving",
            ["chat-cell1-1", "chat-cell1-2", "chat-cell1-3"],
        ),
        ("founders=2,replicas=2", "founders=1,replicas=1", "chat-2 is still a member", ["chat-2"]),
    ],
    ids=["cell", "member"],
)
def test_the_deletion_of_serving_pods_is_still_refused(
    before: str, after: str, problem: str, pods: list[str], charts: Charts
) -> None:
    """With `defaults` at once, and otherwise by the Job, which cluster/operations/test_chart.py runs."""
    recommended = running(rendered(f"--set=defaults=0.8,{before}", chart=charts("0.8.0")))
    refused = checked(recommended, f"defaults=0.8,{after}")
    assert (refused.returncode, problem in refused.stderr) == (1, True), refused.stderr

    plain = running(rendered(f"--set={before}", chart=charts("0.8.0")))
    job = validated(objects_of(checked(plain, after)))["Job/chat-check"]
    assert job["metadata"]["annotations"]["helm.sh/hook"] == "pre-upgrade"
    leaving = json.loads(job["spec"]["template"]["spec"]["containers"][0]["env"][0]["value"])
    assert [each["address"].partition(".")[0] for each in leaving] == pods
    assert all(problem in each["problem"] for each in leaving)
