"""Compares `kvctl msg import --history` with batched sends of the same messages, on the same cluster.

python -m bench.history_import [--messages N] [--cells N] [--file LINES]
"""

from __future__ import annotations

import asyncio
import json
import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import count
from pathlib import Path
from typing import Any

import click

from bench import kvraft_cluster
from kvraft.client import Client, KvraftError, OutgoingMessage

LANES, BATCH = 16, 100
START_S = 1_600_000_000
Line = dict[str, Any]


def generated(messages: int, seed: int = 1) -> Iterator[Line]:
    """Yields direct messages in time order. As in a real messenger, most conversations are short."""
    chance, users = random.Random(seed), max(4, messages // 30)
    for number in range(messages):
        one = int(users * chance.random() ** 2)
        sender, peer = chance.sample(
            (one, (one + 1 + int(chance.expovariate(0.25)) % (users - 1)) % users), 2
        )
        text = "x" * int(10 + chance.expovariate(1 / 45))
        yield {
            "id": f"m{number}",
            "from": f"u{sender}",
            "to": f"u{peer}",
            "time": START_S + number,
            "text": text,
        }


def _copies(lines: list[Line], names: Iterable[str]) -> Iterator[Line]:
    """Yields the lines once for each name, between users of their own."""
    for name in names:
        for line in lines:
            yield line | {"from": name + line["from"], "to": name + line["to"]}


async def _send(client: Client, lines: list[Line]) -> float:
    """Returns the duration of the sends. It omits reading the lines and registering the users."""
    users = sorted({line[field] for line in lines for field in ("from", "to")})
    for first in range(0, len(users), 500):
        await kvraft_cluster.register(client, users[first : first + 500])
    lanes = defaultdict[int, list[Line]](list)
    for line in lines:
        lanes[hash(frozenset((line["from"], line["to"]))) % LANES].append(line)

    async def send_lane(lane: list[Line]) -> None:
        for first in range(0, len(lane), BATCH):
            batch = [
                OutgoingMessage(
                    sender_id=each["from"],
                    to=each["to"],
                    text=each["text"],
                    message_id=each["id"],
                    keep_history=True,
                )
                for each in lane[first : first + BATCH]
            ]
            results = await client.messages.send_in_order(batch)
            assert not any(isinstance(each, KvraftError) for each in results), results

    started_s = time.perf_counter()
    await asyncio.gather(*map(send_lane, lanes.values()))
    return time.perf_counter() - started_s


def _import(endpoints: str, file: Path) -> tuple[float, float]:
    """Returns the duration of the whole command, and its peak memory in MiB."""
    command = [
        sys.executable,
        "-m",
        "kvctl",
        f"--endpoints={endpoints}",
        "msg",
        "import",
        "--history",
        str(file),
    ]
    started_s, peak_kib = time.perf_counter(), 0
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:  # the peak in `rusage` includes that of this process
            status = Path(f"/proc/{process.pid}/status").read_text().partition("VmHWM:")[2]
            peak_kib = int(status.split()[0]) if status else peak_kib
            time.sleep(0.05)
    assert process.returncode == os.EX_OK
    return time.perf_counter() - started_s, peak_kib / 1_024


async def _beside_chat(client: Client, load: asyncio.Task[Any]) -> str:
    """Sends 20 live messages per second until the load ends, and describes their results."""
    latencies_ms, refused = [], 0
    for number in count():
        if load.done():
            break
        started_s = time.perf_counter()
        try:
            await client.messages.send(
                f"live{number % 7}", to=f"live{number % 5}", text="hi", keep_history=True
            )
        except KvraftError:
            refused += 1
        latencies_ms.append(1_000 * (time.perf_counter() - started_s))
        await asyncio.sleep(0.05)
    return f"live chat: {refused} refused, p99 {statistics.quantiles(latencies_ms, n=100)[98]:.0f} ms"


async def _measure(directory: Path, endpoints: str, lines: list[Line], factor: int) -> None:
    async with Client(endpoints, timeout_s=60) as client, Client(endpoints) as live:
        await kvraft_cluster.register(client, [f"live{each}" for each in range(7)])
        sending = asyncio.create_task(_send(client, list(_copies(lines, "s"))))
        chat, send_s = await _beside_chat(live, sending), await sending
        print(f"sends   {len(lines):>9,} messages {send_s:6.1f} s {len(lines) / send_s:7,.0f}/s; {chat}")
        for names in (["a"], [f"b{each}" for each in range(factor)])[: 1 + (factor > 1)]:
            with (file := directory / "history.jsonl").open("w") as opened:
                opened.writelines(json.dumps(each) + "\n" for each in _copies(lines, names))
            importing = asyncio.create_task(asyncio.to_thread(_import, endpoints, file))
            chat = await _beside_chat(live, importing)
            (import_s, peak_mib), total = await importing, len(lines) * len(names)
            ratio = total / import_s * send_s / len(lines)
            speed = f"{total / import_s:7,.0f}/s, {ratio:.2f} of the sends"
            print(f"import  {total:>9,} messages {import_s:6.1f} s {speed}; kvctl {peak_mib:.0f} MiB; {chat}")


@click.command()
@click.option("--messages", default=60_000, show_default=True, help="Number of generated messages.")
@click.option("--file", type=click.Path(exists=True, path_type=Path), help="Direct messages to use instead.")
@click.option("--cells", default=1, show_default=True, help="Number of cells, with 3 nodes each.")
@click.option(
    "--factor", default=10, show_default=True, help="Size of the second import, in copies of the first."
)
def main(messages: int, file: Path | None, cells: int, factor: int) -> None:
    """Measures the sends and then two imports, each beside live chat."""
    lines = list(map(json.loads, file.read_text().splitlines()) if file else generated(messages))
    with tempfile.TemporaryDirectory() as name, kvraft_cluster.cells(Path(name), [3] * cells) as cluster:
        endpoints = ",".join(each.client_address for each in cluster.cells[0].values())
        asyncio.run(_measure(Path(name), endpoints, lines, factor))


if __name__ == "__main__":
    main()
