"""Linearizable reads through the real Get and Range handlers, which decide whether a key has expired."""

from __future__ import annotations

import random
from collections.abc import Callable, Coroutine, Generator
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace, coroutine
from typing import TYPE_CHECKING, Any

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine.records import KvRecord
from kvraft.machine.results import Answer
from kvraft.rpc.core import token_clock
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.kv.kv_service import KvServicer
from kvraft.v1 import kv_pb2
from tests.sim.clients import KEYS
from tests.sim.history import Violation

if TYPE_CHECKING:
    from tests.sim.host import Host, World

_SLEW_MS_MAX = 50
"""How much a leader may slew its time back between two of its checks for expiry."""

Resume = Callable[[Answer | RequestError | None], None]


@dataclass(frozen=True, slots=True)
class Read:
    """A completed read of the keys in [start, end)."""

    node: str
    start: bytes
    end: bytes
    begun_us: int
    ended_us: int
    revision: int
    rows: dict[bytes, KvRecord]


class Reader:
    """Begins reads at random nodes, without waiting for the earlier ones."""

    def __init__(self, world: World, chance: random.Random, pace_us: int) -> None:
        self.is_stopped = False
        self.reads: list[Read] = []
        """In the order in which they ended."""
        self._world, self._chance, self._pace_us = world, chance, pace_us
        world.timeline.after(pace_us, self._begin)

    def _begin(self) -> None:
        if self.is_stopped:
            return
        chance = self._chance
        self._world.timeline.after(1 + int(chance.expovariate(1 / self._pace_us)), self._begin)
        host, key = chance.choice(list(self._world.hosts.values())), chance.choice(KEYS)
        if host.is_up and not host.is_paused:
            node = _Node(host)
            node.run(self._read(node, key, chance.choice((key + b"\0", b"l"))))

    async def _read(self, node: _Node, start: bytes, end: bytes) -> None:
        world, begun_us = self._world, self._world.timeline.now_us
        times_ms = _leaders_times_ms(world)
        servicer = object.__new__(KvServicer)  # without the services that a simulated node lacks
        servicer._node, servicer._headers = node, ResponseHeaders(node, 1)
        try:
            if end == start + b"\0":
                response = await servicer.Get(kv_pb2.GetRequest(key=start), None)
                found = [response.kv] if response.HasField("kv") else []
            else:
                encoded = await servicer.Range(kv_pb2.RangeRequest(range={"start": start, "end": end}), None)
                response = kv_pb2.RangeResponse.FromString(encoded)
                found = response.kvs
        except RequestError:
            return
        if node.has_met_full_disks:  # the read then promises no order
            return
        rows = {each.key: _record(each) for each in found}
        revision = response.header.revision
        read = Read(node.host.name, start, end, begun_us, world.timeline.now_us, revision, rows)
        self.reads.append(read)
        # A follower can know the leader's time only from a wall clock that is not behind it.
        if (time_ms := times_ms.get(node.term)) and (node.leads or node.fresh_wall_ms >= time_ms):
            _check_not_late(read, time_ms)


def _leaders_times_ms(world: World) -> dict[int, int]:
    """Returns the lowest next timestamp of each term's leader, if it has read the voters' clocks."""
    return {
        host.replica.raft.term: host.now_ms() + host.replica._clock._ahead_ms - _SLEW_MS_MAX
        for host in world.hosts.values()
        if host.leads and not host.is_paused and host.replica._clock._term == host.replica.raft.term
    }


def _record(kv: kv_pb2.KeyValue) -> KvRecord:
    expire_ms = kv.expire_time.ToMilliseconds()
    return KvRecord(kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease_id, expire_ms)


def _check_not_late(read: Read, time_ms: int) -> None:
    """`time_ms` is the leader's time when the read began, which may be in no log entry yet."""
    for key, record in read.rows.items():
        if 0 < record.expire_ms <= time_ms:
            raise Violation(f"{key!r} was read at least {time_ms - record.expire_ms} ms too late: {read}")


class _Node:
    """The part of `Serving` that one read needs. It also replaces the event loop."""

    def __init__(self, host: Host) -> None:
        self.host, self.node_id = host, host.node_id
        self.has_met_full_disks = False
        self.fresh_wall_ms = 0
        """The wall clock when the handler first read the state."""
        turns = SimpleNamespace(take=_at_once)
        self.cells = SimpleNamespace(cell_id=0, is_sharded=False, read_turns=turns)
        self._life, self._replica = host.life, host.replica

    state = stored = property(lambda self: self._replica.state)
    revision = property(lambda self: self._replica.machine.revision)
    clock_ms = property(lambda self: self._replica.machine.clock_ms)
    term = property(lambda self: self._replica.raft.term)
    leader_id = property(lambda self: self._replica.raft.leader_id)
    leads = property(lambda self: self._replica.raft.leads)

    def time_ms(self) -> int:
        return self._replica.time_ms(self.host.now_ms())

    async def fresh(self) -> None:
        await _until(lambda resume: self._replica.read(now_ms=self.host.now_ms(), on_fresh=resume))
        self.fresh_wall_ms = self.host.wall_ms()

    async def write(self, command: bytes, *, grows_state: bool, work: int) -> None:
        self.host.world.report.events["read advanced the time"] += 1
        submit = partial(self._replica.submit, command, grows_state=grows_state, now_ms=self.host.now_ms())
        try:
            await _until(lambda resume: submit(on_answer=resume))
        except RequestError as error:
            self.has_met_full_disks = error.reason is Reason.NO_SPACE
            raise

    def run(self, handler: Coroutine[Any, Any, None], outcome: Answer | RequestError | None = None) -> None:
        """Runs a handler up to its next wait, and continues it after the turn that ends the wait."""
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(token_clock, "wall_clock_ms", self.host.wall_ms)
            try:
                begin = handler.throw(outcome) if isinstance(outcome, RequestError) else handler.send(None)
            except StopIteration:
                return
        after = partial(self.host.world.timeline.after, 1, self.host.post, self._life)
        begin(lambda outcome: after(partial(self.run, handler, outcome)))
        self.host.wake()


@coroutine
def _until(begin: Callable[[Resume], object]) -> Generator[object, None, None]:
    """Suspends a handler. `_Node.run` calls `begin` with the callback that resumes it."""
    yield begin


async def _at_once() -> None:
    pass
