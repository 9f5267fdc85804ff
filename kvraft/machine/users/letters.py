"""Letters: what a command does to others than the user or group that it belongs to.

By itself a command touches only the rows of its owner, whom its request names (`kvraft.api.operations`). What
it has for others goes through here: messages to the members of a group, receipts to senders, word to users
that they are in a group or no longer, word to the groups of a user who is erased, a sender's copies, and
updates to the history of other participants. `events`, `edit_letters` and `media_shares` hold more.

All of them lie in the same state, so a letter is delivered at once, as a part of the command, whose answer
can tell what became of it. If an owner lay in another Raft group, this is where a letter to it would leave.
(A message to a single user goes the same way, and never leaves: the command belongs to its recipient.)
"""

from __future__ import annotations

import struct
from collections.abc import Generator, Iterable, Iterator, Sequence

from kvraft.api.limits import GROUPS_MAX
from kvraft.api.reasons import Reason
from kvraft.machine import features, work
from kvraft.machine.plain import Outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users import blocks, bodies, collapse_keys, groups, history, history_rows, keys
from kvraft.machine.users.open_queue import OpenQueue, give_life
from kvraft.machine.users.queue_rows import EntryRow
from kvraft.machine.users.queues import size_of
from kvraft.machine.users.recipients import Recipient, recipients
from kvraft.machine.users.rows import find_user
from kvraft.machine.users.space import UserSpace
from kvraft.v1 import group_pb2

BATCH_SIZE = 32
"""Members or queues that a group message handles between two chances to pause."""

_JOINED = struct.Struct(">Q")
"""The row of a user that finds a membership: its revision."""


# --- messages -------------------------------------------------------------------------------------


Addressed = tuple[list[OpenQueue], list[OpenQueue], int]
"""The queues to which a message is addressed: those that accept it, those that are full, and how many more
have room, but belong to users who do not want it."""


def address(space: UserSpace, message: Outgoing, size_bytes: int) -> Addressed | Failed:
    """Opens the queues of the user to whom a message of this size is sent."""
    to = recipients(space.state, message)
    return to if isinstance(to, Failed) else _open(space, to[0], size_bytes)


def address_group(
    space: UserSpace, message: Outgoing, size_bytes: int
) -> Generator[int, None, Addressed | Failed]:
    """Opens the queues of a group's members, in steps (`functions.Steps`)."""
    to = recipients(space.state, message)
    if isinstance(to, Failed):
        return to
    yield work.ahead_for_queues(sum(len(device_ids) for _, device_ids, _ in to))
    accepting: list[OpenQueue] = []
    full: list[OpenQueue] = []
    blocking = 0
    for first in range(0, len(to), BATCH_SIZE):
        for member in to[first : first + BATCH_SIZE]:
            opened = _open(space, member, size_bytes)
            accepting += opened[0]
            full += opened[1]
            blocking += opened[2]
            space.looked_at += 2 + len(member[1])
        yield 0
    return accepting, full, blocking


def _open(space: UserSpace, recipient: Recipient, size_bytes: int) -> Addressed:
    user_id, device_ids, is_blocking = recipient
    accepting: list[OpenQueue] = []
    full: list[OpenQueue] = []
    blocking = 0
    for device_id in device_ids:
        queue = OpenQueue(space, user_id, device_id)
        if not queue.has_room(size_bytes):
            full.append(queue)
        elif is_blocking:
            blocking += 1
        else:
            accepting.append(queue)
    return accepting, full, blocking


def new_entry(
    space: UserSpace,
    message: Outgoing,
    queue_count: int,
    times: tuple[int, int] = (0, 0),
    collapse_key: str = "",
) -> EntryRow:
    """Returns the entry of a message that will be put into `queue_count` queues, at least one.

    `times` are when it is due (0: now) and when it expires (0: after the default time). The message is stored
    inside the entry of a single queue, and once for several.
    """
    due_ms, expire_ms = times
    entry = EntryRow(size_of(message), space.revision, space.clock_ms, expire_ms, message.request_receipt)
    entry.collapse_key = collapse_key
    if not due_ms:
        give_life(entry, space.clock_ms)
    if queue_count == 1:
        entry.message = message.encoded
    else:
        entry.body_owner = message.user_id  # none of a message to a group: several users share it
        entry.body_id = bodies.add(space, entry.body_owner, message.encoded, queue_count)
    return entry


def enqueue(entry: EntryRow, into: list[OpenQueue], due_ms: int = 0) -> list[int]:
    """Puts an entry into queues that have room, and closes them. Returns its sequence number in each, or 0 if
    it waits until `due_ms`."""
    encoded = entry.encode()
    seqs = []
    for queue in into:
        if due_ms:
            queue.schedule(entry, encoded, due_ms)
            seqs.append(0)
        else:
            seqs.append(queue.append(entry, encoded))
        queue.close()
    return seqs


