"""The guard Job: fails if its revision of the release would stop the service or split the cluster.

It runs in that revision's image, before a rollback or a synchronization changes any object.
"""

import json
import os
import re
import ssl
import sys
import urllib.parse
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

from kvraft.machine.features import LATEST

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
TIMEOUT_S = 5.0
ROLLING_LEVEL_MIN = 8
"""Below this feature level, an upgrade needs a stop."""


@dataclass(frozen=True)
class Cell:
    """A StatefulSet of the running release."""

    name: str
    replicas: int
    has_tls: bool
    image: str
    ready: list[int]
    """The ordinals of its ready pods."""
    metrics: str
    """Those of all pods that respond."""

    @property
    def shards(self) -> int | None:
        """The number that it owns, if a pod reports it."""
        return self._highest(r"^kvraft_cell_shards (\d+)")

    @property
    def feature_level(self) -> int | None:
        """Its level, if a pod reports it."""
        return self._highest(r'^kvraft_build_info{.*feature_level="(\d+)"')

    def _highest(self, pattern: str) -> int | None:
        return max(map(int, re.findall(pattern, self.metrics, re.MULTILINE)), default=None)


def listed(group: str, kind: str, selector: str = "") -> list[dict[str, Any]]:
    """Returns the namespace's objects of a kind. Exits if they cannot be read."""
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"]
    server = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    query = urllib.parse.urlencode({"labelSelector": selector})
    request = urllib.request.Request(
        f"https://{server}/{group}/namespaces/{(ACCOUNT / 'namespace').read_text()}/{kind}?{query}",
        headers={"Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}"},
    )
    context = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the CAs of older clusters lack a key identifier
    try:
        with urllib.request.urlopen(request, timeout=30, context=context) as response:
            return list(json.load(response)["items"])
    except OSError as error:
        sys.exit(f"the release could not be checked, because its {kind} cannot be listed: {error}")


def metrics_of(pod: dict[str, Any]) -> str:
    """Returns a node's metrics, or nothing if it does not respond."""
    if not (host := pod["status"].get("podIP")):
        return ""
    (port,) = (
        each["containerPort"] for each in pod["spec"]["containers"][0]["ports"] if each["name"] == "ops"
    )
    try:
        with closing(HTTPConnection(host, port, timeout=TIMEOUT_S)) as connection:
            connection.request("GET", "/metrics")
            return connection.getresponse().read().decode()
    except (OSError, HTTPException) as error:
        print(f"cannot ask {pod['metadata']['name']} for its shards and feature level: {error}", flush=True)
        return ""


def is_ready(pod: dict[str, Any]) -> bool:
    """Returns whether a pod passes its readiness probe."""
    conditions = pod["status"].get("conditions", ())
    return any((each["type"], each["status"]) == ("Ready", "True") for each in conditions)


def has_tls(stateful_set: dict[str, Any]) -> bool:
    """Returns whether a cell's nodes use TLS."""
    return any(volume["name"] == "peers" for volume in stateful_set["spec"]["template"]["spec"]["volumes"])


def instance_of(stateful_set: dict[str, Any]) -> str | None:
    """Returns None unless it is kvraft's. Uses the selector, because some tools replace the labels."""
    labels = stateful_set["spec"]["selector"].get("matchLabels", {})
    is_kvraft = labels.get("app.kubernetes.io/name") in ("kvraft", "kvraft-cell")
    return labels.get("app.kubernetes.io/instance") if is_kvraft else None


def other_names(stateful_sets: list[dict[str, Any]], target: dict[str, Any]) -> Iterator[str]:
    """Yields the instances of this installation that are not the target's."""
    alias = target["owner"].partition("/")[2]
    for each in stateful_sets:
        instance = instance_of(each)
        # Up to 0.8.0, a StatefulSet named no owner, and its instance was the release.
        owner = each["metadata"].get("annotations", {}).get("kvraft/owner", f"{instance}/{alias}")
        if instance and instance != target["instance"] and owner == target["owner"]:
            yield instance


