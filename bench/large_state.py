"""`make bench-large-state`: a cell whose state is 10 times a node's memory limit, and one a tenth that size.

Each node has a cgroup that limits its memory, including the page cache. Users chat through a gateway with
JWTs, as in `make bench-chat`, but every message goes to a random one of all the stored conversations, while
another client pages through random ones. The nodes are then killed and restarted with an empty page cache,
and a follower is replaced with an empty one.
"""

from __future__ import annotations

import json
import shutil
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from random import Random
from threading import Event
from typing import Any

import click

from bench import chat_state, kvraft_cluster
from bench.chat import generator, kvraft, report
from bench.chat.generator import GeneratorError
from bench.chat.servers import Servers
from bench.chat_state import Template, user_id
from bench.load import machine
from bench.memory_limit import MemoryGroup, NoLimitError, evict, memory_group, own_cgroup
from bench.node import prepare
from bench.peers.system import NODES
from bench.processes import START_S
from kvraft.client import Role, Status, SyncClient
from kvraft.local.auth import ADMIN
from kvraft.local.cells import endpoints_of, join_cells, loopback_cells
from kvraft.local.certs import LocalCertificates
from kvraft.local.child_nodes import TemporaryDirectory, log_path, start_node
from kvraft.process import descriptors

MIB = 1 << 20
FACTOR = 10
PAGES_PER_S = 20
CONVERSATION_BYTES = 4_600
"""About what one side of a stored conversation takes in the state file."""
_REPLACE_S = 3_600.0
_POLL_S = 0.05

