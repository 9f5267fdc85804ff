"""When a node makes its files anew: late enough to be shared, never before it would be of use."""

from __future__ import annotations

import asyncio
from itertools import pairwise
from pathlib import Path

import pytest

from kvraft.internal.v1 import command_pb2
from kvraft.machine import features, keys
from kvraft.machine.machine import BATCH_VERSION, Machine
from kvraft.machine.space import KvSpace
from kvraft.machine.users.core import rewrites
from kvraft.machine.users.core.space import Touched, UserSpace
from kvraft.node.disk.erasures import Erasures, Pace, cleanable_revision
from kvraft.node.disk_threads import ThreadedDisk
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index, Term
from kvraft.storage.interfaces import Cleaned, Identity
from kvraft.storage.state import FIRST_GENERATION, LayeredState, open_state
from tests.support.fakes.memory_engine import MemoryEngine
from tests.support.fakes.memory_log import MemoryLog

DELAY_MS = 10_000
MINUTE_MS, HOUR_MS, DAY_MS = 60_000, 3_600_000, 86_400_000
ERASED_MS = 1_900_000_000_000
IDENTITY = Identity(
    cluster_id=1, cluster_name="test", node_id=1, incarnation=1, founders=Configuration.of((1,))
)


class Node:
    """A state with a user."""

    def __init__(self) -> None:
        self.engine = MemoryEngine()
        self.state = LayeredState(self.engine, configuration=Configuration.of((1,)))
        self.state.init_cleaned(Cleaned(revision=0, time_ms=0))
        self.machine = Machine(self.state)
        self.erasures = Erasures(DELAY_MS)
        self.now_ms = ERASED_MS
        self.do(command_pb2.Command(register_client={}))
        self.register("alice")

    def do(self, command: command_pb2.Command) -> int:
        """The revision after it."""
        group = command_pb2.CommandGroup(origin_id=1, group_id=1, commands=[command.SerializeToString()])
        batch = command_pb2.CommandBatch(version=BATCH_VERSION, time_ms=self.now_ms, groups=[group])
        list(self.machine.apply(batch.SerializeToString(), 1))
        self.state.mark_applied(Index(self.state.applied.index + 1), Term(1))
        return self.machine.revision

    def register(self, user_id: str, **numbered: int | bytes) -> None:
        request = {"user_id": user_id, "device_id": "phone"}
        self.do(command_pb2.Command(user_data={"register_device": request}, **numbered))

    def erase(self, user_id: str = "alice") -> int:
        return self.do(command_pb2.Command(user_data={"erase_user": {"user_id": user_id}}))

    def are_due(self, after_ms: int) -> bool:
        """Whether they are, once the leader has had done what is to be done before."""
        before = self.erasures.sweep_revision(self.state, ERASED_MS + after_ms)
        if before:
            self.do(command_pb2.Command(expire={"term": 1, "answers_before": before}))
        return self.erasures.are_due(self.state, ERASED_MS + after_ms)


@pytest.fixture
def node() -> Node:
    return Node()


def test_no_rewrite_is_due_without_an_erasure(node: Node) -> None:
    node.erasures.begin(node.state)
    assert not node.are_due(1 << 40)


def test_rewrite_delay_counts_from_the_first_erasure(node: Node) -> None:
    revision = node.erase()
    node.erasures.applied(revision, ERASED_MS)
    node.erasures.applied(revision, ERASED_MS + DELAY_MS - 1)
    assert not node.are_due(DELAY_MS - 1)
    assert node.are_due(DELAY_MS)


def test_restarted_node_finds_pending_erasures(node: Node) -> None:
    node.erase()
    node.erasures.begin(node.state)
    assert node.are_due(DELAY_MS)


def test_completed_erasure_rewrite_is_not_repeated(node: Node) -> None:
    erased = node.erase()
    done = LayeredState(MemoryEngine(), configuration=Configuration.of((1,)))
    done.init_cleaned(Cleaned(revision=erased, time_ms=1))
    for key, row in node.state.scan(b"", None):
        done.put(key, row, None)
    node.erasures.begin(done)
    assert not node.are_due(DELAY_MS)


