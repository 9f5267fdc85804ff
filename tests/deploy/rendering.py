"""Renders the Helm chart."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path
from typing import Any

import kubernetes_validate
import yaml

from tests.docs.blocks import ROOT, blocks_of

CHART = ROOT / "deploy" / "helm" / "kvraft"
KUBERNETES = "1.34"
OF_OPERATORS = {"Certificate", "Issuer", "PodMonitor", "PrometheusRule", "ServiceMonitor"}
OPEN = "tls.enabled=false,auth.enabled=false"
Objects = dict[str, Any]
"""By KIND/NAME."""


def template(*words: str, release: str = "chat", chart: Path = CHART) -> subprocess.CompletedProcess[str]:
    command = ["helm", "template", release, str(chart), "--namespace", "messages", *words]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def rendered(*words: str, release: str = "chat", chart: Path = CHART) -> Objects:
    return objects_of(template(*words, release=release, chart=chart))


def objects_of(result: subprocess.CompletedProcess[str]) -> Objects:
    assert result.returncode == 0, result.stderr
    found = [each for each in yaml.load_all(result.stdout, yaml.CSafeLoader) if each]
    objects = {f"{each['kind']}/{each['metadata']['name']}": each for each in found}
    assert len(objects) == len(found), "two objects have the same name"
    return objects


def validated(objects: Objects) -> Objects:
    for each in objects.values():
        if each["kind"] not in OF_OPERATORS:
            kubernetes_validate.validate(each, KUBERNETES, strict=True)
    return objects


def rendered_with(*settings: str, release: str = "chat") -> Objects:
    """Also validates the workloads."""
    objects = rendered("--set", ",".join(settings), release=release)
    kinds = (
        "StatefulSet",
        "Deployment",
        "Job",
        "CronJob",
        "HorizontalPodAutoscaler",
        "PersistentVolumeClaim",
    )
    validated({name: each for name, each in objects.items() if each["kind"] in kinds})
    return objects


def notes(directory: Path, *words: str) -> str:
    """`helm template` does not print the notes, so a copy of the chart renders them as an object."""
    chart = shutil.copytree(CHART, directory / "chart")
    shutil.copy(chart / "templates" / "NOTES.txt", chart)
    (chart / "templates" / "notes.yaml").write_text('notes: {{ tpl (.Files.Get "NOTES.txt") . | toJson }}')
    result = template("--show-only=templates/notes.yaml", *words, chart=chart)
    assert result.returncode == 0, result.stderr
    return yaml.safe_load(result.stdout)["notes"]


def manual_values(directory: Path) -> list[str]:
    """Returns a flag for each values file of kubernetes.md: the installation, its options, and a provider."""
    page = blocks_of(ROOT / "docs/operating/kubernetes.md")
    blocks = [each for each in page if each.language == "yaml" and not each.code.startswith("# app/")]
    for number, block in enumerate(blocks):
        (directory / f"values{number}.yaml").write_text(block.code)
    return [f"--values={directory}/values{number}.yaml" for number in range(len(blocks))]
