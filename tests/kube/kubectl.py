"""kubectl and Helm, for tests in the cluster's namespaces. Both use the current context's namespace."""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from tests.kube.cluster import Cluster

PATIENCE_S = 600.0
SYSTEM_NAMESPACES = ("default", "kube-node-lease", "kube-public", "kube-system")

T = TypeVar("T")


def run(*command: str | Path, stdin: str = "", check: bool = True) -> str:
    """Returns a command's output. Raises AssertionError if it fails."""
    done = subprocess.run(
        command, input=stdin, capture_output=True, text=True, timeout=PATIENCE_S, check=False
    )
    if not check:
        return done.stdout + done.stderr
    assert done.returncode == 0, f"{' '.join(map(str, command))}:\n{done.stdout}{done.stderr}"
    return done.stdout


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


def eventually(function: Callable[[], T], patience_s: float = PATIENCE_S) -> T:
    """Calls a function until it returns a true value and raises no AssertionError."""
    deadline = time.monotonic() + patience_s
    while True:
        try:
            result = function()
            assert result, f"still {result!r} after {patience_s:.0f} s"
            return result
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        time.sleep(1)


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
