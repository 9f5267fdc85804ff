"""`make bench-idle`: the cost of idle event streams to a gateway, without auth and with a JWT per user.

Each user has a device and a connection. Another caller reads and writes a key, before the streams open and
while they wait. Then a random user is sent a message every 20 ms, and the time until it arrives is measured.
The run with auth uses mTLS to the nodes, RBAC and a least-privilege sender.
"""

from __future__ import annotations

import asyncio
import json
import random
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import click
import yaml
from rich.console import Console
from rich.table import Table

from bench.kvraft_cluster import DEVICE, SENDER, recommended_flags
from bench.load import Times, machine
from bench.processes import cpu_seconds, running
from kvraft.client import Client
from kvraft.local.auth import LocalAuth
from kvraft.local.certs import LocalCertificates
from kvraft.local.child_nodes import loopback_members, serve_command
from kvraft.local.ports import free_ports
from kvraft.process import descriptors

AT_ONCE = 200
"""Connections that are made, and devices that are registered, at the same time."""
TIMEOUT_S = 60.0
RATIO_MAX = 2.0
"""Target for the delivery p99 with auth, relative to the run without."""
CHART_VALUES = Path(__file__).parents[1] / "deploy" / "helm" / "kvraft" / "values.yaml"
Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurement:
    """A gateway, and what others have of it."""

    waiting: int
    gateway_bytes: int
    """Peak resident memory."""
    core: float
    """Which part of a processor it takes while nobody else asks."""
    read: Times
    written: Times
    delivered: Times | None


