"""The chart's containers as processes on this machine. `tests/deploy/kube` runs them on Kubernetes."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from kvraft.machine.features import LATEST
from tests.cluster.support.harness import PATIENCE_S, until
from tests.deploy.containers import Container, Release, script
from tests.deploy.rendering import OPEN, rendered

pytestmark = pytest.mark.needs("helm")

VALUES = "config.segment_bytes=4MiB,auth.issuer.name=login,auth.issuer.generateKey=true"


class Pods(ExitStack):
    def __init__(self, directory: Path) -> None:
        super().__init__()
        self.release = Release({}, directory)
        self._running: dict[tuple[str, int], subprocess.Popen[bytes]] = {}

    def upgrade(self, values: str) -> None:
        self.release.objects = rendered(f"--set={VALUES},{values}")

    def start(self, name: str, *ordinals: int) -> None:
        """Replaces the pods that are running."""
        for ordinal in ordinals or (0,):
            self.stop(name, ordinal)
            container = self.release.container(name, ordinal)
            process = subprocess.Popen(
                [*container.words, "--stop-at-eof"], env=_environment(container), stdin=subprocess.PIPE
            )
            self._running[name, ordinal] = self.enter_context(process)

    def stop(self, name: str, *ordinals: int) -> None:
        for ordinal in ordinals:
            if process := self._running.pop((name, ordinal), None):
                process.communicate()

    def run(self, name: str) -> str:
        """Runs a Job or a test to its end, and returns its output."""
        container = self.release.container(name)
        done = _run(container.words, container)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def kvctl(self, ordinal: int, *words: str) -> str:
        """Repeats `kubectl exec` until it succeeds."""
        container, outputs = self.release.container("StatefulSet/chat", ordinal), []

        def succeeds() -> bool:
            assert self._running["StatefulSet/chat", ordinal].poll() is None, f"pod {ordinal} has exited"
            done = _run([sys.executable, "-m", "kvctl", *words], container)
            print(done.stderr, end="")  # for the report of a failure
            outputs.append(done.stdout)
            return done.returncode == 0

        until(succeeds, f"kvctl {' '.join(words)} succeeds")
        return outputs[-1]


def _environment(container: Container) -> dict[str, str]:
    return (
        os.environ | container.environment | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    )


def _run(words: list[str], container: Container) -> subprocess.CompletedProcess[str]:
    environment = _environment(container)
    return subprocess.run(
        words,
        env=environment,
        cwd=container.root,
        capture_output=True,
        text=True,
        timeout=3 * PATIENCE_S,
        check=False,
    )


@pytest.fixture
def pods() -> Iterator[Pods]:
    with tempfile.TemporaryDirectory() as directory, Pods(Path(directory)) as pods:  # short, for the sockets
        yield pods


def shard_counts(pods: Pods) -> list[int]:
    return [
        json.loads(each)["shard_count"] for each in pods.kvctl(1, "cell", "list", "-o", "json").splitlines()
    ]


def issuers(pods: Pods) -> list[str]:
    return [json.loads(each)["name"] for each in pods.kvctl(1, "issuer", "list", "-o", "json").splitlines()]


def test_two_cells_carry_a_first_message_without_a_manual_step(pods: Pods) -> None:
    # The users' rows stay unflushed, so the sizes of their shards do not show them.
    pods.upgrade("cells=2,founders=1,replicas=1,config.flush_interval_ms=60000")
    for name in ("chat", "chat-cell1"):
        pods.start(f"StatefulSet/{name}", 1)
    pods.start("Deployment/chat-gateway")
    pods.upgrade("cells=2,founders=1,replicas=1,restore.dryRun=true,restore.file=a,backups.claimName=saved")
    assert "nothing was changed" in pods.run("Job/chat-configure"), "an empty cluster gets no users"
    pods.upgrade("cells=2,founders=1,replicas=1")
    pods.run("Job/chat-configure")
    assert pods.run("Pod/chat-test").splitlines() == [
        "an anonymous write was refused",
        "helm-test-bob received from helm-test-ann: hello",
    ]
    assert shard_counts(pods) == [512, 512]
    pods.kvctl(1, "status", "--check")
    pods.kvctl(1, "shard", "move", "0-15", "--to=1")
    pods.kvctl(1, "shard", "move", "1000-1023", "--to=1")
    moved = shard_counts(pods)
    replacement = "cells=2,founders=1,replicas=1,auth.issuer.name=other,auth.issuer.replaces=login"
    pods.upgrade(f"{replacement},auth.issuer.generateKey=false,auth.issuer.jwks=unusable")
    with pytest.raises(AssertionError):
        pods.run("Job/chat-configure")
    assert issuers(pods) == ["login"], "the users keep their issuer if the new one is refused"
    pods.upgrade(replacement)
    pods.run("Job/chat-configure")
    assert shard_counts(pods) == moved != [512, 512], "an upgrade moves no user's data"
    assert issuers(pods) == ["other"]


@pytest.mark.release(covered_by="test_two_cells_carry_a_first_message_without_a_manual_step")
def test_the_shards_are_spread_only_without_users_also_by_a_repeated_job(pods: Pods) -> None:
    values = "cells=2,founders=1,replicas=1,config.flush_interval_ms=60000"
    pods.upgrade(values)
    for name in ("chat", "chat-cell1"):
        pods.start(f"StatefulSet/{name}", 1)
    pods.upgrade("founders=1,replicas=1")
    pods.run("Job/chat-configure")  # registers the issuer
    pods.kvctl(1, "cell", "add", "1", pods.release.address("chat-cell1-1.chat-cell1-nodes.messages.svc:7002"))
    pods.upgrade(values)
    pods.run("Job/chat-configure")
    assert shard_counts(pods) == [512, 512], "the Job that added the cell was interrupted"

    pods.kvctl(1, "shard", "move", "0-1023", "--to=1")
    pods.kvctl(1, "issuer", "rm", "login")
    pods.kvctl(1, "device", "add", "ann", "phone")
    pods.run("Job/chat-configure")
    assert shard_counts(pods) == [0, 1024], "the user's rows are not flushed yet"


def test_the_guard_job_reads_a_cells_shards_and_level(pods: Pods) -> None:
    pods.release.objects = rendered(f"--set={OPEN},cells=2,founders=1,replicas=1,config.segment_bytes=4MiB")
    for name in ("chat", "chat-cell1"):
        pods.start(f"StatefulSet/{name}", 1)
    node = "chat-cell1-1.chat-cell1-nodes.messages.svc"
    pods.kvctl(1, "cell", "add", "1", pods.release.address(f"{node}:7002"))
    pods.kvctl(1, "shard", "move", "0", "--to=1")
    guard, port = script("guard.py"), int(pods.release.address(f"{node}:9601").rpartition(":")[2])
    spec = {"containers": [{"name": "kvraft", "ports": [{"name": "ops", "containerPort": port}]}]}

    def reported() -> tuple[int | None, int | None]:
        metrics = guard["metrics_of"]({"spec": spec, "status": {"podIP": "127.0.0.1"}})
        cell = guard["Cell"](manifest={}, ready=[1], metrics=metrics)
        return cell.shards, cell.feature_level

    until(lambda: reported() == (1, LATEST), "the cell reports its shard")
    pods.kvctl(1, "cell", "drain", "1")
    until(lambda: reported() == (0, LATEST), "the cell reports no shard")


def test_an_open_release_is_secured_recovered_and_restored(pods: Pods) -> None:
    nodes, backups = "StatefulSet/chat", "backups.archive=saved,config.backup_archive_interval_ms=200ms"
    pods.release.objects = rendered("--set=auth.enabled=false,config.segment_bytes=4MiB")
    pods.start(nodes, 1, 2, 3)
    pods.kvctl(1, "put", "key", "kept")
    pods.kvctl(1, "member", "lead", "1")

    pods.upgrade(backups)
    pods.start(nodes, 3)  # a rollout continues only when this follower is ready, which needs auth
    until(lambda: json.loads(pods.kvctl(3, "auth", "whoami", "-o", "json"))["enabled"], "auth is enabled")
    pods.start(nodes, 2, 1)
    pods.kvctl(2, "put", "other", "kept")

    def lose(*ordinals: int) -> None:
        pods.stop(nodes, 1, 2, 3)
        for ordinal in ordinals:
            shutil.rmtree(pods.release.directory / f"data-chat-{ordinal}")

    def assert_serves() -> None:
        pods.upgrade(backups)
        pods.start(nodes, 1, 2, 3)
        for ordinal in (1, 2, 3):
            assert "kept" in pods.kvctl(ordinal, "get", "key")

    lose(1, 3)
    pods.upgrade(f"{backups},recover.pod=2")
    cluster_id = pods.run("Job/chat-inspect-2").splitlines()[1].split()[2]
    pods.upgrade(f"{backups},recover.pod=2,recover.acceptDataLoss={cluster_id}")
    pods.run("Job/chat-recover")
    shutil.rmtree(pods.release.directory / "data-chat-2" / "replaced")
    with pytest.raises(AssertionError, match="does not have cluster"):  # as after `helm rollback`
        pods.run("Job/chat-recover")
    assert_serves()

    pods.upgrade(f"{backups},restore.until=latest,restore.dryRun=true")
    container = pods.release.container("Job/chat-dry-run")
    until(lambda: "nothing was changed." in _run(container.words, container).stdout, "the archive is written")
    lose(1, 2, 3)
    pods.upgrade(f"{backups},restore.until=latest")
    pods.run("Job/chat-restore")
    assert_serves()