def unchosen(stateful_sets: list[dict[str, Any]], target: dict[str, Any]) -> Iterator[str]:
    """Yields the values whose defaults would lock out the clients of the running release."""
    for each in stateful_sets:
        if instance_of(each) == target["instance"]:
            # Without the annotation, the release is of a chart in which these values gave it no auth.
            has_auth = each["metadata"].get("annotations", {}).get("kvraft/auth") == "true"
            enabled = {"tls": has_tls(each), "auth": has_auth}
            yield from (f"{key}.enabled" for key in target["unchosen"] if not enabled[key])


def running_cells(stateful_sets: list[dict[str, Any]], instance: str) -> Iterator[Cell]:
    """Yields the cells of an instance."""
    found = listed("api/v1", "pods", f"app.kubernetes.io/instance={instance}")
    pods = {each["metadata"]["name"]: each for each in found}
    for each in stateful_sets:
        if instance_of(each) != instance:
            continue
        name, spec = each["metadata"]["name"], each["spec"]
        ordinals = [ordinal for ordinal in range(1, spec["replicas"] + 1) if f"{name}-{ordinal}" in pods]
        own = {ordinal: pods[f"{name}-{ordinal}"] for ordinal in ordinals}
        with ThreadPoolExecutor(32) as pool:
            metrics = "\n".join(pool.map(metrics_of, own.values()))
        ready = [ordinal for ordinal, pod in own.items() if is_ready(pod)]
        image = spec["template"]["spec"]["containers"][0]["image"]
        yield Cell(name, spec["replicas"], has_tls(each), image, ready, metrics)


def problems(cell: Cell, target: dict[str, Any]) -> Iterator[str]:
    """Yields the reasons why a cell cannot be changed to the target revision."""
    wanted = target["cells"].get(cell.name)
    if wanted is None:
        # The nodes of a removed cell stay ready, but they own no shard.
        if cell.shards or (cell.ready and cell.shards is None):
            yield (
                f"{cell.name} is still serving. First run `kvctl cell drain` and `kvctl cell remove`, and "
                f"then `kubectl delete statefulset {cell.name}`"
            )
        return
    if wanted["pause"]:
        is_intended = wanted["pause"] == "stop" and not target["isRollback"]
        if 2 * len(cell.ready) > cell.replicas and not is_intended:
            yield f"{cell.name} has a quorum, but this revision would {wanted['pause']} it"
        return
    for pod in (f"{cell.name}-{ordinal}" for ordinal in cell.ready if ordinal > wanted["replicas"]):
        yield f"{pod} is still a member. Run `kvctl member remove {pod}`, and wait until it is not ready"
    if cell.replicas > 1 and cell.has_tls != target["hasTls"]:
        yield f"nodes with and without TLS cannot reach each other, so {cell.name} needs stopped=true first"
    if (level := cell.feature_level) and level > LATEST:
        yield f"{cell.name} is finalized at feature level {level}, but this image supports only {LATEST}"
    if level and level < ROLLING_LEVEL_MIN and cell.image != target["image"]:
        yield f"{cell.name} is at feature level {level}, so its upgrade needs stopped=true first"
    if level is None and cell.ready and cell.image != target["image"]:
        yield (
            f"no pod of {cell.name} reports its feature level, so this image may be too old. The Job must be "
            "able to reach their ops port"
        )


def main(target: dict[str, Any]) -> None:
    """Exits with all problems."""
    stateful_sets = listed("apis/apps/v1", "statefulsets")
    found = [
        f"fullnameOverride cannot change, because the nodes would start without their data: set it to {name}"
        for name in sorted(set(other_names(stateful_sets, target)))
    ]
    found += [
        f"{value} defaults to true, but the release may run without it: set it to true or false"
        for value in sorted(set(unchosen(stateful_sets, target)))
    ]
    for cell in running_cells(stateful_sets, target["instance"]):
        found.extend(problems(cell, target))
    if found:
        sys.exit("\n".join([*found, "nothing was changed (docs/operating/kubernetes-maintenance.md)"]))


if __name__ == "__main__":
    main(json.loads(os.environ["TARGET"]))
