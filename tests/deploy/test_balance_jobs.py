"""The systemd timer and the CronJob that balance shards: their commands run here against a fake cluster."""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path

import pytest

from tests.deploy.rendering import rendered_with
from tests.support.fakes.cell_service import fake_cells
from tests.support.requirements import program
from tests.unit.cli.served import run_at

SERVICE = Path(__file__).parents[2] / "deploy" / "systemd" / "kvraft-balance.service"


def assert_balances(commands: Iterable[Sequence[str]]) -> None:
    """Two runs move one of two busy shards to the idle cell, and leave it there."""
    with fake_cells() as cells:
        run_at(cells.endpoints, "cell", "add", "1", "10.0.1.1:7002")
        cells.usage = {7: (0, 500), 700: (0, 500)}
        for executable, *words in 2 * list(commands):
            assert Path(executable).name == "kvctl"
            result = run_at(cells.endpoints, *words)
            assert result.exit_code == 0, result.output
        assert result.stdout == "moved 0 shards\n"
        assert [shard for shard, owner in enumerate(cells.map.owners) if owner] in ([7], [700])


def test_the_service_balances_by_load(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    text = SERVICE.read_text()
    (flags,) = re.findall(r"^Environment=PLAN_FLAGS=(.*)$", text, re.MULTILINE)
    lines = re.findall(r"^ExecStart=(.*)$", text, re.MULTILINE)
    assert_balances(line.replace("$PLAN_FLAGS", flags).split() for line in lines)


@pytest.mark.needs("systemd")
def test_the_timer_starts_the_service(tmp_path: Path) -> None:
    timer = shutil.copy(SERVICE.with_suffix(".timer"), tmp_path)
    service = SERVICE.read_text().replace("/opt/kvraft/bin/kvctl", program("true"))
    (tmp_path / SERVICE.name).write_text(service)
    command = ["systemd-analyze", "verify", "--man=no", timer]
    verified = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (verified.returncode, SERVICE.stem in verified.stderr) == (0, False), verified.stderr


@pytest.mark.needs("helm")
def test_the_cron_job_reaches_every_cell_and_balances_by_load(tmp_path: Path) -> None:
    found = rendered_with(
        "cells=2,balance.schedule=@hourly,balance.tokenSecret=secret",
        "tls.enabled=true,tls.clients.issuer.name=a,tls.peers.issuer.name=b",
    )
    job = found["CronJob/chat-balance"]["spec"]
    assert (job["concurrencyPolicy"], job["suspend"]) == ("Forbid", False)
    pod = job["jobTemplate"]["spec"]["template"]
    for name in ("chat", "chat-cell1"):
        callers = found[f"NetworkPolicy/{name}"]["spec"]["ingress"][1]["from"]
        assert {"podSelector": {"matchLabels": pod["metadata"]["labels"]}} in callers
    volumes = {each["name"]: each.get("secret", {}).get("secretName") for each in pod["spec"]["volumes"]}
    certificate = found["Certificate/chat-balance"]["spec"]["secretName"]
    assert volumes == {"plan": None, "clients": certificate, "token": "secret"}
    containers = pod["spec"]["initContainers"] + pod["spec"]["containers"]
    for container in containers:
        files = [each["value"] for each in container["env"] if each["name"].endswith("_FILE")]
        mounts = {each["mountPath"] for each in container["volumeMounts"]}
        assert mounts == {"/plan", *(str(Path(each).parent) for each in files)}
    assert_balances(
        [word.replace("/plan/", f"{tmp_path}/") for word in each["command"]] for each in containers
    )
