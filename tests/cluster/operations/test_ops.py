"""What a real node shows to those who run it."""

from __future__ import annotations

import asyncio
import signal
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from prometheus_client.openmetrics.parser import text_string_to_metric_families

from kvraft.client import NotFound
from kvraft.local.ports import free_ports
from kvraft.server.ops.metrics import METRICS
from tests.cluster.support.harness import Cluster, eventually


def get(address: str, path: str) -> str:
    request = urllib.request.Request(
        f"http://{address}{path}", headers={"Accept": "application/openmetrics-text"}
    )
    try:
        with urllib.request.urlopen(request, timeout=30) as answer:
            return str(answer.read().decode())
    except urllib.error.HTTPError as error:
        error.close()
        raise


def test_node_serves_prometheus_metrics(tmp_path: Path) -> None:
    address = f"127.0.0.1:{free_ports(1)[0]}"

    async def story() -> None:
        async with (
            Cluster(tmp_path, nodes=1, flags=[f"--ops-address={address}"]) as cluster,
            cluster.client() as client,
        ):
            await asyncio.gather(*(client.kv.put(b"%d" % n, b"") for n in range(5)))
            with pytest.raises(NotFound):
                await client.contacts.get("nobody", "nobody")
            assert "[+]leader" in await asyncio.to_thread(get, address, "/readyz")
            assert "Node.run" in await asyncio.to_thread(get, address, "/debug/tasks")
            text = await asyncio.to_thread(get, address, "/metrics")
        found = {family.name: family for family in text_string_to_metric_families(text)}
        for metric in METRICS:
            family = found[metric.name.removesuffix("_total")]
            assert family.type == metric.kind.value
            for sample in family.samples:
                assert set(sample.labels) - {"le"} == set(metric.labels)
        samples = [sample for family in found.values() for sample in family.samples]
        values = {(each.name, *each.labels.values()): each.value for each in samples}
        assert values["kvraft_operations_total", "Put"] == 5
        assert values["kvraft_calls_total", "GetContact", "USER_NOT_FOUND"] == 1
        assert values["kvraft_raft_is_leader",] == 1
        assert values["kvraft_log_write_seconds_count",] > 0

    asyncio.run(story())


def test_sighup_applies_reloadable_settings(tmp_path: Path) -> None:
    file = tmp_path / "kvraft.toml"
    file.write_text("slow_call_ms = 3600000")

    async def story() -> None:
        async with (
            Cluster(tmp_path, nodes=1, flags=[f"--config={file}"]) as cluster,
            cluster.client() as client,
        ):
            await client.kv.put(b"a", b"")
            file.write_text('slow_call_ms = 1\nlog_format = "json"')
            cluster.signal(1, signal.SIGHUP)
            await cluster.said(1, "log_format changed, which needs a restart")
            assert "slow call" not in cluster.log(1)
            file.write_text("slow_call_ms = 1")
            cluster.signal(1, signal.SIGHUP)
            await cluster.said(1, "slow_call_ms=1")
            while "slow call" not in cluster.log(1):
                await client.kv.put(b"a", b"")
            (line, *_) = (line for line in cluster.log(1).splitlines() if "slow call" in line)
            assert "committed_ms=" in line

    asyncio.run(story())


def test_a_restarted_follower_is_ready_only_when_caught_up(tmp_path: Path) -> None:
    address = f"127.0.0.1:{free_ports(1)[0]}"

    async def is_ready() -> bool:
        try:
            return bool(await asyncio.to_thread(get, address, "/readyz"))
        except OSError:  # connection refused, or 503
            return False

    async def story() -> None:
        async with Cluster(tmp_path, auth=True) as cluster, cluster.client() as client:
            follower = (await cluster.followers())[0]
            await cluster.kill(follower)
            for _ in range(100):
                await asyncio.gather(*(client.kv.put(b"chat/%d" % n, bytes(1_000)) for n in range(500)))
            revision = (await client.kv.put(b"chat/last", b"")).header.revision
            cluster.own_flags[follower] = [f"--ops-address={address}"]
            cluster.start(follower)
            await eventually(is_ready, "the follower is ready")
            families = text_string_to_metric_families(await asyncio.to_thread(get, address, "/metrics"))
            (sample,) = next(each.samples for each in families if each.name == "kvraft_revision")
            assert sample.value >= revision

    asyncio.run(story())
