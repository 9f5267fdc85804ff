"""`make bench-instructions`: the instructions that a node executes per operation, compared between versions.

Throughput on a shared machine varies by far more than a few percent; instruction counts by about 1%. One node
runs under Callgrind and gets one request at a time, unless a row says otherwise. The counts omit the kernel,
replication and flushes.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import re
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import click
import grpc.aio

from bench.cells import BATCH, Sender
from bench.kvraft_cluster import DEVICE, SENDER, register
from bench.load import PAYLOAD_BYTES
from bench.processes import running
from kvraft.api.addresses import MemberAddresses
from kvraft.client import Client, OutgoingMessage
from kvraft.local.child_nodes import TemporaryDirectory, serve_command
from kvraft.local.ports import free_ports
from kvraft.v1 import kv_pb2, kv_pb2_grpc, message_pb2, message_pb2_grpc

USERS = [f"user{number}" for number in range(128)]
GROUP, MEMBERS = "team", 16
PATIENCE_S = 120.0
IDLE_S = 3.0
"""The idle rate is subtracted, because Callgrind slows down requests but not timers."""
SERVE_UNDER_VALGRIND = (
    "import runpy, lmdb; real = lmdb.open; "
    "lmdb.open = lambda *args, **options: real(*args, **options | {'map_size': 1 << 30}); "
    "runpy.run_module('kvraft', run_name='__main__')"
)
"""Valgrind cannot map the 256 GiB of address space that a node reserves for its state."""
Workload = tuple[Callable[[], Awaitable[object]], int, int]
"""A call, how often it is made, and the operations in it."""


def _workloads(channel: grpc.aio.Channel) -> dict[str, Workload]:
    messages, keys = message_pb2_grpc.MessageServiceStub(channel), kv_pb2_grpc.KvServiceStub(channel)
    users, numbers, payload = itertools.cycle(USERS), itertools.count(), bytes(PAYLOAD_BYTES)

    async def send() -> None:
        message = OutgoingMessage(sender_id=SENDER, to=next(users), payload=payload).to_request()
        message.message.message_id = f"single{next(numbers)}"
        await messages.SendMessage(message)

    async def chat(count: int, group_id: str = "") -> None:
        """Sends as a messenger does, with history and, to a user, with a copy."""
        batch = message_pb2.BatchSendMessagesRequest()
        for _ in range(count):
            request = batch.requests.add(keep_history=True, copy_to_sender=not group_id)
            message = request.message
            message.message_id, message.sender_id = f"chat{next(numbers)}", USERS[0]
            message.content_type, message.payload = message_pb2.CONTENT_TYPE_TEXT, payload
            setattr(message, "group_id" if group_id else "user_id", group_id or next(users))
        await messages.BatchSendMessages(batch)

    async def consume() -> None:
        user_id = next(users)
        pulled = await messages.PullMessages(
            message_pb2.PullMessagesRequest(user_id=user_id, device_id=DEVICE, max_messages=8)
        )
        through_seq = pulled.deliveries[-1].seq
        await messages.AcknowledgeMessages(
            message_pb2.AcknowledgeMessagesRequest(user_id=user_id, device_id=DEVICE, through_seq=through_seq)
        )

    return {
        "put": (lambda: keys.Put(kv_pb2.PutRequest(key=b"%d" % next(numbers), value=payload)), 512, 1),
        "get": (lambda: keys.Get(kv_pb2.GetRequest(key=b"0")), 512, 1),
        "send": (send, 512, 1),
        "send, 64 calls at once": (lambda: asyncio.gather(*(send() for _ in range(64))), 32, 64),
        f"send, in batches of {BATCH}": (Sender(channel, USERS).send, 64, BATCH),
        "pull and acknowledge, 8 at once": (consume, 256, 8),
        f"with history, in batches of {BATCH}": (lambda: chat(BATCH), 32, BATCH),
        f"to a group of {MEMBERS}, in batches of 8": (lambda: chat(8, GROUP), 32, 8),
    }


async def _count(address: str, pid: int, directory: Path) -> dict[str, float]:
    dumps = itertools.count(1)

    async def control(option: str) -> None:
        command = ["callgrind_control", option, str(pid)]
        await asyncio.to_thread(subprocess.run, command, check=True, capture_output=True)

    async def counted(call: Callable[[], Awaitable[object]], calls: int) -> tuple[int, float]:
        """Returns the instructions and the seconds."""
        await control("--zero")
        began_s = time.perf_counter()
        for _ in range(calls):
            await call()
        await control("--dump")
        total = re.search(r"^totals: (\d+)", (directory / f"counts.{next(dumps)}").read_text(), re.MULTILINE)
        if total is None:
            raise click.ClickException("Callgrind reported no total")
        return int(total[1]), time.perf_counter() - began_s

    async with Client(address, timeout_s=PATIENCE_S) as client:
        await register(client, USERS)
        await client.groups.create(GROUP, owner_id=USERS[0], member_ids=USERS[1:MEMBERS])
    counts = {}
    async with grpc.aio.insecure_channel(address, options=[("grpc.enable_http_proxy", 0)]) as channel:
        await control("--instr=on")
        for name, (call, calls, operations) in _workloads(channel).items():
            for _ in range(calls // 4):  # the interpreter specializes its bytecode
                await call()
            busy, busy_s = await counted(call, calls)
            idle, idle_s = await counted(lambda: asyncio.sleep(IDLE_S), 1)
            counts[name] = (busy - idle * busy_s / idle_s) / (calls * operations)
    return counts


def measure(python: str) -> dict[str, float]:
    """Returns the instructions per operation of the kvraft that is installed for an interpreter."""
    program = [python, "-P", "-c", SERVE_UNDER_VALGRIND]
    ports = free_ports(2)
    member = MemberAddresses(*(f"127.0.0.1:{port}" for port in ports))
    with TemporaryDirectory("kvraft-bench-") as directory:
        serve = serve_command(
            node_id=1,
            cluster_name="bench",
            data_directory=directory / "node",
            members={1: member},
            program=program,
        )
        callgrind = ["--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={directory}/counts"]
        command = ["valgrind", *callgrind, *serve, "--flush-interval-ms=600000"]
        with running([command], ports[:1], directory) as (pid,):
            return asyncio.run(_count(member.client_address, pid, directory))


@click.command()
@click.option(
    "--before",
    type=click.Path(exists=True, dir_okay=False),
    help="The `kvraft` command of another installation.",
)
@click.option("--rounds", default=3, show_default=True, type=click.IntRange(1), help="Medians are reported.")
def main(before: str | None, rounds: int) -> None:
    """Count a node's instructions per operation."""
    if shutil.which("valgrind") is None:
        raise click.ClickException("valgrind is not installed")
    os.environ["PYTHONHASHSEED"] = "0"
    os.environ.pop("PYTHONPATH", None)
    pythons = [sys.executable, *([] if before is None else [str(Path(before).with_name("python"))])]
    runs = [[measure(python) for python in pythons] for _ in range(rounds)]
    click.echo(f"{'instructions per operation':34}{'now':>10}" + ("    before   ratio" if before else ""))
    for name in runs[0][0]:
        counts = [statistics.median(run[at][name] for run in runs) for at in range(len(pythons))]
        line = f"{name:34}" + "".join(f"{each:10,.0f}" for each in counts)
        if before:
            ratios = [now[name] / older[name] for now, older in runs]
            line += f"{statistics.median(ratios):8.3f} ({min(ratios):.3f} to {max(ratios):.3f})"
        click.echo(line)


if __name__ == "__main__":
    main()
