"""The guard Job: fails if its revision of the release would lose data, stop the service or split the cluster.

It runs in that revision's image, before an installation, upgrade, rollback or synchronization changes any
object. templates/guard.yaml describes the revision, which is called the target here.
"""

import json
import os
import re
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from typing import Any

from kvraft.machine.features import LATEST
from kvraft.version import __version__

from .api import Object, get, select

Target = dict[str, Any]
Version = tuple[int, ...]

METRICS_TIMEOUT_S = 5.0
ROLLING_LEVEL_MIN = 8
ROLLING_VERSION_MIN = (0, 9, 0)
"""Below this version or that feature level, an upgrade needs a stop."""
RECORDING_VERSION_MIN = (1, 0, 0)
"""From this version, the chart records every generated key in a ConfigMap."""
WITH_A_STOP = "Upgrade with these values and stopped=true, and then without stopped"


@dataclass(frozen=True)
class Cell:
    """A StatefulSet of the running release."""

    manifest: Object
    ready: list[int]
    """The ordinals of its ready pods."""
    metrics: str
    """Those of all pods that respond."""

    @property
    def name(self) -> str:
        return str(self.manifest["metadata"]["name"])

    @property
    def replicas(self) -> int:
        return int(self.manifest["spec"]["replicas"])

    @property
    def pod(self) -> Object:
        """The spec of its pods."""
        return dict(self.manifest["spec"]["template"]["spec"])

    @property
    def version(self) -> Version:
        """That of its chart. If a tool has replaced that label, it counts as this image's version."""
        label = self.manifest["metadata"].get("labels", {}).get("app.kubernetes.io/version", "")
        return parse_version(label if re.match(r"\d+\.\d+\.\d+", label) else __version__)

    @property
    def has_tls(self) -> bool:
        return any(volume["name"] == "peers" for volume in self.pod["volumes"])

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


def parse_version(text: str) -> Version:
    """Returns the major, minor and patch numbers."""
    return tuple(map(int, re.findall(r"\d+", text)[:3]))


def annotation(item: Object, name: str) -> str:
    """Returns an annotation, or an empty string."""
    return str(item["metadata"].get("annotations", {}).get(name, ""))


def node_container(pod_spec: Object) -> Object:
    """Returns the node's container. A service mesh can put its own first."""
    return dict(next(each for each in pod_spec["containers"] if each["name"] == "kvraft"))


def metrics_of(pod: Object) -> str:
    """Returns a node's metrics, or an empty string if it does not respond."""
    if not (host := pod["status"].get("podIP")):
        return ""
    (port,) = (
        each["containerPort"] for each in node_container(pod["spec"])["ports"] if each["name"] == "ops"
    )
    try:
        with closing(HTTPConnection(host, port, timeout=METRICS_TIMEOUT_S)) as connection:
            connection.request("GET", "/metrics")
            return connection.getresponse().read().decode()
    except (OSError, HTTPException) as error:
        print(f"cannot ask {pod['metadata']['name']} for its shards and feature level: {error}", flush=True)
        return ""


def is_ready(pod: Object) -> bool:
    """Returns whether a pod passes its readiness probe."""
    conditions = pod["status"].get("conditions", ())
    return any((each["type"], each["status"]) == ("Ready", "True") for each in conditions)


def has_succeeded(job: Object) -> bool:
    """Returns whether a Job's pod has exited with 0."""
    return bool(job["status"].get("succeeded"))


def has_auth(cell: Cell) -> bool:
    """Returns whether the chart has enabled auth. Up to 0.9.0, only the nodes' configuration shows that."""
    if recorded := annotation(cell.manifest, "kvraft/auth"):
        return recorded == "true"
    config = get("Secret", f"{cell.name}-config") or {}
    return "initial-auth.json" in config.get("data", {})


def instance_of(stateful_set: Object) -> str | None:
    """Returns None unless it is kvraft's. Uses the selector, because some tools replace the labels."""
    labels = stateful_set["spec"]["selector"].get("matchLabels", {})
    is_kvraft = labels.get("app.kubernetes.io/name") in ("kvraft", "kvraft-cell")
    return labels.get("app.kubernetes.io/instance") if is_kvraft else None