class Gateway:
    """One that runs, and its callers."""

    def __init__(self, port: int, pid: int, tokens: Mapping[str, str]) -> None:
        """`tokens`: by user, including the sender; empty without auth."""
        self._port = port
        self._pid = pid
        self._tokens = tokens

    def _headers(self, user: str) -> str:
        return "Host: x\r\n" + (f"Authorization: Bearer {self._tokens[user]}\r\n" if self._tokens else "")

    @asynccontextmanager
    async def waiting(self, users: Sequence[str]) -> AsyncIterator[list[Connection]]:
        """Connects those who wait for messages."""
        at_once = asyncio.Semaphore(AT_ONCE)

        async def connect(user: str) -> Connection:
            async with at_once, asyncio.timeout(TIMEOUT_S):
                reader, writer = await asyncio.open_connection("127.0.0.1", self._port)
                path = f"/v1/users/{user}/devices/{DEVICE}/messages"
                writer.write(
                    f"GET {path} HTTP/1.1\r\n{self._headers(user)}Accept: text/event-stream\r\n\r\n".encode()
                )
                status = await reader.readline()
                assert b" 200 " in status, status + await reader.read(2_000)
                await reader.readuntil(b"retry: ")
                return reader, writer

        connections = await asyncio.gather(*map(connect, users))
        yield connections
        for _, writer in connections:
            writer.transport.abort()

    async def look(self, seconds: float, messages: int, sender: Client, users: Sequence[str]) -> Measurement:
        """Measures with these who wait."""
        async with self.waiting(users) as connections:
            await asyncio.sleep(2)
            before_s, began_s = cpu_seconds(self._pid), time.perf_counter()
            await asyncio.sleep(seconds)
            core = (cpu_seconds(self._pid) - before_s) / (time.perf_counter() - began_s)
            return Measurement(
                waiting=len(users),
                core=core,
                written=await self._ask("PUT", seconds),
                read=await self._ask("GET", seconds),
                delivered=await _deliver(messages, sender, users, connections) if users else None,
                gateway_bytes=_peak_bytes(self._pid),
            )

    async def _ask(self, verb: str, seconds: float) -> Times:
        """Asks one thing after the other, over one connection."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self._port)
        took, ends_s = [], time.perf_counter() + seconds
        body = "x" * 256 if verb == "PUT" else ""
        headers = f"{self._headers(SENDER)}Content-Length: {len(body)}\r\n"
        request = f"{verb} /v1/keys/chat/a HTTP/1.1\r\n{headers}\r\n{body}".encode()
        while time.perf_counter() < ends_s:
            began_s = time.perf_counter()
            writer.write(request)
            head = (await reader.readuntil(b"\r\n\r\n")).lower()
            assert b" 200 " in head, head
            await reader.readexactly(int(head.partition(b"content-length: ")[2].partition(b"\r")[0]))
            took.append(time.perf_counter() - began_s)
        writer.transport.abort()
        return Times.of(took)


async def _deliver(
    messages: int, sender: Client, users: Sequence[str], connections: Sequence[Connection]
) -> Times:
    """Sends a message to one after the other of those who wait."""
    took = []
    for _ in range(messages):
        chosen = random.randrange(len(users))
        began_s = time.perf_counter()
        await sender.messages.send(SENDER, to=users[chosen], payload=bytes(256))
        async with asyncio.timeout(TIMEOUT_S):
            event = await connections[chosen][0].readuntil(b"event: message\ndata: ")
            assert event
            assert json.loads(await connections[chosen][0].readline())
        took.append(time.perf_counter() - began_s)
        await asyncio.sleep(0.02)
    return Times.of(took)


def _peak_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) << 10


async def _measure(
    directory: Path, waiting: int, seconds: float, messages: int, *, auth: bool
) -> list[Measurement]:
    users = [f"user{number}" for number in range(waiting)]
    members, (port,) = loopback_members(3), free_ports(1)
    endpoints = ",".join(member.client_address for member in members.values())
    certificates = LocalCertificates(directory / "certs", members) if auth else None
    tls = None if certificates is None else certificates.caller
    nodes = [
        [
            *serve_command(
                node_id=n, cluster_name="bench", data_directory=directory / f"n{n}", members=members
            ),
            *([] if certificates is None else certificates.flags(n)),
            *recommended_flags(),
        ]
        for n in members
    ]
    command = [sys.executable, "-m", "kvraft", "gateway", f"--endpoints={endpoints}"]
    command += [f"--listen=127.0.0.1:{port}", f"--connections-max={waiting + 100}"]
    if tls is not None:
        command += [f"--ca-file={tls.ca_file}", f"--cert-file={tls.cert_file}", f"--key-file={tls.key_file}"]
    with running([command, *nodes], [port], directory) as (pid, *_):
        tokens = {}
        if certificates is not None:
            credentials = LocalAuth(directory, certificates)
            await asyncio.to_thread(credentials.provision, endpoints, timeout_s=TIMEOUT_S)
            tokens = {user: credentials.issuer.mint(user, device_id=DEVICE) for user in users}
            tokens[SENDER] = credentials.service_token
        async with Client(endpoints, tls=tls, token=tokens.get(SENDER), timeout_s=TIMEOUT_S) as client:
            for start in range(0, waiting, AT_ONCE):
                some = users[start : start + AT_ONCE]
                await asyncio.gather(*(client.sessions.register_device(user, DEVICE) for user in some))
            gateway = Gateway(port, pid, tokens)
            return [await gateway.look(seconds, messages, client, some) for some in ([], users)]


def _table(runs: Mapping[str, Sequence[Measurement]]) -> Table:
    table = Table(title="One gateway with idle event streams; latency in ms, p50 / p99")
    for name in ("auth", "streams", "peak MiB", "CPU", "GET", "PUT", "delivery"):
        table.add_column(name, justify="right")
    for auth, found in runs.items():
        for seen in found:
            times = (
                "-" if each is None else f"{each.p50_ms:.1f} / {each.p99_ms:.1f}"
                for each in (seen.read, seen.written, seen.delivered)
            )
            table.add_row(
                auth, f"{seen.waiting:,}", f"{seen.gateway_bytes / 2**20:,.0f}", f"{seen.core:.0%}", *times
            )
    return table


def _summary(plain: Measurement, secured: Measurement) -> str:
    """Compares the results with their targets."""
    assert plain.delivered is not None
    assert secured.delivered is not None
    ratio = secured.delivered.p99_ms / plain.delivered.p99_ms
    limit = yaml.safe_load(CHART_VALUES.read_text())["gateway"]["resources"]["limits"]["memory"]
    limit_mib = float(limit[:-2]) * {"Mi": 1, "Gi": 1_024}[limit[-2:]]
    peak_mib = secured.gateway_bytes / 2**20
    return (
        f"Delivery p99: {secured.delivered.p99_ms:.1f} ms with JWTs, "
        f"{plain.delivered.p99_ms:.1f} ms without\n"
        f"Ratio: {ratio:.2f}, target {RATIO_MAX:g}: {'met' if ratio <= RATIO_MAX else 'MISSED'}\n"
        f"Gateway memory with JWTs: {peak_mib:,.0f} MiB, Helm chart limit {limit_mib:,.0f} MiB: "
        f"{'met' if peak_mib <= limit_mib else 'MISSED'}"
    )


@click.command()
@click.option("--waiting", default=10_000, show_default=True, type=click.IntRange(1), help="Idle streams.")
@click.option("--seconds", default=5.0, show_default=True, help="Duration of the CPU, GET and PUT phases.")
@click.option(
    "--messages",
    default=2_000,
    show_default=True,
    type=click.IntRange(1),
    help="Deliveries to time. The default lasts until every stream has renewed its long poll.",
)
def main(*, waiting: int, seconds: float, messages: int) -> None:
    """Measure a gateway with idle event streams, without auth and with a JWT per user."""
    descriptors.raise_limit()
    console = Console()
    console.print(machine(), highlight=False)
    runs = {}
    for name, auth in (("off", False), ("JWT", True)):
        with tempfile.TemporaryDirectory(prefix="kvraft-bench-") as directory:
            try:
                runs[name] = asyncio.run(_measure(Path(directory), waiting, seconds, messages, auth=auth))
            except asyncio.IncompleteReadError as error:
                raise click.ClickException(
                    f"auth {name}: a stream ended after {error.partial[-500:]!r}"
                ) from None
    console.print(_table(runs))
    console.print(_summary(runs["off"][-1], runs["JWT"][-1]), highlight=False)


if __name__ == "__main__":
    main()
