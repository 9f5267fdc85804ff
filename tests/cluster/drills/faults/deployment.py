"""A deployment of `kvraft init`, and a Prometheus server with the shipped alerts."""

from __future__ import annotations

import asyncio
import itertools
import json
import math
import struct
import subprocess
import sys
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import jwt

from kvraft.api.shards import shard_of
from kvraft.client import Client, KvraftError, TlsFiles
from tests.cluster.drills.faults.network import ADDRESSES, NODES, Network
from tests.cluster.support.harness import PATIENCE_S, eventually, run
from tests.docs.blocks import ROOT

GATEWAY = f"{ADDRESSES['gateway']}:443"
SCRAPE_S = 2
_MONITOR = f"{ADDRESSES['monitor']}:9090"
_KVRAFT = (sys.executable, "-m", "kvraft")
_CELL_1_SHARDS = 64


def endpoints(*hosts: str) -> list[str]:
    return [f"{ADDRESSES[host]}:7001" for host in hosts]


async def post(url: str, body: str) -> Any:
    """Returns the JSON response. Raises OSError."""

    def call() -> Any:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(url, body.encode(), timeout=10) as response:
            return json.load(response)

    return await asyncio.to_thread(call)


class Deployment:
    """Cell 0 has three nodes, which get the faults. Cell 1, if it exists, has one."""

    def __init__(self, network: Network, *, is_sharded: bool) -> None:
        self.network, self.is_sharded = network, is_sharded
        self.directory = network.directory / "chat"
        self.nodes: dict[str, subprocess.Popen[bytes]] = {}
        self._library = network.directory / "slow_disk.so"
        self._ids = (f"id{number}" for number in itertools.count())

    async def start(self) -> None:
        source = Path(__file__).with_name("slow_disk.c")
        await asyncio.to_thread(
            subprocess.check_call, ["cc", "-std=c23", "-shared", "-fPIC", "-o", self._library, source, "-ldl"]
        )
        flags = f"--gateway={GATEWAY}", "--issuer=login", "--no-systemd"
        await run("kvraft", "init", self.directory, *endpoints(*NODES), *flags)
        for host in NODES:
            self._serve(host, self.directory / host)
        async with self.client("admin", *NODES, timeout_s=PATIENCE_S) as admin:
            await admin.kv.put(b"ready", b"")
            if self.is_sharded:
                await run("kvraft", "init", self.directory, "--add=cell", *endpoints("cell1"))
                self._serve("cell1", self.directory / "cell1" / "node1")
                await admin.cells.add(1, [f"{ADDRESSES['cell1']}:7002"])
                await admin.cells.move(0, 1, _CELL_1_SHARDS)
                await admin.cells.wait_for_moves(PATIENCE_S)
        config, metrics = self.directory / "gateway" / "gateway.toml", f"{ADDRESSES['gateway']}:9601"
        self.network.start(
            "gateway", "gateway", *_KVRAFT, "gateway", "--config", config, "--metrics-address", metrics
        )
        await self._monitor()

    def _serve(self, host: str, directory: Path) -> None:
        delay = self.network.directory / f"{host}.delay"
        delay.write_bytes(struct.pack("ii", 0, 1))
        command = "env", f"LD_PRELOAD={self._library}", f"SLOW_DISK={delay}", *_KVRAFT, "serve"
        self.nodes[host] = self.network.start(host, host, *command, "--config", directory / "kvraft.toml")

    async def _monitor(self) -> None:
        jobs = {"cell0": NODES, "gateway": ["gateway"]} | ({"cell1": ["cell1"]} if self.is_sharded else {})
        settings = {
            "global": {"scrape_interval": f"{SCRAPE_S}s", "evaluation_interval": f"{SCRAPE_S}s"},
            "rule_files": [str(ROOT / "deploy" / "prometheus" / "kvraft.rules.yml")],
            "scrape_configs": [
                {
                    "job_name": job,
                    "static_configs": [{"targets": [f"{ADDRESSES[each]}:9601" for each in hosts]}],
                }
                for job, hosts in jobs.items()
            ],
        }
        (config := self.network.directory / "prometheus.yml").write_text(json.dumps(settings))
        flags = f"--config.file={config}", f"--storage.tsdb.path={config.with_suffix('')}"
        self.network.start("monitor", "prometheus", "prometheus", *flags, f"--web.listen-address={_MONITOR}")

        async def scrapes_all() -> bool:
            await asyncio.sleep(0.5)
            with suppress(OSError):
                return len(await self.query("up == 1")) == len(self.nodes) + 1
            return False

        await eventually(scrapes_all, "Prometheus scrapes all servers")

    async def query(self, expression: str) -> list[dict[str, str]]:
        """Returns the labels of the matching series."""
        found = await post(f"http://{_MONITOR}/api/v1/query", urllib.parse.urlencode({"query": expression}))
        return [each["metric"] for each in found["data"]["result"]]

    async def signals(self) -> set[str]:
        """Returns the active alarms, as `JOB/KIND/MEMBER`, and the firing alerts, as `JOB/NAME`."""
        alarms, alerts = (
            await self.query("kvraft_alarm == 1"),
            await self.query('ALERTS{alertstate="firing"}'),
        )
        return {
            *(f"{each['job']}/{each['kind']}/{each['member']}" for each in alarms),
            *(f"{each.get('job', '')}/{each['alertname']}" for each in alerts),
        }

    def client(self, role: str, *hosts: str, **options: Any) -> Client:
        own = self.directory / role
        tls = TlsFiles(ca_file=own / "ca.pem", cert_file=own / "client.pem", key_file=own / "client-key.pem")
        return Client(endpoints(*hosts), tls=tls, token=own / "token", **options)

    def new_id(self, cell: int = 0) -> str:
        """Returns an unused ID for a user or group of a cell."""
        return next(each for each in self._ids if (shard_of(each) < _CELL_1_SHARDS) == (cell == 1))

    def token(self, user_id: str) -> str:
        now, key = int(time.time()), (self.directory / "service" / "issuer-key.pem").read_text()
        claims = {"iss": "login", "aud": "chat", "sub": user_id, "iat": now, "exp": now + 3600}
        return jwt.encode(claims, key, "ES256", headers={"kid": "1"})

    async def lead(self, host: str) -> None:
        """Waits until all nodes of cell 0 follow this one."""
        node_id = NODES.index(host) + 1

        async def leads() -> bool:
            with suppress(KvraftError):
                statuses = [await admin.cluster.status(each) for each in endpoints(*NODES)]
                if all(each.header.leader_id == node_id for each in statuses):
                    return True
                await admin.cluster.transfer_leadership(node_id)
            return False

        async with self.client("admin", *NODES) as admin:
            await eventually(leads, f"{host} leads")

    async def term(self) -> int:
        async with self.client("admin", *NODES) as admin:
            return max([(await admin.cluster.status(each)).header.term for each in endpoints(*NODES)])

    @contextmanager
    def slow_disk(self, host: str, delay_s: float, period: int) -> Iterator[None]:
        with (self.network.directory / f"{host}.delay").open("r+b", buffering=0) as file:
            file.write(struct.pack("ii", -1 if delay_s == math.inf else round(delay_s * 1e6), period))
            try:
                yield
            finally:
                file.seek(0)
                file.write(struct.pack("i", 0))
