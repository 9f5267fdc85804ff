"""Corrections of calendar time, where the simulator's clock jumps do not reach."""

from __future__ import annotations

import pytest

from kvraft.api.limits import DAY_MS
from kvraft.internal.v1.command_pb2 import CommandBatch
from kvraft.internal.v1.row_pb2 import RevocationRow
from kvraft.machine import features, leases
from kvraft.machine.machine import BATCH_VERSION, Machine
from kvraft.machine.restored_state import begin_anew
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import calendar_time
from kvraft.node.replica.leader_clock import LeaderClock
from kvraft.raft.configuration import Configuration
from tests.unit.machine.plain_state import PlainState

NOW_MS = 1_800_000_000_000
VOTERS = Configuration.of((1, 2, 3))


def stamp(state: PlainState, time_ms: int, correction=None, level: int = features.LATEST) -> None:
    batch = CommandBatch(version=BATCH_VERSION, time_ms=time_ms, correction=correction)
    list(Machine(state).apply(batch.SerializeToString(), 1, level))


def correction_of(state: PlainState, replicated_ms: int, walls_ms: tuple[int, ...]):
    """Returns the correction of a new leader, whose own clock is the first."""
    clock = LeaderClock(1, replicated_ms=replicated_ms, now_ms=0)
    for peer, wall_ms in enumerate(walls_ms[1:], 2):
        clock.note_clock(peer, wall_ms, 0)
    clock.read(1, VOTERS, now_ms=0, wall_ms=walls_ms[0])
    return clock.correction(VOTERS, state, now_ms=0, wall_ms=walls_ms[0])


@pytest.mark.parametrize("error_ms", [DAY_MS, -DAY_MS])
@pytest.mark.parametrize("wrong", range(3))
@pytest.mark.parametrize("heard", [2, 3])
def test_one_wrong_clock_of_three_corrects_nothing(heard: int, wrong: int, error_ms: int) -> None:
    walls_ms = tuple(NOW_MS + error_ms * (each == wrong) for each in range(heard))
    assert correction_of(PlainState(), NOW_MS, walls_ms) is None


def test_two_right_clocks_of_three_correct_a_lead() -> None:
    assert correction_of(PlainState(), NOW_MS + DAY_MS, (NOW_MS, NOW_MS)).lead_ms == DAY_MS


def test_downtime_keeps_the_logout_of_a_kept_record() -> None:
    state, record = PlainState(), RevocationRow(user_time_ms=NOW_MS + 2 * DAY_MS)
    stamp(state, NOW_MS)
    stamp(state, NOW_MS + DAY_MS, correction_of(state, NOW_MS, (NOW_MS + DAY_MS,) * 3))
    assert revocations.corrected(state, record) == record


def test_a_correction_needs_its_feature_level() -> None:
    state = PlainState()
    stamp(state, NOW_MS, {"lead_ms": DAY_MS}, features.CALENDAR_TIME - 1)
    assert calendar_time.at(state, NOW_MS) == NOW_MS


def test_a_clock_that_began_in_1970_is_corrected() -> None:
    state = PlainState()
    stamp(state, 5_000, {"lead_ms": 5_000 - NOW_MS})
    assert calendar_time.at(state, 5_000) == NOW_MS


def test_a_restore_under_a_fast_clock_refuses_only_the_tokens_from_before_the_start() -> None:
    state = PlainState()
    stamp(state, NOW_MS)
    begin_anew(state, 1_000, NOW_MS + 365 * DAY_MS)
    stamp(state, NOW_MS + 9, correction_of(state, NOW_MS, (NOW_MS + 9,) * 3))
    assert calendar_time.restore_time_ms(state, calendar_time.read(state)) == NOW_MS + 9
    assert correction_of(state, NOW_MS + 9, (NOW_MS + 9,) * 3) is None
    begin_anew(state, 2_000, NOW_MS + DAY_MS)
    assert calendar_time.restore_time_ms(state, calendar_time.read(state)) == NOW_MS + DAY_MS