def test_stored_responses_are_scrubbed_before_the_rewrite(node: Node) -> None:
    """The answer to a client, or to a key, holds the label of a device, and is a row of the state."""
    node.register("bob", client_id=1, sequence=1, first_unacknowledged=1)
    node.register("carol", idempotency_key=b"k" * 16)
    erased = node.erase("bob")
    assert cleanable_revision(node.state, node.machine.revision) == 0
    node.erasures.begin(node.state)
    assert not node.erasures.are_due(node.state, ERASED_MS + DELAY_MS)
    assert node.are_due(DELAY_MS)
    assert cleanable_revision(node.state, node.machine.revision) == node.machine.revision
    kept = b"".join(row for _, row in node.state.scan(*keys.ANSWERS))
    assert b"phone" not in kept
    node.register("bob", client_id=1, sequence=1, first_unacknowledged=1)
    node.register("carol", idempotency_key=b"k" * 16)
    assert node.machine.revision == erased, "what comes again is not done twice"


def test_response_of_a_batch_with_an_erasure_is_scrubbed(node: Node) -> None:
    """It is as new as the erasure, and tells of what was before."""
    commands = [
        {"user_data": {"register_device": {"user_id": "bob", "device_id": "tablet"}}},
        {"user_data": {"erase_user": {"user_id": "bob"}}},
    ]
    node.do(command_pb2.Command(list={"commands": commands}, idempotency_key=b"k" * 16))
    node.erasures.begin(node.state)
    assert node.are_due(DELAY_MS)
    assert b"tablet" not in b"".join(row for _, row in node.state.scan(*keys.ANSWERS))


def test_files_are_rewritten_despite_a_steady_flow_of_stored_responses(node: Node) -> None:
    """Somebody is erased every 20 hours, and others write with keys, whose answers stay for a day or two."""
    made_anew = 0
    for hour in range(100):
        node.now_ms = ERASED_MS + hour * 3_600_000
        node.register("bob", idempotency_key=b"%016d" % hour)
        if hour % 20 == 0:
            node.register("eve")
            node.erasures.applied(node.erase("eve"), node.now_ms)
        elif node.are_due(hour * 3_600_000):
            made_anew += 1
            node.erasures = Erasures(DELAY_MS)
    assert made_anew == 5