def running_cells(stateful_sets: list[Object], instance: str) -> Iterator[Cell]:
    """Yields the cells of an instance."""
    found = select("Pod", f"app.kubernetes.io/instance={instance}")
    pods = {each["metadata"]["name"]: each for each in found}
    for each in stateful_sets:
        if instance_of(each) != instance:
            continue
        name, replicas = each["metadata"]["name"], each["spec"]["replicas"]
        ordinals = [ordinal for ordinal in range(1, replicas + 1) if f"{name}-{ordinal}" in pods]
        own = {ordinal: pods[f"{name}-{ordinal}"] for ordinal in ordinals}
        with ThreadPoolExecutor(32) as pool:
            metrics = "\n".join(pool.map(metrics_of, own.values()))
        yield Cell(each, [ordinal for ordinal, pod in own.items() if is_ready(pod)], metrics)


def check_name(stateful_sets: list[Object], target: Target) -> Iterator[str]:
    """Yields a problem if this installation runs under another name, and so has other volumes."""
    alias = target["owner"].partition("/")[2]
    for each in stateful_sets:
        instance = instance_of(each)
        # Up to 0.8.0, a StatefulSet named no owner, and its instance was the release.
        owner = annotation(each, "kvraft/owner") or f"{instance}/{alias}"
        if instance and instance != target["instance"] and owner == target["owner"]:
            yield (
                "fullnameOverride cannot change, because the nodes would start without their data: "
                f"set it to {instance}"
            )


def check_defaults(first: Cell, target: Target) -> Iterator[str]:
    """Yields a problem if the default of TLS or auth would lock out the clients of the running release."""
    enabled = {"tls": first.has_tls, "auth": has_auth(first)}
    if lacking := [f"{key}.enabled" for key in target["unchosen"] if not enabled[key]]:
        kept, secured = (",".join(f"{each}={value}" for each in lacking) for value in ("false", "true"))
        stop = ",stopped=true, and then stopped=false" if "tls.enabled" in lacking else ""
        yield (
            f"{first.name} runs without {' and '.join(lacking)}, whose default is true. To keep it so, set "
            f"{kept}. To secure it, give your clients credentials, and set {secured}{stop}"
        )


def has_existed(secret: str, first: Cell | None, instance: str) -> bool:
    """Returns whether a missing key was once generated. `first` is cell 0, unless it is not installed."""
    if get("ConfigMap", secret):
        return True
    if first is None:
        return False
    jobs = [each for each in select("Job", f"kvraft/setup={instance}") if secret in json.dumps(each["spec"])]
    if any(map(has_succeeded, jobs)):
        return True
    is_mounted = json.dumps(secret) in json.dumps(first.pod)
    # Until a setup Job has succeeded, the nodes wait for a Secret that has never existed.
    may_be_unrecorded = first.version < RECORDING_VERSION_MIN and not jobs
    return is_mounted and (bool(first.ready) or may_be_unrecorded)


def check_keys(first: Cell | None, target: Target) -> Iterator[str]:
    """Yields a problem for each generated key that has been deleted."""
    for secret, error_if_lost in target["keys"].items():
        if not get("Secret", secret) and has_existed(secret, first, target["instance"]):
            yield error_if_lost


def check_removal(cell: Cell) -> Iterator[str]:
    """Yields a problem if a cell that the target lacks may still serve. A removed cell stays ready."""
    if cell.ready or cell.shards:
        yield (
            f"{cell.name} is still serving. Before you lower cells, run `kvctl cell drain` and "
            f"`kvctl cell remove`, and then `kubectl delete statefulset {cell.name}`"
        )


def check_stop(cell: Cell, action: str, target: Target) -> Iterator[str]:
    """Yields a problem if the target would stop a working cell by accident."""
    is_intended = action == "stop" and not target["isRollback"]
    has_quorum = 2 * len(cell.ready) > cell.replicas
    if has_quorum and not is_intended:
        yield f"{cell.name} has a quorum, but this revision would {action} it"


