"""Runs the chart's checks of an upgrade against the objects of an installed release."""

from __future__ import annotations

import base64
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
        elif each["kind"] == "Secret":
            data = {
                name: base64.b64encode(text.encode()).decode()
                for name, text in each.get("stringData", {}).items()
            }
            metadata = each["metadata"] | {"annotations": {"meta.helm.sh/release-name": "chat"}}
            objects[key] = {"kind": "Secret", "metadata": metadata, "data": each.get("data", data)}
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
    reused: Path = CHART,
) -> subprocess.CompletedProcess[str]:
    """Renders only one template, because Helm would ask the server for the schemas of the other objects.
    As with `--reuse-values`, the default values are those of the chart `reused`."""
    with tempfile.TemporaryDirectory() as directory:
        chart = shutil.copytree(CHART, Path(directory, "chart"))
        shutil.copy(reused / "values.yaml", chart)
        metadata = chart / "Chart.yaml"  # an alias replaces the chart's name
        metadata.write_text(metadata.read_text().replace("name: kvraft", f"name: {alias}"))
        for each in (chart / "templates").glob("*.yaml"):
            if each.name == "nodes.yaml":
                each.write_text(each.read_text().partition("\n")[2])  # only its definitions
            elif each.name != only:
                each.unlink()
        words = ["--dry-run=server", f"--kubeconfig={directory}/kubeconfig", f"--set={values}"]
        words.append("--disable-openapi-validation")
        with api_server(installed, Path(directory)):
            return template(*words, *([] if is_install else ["--is-upgrade"]), chart=chart)
