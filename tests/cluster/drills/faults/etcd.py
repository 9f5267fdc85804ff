"""The benchmarks' version of etcd, with default settings. It shares cell 0's hosts, leader and faults."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.cluster.drills.faults.callers import Callers
from tests.cluster.drills.faults.deployment import post
from tests.cluster.drills.faults.flows import Flow
from tests.cluster.drills.faults.network import ADDRESSES, NODES, Network
from tests.cluster.support.harness import eventually
from tests.docs.blocks import ROOT

ETCD = "etcd"


def build(directory: Path) -> None:
    """May download modules, so it must run outside the namespaces."""
    command = ["go", "build", "-o", f"{directory}/", "go.etcd.io/etcd/server/v3", "./etcdcaller"]
    subprocess.run(command, cwd=ROOT / "bench" / "generator", check=True)


def _url(host: str, port: int = 2379) -> str:
    return f"http://{ADDRESSES[host]}:{port}"


class Etcd:
    def __init__(self, network: Network) -> None:
        self._directory = network.directory
        self.nodes = {
            host: network.start(
                host,
                f"etcd-{host}",
                self._directory / "server",
                f"--name={host}",
                f"--data-dir={self._directory}/etcd-{host}",
                f"--listen-client-urls={_url(host)}",
                f"--advertise-client-urls={_url(host)}",
                f"--listen-peer-urls={_url(host, 2380)}",
                f"--initial-advertise-peer-urls={_url(host, 2380)}",
                f"--initial-cluster={','.join(f'{each}={_url(each, 2380)}' for each in NODES)}",
            )
            for host in NODES
        }

    async def lead(self, host: str) -> None:
        """Waits until all members follow this one."""

        async def leads() -> bool:
            with suppress(OSError):
                statuses = {each: await post(f"{_url(each)}/v3/maintenance/status", "{}") for each in NODES}
                target = statuses[host]["header"]["member_id"]
                for each, status in statuses.items():
                    if status.get("leader") == status["header"]["member_id"] != target:
                        await post(
                            f"{_url(each)}/v3/maintenance/transfer-leadership",
                            json.dumps({"targetID": target}),
                        )
                return all(each.get("leader") == target for each in statuses.values())
            return False

        await eventually(leads, f"etcd's {host} leads")

    @contextmanager
    def slow_disk(self, host: str, delay_s: float, period: int) -> Iterator[None]:
        """Uses strace, because Go's system calls bypass LD_PRELOAD."""
        inject = f"--inject=fsync,fdatasync:delay_enter={round(min(delay_s, 1000) * 1000)}ms"
        inject += f":when={period}+{period}"
        command = ["strace", "-qqf", "-o", os.devnull, "--trace=fsync,fdatasync", inject]
        with subprocess.Popen([*command, f"--attach={self.nodes[host].pid}"]) as tracer:
            try:
                yield
                assert tracer.poll() is None, "strace could not delay etcd's disk"
            finally:
                tracer.kill()

    async def call(self, callers: Callers, key: str, hosts: Sequence[str]) -> None:
        """Adds the flow of a client that puts and watches a key."""
        flow, results = Flow(ETCD, "watch", is_idempotent=False), asyncio.Queue[str]()
        log = callers.enter_context((self._directory / "etcdcaller.log").open("ab"))
        command, pipe = [self._directory / "etcdcaller", key, *map(_url, hosts)], subprocess.PIPE
        client = await asyncio.create_subprocess_exec(
            *command, stdin=pipe, stdout=pipe, stderr=log, process_group=0
        )
        callers.push_async_callback(client.wait)
        callers.callback(client.stdin.close)

        async def put(number: int) -> None:
            client.stdin.write(b"%d\n" % number)
            if error := await results.get():
                raise ConnectionError(error)

        async def read() -> None:
            async for line in client.stdout:
                kind, _, value = line.decode().strip().partition(" ")
                (flow.arrive if kind == "event" else results.put_nowait)(value)
            raise RuntimeError("etcd's client has exited")

        callers.add(flow, flow.send(put, ConnectionError), read())
