"""Former members of groups, whose queues and devices a deletion must still reach.

    04 <S> 02 <group> 00 l <user>       the `Membership` of each that has ended, oldest first
    04 <S> 02 <group> 00 N              the next of them to learn that the group is deleted
    04 <S> 01 <user> 00 l <group>       when the user's timer fires, and the last such join revision

The rows of a membership are deleted with the user, or by the user's timer once every message that they
received has expired (`memberships`). They outlive the group, as its queued messages do.
"""

from __future__ import annotations

import struct
from collections.abc import Generator, Iterator
from itertools import islice

from kvraft.api.limits import AHEAD_MS_MAX
from kvraft.machine import features, work
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.core import channel_rows, keys, timers
from kvraft.machine.users.core.group_rows import (
    DEPARTURE_TAG,
    Membership,
    decode_memberships,
    departure_key,
    encode_memberships,
)
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import queues
from kvraft.storage.interfaces import StateReader

TAG = DEPARTURE_TAG
"""Of both rows, and the kind of the timer."""
NOTICE = b"N"
KEPT_MS = AHEAD_MS_MAX
"""The longest TTL."""
MEMBERSHIPS_MAX = 16
"""Per group and user. Beyond it, the two oldest are merged."""
_UNPAUSED_ROWS_MAX = 250
_PAIR = struct.Struct(">QQ")


def _user_key(user_id: str, group_id: str) -> bytes:
    return keys.user_key(user_id) + TAG + group_id.encode()


def _store(space: UserSpace, row_key: bytes, memberships: list[Membership]) -> None:
    previous, row = space.get(row_key), encode_memberships(memberships)
    if row and row != previous:
        space.put(row_key, row, previous)
    elif not row and previous is not None:
        space.delete(row_key, previous)


def add_to_group(space: UserSpace, group_id: str, user_id: str, join_revision: int) -> None:
    """Records that a membership ends with this command."""
    if space.level >= features.MESSAGE_LIFETIME:
        row_key = departure_key(group_id, user_id)
        ended = [
            *decode_memberships(space.get(row_key)),
            Membership(join_revision, space.revision, space.clock_ms),
        ]
        if len(ended) > MEMBERSHIPS_MAX:
            # The merged one also covers the time between them, so a deletion may reach too many users but
            # never too few.
            ended[:2] = [ended[1]._replace(join_revision=ended[0].join_revision)]
        _store(space, row_key, ended)


def remove_from_group(space: UserSpace, group_id: str, user_id: str, join_revision: int) -> None:
    """Forgets a user's ended memberships, up to the one that began at `join_revision`."""
    row_key = departure_key(group_id, user_id)
    ended = decode_memberships(space.get(row_key))
    _store(space, row_key, [each for each in ended if each.join_revision > join_revision])
    if space.get(row_key) is None and space.get(keys.member_key(group_id, user_id)) is None:
        space.write(channel_rows.reader_key(group_id, user_id), None)


def forget(space: UserSpace, group_id: str, user_id: str) -> None:
    """Deletes a group's record of a user's ended memberships, if it has one."""
    space.write(departure_key(group_id, user_id), None)


def _covers(row: bytes | None, revision: int) -> bool:
    """Returns whether one of the memberships in a group's row includes a revision."""
    return any(joined < revision < left for joined, left, _ in decode_memberships(row))


def is_listed(state: StateReader, group_id: str, user_id: str) -> bool:
    """Returns whether a group has a record of an ended membership of a user."""
    return state.get(departure_key(group_id, user_id)) is not None


def last_join_revision(state: StateReader, group_id: str, user_id: str) -> int:
    """Returns when a user's last ended membership began according to the group, or 0."""
    ended = decode_memberships(state.get(departure_key(group_id, user_id)))
    return ended[-1].join_revision if ended else 0


def last_leave_revision(state: StateReader, group_id: str, user_id: str) -> int:
    """Returns when a user's last membership ended according to the group, or 0."""
    ended = decode_memberships(state.get(departure_key(group_id, user_id)))
    return ended[-1].leave_revision if ended else 0


