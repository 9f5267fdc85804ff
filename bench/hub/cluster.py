"""A secured cluster on the virtual clock, and the measurement of one load."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice
from pathlib import Path

from bench import kvraft_cluster
from bench.chat import generator, kvraft
from bench.chat.generator import Generator
from bench.chat.report import VIOLATIONS
from bench.chat.scenarios import FLUSH_S
from bench.chat.servers import Servers
from bench.hub import load
from bench.hub.load import TEAM_SIZE
from bench.hub.meter import Meter, MeterError
from kvraft.client import KvraftError, SyncClient, TlsFiles
from kvraft.client.cluster_results import Role
from kvraft.local.cells import Members, endpoints_of, join_cells
from kvraft.local.certs import LocalCertificates
from kvraft.local.child_nodes import loopback_members, start_node

FOLLOWER_DELAY_S, PEER_DELAY_S = 0.0005, 0.002
"""The network, and the work of the other node."""
USERS = 100
"""Of the hub."""
_PATIENCE_S = 240.0
_CONNECTING = 24
"""A larger burst would meet timeouts, because the hub is slow in real time."""
_REALISTIC_USERS, _REALISTIC_DIVISOR = 60, 5
"""A realistic message causes several times the commands, so that load has fewer of them. By default, each
device then synchronizes once during the measurement."""
_CYCLE = 20
"""The realistic load repeats after so many messages."""
_FLAGS = ("--election-timeout-ms=3000", "--segment-bytes=8388608")
_SERVE_UNDER_VALGRIND = (
    "import runpy, lmdb; real = lmdb.open; "
    "lmdb.open = lambda *args, **options: real(*args, **options | {'map_size': 1 << 30}); "
    "runpy.run_module('kvraft', run_name='__main__')"
)
"""Valgrind cannot map the 256 GiB of address space that a node reserves for its state."""
_DEVICE = "--system=kvraft-device"
_REALISTIC = (_DEVICE, "--realistic", "--pings=false")  # the generator is not on the virtual clock
_SDK = (
    "--system=kvraft-sdk",
    "--realistic",
    f"--sdk={Path(__file__).parents[1]}/generator/chat/sdk/main.mjs",
)
VARIANTS = {
    "plain": (_DEVICE,),
    "replies": (_DEVICE,),
    "realistic": _REALISTIC,
    "realistic-encrypted": (*_REALISTIC, "--encrypted"),
    "sdk": _SDK,
}
"""The generator's flags for each load."""


@dataclass(frozen=True, slots=True)
class Case:
    """One load."""

    variant: str
    depth: int
    """Messages in flight per cell."""
    crossing: float
    """The share of messages that go to another cell."""
    messages: int

    @property
    def is_realistic(self) -> bool:
        return "--realistic" in VARIANTS[self.variant]


