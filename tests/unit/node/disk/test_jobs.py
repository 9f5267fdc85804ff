"""Background jobs give way to writes, and keep an erasure from being reported as clean."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest

from kvraft.api.errors import RequestError
from kvraft.internal.v1.command_pb2 import Command, CommandBatch
from kvraft.machine.machine import BATCH_VERSION, Machine
from kvraft.node.disk.jobs import Jobs
from kvraft.node.disk.maintenance import Maintenance
from kvraft.node.scan_results import ScanResults
from kvraft.node.settings import NodeSettings
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Fullness, Standing
from kvraft.storage.errors import CorruptionError
from kvraft.storage.interfaces import DiskSpace
from kvraft.storage.state import LayeredState, RewriteTarget, rewrite
from tests.support.fakes.memory_engine import MemoryEngine
from tests.unit.node.disk.test_space import MIB, room

KB = 1_000
RESERVE = 256 * KB


class Site:
    """A replica's files with 400 kB of state, a thousandth of a real one. It is its own disk and log."""

    is_tidy, is_amid_entry, node_id, size_bytes = True, False, 1, 0

    def __init__(self, free_kb: int, **settings) -> None:
        self.settings, self.now_ms, self.free_bytes = (
            NodeSettings(erasure_delay_ms=0, **settings),
            0,
            free_kb * KB,
        )
        self.store = LayeredState(MemoryEngine(), configuration=Configuration.of([1]))
        self.machine, self.growth = Machine(self.store), SimpleNamespace(measured=Fullness.ROOMY)
        self.raft, self.damage = (
            SimpleNamespace(followers={}, first_log_index=1, standing=Standing.MEMBER),
            "",
        )
        self.scan_results = ScanResults(self)
        self.flushes = self.attempts = self.rewrites = self.dropped_index = 0
        self.maintenance, self.fullest = Maintenance(self, self, self, 0), Fullness.ROOMY
        self.put(range(400))
        self.store.flush_now()

    def apply(self, **command) -> None:
        group = {"commands": [Command(**command).SerializeToString()]}
        batch = CommandBatch(version=BATCH_VERSION, time_ms=self.now_ms, groups=[group])
        list(self.machine.apply(batch.SerializeToString(), 1))
        self.store.mark_applied(self.store.applied.index + 1, 1)
        self.raft.applied_index = self.raft.compactable_index = self.store.applied.index

    def put(self, numbers) -> None:
        for number in numbers:
            self.apply(put={"key": b"%d" % number, "value": bytes(960)})

    def erase(self) -> int:
        self.apply(user_data={"register_device": {"user_id": "ann", "device_id": "phone"}})
        self.apply(user_data={"erase_user": {"user_id": "ann"}})
        self.maintenance.erasures.applied(revision := self.machine.revision, self.now_ms)
        self.apply(expire={"term": 1, "answers_before": revision})
        return revision

    def run(self, seconds: int) -> None:
        for _ in range(2 * seconds):
            self.now_ms += 500
            taken_bytes = (self.maintenance.rewritten_bytes or 0) + self.store.read_snapshots.extra_bytes
            space = DiskSpace(total_bytes=10_000 * KB, free_bytes=self.free_bytes - taken_bytes)
            self.maintenance.measured(space, reserve_bytes=RESERVE, quota_bytes=0)
            self.fullest = max(self.fullest, self.growth.measured)
            self.maintenance.flush_if_due(self.now_ms)
            self.maintenance.rewrite_if_due(self.now_ms)

    def time_ms(self, now_ms: int) -> int:
        return now_ms

    def enqueue_first(self, event) -> None:
        self.dropped_index = event.index

    def plan_compaction(self, index: int, _: int) -> int:
        return index

    def compact_log(self, _: int) -> None:
        self.maintenance.log_compacted()

    def flush_state(self, state: LayeredState) -> None:
        self.flushes += 1
        state.flush()
        self.maintenance.state_flushed()

    def rewrite_state(self, cleaned) -> None:
        self.attempts += 1
        self.store.begin_rewrite(lambda: RewriteTarget(2, MemoryEngine(), lambda: None), cleaned)

    def abandon_rewrite(self) -> None:
        self.store.abandon_rewrite()

    def rebase_log(self, _) -> None:
        self.maintenance.log_rebased()

    def exchange_state(self, _: int, revision: int, time_ms: int) -> None:
        self.rewrites += 1
        self.store.exchange(revision, time_ms)


@pytest.fixture(autouse=True)
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rewrite, "COPY_BYTES_PER_FLUSH", 32 * KB)
    monkeypatch.setattr(rewrite, "COMMIT_BYTES", 8 * KB)


@pytest.mark.parametrize("free_kb", [800, 600])
def test_a_rewrite_ends_if_one_copy_fits(free_kb: int) -> None:
    site = Site(free_kb)
    erasure = site.erase()
    site.run(40)
    assert (site.attempts, site.maintenance.erasure(erasure).state_clean) == (1, True)
    assert site.fullest < Fullness.FULL


def test_a_rewrite_gives_up_before_writes_are_refused_and_says_why() -> None:
    site = Site(600)
    erasure = site.erase()
    site.run(10)
    site.free_bytes -= 150 * KB
    site.run(60)
    assert (site.attempts, site.rewrites, site.fullest) == (1, 0, Fullness.LOW)
    assert "rewriting the state failed: a copy of the state needs" in site.maintenance.jobs.failures[0]
    site.free_bytes += 150 * KB
    site.run(40)
    assert (site.maintenance.erasure(erasure).state_clean, site.maintenance.jobs.failures) == (True, [])