def was_member(state: StateReader, group_id: str, user_id: str, revision: int) -> bool:
    """Returns whether one of a user's ended memberships includes a revision."""
    return _covers(state.get(departure_key(group_id, user_id)), revision)


def may_be_merged(state: StateReader, group_id: str, user_id: str, revision: int) -> bool:
    """Returns whether `was_member` may rest on merged memberships, which include the time between them."""
    ended = decode_memberships(state.get(departure_key(group_id, user_id)))
    return len(ended) == MEMBERSHIPS_MAX and revision < ended[0].leave_revision


def left_between(state: StateReader, group_id: str, user_id: str, revision: int, until_ms: int) -> bool:
    """Returns whether a user was a member at a revision, and left before a time."""
    ended = decode_memberships(state.get(departure_key(group_id, user_id)))
    return any(joined < revision < left and left_ms < until_ms for joined, left, left_ms in ended)


def are_many(state: StateReader, group_id: str) -> bool:
    """Returns whether a command that visits a group's former members must be able to pause."""
    prefix = departure_key(group_id)
    return any(islice(state.scan(prefix, prefix_end(prefix)), _UNPAUSED_ROWS_MAX, None))


def of_group(state: StateReader, group_id: str, first_id: str = "") -> Iterator[tuple[str, Membership]]:
    """Yields each former member from `first_id` on, with their last ended membership. The caller may pause
    between two."""
    prefix = departure_key(group_id)
    for row_key, row in queues.rows_in_steps(state, prefix + first_id.encode(), prefix_end(prefix)):
        yield keys.last_part(row_key, prefix), decode_memberships(row)[-1]


def members_at(space: UserSpace, group_id: str, revision: int) -> Generator[int, None, list[str]]:
    """Returns the users who were members at a revision and have left since, in steps, before any change.
    Some may have rejoined."""
    prefix, user_ids = departure_key(group_id), []
    yield work.ENDLESS if are_many(space.state, group_id) else 0
    for row_key, row in queues.rows_in_steps(space.state, prefix, prefix_end(prefix)):
        space.looked_at += 1
        if _covers(row, revision):
            user_ids.append(keys.last_part(row_key, prefix))
        yield 0
    return user_ids


def deadline(row: bytes) -> int:
    """Returns when the timer of a user's row fires. Raises struct.error."""
    return int(_PAIR.unpack(row)[0])


def add_to_user(space: UserSpace, user_id: str, group_id: str, join_revision: int) -> None:
    """Records that a user has left a group."""
    if space.level >= features.MESSAGE_LIFETIME:
        row_key, due_ms = _user_key(user_id, group_id), space.clock_ms + KEPT_MS
        if (previous := space.get(row_key)) is not None:
            timers.delete(space, deadline(previous), TAG, row_key)
        space.put(row_key, _PAIR.pack(due_ms, join_revision), previous)
        timers.put(space, due_ms, TAG, row_key)


def take_from_user(space: UserSpace, user_id: str, group_id: str) -> int:
    """Deletes a user's row, and its timer unless that has fired. Returns the join revision."""
    row_key = _user_key(user_id, group_id)
    row = space.get(row_key)
    assert row is not None, f"row {row_key.hex()} is missing"
    due_ms, join_revision = _PAIR.unpack(row)
    timers.delete(space, due_ms, TAG, row_key)
    space.delete(row_key, row)
    return int(join_revision)


def has_left(state: StateReader, user_id: str, group_id: str) -> bool:
    """Returns whether a user is recorded as a former member."""
    return state.get(_user_key(user_id, group_id)) is not None


def left_join_revision(state: StateReader, user_id: str, group_id: str) -> int:
    """Like `last_join_revision`, according to the user."""
    row = state.get(_user_key(user_id, group_id))
    return 0 if row is None else int(_PAIR.unpack(row)[1])


def of_user(state: StateReader, user_id: str) -> Iterator[tuple[str, int]]:
    """Yields the ID of each group that a user has left, and when."""
    start, end = keys.of_user_range(user_id, TAG)
    for row_key, row in state.scan(start, end):
        yield keys.last_part(row_key, start), deadline(row) - KEPT_MS
