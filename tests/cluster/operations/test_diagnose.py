"""What operators are told of a cluster at work, and what is nobody's business."""

from __future__ import annotations

import asyncio
import json
import tarfile
from pathlib import Path

from kvctl.commands.diagnose import OPS_PATHS
from kvraft.client import KeyRange
from kvraft.local.ports import free_ports
from tests.cluster.support.harness import Cluster, Load, run

CANARY = "canary-7f3a"


def test_diagnostic_bundle_has_node_status_and_no_user_data(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    file, ops = tmp_path / "bundle.tar.gz", f"127.0.0.1:{port}"

    async def story() -> None:
        cluster = Cluster(tmp_path / "nodes", nodes=1, flags=[f"--ops-address={ops}", "--slow-call-ms=1"])
        async with cluster, cluster.client() as client:
            await client.kv.put(f"{CANARY}-key".encode(), f"{CANARY}-value".encode())
            await client.sessions.register_device(f"{CANARY}-user", "phone")
            await client.messages.send(f"{CANARY}-sender", to=f"{CANARY}-user", text=f"{CANARY}-text")
            watch = aiter(client.kv.watch(KeyRange.prefix(CANARY.encode())))
            watching = asyncio.ensure_future(anext(watch))
            await run("kvctl", "--endpoints", cluster.endpoints, "diagnose", file, "--ops", ops)
            watching.cancel()

    asyncio.run(story())
    with tarfile.open(file) as bundle:
        contents = {
            each.name: data.read() for each in bundle if (data := bundle.extractfile(each)) is not None
        }
    assert [name for name, data in contents.items() if CANARY.encode() in data] == []
    assert json.loads(contents["kvraft/status-second.json"])[0]["load"]["operations"] > 0
    folder = f"kvraft/{ops.replace(':', '_')}"
    assert b"kvraft_build_info" in contents[f"{folder}/metrics.txt"]
    assert b"MainThread" in contents[f"{folder}/debug-stacks.txt"]
    assert b"slow call" in contents[f"{folder}/debug-logs.txt"]
    assert len(contents) == 3 + len(OPS_PATHS)


def test_top_shows_the_activity_of_each_node(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path) as cluster:
            async with Load(cluster, writers=8):
                text = await run("kvctl", "--endpoints", cluster.endpoints, "top", "--once", "-o", "json")
            told = [json.loads(line) for line in text.splitlines()]
            assert sorted(each["member_id"] for each in told) == cluster.node_ids
            assert all(each["entries_per_s"] > 10 for each in told)
            busiest = max(told, key=lambda each: each["operations_per_s"])
            assert busiest["operations_per_s"] > 10
            assert 0 < busiest["p50_ms"] <= busiest["p99_ms"]
            table = await run("kvctl", "--endpoints", cluster.endpoints, "top", "--once")
            assert "OPS/S" in table

    asyncio.run(story())
