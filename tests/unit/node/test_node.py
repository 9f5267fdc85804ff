"""When a leader begins a log entry while the previous one is not committed."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest

from kvraft.api.errors import RequestError
from kvraft.internal.v1.cell_peer_pb2 import ProposeAllRequest, ProposeRequest
from kvraft.internal.v1.command_pb2 import CommandBatch
from kvraft.machine import features
from kvraft.machine.results import Answer
from kvraft.node import node as node_module
from kvraft.node.node import BUSY_WINDOW_S, Node
from kvraft.node.replica.replica import Replica
from kvraft.node.settings import NodeSettings
from kvraft.peers.cell_service import CellPeerServicer
from kvraft.raft.configuration import Configuration
from kvraft.raft.settings import Settings
from kvraft.raft.types import EntryKind
from kvraft.storage.errors import DamagedStateError
from kvraft.storage.interfaces import Identity, LogWrite
from kvraft.storage.state import LayeredState
from tests.support.fakes.memory_engine import MemoryEngine
from tests.support.fakes.memory_log import MemoryLog
from tests.unit.node.replica.test_replica import BATCH_VERSION, PUT, SELF, Surroundings, append, entry

ALONE = Configuration.of((SELF,))


class Leader(Surroundings):
    """The only voter. Its entries are committed when the test lets the disk write them."""

    raft_settings = Settings()

    def __init__(self) -> None:
        super().__init__()
        self.log = MemoryLog(
            Identity(cluster_id=1, cluster_name="test", node_id=SELF, incarnation=1, founders=ALONE)
        )
        self.node = Node(self._new_replica)
        self.replica = self.node.replica
        self.written: list[LogWrite] = []

    def _new_replica(self, now_ms: int) -> Replica:
        return Replica(
            node_id=SELF,
            settings=NodeSettings(flush_interval_ms=1 << 30),
            raft_settings=self.raft_settings,
            log=self.log,
            state=LayeredState(MemoryEngine(), configuration=ALONE),
            peers=self,
            disk=self,
            on_role_change=lambda _: None,
            rng=random.Random(1),
            now_ms=now_ms,
        )

    async def put(self) -> None:
        """Submits a command, and lets its gathering end."""
        self.replica.submit(PUT, grows_state=True, now_ms=self.node.now_ms(), on_answer=self.told.append)
        self.node.gather(arrived=1_000)
        await idle()

    async def commit(self) -> None:
        """Writes until no entry is left."""
        await idle()
        while self.writes:
            self.log.append(write := self.writes.pop())
            self.written.append(write)
            self.replica.log_written()
            self.node.wake()
            await idle()

    @property
    def entries(self) -> int:
        return sum(len(write.entries) for write in self.written)


async def idle() -> None:
    for _ in range(10):
        await asyncio.sleep(0)


def on_leader(story: Callable[[Leader], Awaitable[None]]) -> None:
    async def whole() -> None:
        leader = Leader()
        turns = asyncio.create_task(leader.node.run())
        async with asyncio.timeout(30):
            while not leader.node.knows_all_committed or leader.replica.proposals.in_flight:
                await leader.commit()
            leader.written.clear()
            await story(leader)
        assert not turns.done()
        turns.cancel()

    asyncio.run(whole())


@pytest.mark.parametrize(
    ("is_busy", "remote_writes", "entries"), [(True, 1, 2), (True, 0, 4), (False, 1, 4)], ids=str
)
def test_only_a_busy_leader_with_commands_of_other_cells_has_one_entry_at_a_time(
    is_busy: bool, remote_writes: int, entries: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story(leader: Leader) -> None:
        monkeypatch.setattr(node_module, "BUSY_SHARE", -1 if is_busy else 1)
        leader.node.cells.endpoint.remote_writes = remote_writes
        await leader.put()
        assert leader.writes, "a lone command does not wait"
        for _ in range(3):
            await leader.put()
        await leader.commit()
        assert (len(leader.told), leader.entries) == (4, entries)

    on_leader(story)


def test_a_request_for_a_read_snapshot_fails_if_damage_is_found_first() -> None:
    async def story(leader: Leader) -> None:
        asyncio.get_running_loop().call_soon(
            leader.node.fail, DamagedStateError("data.mdb", "page 7 is invalid")
        )
        waiting = asyncio.ensure_future(leader.node.moment())
        with pytest.raises(RequestError, match="damaged"):
            await asyncio.wait_for(waiting, 5)

    on_leader(story)


def test_a_flood_of_calls_does_not_starve_a_follower_that_is_behind() -> None:
    async def story() -> None:
        ports, count = Surroundings(), 200
        ports.replica.settings = replace(ports.replica.settings, turn_work_max=1, flush_interval_ms=1 << 30)
        ports.now_ms = Node.now_ms()
        puts = CommandBatch(version=BATCH_VERSION, time_ms=1, groups=[{"origin_id": 1, "commands": [PUT]}])
        entries = [entry(index, 1, puts.SerializeToString()) for index in range(1, count + 1)]
        ports.turn(append(1, *entries, after=0, after_term=0, commit=0))
        ports.finish_write()
        ports.replica.receive(append(1, after=count, after_term=1, commit=count))
        turns, floods = asyncio.create_task(Node(lambda _: ports.replica).run()), 0
        while ports.replica.state.applied.index < count:
            time.sleep(0.01)  # noqa: ASYNC251 - the sockets' share of the event loop
            floods += 1
            await asyncio.sleep(0)
            assert not turns.done()
        turns.cancel()
        assert floods < count / 4, "each entry takes a turn"

    asyncio.run(story())


def test_a_new_cluster_sets_its_feature_level_before_its_first_write() -> None:
    async def story() -> None:
        leader = Leader()
        leader.replica.members.note_identity(SELF, 1, leader.replica.settings.build)
        turns = asyncio.create_task(leader.node.run())
        async with asyncio.timeout(30):
            while not leader.replica.leads:
                await leader.commit()
            await leader.put()
            while not leader.told:
                await leader.commit()
        turns.cancel()
        assert isinstance(leader.told[0], Answer), leader.told
        entries = [entry for write in leader.written for entry in write.entries if entry.data]
        assert entries[0].kind is EntryKind.CONFIGURATION
        assert Configuration.decode(entries[0].data).level == features.LATEST
        assert any(PUT in entry.data for entry in entries)

    asyncio.run(story())


def test_commands_stop_waiting_for_an_entry_that_is_not_committed(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(leader: Leader) -> None:
        monkeypatch.setattr(node_module, "BUSY_SHARE", -1)
        leader.node.cells.endpoint.remote_writes = 1
        await leader.put()
        await leader.put()
        assert leader.replica.proposals.has_waiting
        monkeypatch.setattr(node_module, "BUSY_SHARE", 1)
        while leader.replica.proposals.has_waiting:  # noqa: ASYNC110 - only a timer causes a turn
            await asyncio.sleep(0.01)
        assert not leader.told

    on_leader(story)


def test_a_node_is_busy_while_turns_take_much_of_its_time(monkeypatch: pytest.MonkeyPatch) -> None:
    now_s = time.perf_counter()

    def spend(duration_s: float) -> None:
        nonlocal now_s
        now_s += duration_s

    async def story(leader: Leader) -> None:
        async def is_busy_after(turns: int, share: float, period_s: float) -> bool:
            for _ in range(turns):
                spend((1 - share) * period_s)
                has_run = asyncio.Event()
                for in_turn in (partial(spend, share * period_s), has_run.set):
                    leader.node.collect(in_turn, arrived=0, callers=0)
                await has_run.wait()
            return leader.node.is_busy

        assert not await is_busy_after(1_000, 0.2, 0.01)
        assert await is_busy_after(1_000, 0.4, 0.01)
        assert await is_busy_after(10, 1, 10)
        assert not await is_busy_after(1, 0, 2 * BUSY_WINDOW_S)

    monkeypatch.setattr(node_module, "time", SimpleNamespace(**vars(time) | {"perf_counter": lambda: now_s}))
    on_leader(story)


@pytest.mark.parametrize("method", ["Propose", "ProposeAll"])
def test_write_from_another_cell_is_counted_while_in_flight(method: str) -> None:
    async def story(leader: Leader) -> None:
        servicer = CellPeerServicer(leader.node, None, "test", None, None)
        servicer.authenticate = lambda _: asyncio.Event().wait()
        request = ProposeRequest() if method == "Propose" else ProposeAllRequest()
        call = asyncio.create_task(getattr(servicer, method)(request, None))
        await idle()
        assert leader.node.cells.endpoint.remote_writes == 1
        call.cancel()
        await idle()
        assert leader.node.cells.endpoint.remote_writes == 0

    on_leader(story)


def test_lease_read_needs_no_turn_unless_the_node_refuses_clients(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(leader: Leader) -> None:
        read = leader.node.fresh()
        assert read.send(None) is None, "it only yields, instead of waiting for a future"
        assert not leader.replica.has_work
        with pytest.raises(StopIteration):
            read.send(None)
        leader.replica.stopping = True
        assert not leader.node.is_fresh()
        leader.replica.stopping = False
        leader.replica.fence.close()
        assert not leader.node.is_fresh()

    monkeypatch.setattr(Leader, "raft_settings", Settings(lease_reads=True))
    on_leader(story)


def test_lease_read_waits_until_every_commit_is_applied(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(leader: Leader) -> None:
        await leader.put()
        assert leader.node.is_fresh()
        leader.log.append(leader.writes.pop())
        leader.replica.log_written()
        assert not leader.node.is_fresh()

    monkeypatch.setattr(Leader, "raft_settings", Settings(lease_reads=True))
    on_leader(story)


@pytest.mark.skipif(not hasattr(time, "CLOCK_BOOTTIME"), reason="needs Linux")
def test_lease_is_timed_by_the_clock_that_includes_suspension(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(leader: Leader) -> None:
        assert leader.replica.raft._state.boot_ms == 7

    monkeypatch.setattr(time, "clock_gettime_ns", {time.CLOCK_BOOTTIME: 7_000_000}.__getitem__)
    monkeypatch.setattr(Leader, "raft_settings", Settings(lease_reads=True))
    on_leader(story)


def test_a_lone_caller_stops_waiting_for_batches_after_a_burst() -> None:
    async def story(leader: Leader) -> None:
        async def is_proposed_at_once() -> bool:
            leader.replica.submit(PUT, grows_state=True, now_ms=leader.node.now_ms(), on_answer=id)
            leader.node.gather()
            await asyncio.sleep(0)
            at_once = not leader.replica.proposals.has_waiting
            while leader.replica.proposals.in_flight:
                await leader.commit()
            return at_once

        leader.node.gather(arrived=10**9, callers=10**9)
        await idle()
        assert [await is_proposed_at_once() for _ in range(3)] == [False, True, True]

    on_leader(story)
