"""Load balancers as `deploy/load-balancers` has them: a gateway and a node die, and no call fails that may be
repeated."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest

from kvraft.client import Client
from kvraft.local.ports import free_ports
from tests.cluster.fronts import Front, front
from tests.cluster.harness import PATIENCE_S, Cluster

pytestmark = pytest.mark.slow

CONFIGURATIONS = Path(__file__).parents[2] / "deploy" / "load-balancers"
COMMANDS = {
    "haproxy.cfg": ["haproxy", "-db", "-f"],
    "envoy.yaml": ["envoy", "--log-level", "error", "--concurrency", "1", "-c"],
}
PROGRAMS = f"{sys.prefix}/bin{os.pathsep}{os.environ['PATH']}"
"""Where they are looked for: `make tools` brings an Envoy."""
CALLERS = 8


@contextlib.contextmanager
def balancer(name: str, addresses: dict[str, str], directory: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Runs one with its own file, in which only the addresses are others."""
    text = (CONFIGURATIONS / name).read_text()
    for shown, address in addresses.items():
        host, port = address.split(":")
        shown_host, shown_port = shown.split(":")
        found = rf"{re.escape(shown_host)}(:|, port_value: ){shown_port}\b( port 9601)?"
        ops = f" port {addresses.get(f'{shown_host}:9601', ':').split(':')[1]}"
        text = re.sub(found, lambda match: f"{host}{match[1]}{port}{ops if match[2] else ''}", text)  # noqa: B023
    file = directory / name
    file.write_text(text)
    process = subprocess.Popen([*COMMANDS[name], file], env={**os.environ, "PATH": PROGRAMS})
    try:
        yield process
    finally:
        process.kill()
        process.wait()


@pytest.mark.parametrize("name", COMMANDS)
def test_no_call_fails_that_may_be_repeated(name: str, tmp_path: Path) -> None:
    if shutil.which(COMMANDS[name][0], path=PROGRAMS) is None:
        pytest.skip(f"{COMMANDS[name][0]} is not installed")
    ops = free_ports(3)
    grpc_port, http_port = free_ports(2)

    async def story() -> None:
        cluster = Cluster(tmp_path)
        for node_id, port in enumerate(ops, 1):
            cluster.own_flags[node_id] = [f"--ops-address=127.0.0.1:{port}"]
        async with cluster, contextlib.AsyncExitStack() as stack:
            gateways = [stack.enter_context(front(cluster.endpoints)) for _ in range(2)]
            addresses = {
                "10.0.0.10:7001": f"127.0.0.1:{grpc_port}",
                "10.0.0.10:8080": f"127.0.0.1:{http_port}",
                **{f"10.0.0.{node_id}:9601": f"127.0.0.1:{port}" for node_id, port in enumerate(ops, 1)},
                **{f"10.0.0.{each}:7001": cluster.members[each].client_address for each in cluster.node_ids},
                **{f"10.0.0.{4 + n}:8080": f"127.0.0.1:{each.port}" for n, each in enumerate(gateways)},
            }
            before = Front(http_port, stack.enter_context(balancer(name, addresses, tmp_path)))
            while not await asyncio.to_thread(before.is_there):
                assert before.process.poll() is None
            client = Client(f"127.0.0.1:{grpc_port}", timeout_s=PATIENCE_S)
            await stack.enter_async_context(client)
            numbers, is_over = count(), asyncio.Event()
            written: list[bytes] = []
            is_enough = asyncio.Event()

            async def by_http() -> None:
                while not is_over.is_set():
                    key = f"http/{next(numbers)}"
                    answer = await asyncio.to_thread(before.ask, "PUT", f"/v1/keys/{key}", "x")
                    assert answer.status == 200, answer.body
                    note(key.encode())

            async def by_grpc() -> None:
                while not is_over.is_set():
                    key = b"grpc/%d" % next(numbers)
                    await client.kv.put(key, b"x")
                    note(key)

            def note(key: bytes) -> None:
                written.append(key)
                if len(written) % 200 == 0:
                    is_enough.set()

            async def more() -> None:
                is_enough.clear()
                await is_enough.wait()

            async with asyncio.TaskGroup() as callers:
                for _ in range(CALLERS):
                    callers.create_task(by_http())
                    callers.create_task(by_grpc())
                await more()
                gateways[0].process.kill()
                await more()
                await cluster.kill(await cluster.leader())
                await more()
                is_over.set()
            for start in range(0, len(written), 100):
                found = await asyncio.gather(*(client.kv.get(key) for key in written[start : start + 100]))
                assert all(each.kv is not None for each in found)

    asyncio.run(story())
