"""Runs the chart's checks against the objects of an installed release."""

from __future__ import annotations

import base64
import copy
import shutil
import subprocess
import tempfile
from functools import cache
from pathlib import Path

from kvraft.machine.features import LATEST
from tests.deploy.api_server import Api, Response, api_server, serving
from tests.deploy.jobs import run_job
from tests.deploy.rendering import CHART, Objects, rendered, template

METRICS = f'kvraft_build_info{{feature_level="{LATEST}"}} 1.0'


@cache
def revision(values: str = "", *words: str) -> Objects:
    """Callers must not change the result."""
    return rendered(f"--set={values}", *words)


def running(manifests: Objects, ready: int | None = None) -> Objects:
    """Returns a release's objects once its Jobs have succeeded, without the keys that they create. In each
    cell, the first `ready` pods are ready, by default all."""
    objects = {}
    for key, each in copy.deepcopy(manifests).items():
        if "helm.sh/hook" in each["metadata"].get("annotations", ()):
            continue
        objects[key] = each
        if each["kind"] == "Job":
            each["status"] = {"succeeded": 1}
        elif each["kind"] == "Secret":
            texts = each.pop("stringData", {})
            each.setdefault("data", {name: base64.b64encode(texts[name].encode()).decode() for name in texts})
            each["metadata"]["annotations"] = {"meta.helm.sh/release-name": "chat"}
        elif each["kind"] == "StatefulSet":
            for ordinal in range(1, each["spec"]["replicas"] + 1):
                pod, is_ready = f"{each['metadata']['name']}-{ordinal}", ready is None or ordinal <= ready
                status = {"conditions": [{"type": "Ready", "status": str(is_ready)}]}
                objects[f"Pod/{pod}"] = copy.deepcopy(each["spec"]["template"]) | {"status": status}
                objects[f"PersistentVolumeClaim/data-{pod}"] = {"spec": {}}
    return objects


def objections(installed: Objects, target: Objects, hook: str = "pre-upgrade", metrics: str = METRICS) -> str:
    """Runs a revision's guard Job for a hook, and returns its error. The ready pods serve `metrics`."""
    suffix = "pre-rollback" if hook == "pre-rollback" else "pre-upgrade"
    (job,) = (each for name, each in target.items() if name.endswith(f"-{suffix}"))
    account = job["spec"]["template"]["spec"]["serviceAccountName"]
    for each in (job, *(target[f"{kind}/{account}"] for kind in ("ServiceAccount", "Role", "RoleBinding"))):
        assert hook in each["metadata"]["annotations"]["helm.sh/hook"].split(",")
    api = Api(copy.deepcopy(installed))
    with serving(lambda *_: Response(200, metrics)) as ops_port:
        for pod in (each for key, each in api.objects.items() if key.startswith("Pod/")):
            if pod["status"]["conditions"][0]["status"] == "True":
                pod["status"]["podIP"] = "127.0.0.1"
                pod["spec"]["containers"][-1]["ports"] = [{"name": "ops", "containerPort": ops_port}]
        error = run_job(target, suffix, api).error
    assert {each.verb for each in api.requests} <= {"get", "list"}
    assert not error or "nothing was changed" in error, error
    return error


def looked_up(installed: Objects, values: str, only: str) -> subprocess.CompletedProcess[str]:
    """Renders a template that uses `lookup` for an upgrade. Helm would ask for the schemas of the others."""
    with tempfile.TemporaryDirectory() as directory:
        chart = shutil.copytree(CHART, Path(directory, "chart"))
        for each in (chart / "templates").glob("*.yaml"):
            if each.name != only:
                each.unlink()
        words = ["--dry-run=server", f"--kubeconfig={directory}/kubeconfig", f"--set={values}"]
        with api_server(Api(installed), Path(directory)):
            return template(*words, "--disable-openapi-validation", "--is-upgrade", chart=chart)
