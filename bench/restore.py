"""`make bench-restore`: the replay rate of the log archive, and the time of a restore.

One node gets a state of stored conversations, writes a base, and archives messages to random ones. The
archive is then restored twice, without and with its log files. The difference is the replay.
"""

from __future__ import annotations

import asyncio
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from random import Random

import click

from bench import chat_state
from bench.chat_state import PAYLOAD_BYTES, Template, user_id
from bench.kvraft_cluster import PERIODIC_FLUSHES, archive_flags
from bench.load import machine
from bench.node import prepare
from bench.processes import children_cpu_s
from kvraft.backup.archive import catalog
from kvraft.backup.archive.names import File, Kind
from kvraft.backup.archive.store import open_store
from kvraft.client import Client, SyncClient
from kvraft.local.cells import endpoints_of, join_cells, loopback_cells
from kvraft.local.child_nodes import PROGRAM, TemporaryDirectory, start_node

_PATIENCE_S = 3_600.0
_IN_FLIGHT = 256
_MIB = 1 << 20


class Host:
    """A directory and the addresses for one node at a time."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        (self._members,) = loopback_cells(1, 1)
        self.endpoint = endpoints_of(self._members)

    @contextmanager
    def node(self, name: str, flags: Sequence[str] = ()) -> Iterator[SyncClient]:
        (directory := self.directory / name).mkdir(exist_ok=True)
        node = start_node(
            node_id=1,
            cluster_name="bench",
            directory=directory,
            members=self._members,
            flags=flags,
        )
        try:
            join_cells([self._members], None, timeout_s=_PATIENCE_S)
            with SyncClient(self.endpoint, timeout_s=_PATIENCE_S) as client:
                yield client
        finally:
            node.terminate()
            node.communicate()

    def archived(self) -> list[File]:
        return catalog.parse(open_store(str(self.directory), "bench").listing())

    def restore(self, name: str, *source: str) -> tuple[float, float]:
        """`source` names a backup, or the archive and the time. Returns the elapsed time and the CPU time."""
        member = self._members[1]
        command = [*PROGRAM, "restore", *source, "--cluster-name=bench"]
        command += ["--node-id=1", f"--initial-member=1={member.client_address},{member.peer_address}"]
        command.append(f"--data-dir={self.directory / name}/node1")
        if (key := self.directory / "backup.key").exists():
            command.append(f"--encryption-key={key}")
        began_s, cpu_s = time.monotonic(), children_cpu_s()
        subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
        return time.monotonic() - began_s, children_cpu_s() - cpu_s


def wait(condition: Callable[[], object]) -> None:
    deadline_s = time.monotonic() + _PATIENCE_S
    while not condition():
        if time.monotonic() > deadline_s:
            raise click.ClickException("the node makes no progress")
        time.sleep(0.1)


async def _chat(endpoint: str, users: int, peers: int, messages: int) -> None:
    random, numbers = Random(1), iter(range(messages))

    async def send(client: Client) -> None:
        for _ in numbers:
            sender = random.randrange(users)
            to, text = (sender + random.randint(1, peers)) % users, random.randbytes(PAYLOAD_BYTES // 2).hex()
            await client.messages.send(user_id(sender), to=user_id(to), text=text, keep_history=True)

    async with Client(endpoint, timeout_s=_PATIENCE_S) as client:
        await asyncio.gather(*(send(client) for _ in range(_IN_FLIGHT)))


def _measure(site: Host, users: int, peers: int, messages: int) -> dict[str, float]:
    with site.node("old", [PERIODIC_FLUSHES]) as client:
        client.kv.put(b"key", b"")
        index = client.cluster.status().applied_index
        wait(lambda: client.cluster.status().flushed_index >= index)
    chat_state.install(Template(site.directory / "template", users, peers), [site.directory / "old/node1"])
    with site.node("old", archive_flags(site.directory)) as client:
        state_bytes = client.cluster.status().state_bytes
        wait(lambda: catalog.of_kind(site.archived(), Kind.BASE))
        asyncio.run(_chat(site.endpoint, users, peers, messages))
        index = client.cluster.status().applied_index
        wait(lambda: any(each.last >= index for each in catalog.of_kind(site.archived(), Kind.LOG)))
    bases, logs = catalog.of_kind(site.archived(), Kind.BASE), catalog.of_kind(site.archived(), Kind.LOG)
    if len(bases) > 1:
        raise click.ClickException("the node has written a second base: lower --messages")
    whole_s, whole_cpu_s = site.restore("new", str(site.directory), "--until=latest")
    began_s = time.monotonic()
    with site.node("new") as client:
        client.kv.put(b"key", b"")
        start_s = time.monotonic() - began_s
    for log in logs:
        open_store(str(site.directory), "bench").delete(log.name)
    base_s, base_cpu_s = site.restore("base", str(site.directory), "--until=latest")
    return {
        "State, MiB": state_bytes / _MIB,
        "Base, MiB": bases[0].size_bytes / _MIB,
        "Messages replayed": messages,
        "Archived bytes per message": sum(each.size_bytes for each in logs) / messages,
        "Restore of the base alone, s": base_s,
        "Restore with the replay, s": whole_s,
        "Start until the first write, s": start_s,
        "Replay, messages/s": messages / (whole_s - base_s),
        "Replay, messages per CPU second": messages / (whole_cpu_s - base_cpu_s),
    }


@click.command(context_settings={"show_default": True})
@click.option("--users", default=10_000, type=click.IntRange(100), help="Users in the state.")
@click.option("--peers", default=5, type=click.IntRange(1, 49), help="Each has twice as many conversations.")
@click.option("--messages", default=200_000, type=click.IntRange(5_000), help="Messages to replay.")
def main(users: int, peers: int, messages: int) -> None:
    """Measure a restore from the log archive. The state has about 9 kB for each user and peer."""
    prepare()
    with TemporaryDirectory("kvraft-bench-") as directory:
        figures = _measure(Host(directory), users, peers, messages)
    click.echo(f"{machine()}\n\n| Figure | Value |\n|---|--:|")
    for name, value in figures.items():
        click.echo(f"| {name} | {value:,.1f} |")


if __name__ == "__main__":
    main()