Figures = dict[str, float]


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The command line. `--help` describes each field."""

    limit_mib: int
    users: int
    in_flight: int
    seconds: float
    cgroup: Path
    generator: Path


class Cell:
    """Three secured nodes, each in its own cgroup."""

    def __init__(self, directory: Path, groups: Sequence[MemoryGroup]) -> None:
        self.directory = directory
        (self.members,) = loopback_cells(1, NODES)
        self.certificates = LocalCertificates(directory / "certs", self.members)
        self.groups = dict(zip(self.members, groups, strict=True))
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self._admin_tls = self.certificates.certify(ADMIN)

    def data(self, node_id: int) -> Path:
        return self.directory / f"node{node_id}"

    def client(self, timeout_s: float = START_S) -> SyncClient:
        return SyncClient(endpoints_of(self.members), tls=self._admin_tls, timeout_s=timeout_s)

    def start(self, *node_ids: int, flags: Sequence[str] = ()) -> None:
        for node_id in node_ids:
            process = self.processes[node_id] = start_node(
                node_id=node_id,
                cluster_name="bench",
                directory=self.directory,
                members=self.members,
                flags=[*self.certificates.flags(node_id), *flags],
            )
            self.groups[node_id].add(process.pid)

    def stop(self, *node_ids: int) -> None:
        for node_id in node_ids:
            self.processes[node_id].kill()
        for node_id in node_ids:
            self.processes.pop(node_id).communicate()

    def close(self) -> None:
        self.stop(*self.processes)

    def wait(self, condition: Callable[[list[Status]], bool], timeout_s: float = START_S) -> list[Status]:
        """Returns the status of all running nodes once it meets a condition."""
        deadline_s = time.monotonic() + timeout_s
        with self.client(timeout_s=2) as client:
            while time.monotonic() < deadline_s:
                self.check_running()
                statuses = [
                    each for each in client.cluster.status_of_all().values() if isinstance(each, Status)
                ]
                if len(statuses) == len(self.processes) and condition(statuses):
                    return statuses
                time.sleep(_POLL_S)
        raise click.ClickException(f"the nodes were not ready within {timeout_s:g} s")

    def check_running(self) -> None:
        for node_id, process in self.processes.items():
            if process.poll() is not None:
                log = log_path(self.directory, node_id).read_text(errors="replace")[-2_000:]
                raise click.ClickException(
                    f"node {node_id} exited with {process.returncode} (-9: out of memory):\n{log}"
                )


def _are_equal(statuses: list[Status]) -> bool:
    """Whether all nodes follow a leader, vote, and have the same state."""
    return (
        len({(each.applied_index, each.state_digest) for each in statuses}) == 1
        and all(each.header.leader_id for each in statuses)
        and not any(member.learner for each in statuses for member in each.members)
    )


def _measure(options: Options, directory: Path, groups: Sequence[MemoryGroup], peers: int) -> Figures:
    with closing(Cell(directory, groups)) as cell:
        cell.start(*cell.members, flags=[kvraft_cluster.PERIODIC_FLUSHES])
        join_cells([cell.members], cell.certificates.caller, timeout_s=START_S)
        pids: list[int] = []
        cluster = kvraft.Cluster(directory, kvraft_cluster.Cells([cell.members], pids), cell.certificates)
        provisioned = max(each.applied_index for each in cell.wait(_are_equal))
        cell.wait(lambda statuses: all(each.flushed_index >= provisioned for each in statuses))
        cell.stop(*cell.members)
        template = Template(directory / "template", options.users, peers)
        chat_state.install(template, [cell.data(each) for each in cell.members])
        evict(directory)
        cell.start(*cell.members)
        state_bytes = cell.wait(_are_equal)[0].state_bytes
        figures = {
            "State, MiB": state_bytes / MIB,
            "State / memory limit": state_bytes / MIB / options.limit_mib,
            "Conversations": options.users * peers,
        }
        click.echo(f"built {state_bytes / MIB:,.0f} MiB")
        pids += [each.pid for each in cell.processes.values()]
        with cluster.gateway(options.users, workers=1) as servers:
            figures |= _chat(options, cell, servers, peers)
        click.echo(f"chat: {figures['Messages/s']:,.0f} messages/s")
        return figures | {"Restart, s": _restart(cell), "Member replacement, s": _replace(cell)}


def _chat(options: Options, cell: Cell, servers: Servers, peers: int) -> Figures:
    command = [str(options.generator), "--system=kvraft-device"]
    with generator.running(command, servers, list(map(user_id, range(options.users)))) as load:
        load.do("connect", users=options.users)
        load.do("start", in_flight=options.in_flight, peers=peers)
        time.sleep(options.seconds / 4)
        load.do("reset")
        read_before = _read_bytes(servers)
        with _paging(servers, options.users, peers) as pages_ms:
            time.sleep(options.seconds)
            found, read_bytes = load.do("report"), _read_bytes(servers) - read_before
        used_bytes = max(group.used_bytes() for group in cell.groups.values())
        load.do("stop")
        verdict = load.take_verdict()
    cell.check_running()
    if any(verdict.get(name) for name in report.VIOLATIONS) or not found.completed.count:
        raise click.ClickException(f"the chat failed its verification: {verdict}, {found.failures}")
    return {
        "Messages/s": found.messages_per_s,
        "Delivery p50, ms": found.delivered.p50_ms,
        "Delivery p99, ms": found.delivered.p99_ms,
        "History page p50, ms": statistics.median(pages_ms),
        "Disk reads per message and node, KiB": read_bytes / NODES / found.completed.count / 1024,
        "Memory of a node, MiB": used_bytes / MIB,
    }


def _read_bytes(servers: Servers) -> int:
    """Returns how much the nodes have read from the disk."""
    lines = (line for pid in servers.node_pids for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    return sum(int(line.split()[1]) for line in lines if line.startswith("read_bytes"))


@contextmanager
def _paging(servers: Servers, users: int, peers: int) -> Iterator[list[float]]:
    """Reads the history of random conversations during the block, and collects the latencies."""
    latencies_ms: list[float] = []
    random, is_done = Random(1), Event()

    def read() -> None:
        with closing(HTTPConnection(servers.endpoints[0], timeout=START_S)) as connection:
            while not is_done.wait(1 / PAGES_PER_S):
                number = random.randrange(users)
                own, peer = user_id(number), user_id((number + random.randint(1, peers)) % users)
                headers, began_s = {"Authorization": f"Bearer {servers.token(own)}"}, time.perf_counter()
                connection.request(
                    "GET", f"/v1/users/{own}/history?peer_id={peer}&page_size=50", None, headers
                )
                body = (response := connection.getresponse()).read()
                latencies_ms.append(1_000 * (time.perf_counter() - began_s))
                if response.status != HTTPStatus.OK or len(json.loads(body)["entries"]) < chat_state.MESSAGES:
                    raise click.ClickException(f"a history page is incomplete: {body[:500]!r}")

    with ThreadPoolExecutor(1) as pool:
        reader = pool.submit(read)
        try:
            yield latencies_ms
        finally:
            is_done.set()
        reader.result()


def _restart(cell: Cell) -> float:
    """Returns the time from starting all nodes after a crash until the first write."""
    cell.stop(*cell.members)
    evict(cell.directory)
    began_s = time.perf_counter()
    cell.start(*cell.members)
    cell.wait(lambda statuses: any(each.role is Role.LEADER for each in statuses))
    with cell.client() as client:
        client.kv.put(b"restarted", b"")
    return time.perf_counter() - began_s


def _replace(cell: Cell) -> float:
    """Returns the time from starting a follower with an empty disk until it votes again."""
    node_id = next(each.header.member_id for each in cell.wait(_are_equal) if each.role is Role.FOLLOWER)
    cell.stop(node_id)
    shutil.rmtree(cell.data(node_id))
    cell.wait(
        lambda statuses: any(
            each.role is Role.LEADER and not all(member.active for member in each.members)
            for each in statuses
        )
    )
    with cell.client() as client:
        client.cluster.reseed_member(node_id)
    began_s = time.perf_counter()
    cell.start(node_id)
    cell.wait(_are_equal, _REPLACE_S)
    return time.perf_counter() - began_s


@click.command(context_settings={"show_default": True})
@click.option("--limit-mib", default=512, type=click.IntRange(128), help="Memory limit of each node.")
@click.option("--users", default=2_000, type=click.IntRange(3), help="Users, who are all connected.")
@click.option("--in-flight", default=100, type=click.IntRange(1), help="Messages in flight.")
@click.option(
    "--seconds", default=20.0, type=click.FloatRange(1), help="Measured chat, after a warm-up of a quarter."
)
@click.option(
    "--cgroup",
    default=own_cgroup,
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Parent of the nodes' cgroups. With cgroup v2, it must have `memory` in cgroup.subtree_control, and "
    "therefore no processes.  [default: that of this process]",
    show_default=False,
)
@click.option(
    "--generator",
    default=".venv/peers/chat",
    type=click.Path(exists=True, dir_okay=False, resolve_path=True, path_type=Path),
    help="The program built from bench/generator/chat.",
)
def main(**fields: Any) -> None:
    """Measure chat, restart and member replacement with a state 10 times the memory limit. Needs Linux, the
    permission to create cgroups, and 50 times the limit of space in TMPDIR, which must be on a disk."""
    # Raise an exception, as Ctrl-C does, so that the nodes are stopped and the cgroups removed.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    options = Options(**fields)
    limit_bytes = options.limit_mib * MIB
    peers = -(-limit_bytes // (2 * CONVERSATION_BYTES * options.users))
    if 2 * FACTOR * peers >= options.users:
        raise click.UsageError("this limit needs more --users")
    descriptors.raise_limit()
    prepare()
    columns = []
    try:
        for factor in (1, FACTOR):
            with ExitStack() as stack:
                groups = [
                    stack.enter_context(memory_group(options.cgroup, str(each), limit_bytes))
                    for each in range(NODES)
                ]
                directory = stack.enter_context(TemporaryDirectory("kvraft-bench-"))
                columns.append(_measure(options, directory, groups, factor * peers))
    except NoLimitError as error:
        raise click.ClickException(f"NOT MEASURED: {error}; see --cgroup") from None
    except GeneratorError as error:
        raise click.ClickException(str(error)) from None
    click.echo(
        f"\n{machine()}\n\n| Limit of {options.limit_mib} MiB | Small state | Large state |\n|---|--:|--:|"
    )
    for name in columns[0]:
        click.echo(f"| {name} | {' | '.join(report.number(each[name]) for each in columns)} |")


if __name__ == "__main__":
    main()