def rewrites_of(duration_ms: int, hours: int, *, delay_ms: int | None = None, position: int = 0) -> list[int]:
    """Returns the starts of a member's rewrites, if a user is erased every 5 hours and it restarts all the
    time. Checks that no erasure misses its deadline, and that each start was announced."""
    node, starts, step_ms = Node(), [], max(duration_ms // 4, 10 * MINUTE_MS)
    while node.now_ms < ERASED_MS + hours * HOUR_MS:
        if (node.now_ms - ERASED_MS) % (5 * HOUR_MS) < step_ms:
            node.register("eve")
            node.erase("eve")
        erasures = Erasures(delay_ms)
        erasures.begin(node.state)
        if before := erasures.sweep_revision(node.state, node.now_ms):
            node.do(command_pb2.Command(expire={"term": 1, "answers_before": before}))
        pace = Pace(last=node.state.cleaned, duration_ms=duration_ms, position=position, members=3)
        expected_ms = erasures.expected_ms(node.state, node.state.cleaned.revision + 1, pace, None)
        is_due = erasures.are_due(node.state, node.now_ms, pace)
        assert is_due == (expected_ms is not None and expected_ms <= node.now_ms)
        if is_due:
            starts.append(node.now_ms - ERASED_MS)
            end_ms, revision = (
                node.now_ms + duration_ms,
                cleanable_revision(node.state, node.machine.revision),
            )
            assert not erasures.overdue_ms(end_ms)
            node.engine.cleaned = Cleaned(revision=revision, time_ms=end_ms, duration_ms=duration_ms)
        node.now_ms += step_ms
    return starts


def test_a_small_state_is_rewritten_30_minutes_after_each_erasure() -> None:
    assert rewrites_of(4_000, 11, position=2) == [each * HOUR_MS + 30 * MINUTE_MS for each in (0, 5, 10)]


def test_rewrites_take_5_percent_of_the_time_and_members_take_turns() -> None:
    members = [rewrites_of(HOUR_MS, 45, position=each) for each in range(3)]
    for starts in members:
        assert [later - earlier for earlier, later in pairwise(starts)] == [20 * HOUR_MS] * 2
    starts = sorted(start for each in members for start in each)
    assert min(later - earlier for earlier, later in pairwise(starts)) >= HOUR_MS


def test_erasure_deadline_overrides_the_rewrite_budget() -> None:
    first, second = rewrites_of(12 * HOUR_MS, 8 * 24)
    assert 4 * DAY_MS < second - first < 7 * DAY_MS


def test_explicit_erasure_delay_disables_the_budget_and_staggering() -> None:
    assert rewrites_of(HOUR_MS, 12, delay_ms=HOUR_MS, position=2) == [HOUR_MS, 6 * HOUR_MS, 11 * HOUR_MS]


@pytest.mark.parametrize("delay_ms", [None, DAY_MS])
def test_a_forced_rewrite_covers_the_erasures_so_far(node: Node, delay_ms: int | None) -> None:
    node.erasures = Erasures(delay_ms)
    node.erasures.applied(node.erase(), ERASED_MS)
    node.do(command_pb2.Command(user_data={"force_rewrite": {}}))
    assert node.are_due(0)
    node.engine.cleaned = Cleaned(revision=cleanable_revision(node.state, node.machine.revision), time_ms=0)
    node.register("bob")
    node.erase("bob")
    node.erasures.begin(node.state)
    assert not node.are_due(MINUTE_MS)


def test_a_restart_does_not_postpone_the_deadline_for_the_users_of_other_cells(node: Node) -> None:
    for day in range(3):
        space = KvSpace(node.state, 10 + day)
        rewrites.note(UserSpace(space, ERASED_MS + day * DAY_MS, Touched(), features.LATEST))
    node.erasures = Erasures(None)
    node.erasures.begin(node.state)
    assert node.erasures.overdue_ms(ERASED_MS + 8 * DAY_MS) == DAY_MS


def test_the_files_that_were_replaced_are_deleted(tmp_path: Path) -> None:
    state = open_state(tmp_path, FIRST_GENERATION, configuration=Configuration.of((1,)))
    state.init_cleaned(Cleaned(revision=0, time_ms=0))
    state.put(b"a", b"1", None)
    state.mark_applied(Index(1), Term(1))
    with asyncio.Runner() as runner:
        disk = ThreadedDisk(
            log=MemoryLog(IDENTITY),
            state=state,
            state_directory=tmp_path,
            loop=runner.get_loop(),
            on_failure=pytest.fail,
        )
        disk.rewrite_state(Cleaned(revision=1, time_ms=1))
        assert state.freeze()
        state.flush()
        state.flush_done()
        assert state.rewrite is not None
        assert state.rewrite.is_complete
        disk.exchange_state(state.rewrite.generation, 1, 2)
        assert not disk.is_tidy
        disk.close(flush=False)
        runner.run(asyncio.sleep(0))
        assert disk.is_tidy
    assert [path.name for path in tmp_path.iterdir()] == ["00000002"]
    reopened = open_state(tmp_path, 2)
    assert list(reopened.scan(b"", None)) == [(b"a", b"1")]
    assert reopened.cleaned == Cleaned(revision=1, time_ms=1)
    reopened.close()


def test_abandoned_copy_is_deleted(tmp_path: Path) -> None:
    state = open_state(tmp_path, FIRST_GENERATION, configuration=Configuration.of((1,)))
    state.init_cleaned(Cleaned(revision=0, time_ms=0))
    with asyncio.Runner() as runner:
        disk = ThreadedDisk(
            log=MemoryLog(IDENTITY),
            state=state,
            state_directory=tmp_path,
            loop=runner.get_loop(),
            on_failure=pytest.fail,
        )
        disk.rewrite_state(Cleaned(revision=1, time_ms=1))
        assert state.freeze()
        state.flush()
        state.flush_done()
        disk.abandon_rewrite()
        assert state.rewrite is None
        disk.close(flush=False)
    assert [path.name for path in tmp_path.iterdir()] == ["00000001"]
