"""Installs a chart as Argo CD does with automatic pruning.

`helm template` renders it, so `lookup` finds nothing and Helm stores no release. Objects of earlier syncs
that are no longer rendered are deleted first, whatever their `helm.sh/resource-policy`. Install and upgrade
hooks both run in every sync. Of Argo CD's own annotations, only `Prune=false` is understood.
"""

from __future__ import annotations

import itertools
import json
from pathlib import Path
from typing import Any

import yaml

from tests.deploy.kube.kubectl import get, helm, kubectl
from tests.deploy.lab.commands import eventually, run

TRACKING = "argocd.argoproj.io/tracking-id"
KINDS = (
    "configmaps,secrets,services,serviceaccounts,persistentvolumeclaims,pods,deployments,statefulsets,jobs,"
    "cronjobs,roles,rolebindings,ingresses,networkpolicies,poddisruptionbudgets,horizontalpodautoscalers,"
    "certificates,issuers"
)

Object = dict[str, Any]


def sync(release: str, chart: Path, namespace: str, *options: str | Path) -> list[str]:
    """Synchronizes once, with options such as `--values`. Returns the pruned objects as KIND/NAME. It waits
    for hooks, and before those that follow the sync also for the workloads."""
    rendered = helm("template", release, chart, "--namespace", namespace, *options)
    objects = [each for each in yaml.safe_load_all(rendered) if each]
    resources = [each for each in objects if not _hooks(each)]
    for each in resources:
        assert f",{each['kind'].lower().removesuffix('y')}" in f",{KINDS}", f"KINDS lacks {each['kind']}"
        each["metadata"]["annotations"] = _annotations(each) | {TRACKING: f"{release}:{_name(each)}"}
    run("kubectl", "create", "namespace", namespace, check=False)

    _run_hooks([each for each in objects if _hooks(each) & {"pre-install", "pre-upgrade"}], namespace)
    pruned = [
        _name(each)
        for each in get(KINDS, "--namespace", namespace)
        if _annotations(each).get(TRACKING) == f"{release}:{_name(each)}"
        and _name(each) not in map(_name, resources)
        and "Prune=false" not in _entries(each, "argocd.argoproj.io/sync-options")
    ]
    if pruned:
        kubectl("delete", "--namespace", namespace, "--cascade=foreground", "--wait=false", *pruned)
    _apply(resources, namespace)
    if later := [each for each in objects if _hooks(each) & {"post-install", "post-upgrade"}]:
        for each in resources:
            if each["kind"] in ("Deployment", "StatefulSet"):
                kubectl("rollout", "status", "--namespace", namespace, _name(each))
            elif each["kind"] == "Job":
                _await_job(each, namespace)
        _run_hooks(later, namespace)
    return pruned


def _run_hooks(hooks: list[Object], namespace: str) -> None:
    """Runs them by weight, and those of one weight with the Jobs last."""

    def order(hook: Object) -> tuple[int, bool]:
        return int(_annotations(hook).get("helm.sh/hook-weight", 0)), hook["kind"] == "Job"

    def delete(policy: str) -> None:
        if names := [
            _name(each) for each in hooks if policy in (_policies(each) or {"before-hook-creation"})
        ]:
            kubectl("delete", "--namespace", namespace, "--ignore-not-found", *names)

    delete("before-hook-creation")
    for (_, are_jobs), group in itertools.groupby(sorted(hooks, key=order), key=order):
        wave = list(group)
        _apply(wave, namespace)
        if are_jobs:
            for job in wave:
                _await_job(job, namespace)
    delete("hook-succeeded")


def _await_job(job: Object, namespace: str) -> None:
    def outcome() -> set[str]:
        conditions = get(_name(job), "--namespace", namespace)["status"].get("conditions", ())
        return {each["type"] for each in conditions if each["status"] == "True"} & {"Complete", "Failed"}

    assert eventually(outcome) == {"Complete"}, f"{_name(job)} has failed"


def _apply(objects: list[Object], namespace: str) -> None:
    first = (
        "ServiceAccount",
        "Secret",
        "ConfigMap",
        "PersistentVolumeClaim",
        "Role",
        "RoleBinding",
        "Service",
    )
    items = sorted(objects, key=lambda each: each["kind"] not in first)
    listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    kubectl("apply", "--namespace", namespace, "--filename=-", stdin=listed)


def _name(item: Object) -> str:
    return f"{item['kind']}/{item['metadata']['name']}"


def _annotations(item: Object) -> dict[str, str]:
    return item["metadata"].get("annotations") or {}


def _entries(item: Object, annotation: str) -> set[str]:
    return {each.strip() for each in _annotations(item).get(annotation, "").split(",")} - {""}


def _hooks(item: Object) -> set[str]:
    return _entries(item, "helm.sh/hook")


def _policies(item: Object) -> set[str]:
    return _entries(item, "helm.sh/hook-delete-policy")
