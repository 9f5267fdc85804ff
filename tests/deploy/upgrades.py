"""Runs the chart's checks of an upgrade against the objects of an installed release."""

from __future__ import annotations

import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.deploy.api_server import api_server
from tests.deploy.rendering import CHART, Objects, template

READY = {"status": {"conditions": [{"type": "Ready", "status": "True"}]}}


def running(manifests: Objects) -> Objects:
    """Returns a release's objects once its pods are ready and its Jobs have succeeded."""
    objects = dict(manifests)
    for key, each in manifests.items():
        if each["kind"] == "Job":
            objects[key] = each | {"status": {"succeeded": 1}}
        elif each["kind"] == "StatefulSet":
            replicas = each["spec"]["replicas"]
            objects[key] = each | {"status": {"readyReplicas": replicas}}
            for ordinal in range(1, replicas + 1):
                pod = f"{each['metadata']['name']}-{ordinal}"
                objects[f"Pod/{pod}"] = READY
                objects[f"PersistentVolumeClaim/data-{pod}"] = {"spec": {}}
    return objects


def checked(
    installed: Objects,
    values: str,
    *,
    is_install: bool = False,
    alias: str = "kvraft",
    only: str = "checks.yaml",
) -> subprocess.CompletedProcess[str]:
    """Renders only one template, because Helm would ask the server for the schemas of the other objects. Its
    output is the hook that Helm would run first, if there is one."""
    with tempfile.TemporaryDirectory() as directory:
        chart = shutil.copytree(CHART, Path(directory, "chart"))
        metadata = chart / "Chart.yaml"  # an alias replaces the chart's name
        metadata.write_text(metadata.read_text().replace("name: kvraft", f"name: {alias}"))
        for each in (chart / "templates").glob("*.yaml"):
            if each.name == "nodes.yaml":
                each.write_text(each.read_text().partition("\n")[2])  # only its definitions
            elif each.name != only:
                each.unlink()
        words = ["--dry-run=server", f"--kubeconfig={directory}/kubeconfig", f"--set={values}"]
        with api_server(installed, Path(directory)):
            return template(*words, *([] if is_install else ["--is-upgrade"]), chart=chart)
