"""Keeps history within its quotas by removing the oldest entries.

By default, only a stranger conversation that grows evicts, and only from other stranger conversations
(`sizes`). Other writes are refused instead (`fullness`).

If the operator has chosen eviction, a group loses its own oldest entries. A user loses those of one
conversation of the kind that exceeds its limit, so strangers never displace a contact conversation.
"""

from __future__ import annotations

from itertools import islice

from kvraft.machine.users.core import quotas, timers
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import entries, fullness, log_sweep, removals, sizes, threads
from kvraft.machine.users.history.history_rows import (
    BLOCK_BYTES,
    COUNTED,
    TIMER,
    Place,
    Thread,
    decode_thread,
)

WORK_MAX = 6_000
"""The work of one call, enough for the largest message to displace the smallest ones. A timer does the
rest."""
_OWN_DIVISOR = 4
"""A conversation that has more than a quarter of the quota grows only at its own expense."""


def enforce(space: UserSpace, place: Place, has_grown: bool, is_delivered: bool = False) -> None:
    """Brings the owner of a log within the quota. The caller must have written the log, and any of the
    owner's logs may be changed or deleted. `is_delivered`: a new entry already reports the log as changed."""
    if space.is_pending:  # the effect itself may choose another victim, and this one would come back
        return
    noted = [place] if is_delivered else []
    log_sweep.note_write(space)
    fullness.note_if_nearly_full(space, place)
    quota, work_max = sizes.quota_of(space.state, space.level, place), space.work + WORK_MAX
    while quota and (victim := _victim(space, place, quota, has_grown)) is not None:
        log, previous = threads.load(space, victim)
        if space.work >= work_max or space.is_spent:
            threads.wake(space, victim, log, previous)
            return
        if log.sized_from != COUNTED:  # it may turn out to be a contact conversation
            sizes.count_older(space, victim, log)
        elif victim.name and not log.is_contact and sizes.is_with_contact(space.state, victim):
            sizes.mark_as_contact(space, victim, log)
        else:
            if is_delivered and victim == place:
                threads.note_displacement(space, victim)
            if victim not in noted:
                noted.append(victim)
                threads.note_removal(space, victim)
            if not _free_block(space, victim, log):
                timers.delete(space, log.due_ms, TIMER, victim.thread())
                threads.store_or_delete(space, victim, log, 0, previous)
                continue
        space.put(victim.thread(), log.encode(), previous)


def _victim(space: UserSpace, place: Place, quota: int, has_grown: bool) -> Place | None:
    """Returns the log that must lose its oldest entries, or None if the owner is within the quota. A large
    conversation pays for its own growth; otherwise the largest of the exceeding kind does."""
    if not quotas.history_policy(space.state, space.level).evicts_history:
        return _other_stranger(space, place, quota) if has_grown and place.name else None
    is_contact = sizes.kind_to_evict(space.state, place.owner, quota) if place.name else False
    if is_contact is None:
        return None
    own = decode_thread(space.get(place.thread()) or b"")
    if not place.name:
        return place if own.blocks() * BLOCK_BYTES > quota else None
    if has_grown and own.is_contact == is_contact and own.size_bytes > quota // _OWN_DIVISOR:
        return place
    (size, first), *others = islice(sizes.largest(space.state, place.owner, is_contact=is_contact), 2)
    is_new = has_grown and first == place and own.last_number == 1
    # Among equals, a new conversation replaces the previous newcomer, and the older ones stay.
    return others[0][1] if is_new and others and others[0][0] == size else first


def _other_stranger(space: UserSpace, place: Place, quota: int) -> Place | None:
    """Returns the stranger conversation that makes room for a direct one, if that is a stranger's too."""
    strangers, contacts = sizes.usage(space.state, place.owner)
    if not sizes.strangers_exceed(strangers * BLOCK_BYTES, contacts * BLOCK_BYTES, quota):
        return None
    own = decode_thread(space.get(place.thread()) or b"")
    if own.is_contact or sizes.is_with_contact(space.state, place):
        return None
    return sizes.largest_other_stranger(space.state, place)[1]


def _free_block(space: UserSpace, place: Place, log: Thread) -> bool:
    """Removes entries until the log is charged less. Returns whether any is left."""
    blocks = log.blocks()
    while (entry := removals.oldest(space, place, log)) is not None:
        if log.blocks() < blocks:
            return True
        entries.unpack(space, place, entry.revision)
        removals.remove_oldest(space, place, log, entry)
        space.touched.evicted += 1
    return False