@dataclass(frozen=True, slots=True)
class Hub:
    """A running cluster."""

    meter: Meter
    servers: Servers
    cells: int
    pids: list[int]
    """The gateways and the nodes."""

    def work_us(self, case: Case, load_program: Path, prefix: str) -> float:
        """Returns the hub's work per message of its users, without its idle work. `prefix` makes the user IDs
        new. Raises MeterError, GeneratorError."""
        meter, servers = self.meter, self.servers
        hub_pid = servers.cells[load.cell_id(self.cells)][0]
        command, is_realistic = [str(load_program), *VARIANTS[case.variant]], case.is_realistic
        if is_realistic:
            users, scale = (
                load.spread(self.cells, _REALISTIC_USERS, servers.cell_of, prefix),
                float(self.cells),
            )
            in_flight = max(1, case.depth * self.cells // _REALISTIC_DIVISOR)
            warm_up = messages = case.messages // (_REALISTIC_DIVISOR * _CYCLE) * _CYCLE * self.cells
        else:
            users, scale = (
                load.ring(self.cells, USERS, case.crossing, servers.cell_of, prefix),
                1 + case.crossing,
            )
            users, in_flight = users[: len(users) - len(users) % TEAM_SIZE], round(case.depth * scale)
            warm_up, messages = len(users), case.messages
        with generator.running(command, servers, users, has_tablets=is_realistic) as chat:
            for count in (*range(_CONNECTING, len(users), _CONNECTING), len(users)):
                chat.do("connect", users=count)
            if is_realistic:
                chat.do("teams")
            self._run(chat, case, warm_up, in_flight)  # the first message of a conversation costs more
            meter.sleep(FLUSH_S)
            work_s, began_s = meter.work_s, meter.now_s
            meter.sleep(FLUSH_S)
            idle = (meter.work_s - work_s) / (meter.now_s - began_s)
            chat.do("reset")
            work_s, began_s = meter.work_s, meter.now_s
            with meter.stepped(hub_pid, chat.pid, self.pids):
                completed = self._run(chat, case, messages, in_flight)
            meter.sleep(FLUSH_S)
            used_s = meter.work_s - work_s - idle * (meter.now_s - began_s)
            verdict = chat.take_verdict()
        if completed < messages or any(map(verdict.get, VIOLATIONS)):
            raise MeterError(f"{completed} of {messages} messages were completed: {verdict}")
        if hub_pid not in servers.leader_pids():
            raise MeterError("the hub has lost its leadership")
        return used_s * 1e6 * scale / completed

    @staticmethod
    def _run(chat: Generator, case: Case, count: int, in_flight: int) -> int:
        shape = {"has_replies": case.variant == "replies"}
        return chat.do("run", count=count, in_flight=in_flight, **shape).completed.count


@contextmanager
def running(directory: Path, python: str, cells: int, gateways: int) -> Iterator[Hub]:
    """Runs the kvraft that an interpreter imports. Raises MeterError."""
    meter, sizes, began_s = Meter(directory), load.sizes(cells), time.time()
    every, hub_cell = iter(loopback_members(sum(sizes)).items()), load.cell_id(cells)
    layout = [dict(islice(every, size)) for size in sizes]
    certificates, program = LocalCertificates(directory / "certs", range(1, sum(sizes) + 1)), [python, "-P"]
    with ExitStack() as stack:
        pids = []
        for cell, members in enumerate(layout):
            for node_id in members:
                if cell == hub_cell and node_id == min(members):
                    command = [*meter.as_hub(), *program, "-c", _SERVE_UNDER_VALGRIND]
                else:
                    delay_s = FOLLOWER_DELAY_S if cell == hub_cell else PEER_DELAY_S
                    command = [*meter.on_clock(delay_s), *program, "-m", "kvraft"]
                start = partial(start_node, cluster_name="bench", directory=directory, program=command)
                flags = [*certificates.flags(node_id), *_FLAGS]
                process = start(node_id=node_id, cell=cell, members=members, flags=flags)
                stack.callback(process.communicate)
                stack.callback(process.kill)
                pids.append(process.pid)
        join_cells(layout, certificates.caller, timeout_s=_PATIENCE_S)
        _make_first_lead(layout[hub_cell], certificates.caller)
        nodes = kvraft_cluster.Cells(layout, pids)
        gateway = [*meter.on_clock(), *program, "-m", "kvraft"]
        cluster = kvraft.Cluster(directory, nodes, certificates, gateway, issued_s=began_s)
        fronts = [stack.enter_context(cluster.gateway(4 * USERS, 1)) for _ in range(gateways)]
        servers = replace(fronts[0], endpoints=[each.endpoints[0] for each in fronts])
        yield Hub(meter, servers, cells, [*pids, *(each.gateway_pid for each in fronts)])


def _make_first_lead(members: Members, tls: TlsFiles) -> None:
    deadline_s, first = time.monotonic() + _PATIENCE_S, min(members)
    with SyncClient(members[first].client_address, tls=tls, timeout_s=_PATIENCE_S) as client:
        while client.cluster.status().role is not Role.LEADER:
            if time.monotonic() > deadline_s:
                raise MeterError("the hub does not become the leader")
            with suppress(KvraftError), SyncClient(endpoints_of(members), tls=tls, timeout_s=20) as cell:
                cell.cluster.transfer_leadership(first)
            time.sleep(0.5)
