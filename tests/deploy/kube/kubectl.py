"""kubectl and Helm, for tests in the cluster's namespaces. Both use the current context's namespace."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from tests.deploy.kube.cluster import Cluster
from tests.deploy.lab.commands import run

SYSTEM_NAMESPACES = ("default", "kube-node-lease", "kube-public", "kube-system")


def kubectl(*words: str | Path, stdin: str = "") -> str:
    return run("kubectl", *words, stdin=stdin)


def helm(*words: str | Path, stdin: str = "") -> str:
    return run("helm", *words, stdin=stdin)


def get(*words: str) -> Any:
    """Returns an object, or the items of a list."""
    found = json.loads(kubectl("get", *words, "--output=json"))
    return found.get("items", found)


def apply(*objects: dict[str, Any]) -> None:
    kubectl("apply", "--filename=-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


def _end(log: str) -> str:
    """Returns the last lines, without those about the prober."""
    return "\n".join([line for line in log.splitlines() if '"CREDENTIALS_MISSING"' not in line][-40:])


def diagnosis() -> str:
    """Returns the pods, the latest events and the ends of all logs."""
    kinds = "pods,jobs,persistentvolumeclaims,certificates,ingresses"
    parts = [run("kubectl", "get", kinds, "--all-namespaces", "--output=wide", check=False)]
    events = run("kubectl", "get", "events", "--all-namespaces", "--sort-by=.lastTimestamp", check=False)
    parts.append(_end(events))
    for pod in get("pods", "--all-namespaces"):
        name, namespace = pod["metadata"]["name"], pod["metadata"]["namespace"]
        logs = ("kubectl", "logs", name, "--namespace", namespace, "--all-containers")
        if any(each["restartCount"] for each in pod["status"].get("containerStatuses", ())):
            parts.append(f"--- {name}, before its restart\n{_end(run(*logs, '--previous', check=False))}")
        parts.append(f"--- {name}\n{_end(run(*logs, check=False))}")
    files = (Cluster().state / "logs" / f"{name}.log" for name in ("certificates", "volumes"))
    return "\n".join([*parts, run("tail", "--lines=10", *files)])
