"""What a node does with the space of its disk."""

from __future__ import annotations

from dataclasses import replace

import pytest

from kvraft.node.disk.space import Room, copy_bytes
from kvraft.raft.types import Fullness
from kvraft.storage.interfaces import DiskSpace, StateUsage

MIB = 1 << 20
RESERVE = 256 * MIB


def room(
    *,
    free: int,
    total: int = 650,
    rows: int = 0,
    reusable: int = 0,
    history: int = 0,
    log: int = 128,
    quota: int = 0,
    map_size: int = 0,
) -> Room:
    """Of so many MiB."""
    return Room(
        space=DiskSpace(total_bytes=total * MIB, free_bytes=free * MIB),
        reserve_bytes=RESERVE,
        quota_bytes=quota * MIB,
        usage=StateUsage(
            rows_bytes=rows * MIB,
            reusable_bytes=reusable * MIB,
            history_bytes=history * MIB,
            map_bytes=map_size * MIB,
        ),
        log_bytes=log * MIB,
    )


@pytest.mark.parametrize(
    ("free", "reusable", "refused"),
    [
        (256, 0, False),
        (255, 0, True),
        (128, 128, False),
        (64, 192, False),
        (63, 10_000, True),  # new segments and pages need what is really free
        (0, 0, True),
    ],
)
def test_growth_is_refused_below_the_reserve_counting_reusable_pages(
    free: int, reusable: int, refused: bool
) -> None:
    assert room(free=free, reusable=reusable).disk_is_full is refused


def test_history_and_log_get_a_quarter_of_the_available_space() -> None:
    assert room(free=656, history=200).history_bytes_max == (400 + 200) // 4 * MIB
    assert room(free=656, log=200).log_retained_bytes == (400 + 200) // 4 * MIB
    assert room(free=256, history=80).history_bytes_max == 20 * MIB


def test_full_disk_leaves_no_budget_for_history_or_log() -> None:
    full = room(free=200, history=100)
    assert (full.history_bytes_max, full.log_retained_bytes) == (0, 0)


@pytest.mark.parametrize(("free", "fits"), [(64 + 90, False), (64 + 91, True)])
def test_state_copy_must_leave_the_minimum_free_space(free: int, fits: bool) -> None:
    assert (copy_bytes(80 * MIB) < replace(room(free=free), was_full=True).lendable_bytes) is fits


@pytest.mark.parametrize(
    ("free", "rows", "reusable", "wasteful"),
    [
        (260, 50, 100, True),
        (260, 101, 100, False),  # not half of the file
        (260, 5, 39, False),  # too little to matter
        (600, 50, 100, False),  # there is room enough without
    ],
)
def test_rewrite_is_due_when_free_pages_waste_significant_space(
    free: int, rows: int, reusable: int, wasteful: bool
) -> None:
    assert room(free=free, rows=rows, reusable=reusable).is_wasteful is wasteful


def test_one_gib_of_free_pages_is_wasteful_on_a_large_disk() -> None:
    assert room(free=300, total=1 << 20, reusable=1024).is_wasteful
    assert not room(free=300, total=1 << 20, reusable=1023).is_wasteful


def test_disk_is_not_full_with_a_zero_reserve() -> None:
    space = DiskSpace(total_bytes=MIB, free_bytes=0)
    usage = StateUsage(rows_bytes=0, reusable_bytes=0, history_bytes=0)
    assert not Room(space=space, reserve_bytes=0, usage=usage, log_bytes=0).disk_is_full


@pytest.mark.parametrize(
    ("free", "is_now", "was_full"),
    [
        (512, Fullness.ROOMY, Fullness.ROOMY),
        (511, Fullness.LOW, Fullness.LOW),
        (288, Fullness.LOW, Fullness.LOW),
        (287, Fullness.LOW, Fullness.FULL),
        (255, Fullness.FULL, Fullness.FULL),
        (16, Fullness.FULL, Fullness.FULL),
        (15, Fullness.SPENT, Fullness.SPENT),
    ],
)
def test_fullness_follows_free_space_with_hysteresis(free: int, is_now: Fullness, was_full: Fullness) -> None:
    """Growth that was refused is taken again when there is an eighth more than the reserve."""
    assert room(free=free).fullness(Fullness.ROOMY) is is_now
    assert room(free=free).fullness(Fullness.FULL) is was_full


@pytest.mark.parametrize(
    ("rows", "is_now", "was_full"),
    [
        (799, Fullness.ROOMY, Fullness.ROOMY),
        (800, Fullness.LOW, Fullness.LOW),
        (899, Fullness.LOW, Fullness.LOW),
        (900, Fullness.LOW, Fullness.FULL),
        (949, Fullness.LOW, Fullness.FULL),
        (950, Fullness.FULL, Fullness.FULL),
        (2_000, Fullness.FULL, Fullness.FULL),
    ],
)
def test_fullness_follows_the_quota_with_hysteresis(rows: int, is_now: Fullness, was_full: Fullness) -> None:
    measured = room(free=5_000, total=10_000, rows=rows, quota=1_000)
    assert measured.fullness(Fullness.ROOMY) is is_now
    assert measured.fullness(Fullness.FULL) is was_full
    assert not measured.disk_is_full, "history and log have their share all the same"


def test_space_shortage_is_reported_with_figures() -> None:
    assert room(free=100).shortage == "has 105 MB of free disk, of which 268 MB are reserved"
    assert room(free=5_000, rows=90, quota=100).shortage == "has 94 MB of state, with a quota of 105 MB"


@pytest.mark.parametrize(
    ("rows", "expected"), [(790, Fullness.ROOMY), (800, Fullness.LOW), (950, Fullness.FULL)]
)
def test_a_map_that_cannot_grow_raises_an_alarm_before_it_is_full(rows: int, expected: Fullness) -> None:
    found = room(free=50_000, total=60_000, rows=rows, map_size=1_000)
    assert found.fullness(Fullness.ROOMY) is expected
    assert ("ulimit -v" in found.shortage) is (expected is not Fullness.ROOMY)


@pytest.mark.parametrize("limits", [{}, {"quota": 1_000}, {"quota": 5_000, "map_size": 1_000}])
def test_the_spare_bytes_end_where_the_alarm_begins(limits: dict[str, int]) -> None:
    spare = room(free=2_000, total=9_000, rows=100, **limits).spare_bytes // MIB
    for added, expected in ((spare - 1, Fullness.ROOMY), (spare + 1, Fullness.LOW)):
        grown = room(free=2_000 - added, total=9_000, rows=100 + added, **limits)
        assert grown.fullness(Fullness.ROOMY) is expected