def test_a_rewrite_waits_for_the_space_of_another_copy() -> None:
    site = Site(800)
    test = site.maintenance.jobs.begin()
    test.copy_bytes = 400 * KB
    site.erase()
    site.run(10)
    assert (site.attempts, site.maintenance.jobs.failures) == (0, [])
    test.close()
    site.run(40)
    assert site.rewrites == 1


def test_a_long_read_is_aborted_before_writes_are_refused() -> None:
    site = Site(400)
    view = site.store.view()
    for first in range(0, 400, 20):
        site.put(range(first, first + 20))
        site.run(2)
    assert site.fullest < Fullness.FULL
    with pytest.raises(RequestError, match="writes need the remaining disk space"):
        list(view.consume())
    assert site.maintenance.jobs.failures[0].startswith("a long read")
    site.now_ms += 3_600_000
    site.run(1)
    assert site.maintenance.jobs.failures == []


def test_a_full_node_can_be_backed_up() -> None:
    site = Site(30)
    view = site.store.view()
    site.put([1])
    site.run(4)
    assert site.growth.measured == Fullness.FULL
    assert len(list(view.consume())) > 400


@pytest.mark.parametrize("holder", ["job", "read snapshot"])
def test_an_erasure_is_not_clean_while_an_older_copy_exists(holder: str) -> None:
    site = Site(5_000)
    begin = site.maintenance.jobs.begin if holder == "job" else site.store.view
    older, erasure = begin(), site.erase()
    site.run(40)
    assert (site.rewrites, site.maintenance.erasure(erasure).state_clean) == (1, False)
    assert site.maintenance.overdue_ms(8 * 86_400_000) == 86_400_000
    older.close()
    begin()
    assert site.maintenance.erasure(erasure).state_clean
    assert site.maintenance.overdue_ms(8 * 86_400_000) == 0


def test_a_copy_of_other_cells_delays_their_later_erasures() -> None:
    maintenance = Site(5_000).maintenance
    maintenance.jobs.begin().other_cells_ms = 5_000
    assert [maintenance.erasure(0, time_ms).state_clean for time_ms in (4_000, 6_000)] == [True, False]


@pytest.mark.parametrize("outcome", ["catches up", "falls silent"])
def test_the_log_stays_for_a_follower_that_has_received_a_snapshot(outcome: str) -> None:
    site = Site(5_000)
    follower = site.raft.followers[2] = SimpleNamespace(match_index=100, last_heard_ms=60_000)
    site.maintenance.snapshot_sent(2)
    site.erase()
    site.run(40)
    assert (site.dropped_index, site.rewrites) == (100, 0)
    if outcome == "catches up":
        follower.match_index = site.raft.applied_index
    else:
        follower.last_heard_ms = 0
    site.run(2)
    assert site.rewrites == 1


@pytest.mark.parametrize("cause", ["replay time", "changes", "age", "low space", "rewrite", "the default"])
def test_a_postponed_flush_happens_when_it_is_needed(cause: str) -> None:
    site = Site(5_000, flush_replay_ms=5_000)
    site.put([1])
    site.run(60)
    assert site.flushes == 0
    match cause:
        case "replay time":
            site.maintenance.replay_s = 5
        case "changes":
            site.put(range(50))
        case "age":
            site.now_ms += 600_000
        case "low space":
            site.free_bytes = 400 * KB
        case "rewrite":
            site.maintenance.want_rewrite()
        case _:
            site.settings = NodeSettings()
    site.run(1)
    assert site.flushes == 1


@pytest.mark.parametrize("fields", [{"copy_bytes": 900 * MIB}, {"keeps_files": True}], ids=str)
def test_a_running_job_is_stopped_before_writes_are_refused(fields: dict) -> None:
    async def fill_disk() -> None:
        async with job.stoppable():
            for free in range(1_000, 0, -30):
                measured = replace(room(free=free), borrowed_bytes=jobs.borrowed_bytes)
                assert measured.fullness(Fullness.LOW) < Fullness.FULL
                jobs.measured(measured, 0)
                await asyncio.sleep(0)

    job = (jobs := Jobs()).begin()
    for name, value in fields.items():
        setattr(job, name, value)
    with pytest.raises(RequestError, match="writes need the remaining disk space"):
        asyncio.run(fill_disk())


def test_a_damaged_node_writes_no_state_and_exits_before_it_stops_the_writes_of_others() -> None:
    site = Site(800)
    site.erase()
    site.damage = "page 7 is invalid"
    site.run(20)
    assert (site.flushes, site.attempts) == (0, 0)
    site.free_bytes = RESERVE // 2
    with pytest.raises(CorruptionError, match="page 7"):
        site.run(1)


@pytest.mark.parametrize("standing", [Standing.MEMBER, Standing.DIVERGED])
def test_a_fenced_node_keeps_as_much_of_its_log_as_the_disk_allows(standing: Standing) -> None:
    site, retained = Site(800, log_retained_bytes=0), []
    site.raft.standing = standing
    site.plan_compaction = lambda index, size_bytes: retained.append(size_bytes) or index
    site.run(5)
    assert (retained[-1] > 0) is (standing is Standing.DIVERGED)


def test_a_node_that_alone_has_a_mismatch_keeps_as_much_of_its_log_as_the_disk_allows() -> None:
    site, retained = Site(800, log_retained_bytes=0), []
    site.scan_results.note(1, 7)
    site.plan_compaction = lambda index, size_bytes: retained.append(size_bytes) or index
    site.run(5)
    assert retained[-1] > 0
