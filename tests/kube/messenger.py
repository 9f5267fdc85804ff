"""The release `chat`, as the manual installs it."""

from __future__ import annotations

import json

from tests.kube.kubectl import eventually, get, kubectl

NAMESPACE = "messages"
PAUSE_MAX_S = 5
ARCHIVE_LAG_S = 25
"""The archive is written every 10 s, and the cells' common point can be an interval older."""


def kvctl(*words: str, stdin: str = "") -> str:
    return kubectl("exec", "--stdin", "chat-1", "--", "kvctl", *words, stdin=stdin)


def members() -> list[int]:
    return [json.loads(each)["id"] for each in kvctl("member", "list", "--output=json").splitlines()]


def await_pods() -> None:
    """Waits until all workloads are up to date and available, and no earlier pod is left."""

    def is_settled() -> bool:
        workloads = get("statefulsets,deployments")
        counts = ("updatedReplicas", "availableReplicas", "replicas")
        return not any("deletionTimestamp" in each["metadata"] for each in get("pods")) and all(
            each["status"].get("observedGeneration") == each["metadata"]["generation"]
            and {each["status"].get(count, 0) for count in counts} == {each["spec"]["replicas"]}
            for each in workloads
        )

    eventually(is_settled)
