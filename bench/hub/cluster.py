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
_KEYS = ("--system=kvraft-keys",)
_KEY_OPERATIONS = 3
"""The warm-up gives each owner one of each."""
VARIANTS = {
    "plain": (_DEVICE,),
    "replies": (_DEVICE,),
    "realistic": _REALISTIC,
    "realistic-encrypted": (*_REALISTIC, "--encrypted"),
    "sdk": _SDK,
    "keys": _KEYS,
    "keys-via-one": _KEYS,
    "keys-via-all": _KEYS,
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

    @property
    def is_of_keys(self) -> bool:
        return VARIANTS[self.variant] == _KEYS


@dataclass(frozen=True, slots=True)
class _Plan:
    """What the generator does for a case."""

    users: list[str]
    in_flight: int
    warm_up: int
    """Messages that are not measured, because the first of a conversation costs more."""
    messages: int
    scale: float
    """The generator's messages for each one that counts as the hub's."""


@dataclass(frozen=True, slots=True)
class Hub:
    """A running cluster."""

    meter: Meter
    servers: Servers
    cells: int
    pids: list[int]
    """The gateways and the nodes."""
    leaders: list[str]
    """The client address of each cell's leader."""
    service_flags: list[str]
    """Give the generator the credentials of a service."""

    def work_us(self, case: Case, load_program: Path, prefix: str) -> float:
        """Returns the hub's work per message of its users or per write of a key, without its idle work.
        `prefix` makes the user IDs new. Raises MeterError, GeneratorError."""
        meter, servers = self.meter, self.servers
        hub_pid = servers.cells[load.cell_id(self.cells)][0]
        command = [str(load_program), *VARIANTS[case.variant]]
        if case.is_of_keys:
            plan = self._plan_keys(case, prefix)
            command += self.service_flags
            contacted = self.leaders if case.variant == "keys-via-all" else [self._hub_address]
            servers = replace(servers, endpoints=contacted)
        else:
            plan = self._plan_chat(case, prefix)
        with generator.running(command, servers, plan.users, has_tablets=case.is_realistic) as chat:
            if not case.is_of_keys:
                for count in (*range(_CONNECTING, len(plan.users), _CONNECTING), len(plan.users)):
                    chat.do("connect", users=count)
            if case.is_realistic:
                chat.do("teams")
            self._run(chat, case, plan.warm_up, plan.in_flight)
            meter.sleep(FLUSH_S)
            work_s, began_s = meter.work_s, meter.now_s
            meter.sleep(FLUSH_S)
            idle = (meter.work_s - work_s) / (meter.now_s - began_s)
            chat.do("reset")
            work_s, began_s = meter.work_s, meter.now_s
            with meter.stepped(hub_pid, chat.pid, self.pids):
                completed = self._run(chat, case, plan.messages, plan.in_flight)
            meter.sleep(FLUSH_S)
            used_s = meter.work_s - work_s - idle * (meter.now_s - began_s)
            verdict = chat.take_verdict()
        if completed < plan.messages or any(map(verdict.get, VIOLATIONS)):
            raise MeterError(f"{completed} of {plan.messages} messages were completed: {verdict}")
        if hub_pid not in servers.leader_pids():
            raise MeterError("the hub has lost its leadership")
        return used_s * 1e6 * plan.scale / completed

    @property
    def _hub_address(self) -> str:
        return self.leaders[load.cell_id(self.cells)]

    def _plan_chat(self, case: Case, prefix: str) -> _Plan:
        cells, cell_of = self.cells, self.servers.cell_of
        if case.is_realistic:
            users = load.spread(cells, _REALISTIC_USERS, cell_of, prefix)
            in_flight = max(1, case.depth * cells // _REALISTIC_DIVISOR)
            messages = case.messages // (_REALISTIC_DIVISOR * _CYCLE) * _CYCLE * cells
            return _Plan(users, in_flight, warm_up=messages, messages=messages, scale=cells)
        users, scale = load.ring(cells, USERS, case.crossing, cell_of, prefix), 1 + case.crossing
        users = users[: len(users) - len(users) % TEAM_SIZE]
        return _Plan(
            users, round(case.depth * scale), warm_up=len(users), messages=case.messages, scale=scale
        )

    def _plan_keys(self, case: Case, prefix: str) -> _Plan:
        """Callers that route by owner bring the hub only its own owners. Other callers bring it all."""
        if case.variant == "keys":
            owners = load.ring(self.cells, USERS, 0, self.servers.cell_of, prefix)
        else:
            owners = load.spread(self.cells, USERS, self.servers.cell_of, prefix)
        scale = self.cells if case.variant == "keys-via-all" else 1
        warm_up = _KEY_OPERATIONS * len(owners)
        return _Plan(owners, case.depth * scale, warm_up=warm_up, messages=case.messages * scale, scale=scale)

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
        every_pid = [*pids, *(each.gateway_pid for each in fronts)]
        leaders = [members[min(members)].client_address for members in layout]
        yield Hub(meter, servers, cells, every_pid, leaders, cluster.service_flags)


def _make_first_lead(members: Members, tls: TlsFiles) -> None:
    deadline_s, first = time.monotonic() + _PATIENCE_S, min(members)
    with SyncClient(members[first].client_address, tls=tls, timeout_s=_PATIENCE_S) as client:
        while client.cluster.status().role is not Role.LEADER:
            if time.monotonic() > deadline_s:
                raise MeterError("the hub does not become the leader")
            with suppress(KvraftError), SyncClient(endpoints_of(members), tls=tls, timeout_s=20) as cell:
                cell.cluster.transfer_leadership(first)
            time.sleep(0.5)
