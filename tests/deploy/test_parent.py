"""The chart as a dependency of an application's chart. tests/deploy/kube/test_parent.py installs one."""

from __future__ import annotations

import json
import re
import shlex
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from tests.deploy.rendering import CHART, Objects, rendered
from tests.deploy.upgrades import objections, running
from tests.docs.blocks import PAGES, blocks_of

pytestmark = pytest.mark.needs("helm")

VALUES = {
    "cells": 2,
    "auth": {"issuer": {"name": "login", "generateKey": True}},
    "backups": {"archive": "backups"},
    "balance": {"schedule": "@hourly"},
    "gateway": {"ingress": {"host": "a.test"}, "autoscaling": {"maxReplicas": 3}},
    "monitoring": {"serviceMonitor": True, "alerts": True},
    "push": {"replicas": 1, "keysSecret": "keys", "providers": {"webpush": {"key_file": "vapid.pem"}}},
    "serviceAccount": {"create": True},
}
OF_THE_APPLICATION = {"app.kubernetes.io/instance": "chat", "app.kubernetes.io/name": "postgresql"}


def parent(directory: Path, values: dict[str, object]) -> Path:
    """Returns a chart that has a dependency for each key of the values, and a ConfigMap."""
    shutil.copytree(CHART, directory / "charts" / "kvraft")
    dependencies = [
        {"name": "kvraft", "version": "*", "alias": each, "condition": f"{each}.enabled"} for each in values
    ]
    chart = {"apiVersion": "v2", "name": "app", "version": "1.0.0", "dependencies": dependencies}
    (directory / "Chart.yaml").write_text(yaml.safe_dump(chart))
    (directory / "values.yaml").write_text(yaml.safe_dump(values))
    (directory / "templates").mkdir()
    own = "{apiVersion: v1, kind: ConfigMap, metadata: {name: {{ .Release.Name }} } }"
    (directory / "templates" / "app.yaml").write_text(own)
    return directory


def commands() -> Iterator[list[str]]:
    """Yields the arguments of each kubectl command of the manual that takes a kind of object."""
    for block in (block for page in PAGES for block in blocks_of(page)):
        for found in re.findall(
            r"kubectl ((?:delete|wait|logs|patch|rollout) [^&|)\n]*(?:\)')?)", block.code
        ):
            yield shlex.split(found, comments=True)


def selector_of(words: list[str]) -> str | None:
    return words[words.index("-l") + 1] if "-l" in words else None


def selects(selector: str, labels: dict[str, str]) -> bool:
    terms = re.findall(r"([\w./-]+)(?:=([\w-]+)| in \((.*?)\))", selector)
    return all(labels.get(key) in (value or choices).split(",") for key, value, choices in terms)


def test_no_command_of_the_manual_selects_an_object_of_the_parent() -> None:
    found = list(commands())
    assert len(found) > 20
    for words in found:
        arguments = [each for each in words[2 if words[0] == "rollout" else 1 :] if not each.startswith("-")]
        if selector := selector_of(words):
            assert not selects(selector, OF_THE_APPLICATION), words
            assert "pvc" not in arguments[0], "a backup claim can have any labels"
        else:
            names = arguments if "/" in arguments[0] else arguments[1:]
            assert names, words
            assert re.match(r"(\w+/)?(data-)?chat\b", names[0]), words


def test_the_manual_still_deletes_the_jobs_of_all_cells() -> None:
    objects = rendered("--set=cells=2,backups.archive=saved,restore.until=latest")
    jobs = [each["metadata"]["labels"] for each in objects.values() if each["kind"] == "Job"]
    (selector,) = {selector_of(words) for words in commands() if words[:2] == ["delete", "job"]}
    assert [selects(selector, each) for each in jobs] == len(jobs) * [True]


def test_a_parent_has_the_chart_twice_under_other_names_or_not_at_all(tmp_path: Path) -> None:
    chart = parent(tmp_path, {each: VALUES | {"fullnameOverride": each} for each in ("first", "second")})
    both = rendered("--set=second.restore.until=latest,first.recover=null", chart=chart)
    assert both.pop("ConfigMap/chat"), "the parent keeps the release's name"
    assert {each["metadata"]["namespace"] for each in both.values()} == {"messages"}
    for name, other in (("first", "second"), ("second", "first")):
        own: Objects = {key: each for key, each in both.items() if f"/{name}" in key}
        assert f"StatefulSet/{name}-cell1" in own
        assert not re.findall(rf'"(?:chat|{other})[-.][^"]*"|/[\w-]+": "(?:chat|{other})"', json.dumps(own))
    assert rendered("--set=first.enabled=false,second.enabled=false", chart=chart).keys() == {
        "ConfigMap/chat"
    }


@pytest.mark.parametrize(
    ("release", "owner", "alias", "is_refused"),
    [
        pytest.param("chat", "chat/kvraft", "kvraft", True, id="renamed"),
        pytest.param("chat", None, "kvraft", True, id="installed by 0.8.0"),
        pytest.param("chat", None, "store", True, id="installed by 0.8.0 under an alias"),
        pytest.param("chat", "chat/kvraft", "second", False, id="another alias"),
        pytest.param("other", None, "kvraft", False, id="another release"),
    ],
)
def test_the_name_of_an_installed_release_cannot_change(
    release: str, owner: str | None, alias: str, is_refused: bool, tmp_path: Path
) -> None:
    installed = running(rendered(release=release))
    installed[f"StatefulSet/{release}"]["metadata"]["annotations"] = {"kvraft/owner": owner} if owner else {}
    target = rendered(chart=parent(tmp_path, {alias: {"fullnameOverride": "store"}}))
    found = objections(installed, target)
    assert "set it to chat" in found if is_refused else not found
