"""The deadline index, before and from feature level 4."""

from __future__ import annotations

from itertools import count
from random import Random

import pytest

from kvraft.machine import features
from kvraft.machine.space import KvSpace
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import Touched, UserSpace
from kvraft.machine.users.queues import due_index
from tests.unit.machine.plain_state import PlainState


class WithoutScans(PlainState):
    def scan(self, *_, **__):
        raise AssertionError("a scan")


def space_of(state: PlainState, level: int) -> UserSpace:
    return UserSpace(KvSpace(state, 1), 0, Touched(), level)


def test_adding_a_queue_needs_no_scan() -> None:
    state = WithoutScans()
    for number, due_ms in enumerate((5, 9, 2, 9)):
        due_index.put(space_of(state, features.SCANLESS_DEADLINES), due_ms, "ann", f"device{number}")
    assert sum(key.startswith(keys.DUE[0]) for key in state.rows) == 4


@pytest.mark.parametrize("finalized_at", [0, 150, 1_000])
def test_every_due_queue_is_found_once(finalized_at: int) -> None:
    random, state, deadlines, names = Random(finalized_at), PlainState(), {}, count()
    for step in range(300):
        space = space_of(state, features.SCANLESS_DEADLINES - (step < finalized_at))
        if deadlines and random.random() < 0.45:
            queue = random.choice(sorted(deadlines))
            due_index.delete(space, deadlines.pop(queue), *queue)
        else:
            queue = random.choice(("ann", "bob")), f"device{next(names)}"
            deadlines[queue] = random.randrange(1, 12)
            due_index.put(space, deadlines[queue], *queue)
        for clock_ms in (0, 3, 12):
            due = sorted(each for each, due_ms in deadlines.items() if due_ms <= clock_ms)
            assert sorted(due_index.until(state, clock_ms)) == due
    for queue, due_ms in deadlines.items():
        due_index.delete(space, due_ms, *queue)
    assert not state.rows