def copy_to_sender(
    space: UserSpace, message: Outgoing, device_id: str, times: tuple[int, int], collapse_key: str
) -> None:
    """Queues a copy of a direct message for another device of its sender, if the queue has room."""
    queue = OpenQueue(space, message.sender_id, device_id)
    if queue.has_room(size_of(message)):
        # The same key to different recipients must not collapse in this queue.
        own_key = collapse_key and collapse_keys.internal("copy", message.user_id, collapse_key)
        entry = new_entry(space, message, 1, times, own_key)
        entry.request_receipt = False
        enqueue(entry, [queue], times[0])


# --- history --------------------------------------------------------------------------------------


def keep_for_sender(space: UserSpace, message: Outgoing) -> None:
    """Appends a direct message to its sender's side of the conversation."""
    history.add_direct(space, message.sender_id, message.user_id, message.encoded, True)


def keep_in_group(  # noqa: PLR0917 - all but the last are required
    space: UserSpace, group_id: str, user_ids: Sequence[str], kind: int, message: bytes, sender_id: str = ""
) -> Iterator[int]:
    """Appends an entry to a group's log and shows it to these users, in steps (`functions.Steps`)."""
    log = history.add_to_group(space, group_id, kind, message)
    for first in range(0, len(user_ids), BATCH_SIZE):
        for user_id in user_ids[first : first + BATCH_SIZE]:
            history.show(space, user_id, group_id, log, user_id == sender_id)
        yield 0


def share_marker(space: UserSpace, user_id: str, peer_id: str, group_id: str, revision: int) -> None:
    """Stores a user's read marker with the log of a group, or of their peer if it exists."""
    log = history_rows.group_log(group_id) if group_id else history_rows.direct(peer_id, user_id)
    if space.get(log.thread()) is not None:
        row_key = log.marker(user_id)
        space.put(row_key, revision.to_bytes(8), space.get(row_key))


# --- memberships ----------------------------------------------------------------------------------


def joined(space: UserSpace, group_id: str, user_ids: Iterable[str], actor_id: str) -> list[str] | Failed:
    """Tells users that they are in a group from now on: all of them or, if one does not exist or is in too
    many, none. Returns those who joined: users who have blocked `actor_id` are left out, after the same
    checks as the others, so that no error depends on a block."""
    checks_blocks = bool(actor_id) and space.level >= features.BLOCKED_INVITATIONS
    users = {}
    for user_id in user_ids:
        found = find_user(space.state, user_id)
        if found is None:
            return Failed(Reason.USER_NOT_FOUND, name=user_id)
        if found[0].groups >= GROUPS_MAX:
            return Failed(Reason.TOO_MANY_GROUPS, name=user_id)
        if (
            checks_blocks
            and user_id != actor_id
            and blocks.scope(space.state, user_id, found[0].blocked, actor_id) is not None
        ):
            continue
        users[user_id] = found
    for user_id, (user, previous) in users.items():
        user.groups += 1
        space.put(keys.user_key(user_id), user.SerializeToString(deterministic=True), previous)
        space.put(keys.user_group_key(user_id, group_id), _JOINED.pack(space.revision), None)
    return list(users)


def left(space: UserSpace, group_id: str, member: group_pb2.GroupMember) -> None:
    """Tells a user that their membership has ended."""
    found = find_user(space.state, member.user_id)
    assert found is not None, f"user {member.user_id!r} is in group {group_id!r}, but not there"
    user, previous = found
    user.groups -= 1
    space.put(keys.user_key(member.user_id), user.SerializeToString(deterministic=True), previous)
    space.delete(keys.user_group_key(member.user_id, group_id), _JOINED.pack(member.join_revision))


def erased(space: UserSpace, user_id: str, group_id: str) -> str:
    """Tells a group that a member is erased. If it has no owner then, it gets one: who joined first of its
    admins, or of its members if it has none. Returns the ID of the new owner, or an empty string."""
    group, gone = groups.find(space.state, group_id), groups.member(space.state, group_id, user_id)
    assert group is not None, f"user {user_id!r} is in group {group_id!r}, which does not exist"
    assert gone is not None, f"user {user_id!r} is not in group {group_id!r}"
    groups.delete_member(space, group_id, user_id)
    group.member_count -= 1
    if not group.member_count:
        groups.delete(space, group_id)
        return ""
    new_owner_id = ""
    if gone.role == groups.OWNER:
        space.looked_at += group.member_count
        if not groups.has_owner(space.state, group_id):
            successor = min(
                groups.members(space.state, group_id),
                key=lambda each: (-each.role, each.join_revision, each.user_id),
            )
            successor.role = groups.OWNER
            groups.put_member(space, group_id, successor)
            new_owner_id = successor.user_id
    groups.put(space, group)
    return new_owner_id
