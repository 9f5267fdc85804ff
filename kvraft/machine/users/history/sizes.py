"""The size of history, as `Quotas` count it.

A log is charged in whole blocks, so that most appends change only its `Thread`. A user's direct conversations
are of two kinds: *contact* conversations, with a contact or with a message of the user, and *stranger*
conversations. Each kind has a total, and an index by approximate size.

A log from below feature level 3 has no size. Once a quota applies, its timer counts it from the newest entry
to the oldest.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator

from kvraft.api import binary
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.core import keys, quotas
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import entries, reaction_rows, versions
from kvraft.machine.users.history.history_rows import (
    BLOCK_BYTES,
    COUNTED,
    RANKS,
    USAGE,
    Entry,
    Place,
    Thread,
)
from kvraft.storage.interfaces import StateReader
from kvraft.v1.message_pb2 import Message

THREAD_BYTES, ENTRY_BYTES = 400, 100
"""The approximate cost of a log and of an entry besides its message: keys, headers and indexes."""
STRANGERS_DIVISOR = 16
"""Contact conversations leave 1/16 of a quota to stranger conversations."""
_COUNTING_WORK = 500
_RANK_BITS = 3
_RANK = struct.Struct(">?QQ")


def history_bytes(state: StateReader, user_id: str) -> int:
    """Returns the size of a user's direct history, without what has not been counted yet."""
    return sum(usage(state, keys.user_key(user_id))) * BLOCK_BYTES


def usage(state: StateReader, owner: bytes) -> list[int]:
    """Returns the blocks of a user's stranger and contact conversations, in that order."""
    return _decode_usage(state.get(usage_key(owner)))


def usage_key(owner: bytes) -> bytes:
    """Returns the key of the row that `usage` reads."""
    return binary.joined(owner, USAGE)


def _decode_usage(row: bytes | None) -> list[int]:
    return [0, 0] if row is None else [binary.number_at(row, 0), binary.number_at(row, 8)]


def quota_of(state: StateReader, level: int, place: Place) -> int:
    """Returns the quota of a log's owner, or 0."""
    limits = quotas.in_effect(state, level)
    return limits.user_history_bytes if place.name else limits.group_history_bytes


def kind_to_evict(state: StateReader, owner: bytes, quota: int) -> bool | None:
    """Returns `Thread.is_contact` of the conversations that exceed a user's quota, or None if none do."""
    strangers, contacts = usage(state, owner)
    if contacts_exceed(contacts * BLOCK_BYTES, quota):
        return True
    return False if (strangers + contacts) * BLOCK_BYTES > quota else None


def contacts_exceed(contact_bytes: int, quota: int) -> bool:
    """Returns whether contact conversations exceed their part of a quota."""
    return contact_bytes > quota - quota // STRANGERS_DIVISOR


