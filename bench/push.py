"""Throughput, CPU time, memory and idle latency of one `kvraft push` process, against mocks on loopback.

python -m bench.push [--devices N] [--latency-ms MS]
"""

from __future__ import annotations

import asyncio
import base64
import json
import os
import re
import statistics
import sys
import tempfile
import time
import urllib.request
from contextlib import AsyncExitStack
from pathlib import Path

import click
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from bench import kvraft_cluster
from bench.cpu_share import cpu_time_s
from bench.http2_server import Request, Response, certify, serving
from bench.processes import running
from kvraft.client import Client
from kvraft.local.ports import free_ports
from kvraft.push import keys

PROVIDERS = ("apns", "fcm", "webpush")
IDLE_SAMPLES = 60
PATIENCE_S = 300
CONFIG = """
endpoints = "{endpoints}"
metrics_address = "127.0.0.1:{metrics_port}"
[providers]
apns = {{key_file = "key.pem", key_id = "0123456789", team_id = "0123456789", topic = "a", url = "https://{host}"}}
fcm = {{key_file = "fcm.json", url = "https://{host}"}}
webpush = {{key_file = "key.pem", subject = "mailto:ops@example.org", allowed_hosts = ["{host}"]}}
"""


class Providers:
    """Accepts everything after a delay."""

    def __init__(self, latency_s: float) -> None:
        self._latency_s = latency_s
        self.arrivals: asyncio.Queue[float] = asyncio.Queue()

    async def __call__(self, request: Request) -> Response:
        if request.headers[":path"] == "/token":
            return Response(200, b'{"access_token": "a", "expires_in": 3599}')
        self.arrivals.put_nowait(time.perf_counter())
        await asyncio.sleep(self._latency_s)
        return Response(200)

    async def next_arrival_s(self) -> float:
        return await asyncio.wait_for(self.arrivals.get(), PATIENCE_S)


def _write_keys(directory: Path, host: str) -> str:
    """Returns a public key for subscriptions."""
    keys.create_p256(directory / "key.pem")
    pem = rsa.generate_private_key(65_537, 2_048).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    account = dict.fromkeys(("private_key_id", "client_email", "project_id"), "a")
    account |= {"private_key": pem.decode(), "token_uri": f"https://{host}/token"}
    (directory / "fcm.json").write_text(json.dumps(account))
    return keys.public_text(keys.read_p256(directory / "key.pem"))


async def _fill(client: Client, devices: int, host: str, public_key: str) -> None:
    async def add(number: int) -> None:
        user, provider, token = f"user{number}", PROVIDERS[number % 3], f"{number:064x}"
        if provider == "webpush":
            secrets = {"p256dh": public_key, "auth": base64.urlsafe_b64encode(bytes(16)).decode()}
            token = json.dumps({"endpoint": f"https://{host}/{token}", "keys": secrets})
        await client.sessions.register_device(user, "phone")
        await client.push.set_token(user, "phone", token, provider=provider)
        await client.messages.send("ann", to=user, text="hello", keep_history=True)

    for first in range(0, devices, 100):
        await asyncio.gather(*map(add, range(first, min(first + 100, devices))))


async def _measure(directory: Path, endpoints: str, devices: int, latency_s: float) -> None:
    tls, ca_file = certify(directory / "tls")
    os.environ.update(SSL_CERT_FILE=str(ca_file), NO_PROXY="127.0.0.1")
    providers, (metrics_port,) = Providers(latency_s), free_ports(1)
    async with AsyncExitStack() as stack:
        host = f"127.0.0.1:{await stack.enter_async_context(serving(providers, tls))}"
        client = await stack.enter_async_context(Client(endpoints, timeout_s=60))
        await _fill(client, devices, host, _write_keys(directory, host))
        file = directory / "push.toml"
        file.write_text(CONFIG.format(endpoints=endpoints, metrics_port=metrics_port, host=host))
        command = [sys.executable, "-m", "kvraft", "push", f"--config={file}"]
        (pid,) = stack.enter_context(running([command], [metrics_port], directory))

        first_s, cpu_s = await providers.next_arrival_s(), cpu_time_s(pid)
        last_s = [await providers.next_arrival_s() for _ in range(devices - 1)][-1] + latency_s
        await asyncio.sleep(latency_s + 1)
        cpu_us = (cpu_time_s(pid) - cpu_s) / devices * 1e6
        print(
            f"backlog  {devices / (last_s - first_s):,.0f} notifications/s, {cpu_us:,.0f} µs of CPU time each"
        )
        print(f"deferred {await asyncio.to_thread(_deferred, metrics_port):.0f}, because the mock stalled")
        print(f"memory   {_peak_mib(pid):.0f} MiB at the peak")

        added_ms = []
        for number in range(IDLE_SAMPLES):
            await asyncio.sleep(
                latency_s + 0.05 + number % 10 * 0.005
            )  # in every phase of the nodes' polling
            await client.messages.send("ann", to=f"user{number}", text="again", keep_history=True)
            sent_s = time.perf_counter()
            added_ms.append((await providers.next_arrival_s() - sent_s) * 1_000)
        median_ms = statistics.median(added_ms)
        print(f"idle     {median_ms:.0f} ms from a send to the provider, at most {max(added_ms):.0f}")
        await asyncio.sleep(latency_s + 0.1)


def _deferred(port: int) -> float:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as response:
        return sum(map(float, re.findall(r'result="deferred"} (\S+)', response.read().decode())))


def _peak_mib(pid: int) -> float:
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) / 1_024


@click.command(help=__doc__, context_settings={"show_default": True})
@click.option(
    "--devices", type=click.IntRange(IDLE_SAMPLES), default=12_000, help="A third for each provider."
)
@click.option("--latency-ms", type=click.IntRange(0), default=100, help="Response time of the providers.")
def main(devices: int, latency_ms: int) -> None:
    with tempfile.TemporaryDirectory() as temporary, kvraft_cluster.cluster(Path(temporary)) as cluster:
        (directory := Path(temporary, "push")).mkdir()
        asyncio.run(_measure(directory, ",".join(cluster.addresses), devices, latency_ms / 1_000))


if __name__ == "__main__":
    main()