@pytest.mark.parametrize("downtime_ms", [600_000, DAY_MS // 2])
def test_downtime_invalidates_no_token(downtime_ms: int) -> None:
    state = PlainState()
    stamp(state, NOW_MS)
    stamp(state, NOW_MS + downtime_ms, correction_of(state, NOW_MS, (NOW_MS + downtime_ms,) * 3))
    calendar = calendar_time.read(state)
    assert (calendar.doubt_ms, calendar.floor_ms, calendar.lead_ms) == (0, 0, 0)


@pytest.mark.parametrize("error_ms", [600_000, -600_000, 20_000])
def test_replicated_time_converges_on_corrected_clocks_without_a_jump(error_ms: int) -> None:
    state, clock, alone = PlainState(), LeaderClock(1, replicated_ms=0, now_ms=0), Configuration.of((1,))
    last_ms = clock.read(1, alone, now_ms=0, wall_ms=NOW_MS + error_ms)
    stamp(state, last_ms)
    for now_ms in range(2_000, 13 * abs(error_ms), 2_000):
        stamp_ms = clock.read(1, alone, now_ms=now_ms, wall_ms=NOW_MS + now_ms)
        stamp(state, stamp_ms, clock.correction(alone, state, now_ms=now_ms, wall_ms=NOW_MS + now_ms))
        clock.follow(stamp_ms, now_ms)
        assert 1_800 < stamp_ms - last_ms < 2_200, "durations are kept within a tenth"
        assert abs(calendar_time.at(state, stamp_ms) - NOW_MS - now_ms) <= 400
        last_ms = stamp_ms
    assert abs(last_ms - NOW_MS - now_ms) <= 400
    assert calendar_time.read(state).lead_ms == 0


def test_a_step_forward_shortens_no_lease() -> None:
    state, clock, alone = PlainState(), LeaderClock(1, replicated_ms=0, now_ms=0), Configuration.of((1,))
    granted_ms = clock.read(1, alone, now_ms=0, wall_ms=NOW_MS - 600_000)
    leases.add(state, leases.Lease(1, 60_000, granted_ms + 60_000, 1))
    for now_ms in range(2_000, 60_000, 2_000):
        stamp_ms = clock.read(1, alone, now_ms=now_ms, wall_ms=NOW_MS + now_ms)
        stamp(state, stamp_ms, clock.correction(alone, state, now_ms=now_ms, wall_ms=NOW_MS + now_ms))
        assert stamp_ms == granted_ms + now_ms
        assert calendar_time.at(state, stamp_ms) == NOW_MS + now_ms


@pytest.mark.parametrize("ahead_ms", [1_000, 3_600_000, 2 * DAY_MS])
def test_a_deadline_is_reached_on_time_while_a_lead_shrinks(ahead_ms: int) -> None:
    state, alone, lead_ms = PlainState(), Configuration.of((1,)), 7_200_000
    clock = LeaderClock(1, replicated_ms=NOW_MS + lead_ms, now_ms=0)
    stamp_ms = clock.read(1, alone, now_ms=0, wall_ms=NOW_MS)
    stamp(state, stamp_ms, clock.correction(alone, state, now_ms=0, wall_ms=NOW_MS))
    reached_ms = clock.read(1, alone, now_ms=ahead_ms, wall_ms=NOW_MS + ahead_ms)
    assert calendar_time.deadline(state, stamp_ms, NOW_MS + ahead_ms) == reached_ms
    assert calendar_time.deadline(state, stamp_ms, NOW_MS - 1) <= stamp_ms


def test_a_deadline_from_clocks_that_were_set_back_is_late_by_at_most_their_error() -> None:
    state, alone, error_ms = PlainState(), Configuration.of((1,)), 7_200_000
    clock = LeaderClock(1, replicated_ms=NOW_MS, now_ms=0)
    stamp_ms = clock.read(1, alone, now_ms=0, wall_ms=NOW_MS - error_ms)
    stamp(state, stamp_ms, clock.correction(alone, state, now_ms=0, wall_ms=NOW_MS - error_ms))
    due_ms = calendar_time.deadline(state, stamp_ms, NOW_MS + 1_000)
    # Replicated time has stayed right, so it equals the clocks once they are corrected.
    assert stamp_ms == NOW_MS
    assert NOW_MS + 1_000 < due_ms <= NOW_MS + 1_000 + error_ms


def test_a_logout_under_a_fast_clock_does_not_advance_while_the_lead_shrinks() -> None:
    state, fast_ms = PlainState(), NOW_MS + 7_200_000
    record = RevocationRow(revision=1, user_time_ms=fast_ms, write_time_ms=fast_ms)
    stamp(state, fast_ms + 1_000, {"lead_ms": 7_200_000})
    stamp(state, fast_ms + 1_000_000, {"lead_ms": 7_110_000})
    assert NOW_MS <= revocations.corrected(state, record).user_time_ms <= NOW_MS + 1_000