def strangers_exceed(stranger_bytes: int, contact_bytes: int, quota: int) -> bool:
    """Returns whether stranger conversations exceed both their part of a quota and what contacts leave."""
    return stranger_bytes > max(quota // STRANGERS_DIVISOR, quota - contact_bytes)


def of_entry(state: StateReader, place: Place, entry: Entry) -> int:
    """Returns the size of an entry with its earlier versions and its reactions."""
    earlier = versions.listed(state, place, entry.revision) if entry.has_versions else ()
    reactions_bytes = reaction_rows.size_of_message(state, place, entry.revision)
    return ENTRY_BYTES + len(entry.message) + reactions_bytes + sum(each.size_bytes for each in earlier)


def add(space: UserSpace, place: Place, log: Thread, change: int) -> None:
    """Changes the size of a log. The caller writes `log`."""
    before = log.blocks()
    log.size_bytes += change
    if place.name and log.blocks() != before:
        _charge(space, place, log, before, False)


def mark_as_contact(space: UserSpace, place: Place, log: Thread) -> None:
    """Makes a stranger conversation a contact conversation. The caller writes `log`."""
    if log.size_bytes:
        _charge(space, place, log, log.blocks(), True)
    log.is_contact = True


def is_with_contact(state: StateReader, place: Place) -> bool:
    """Returns whether the peer of a direct conversation is one of its user's contacts."""
    return state.get(keys.contact_key(keys.owner_of_row(place.owner), place.name[1:].decode())) is not None


def _charge(space: UserSpace, place: Place, log: Thread, before: int, is_contact: bool) -> None:
    """Updates the user's totals and index by size for a log that had `before` blocks. `is_contact` also makes
    it a contact conversation."""
    row_key = usage_key(place.owner)
    previous = space.get(row_key)
    blocks, totals = log.blocks(), _decode_usage(previous)
    totals[log.is_contact] -= before
    if is_contact or rank(blocks) != rank(before):
        if before:
            space.delete(rank_key(place, log, before), keys.NO_ROW)
        log.is_contact = log.is_contact or is_contact or is_with_contact(space.state, place)
        log.rank_revision = space.revision
        if blocks:
            space.put(rank_key(place, log, blocks), keys.NO_ROW, None)
    totals[log.is_contact] += blocks
    if totals[0] or totals[1]:
        space.put(row_key, binary.numbered(binary.numbered(b"", b"", totals[0]), b"", totals[1]), previous)
    elif previous is not None:
        space.delete(row_key, previous)


def rank(blocks: int) -> int:
    """Rounds down by less than 25 %, so that the index rarely changes."""
    shift = 0
    while blocks >> shift >> _RANK_BITS > 0:
        shift += 1
    return blocks >> shift << shift


def rank_key(place: Place, log: Thread, blocks: int) -> bytes:
    """Returns the key of a direct conversation in its user's index by size."""
    by_size = binary.numbered(
        binary.joined(place.owner, RANKS), b"\1" if log.is_contact else b"\0", rank(blocks)
    )
    return binary.numbered(by_size, b"", log.rank_revision, 8, place.name)


def ranked(owner: bytes, row_key: bytes) -> tuple[int, Place]:
    """Returns the approximate size and the conversation in a `rank_key`."""
    start = len(owner) + len(RANKS)
    return _RANK.unpack_from(row_key, start)[1], Place(owner, row_key[start + _RANK.size :])


def largest(state: StateReader, owner: bytes, *, is_contact: bool) -> Iterator[tuple[int, Place]]:
    """Yields one kind by descending size. Among equals, the last to reach that size comes first."""
    prefix = owner + RANKS + bytes((is_contact,))
    for row_key, _ in state.scan(prefix, prefix_end(prefix), reverse=True):
        yield ranked(owner, row_key)


def largest_other_stranger(state: StateReader, place: Place) -> tuple[int, Place | None]:
    """Returns the first stranger conversation in `largest` besides this one, or 0 and None."""
    for blocks, other in largest(state, place.owner, is_contact=False):
        if other != place:
            return blocks, other
    return 0, None


def count_older(space: UserSpace, place: Place, log: Thread) -> None:
    """Counts the next entries of a log that is not counted completely. The caller writes `log`."""
    size_bytes = 0 if log.sized_from else THREAD_BYTES
    through = log.sized_from - 1 if log.sized_from else log.last_revision
    older = entries.scan(space.state, place, log.trimmed_revision, through, reverse=True)
    taken, cost = list[Entry](), 0
    while cost < _COUNTING_WORK and (entry := next(older, None)) is not None:
        taken.append(entry)
        cost += entries.work_of(entry)
    log.sized_from = COUNTED if next(older, None) is None else taken[-1].revision
    space.looked_at += 2 * cost
    user_id = keys.owner_of_row(place.owner)
    senders = (Message.FromString(each.message).sender_id for each in taken)
    if place.name and not log.is_contact and user_id in senders:
        mark_as_contact(space, place, log)
    add(space, place, log, size_bytes + sum(of_entry(space.state, place, each) for each in taken))
