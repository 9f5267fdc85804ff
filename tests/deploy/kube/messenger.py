"""The release `chat`, as the manual installs it."""

from __future__ import annotations

import json

from tests.deploy.kube import sources
from tests.deploy.kube.cache import ROOT
from tests.deploy.kube.kubectl import get, helm, kubectl
from tests.deploy.lab.commands import eventually, run

KUBERNETES = ROOT / "docs" / "operating" / "kubernetes.md"
MAINTENANCE = KUBERNETES.with_name("kubernetes-maintenance.md")
RECOVERY = KUBERNETES.with_name("kubernetes-recovery.md")
CHART = ROOT / sources.CHART
NAMESPACE = "messages"
TRAEFIK = "traefik.ingress.kubernetes.io"
PAUSE_MAX_S = 5
ARCHIVE_LAG_S = 25
"""The archive is written every 10 s, and the cells' common point can be an interval older."""


def kvctl(*words: str, stdin: str = "") -> str:
    return kubectl("exec", "--stdin", "chat-1", "--", "kvctl", *words, stdin=stdin)


def leader() -> str:
    """Returns the pod of cell 0's leader, which must be an initial member."""
    return f"chat-{json.loads(kvctl('status', '--output=json'))[0]['header']['leader_id']}"


def members() -> list[int]:
    return [json.loads(each)["id"] for each in kvctl("member", "list", "--output=json").splitlines()]


def refusal(values: str) -> str:
    return run("helm", "upgrade", "chat", CHART, "--reuse-values", "--set", values, check=False)


def revision() -> int:
    """Returns the deployed one."""
    history = json.loads(helm("history", "chat", "--output=json"))
    return max(each["revision"] for each in history if each["status"] == "deployed")


def configure_ingress() -> None:
    """Follows load-balancers.md. By default, Traefik waits 30 s for a lost gateway, and tries no other."""
    (ingress,) = get("ingress")
    service = ingress["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["name"]
    kubectl("annotate", "service", service, f"{TRAEFIK}/service.serverstransport=connect-timeout@file")
    kubectl("annotate", "ingress", "--all", f"{TRAEFIK}/router.middlewares=retry@file")


def await_pods() -> None:
    """Waits until all workloads are up to date and ready, and no earlier pod is left."""

    def is_settled() -> bool:
        workloads = get("statefulsets,deployments")
        counts = ("updatedReplicas", "readyReplicas", "replicas")
        pods = [each for each in get("pods") if each["status"]["phase"] not in ("Succeeded", "Failed")]
        served = [each for each in pods if each["spec"]["restartPolicy"] == "Always"]
        # A workload's status lags behind a pod that has just been lost.
        return (
            sum(each["spec"]["replicas"] for each in workloads) == len(served)
            and all(map(is_ready, served))
            and all(
                each["status"].get("observedGeneration") == each["metadata"]["generation"]
                and {each["status"].get(count, 0) for count in counts} == {each["spec"]["replicas"]}
                for each in workloads
            )
        )

    eventually(is_settled)


def is_ready(pod: dict) -> bool:
    conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", ())}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]