def check_restart(cell: Cell, wanted: Target, target: Target) -> Iterator[str]:
    """Yields the reasons why a running cell cannot reach the target one pod at a time."""
    for pod in (f"{cell.name}-{ordinal}" for ordinal in cell.ready if ordinal > wanted["replicas"]):
        yield f"{pod} is still a member. Run `kvctl member remove {pod}`, and wait until it is not ready"
    if cell.replicas == 1:
        return
    if cell.has_tls != target["hasTls"]:
        yield (
            f"nodes with and without TLS cannot reach each other, so all must restart together. {WITH_A_STOP}"
        )
    is_changed = annotation(cell.manifest, "kvraft/template") != wanted["template"]
    # A rollback can return to the template that the pods still have.
    if is_changed and not cell.ready and not target["isRollback"]:
        yield f"no node of {cell.name} is ready, so a rolling restart cannot finish. {WITH_A_STOP}"


def check_image(cell: Cell, target: Target) -> Iterator[str]:
    """Yields a problem if this image cannot join a running cell."""
    level, is_changed = cell.feature_level, node_container(cell.pod)["image"] != target["image"]
    if cell.version < ROLLING_VERSION_MIN or (is_changed and level and level < ROLLING_LEVEL_MIN):
        yield f"{cell.name} is so old that it has no rolling upgrade. {WITH_A_STOP}, and finalize"
    elif level and level > LATEST:
        yield f"{cell.name} is finalized at feature level {level}, but this image supports only {LATEST}"
    elif level is None and is_changed and cell.ready and parse_version(__version__) <= cell.version:
        yield (
            f"no pod of {cell.name} reports its feature level, so this image may be too old. The Job must be "
            "able to reach their ops port"
        )


def check_cell(cell: Cell, target: Target) -> Iterator[str]:
    """Yields the reasons why an installed cell cannot be changed to the target."""
    wanted = target["cells"].get(cell.name)
    if wanted is None:
        yield from check_removal(cell)
    elif wanted["action"] != "run":
        yield from check_stop(cell, wanted["action"], target)
    elif cell.replicas:
        yield from check_restart(cell, wanted, target)
        yield from check_image(cell, target)


def check_data_jobs(name: str, action: str) -> Iterator[str]:
    """Yields a problem if a stopped cell would continue after a restore or recovery that did not succeed."""
    restore, recovery = (get("Job", f"{name}-{role}") for role in ("restore", "recover"))
    starts_early = action == "run" and restore and not has_succeeded(restore)
    if starts_early or (action != "stop" and restore and restore["status"].get("failed")):
        yield f"job/{name}-restore has not succeeded. To try again, set stopped=true first"
    if action == "run" and recovery and not has_succeeded(recovery):
        yield f"job/{name}-recover has not succeeded: read its log. To try again or to give up, delete it"


def check_dry_runs(instance: str) -> Iterator[str]:
    """Yields a problem for each test of a restore that has not succeeded."""
    for job in select("Job", f"kvraft/dry-run={instance}"):
        if not has_succeeded(job):
            yield (
                f"job/{job['metadata']['name']} has not succeeded, so the restore may fail too: read its "
                "log, and repeat the dry run"
            )


def check_volumes(name: str, installed: Cell | None, target: Target) -> Iterator[str]:
    """Yields the steps of a cell's restore or recovery that are out of order."""
    wanted = target["cells"][name]
    if installed and installed.replicas == 0:
        yield from check_data_jobs(name, wanted["action"])
    elif wanted["action"] == "stop" and wanted["isDryRun"]:
        yield from check_dry_runs(target["instance"])
    for claim in wanted["obsoleteClaims"]:
        if get("PersistentVolumeClaim", claim):
            yield (
                f"the claim {claim} must be deleted first, because its data belongs to the earlier cluster "
                "(docs/operating/kubernetes-recovery.md)"
            )


def problems(target: Target) -> Iterator[str]:
    """Yields the reasons why the release cannot be changed to the target."""
    stateful_sets = select("StatefulSet")
    cells = {each.name: each for each in running_cells(stateful_sets, target["instance"])}
    first = cells.get(target["firstCell"])
    yield from check_name(stateful_sets, target)
    if first and not target["isRollback"]:
        yield from check_defaults(first, target)
    yield from check_keys(first, target)
    for cell in cells.values():
        yield from check_cell(cell, target)
    for name in target["cells"]:
        yield from check_volumes(name, cells.get(name), target)


def main(target: Target) -> None:
    """Exits with all problems, each named once."""
    if found := dict.fromkeys(problems(target)):
        sys.exit("\n".join([*found, "nothing was changed (docs/operating/kubernetes-maintenance.md)"]))


if __name__ == "__main__":
    main(json.loads(os.environ["TARGET"]))
