"""Receive streams across the sequence numbers that a restore skips."""

from __future__ import annotations

import pytest

from kvraft.machine.machine import Machine
from kvraft.machine.restored_state import begin_anew
from tests.unit.node.deliveries.delivery_world import (
    AckConfirmed,
    Attached,
    Delivered,
    QueueEmpty,
    World,
    delivery_of,
)

RESTORED = 1_700_000_000_000_000


@pytest.fixture
def world() -> World:
    world = World()
    world.send(2)
    begin_anew(world.state, RESTORED, world.store.now_ms)
    world.machine = world.store.machine = Machine(world.state)
    world.lease_id = world.store.grant()
    return world


def test_an_old_cursor_acknowledges_only_restored_messages(world: World) -> None:
    bob = world.receiver()
    attached, *others = bob.take()
    assert attached == Attached(1, 0, RESTORED + 1, RESTORED, RESTORED)
    assert [type(each) for each in others] == [Delivered, Delivered]
    bob.acknowledge(5)
    world.send(1)
    world.commit()
    confirmed, delivered, empty = bob.take()
    assert (confirmed, empty) == (AckConfirmed(1, RESTORED, ()), QueueEmpty(1))
    assert (delivery_of(delivered).seq, world.queue().live) == (RESTORED + 1, 1)


def test_acknowledgements_on_both_sides_of_the_gap_are_confirmed_again(world: World) -> None:
    world.send(1)
    bob = world.receiver()
    assert bob.seqs() == [1, 2, RESTORED + 1]
    bob.acknowledge(0, 2, RESTORED + 1)
    world.commit()
    assert world.receiver().take()[-1] == AckConfirmed(1, 0, (2, RESTORED + 1))
