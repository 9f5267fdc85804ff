"""Applies the entries of other shards' outboxes, each exactly once and in the order of its channel.

04 <first slot of the destination> 06 <from 2>      the last entry applied
"""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_pb2 import OutboxEntry
from kvraft.machine import shards, work
from kvraft.machine.cells import residue
from kvraft.machine.results import Failed
from kvraft.machine.users.core import effects
from kvraft.machine.users.core.space import UserSpace

KIND = b"\x06"
_DEVICES_OF_USER = 2


def _key(source: int, destination: int) -> bytes:
    prefix = (
        shards.HOME_INBOX
        if destination == shards.HOME
        else shards.OWNERS + shards.first_slot(destination) + KIND
    )
    return prefix + source.to_bytes(2)


def refusal(space: UserSpace, entry: OutboxEntry) -> Failed | None:
    """Returns a failure if an earlier entry of the channel has not been applied."""
    last = int.from_bytes(space.get(_key(entry.source, entry.destination)) or b"")
    return Failed(Reason.SHARD_MOVING) if entry.seq > last + 1 else None


def deliver(space: UserSpace, entry: OutboxEntry) -> Iterator[int]:
    """Applies an entry that `refusal` has passed, unless it is a duplicate."""
    key, effect = _key(entry.source, entry.destination), entry.effect
    previous = space.get(key)
    if entry.seq <= int.from_bytes(previous or b""):
        return
    yield (
        work.ENDLESS
        if effect.HasField("erased")
        else work.ahead_for_queues(len(effect.owner_ids) * _DEVICES_OF_USER)
    )
    space.advance_to(effect.revision + 1)
    space.put(key, entry.seq.to_bytes(8), previous)
    residue.note_if_overtaken(space, effect.clock_ms)
    yield from effects.receive(space, effect)
