"""Prometheus watches a real cluster to which things happen, and tells what it must, and nothing worse."""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
import signal
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvraft.client import ResourceExhausted
from kvraft.local.ports import free_ports
from kvraft.process import exit_codes
from kvraft.tls.authority import Authorities
from tests.cluster.support.harness import Cluster, Load, eventually
from tests.cluster.support.offline import put_offline
from tests.support.certificates import Issued, issue

pytestmark = pytest.mark.needs("prometheus")
RULES = Path(__file__).parents[3] / "deploy" / "prometheus" / "kvraft.rules.yml"
HASTE = {r"^ +for: .*\n": "", r"\[(5|10)m\]": "[10s]"}
"""What makes of minutes, for which something must have been so, no time at all."""


@contextlib.contextmanager
def prometheus(directory: Path, targets: list[str]) -> Iterator[int]:
    """Lets Prometheus look at the nodes twice a second. Yields its port."""
    rules = RULES.read_text()
    for found, instead in HASTE.items():
        rules = re.sub(found, instead, rules, flags=re.MULTILINE)
    (directory / "rules.yml").write_text(rules)
    config = {
        "global": {"scrape_interval": "500ms", "evaluation_interval": "500ms"},
        "rule_files": ["rules.yml"],
        "scrape_configs": [{"job_name": "test", "static_configs": [{"targets": targets}]}],
    }
    (directory / "prometheus.yml").write_text(json.dumps(config))
    (port,) = free_ports(1)
    command = [
        "prometheus",
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=series",
        f"--web.listen-address=127.0.0.1:{port}",
    ]
    with (directory / "prometheus.log").open("wb") as log:
        process = subprocess.Popen(command, cwd=directory, stdout=log, stderr=log)
    try:
        yield port
    finally:
        process.kill()
        process.wait()


def firing(port: int) -> dict[str, str]:
    """The alerts that are up, with their severity; none before Prometheus serves."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/api/v1/alerts", timeout=10) as answer:
            alerts = json.load(answer)["data"]["alerts"]
    except OSError:
        return {}
    return {
        each["labels"]["alertname"]: each["labels"]["severity"]
        for each in alerts
        if each["state"] == "firing"
    }


@pytest.mark.release(
    covered_by="unit/server/ops/test_metrics.py::test_alert_rules_fire_when_due_and_not_before"
)
def test_real_faults_fire_their_prometheus_alerts(tmp_path: Path) -> None:
    authorities = Authorities.create(tmp_path / "certs", "test")
    ops = {node_id: f"127.0.0.1:{port}" for node_id, port in enumerate(free_ports(3), 1)}
    file = tmp_path / "kvraft.toml"
    file.write_text("")

    async def story() -> None:
        cluster = Cluster(tmp_path, flags=[f"--config={file}"])
        for node_id, address in ops.items():
            mine = authorities.certify_node(node_id, ["127.0.0.1"])
            cluster.own_flags[node_id] = [
                f"--ops-address={address}",
                f"--peer-tls-cert-file={mine / 'peer.pem'}",
                f"--peer-tls-key-file={mine / 'peer-key.pem'}",
                f"--peer-tls-ca-file={mine / 'peer-ca.pem'}",
            ]
        with prometheus(tmp_path, list(ops.values())) as port:
            async with cluster, cluster.client() as client:

                async def tells(*expected: str) -> None:
                    """Waits for these alerts, and that no other one wakes anybody."""

                    async def does() -> bool:
                        found = await asyncio.to_thread(firing, port)
                        critical = {name for name, severity in found.items() if severity == "critical"}
                        return set(expected) <= found.keys() and critical <= set(expected)

                    await eventually(does, f"{expected} and nothing worse")

                async def again(node_id: int, *program: str) -> None:
                    """Kills a node and starts it, with another program if one is named."""
                    await cluster.kill(node_id)
                    cluster.programs.pop(node_id, None)
                    if program:
                        cluster.programs[node_id] = [*program]
                    cluster.start(node_id)

                await client.kv.put(b"a", b"")
                first, second = await cluster.followers()

                cluster.signal(first, signal.SIGSTOP)  # or nobody reaches it
                await tells("KvraftMemberDown", "KvraftMajorityAtRisk")
                await cluster.kill(second)
                await tells("KvraftNoLeader")
                cluster.signal(first, signal.SIGCONT)
                cluster.start(second)
                await tells()

                await again(first, "wrong_clock.py", "3600")
                await tells("KvraftWarning")
                await again(first, "slow_disk.py", "0.2")
                async with Load(cluster, writers=1):
                    await tells("KvraftDiskSlow")
                await again(first)

                aging = issue(Issued.read(tmp_path / "certs", "peer-ca"), hours=(-23, 1))
                aging.write(tmp_path / "certs" / f"node{first}", "peer")
                await tells("KvraftCertificateEnds")

                file.write_text("state_quota_bytes = 1")
                for node_id in cluster.node_ids:
                    cluster.signal(node_id, signal.SIGHUP)
                await tells("KvraftAlarm")
                with pytest.raises(ResourceExhausted):
                    await client.kv.put(b"a", b"")
                file.write_text("")
                for node_id in cluster.node_ids:
                    cluster.signal(node_id, signal.SIGHUP)
                await tells()

                cluster.signal(first, signal.SIGTERM)
                assert await cluster.ended(first) == exit_codes.OK
                put_offline(cluster.data_directory(first), b"\xff a row that no command wrote", b"here only")
                cluster.start(first)
                await tells("KvraftAlarm")

    asyncio.run(story())
