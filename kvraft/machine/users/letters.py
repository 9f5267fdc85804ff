"""Letters: what a command does to others than the user or group that it belongs to.

By itself a command touches only the rows of its owner, whom its request names (`kvraft.api.operations`). What
it has for others goes through here: messages to the members of a group, receipts to senders, word to users
that they are in a group or no longer, word to the groups of a user who is erased, a sender's copies, and
updates to the history of other participants. `events`, `edit_letters` and `media_shares` hold more.

For an owner in the same cell, the effect is a part of the command. For any other it is posted to the
cross-shard outbox, and `cells.inbox` applies it there. A message to a single user never leaves: the command
belongs to its recipient.
"""

from __future__ import annotations

import struct
from collections.abc import Generator, Iterable, Sequence

from kvraft.api.limits import GROUPS_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_pb2 import Effect
from kvraft.machine import features, work
from kvraft.machine.plain import Outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users import blocks, bodies, collapse_keys, groups, history, keys, lookups, outbox
from kvraft.machine.users.history_rows import Thread
from kvraft.machine.users.open_queue import OpenQueue, give_life
from kvraft.machine.users.queue_rows import EntryRow
from kvraft.machine.users.queues import size_of
from kvraft.machine.users.recipients import Recipient, recipients
from kvraft.machine.users.rows import find_user
from kvraft.machine.users.space import UserSpace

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


def split_members(space: UserSpace, group_id: str) -> tuple[list[str] | None, outbox.Remote]:
    """Returns the members of a group that are local (None: all, as the cluster is not sharded), and the
    others."""
    if space.shards is None:
        return None, {}
    return outbox.split(space, group_id, groups.member_ids(space.state, group_id))


def address_group(
    space: UserSpace, message: Outgoing, size_bytes: int, member_ids: list[str] | None
) -> Generator[int, None, Addressed | Failed]:
    """Opens the queues of a group's members, in steps (`functions.Steps`)."""
    to = recipients(space.state, message, member_ids)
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


def post_message(  # noqa: PLR0917 - compiled functions cannot have keyword-only parameters
    space: UserSpace,
    source_id: str,
    remote: outbox.Remote,
    message: bytes,
    order: Effect.Enqueue,
    log: Thread | None = None,
) -> None:
    """Posts a message for the queues of users in other shards. `log` is the group's, if it keeps it."""
    if log is not None:
        order.log_number, order.log_floor_revision = log.last_number, log.floor_revision()
    outbox.post(space, source_id, remote, Effect(message=message, enqueue=order))


def copy_to_sender(
    space: UserSpace, message: Outgoing, device_id: str, times: tuple[int, int], collapse_key: str
) -> None:
    """Queues a copy of a direct message for one or, if `device_id` is empty, all other devices of its sender.
    A full queue is skipped."""
    # The same key to different recipients must not collapse in this queue.
    own_key = collapse_key and collapse_keys.internal("copy", message.user_id, collapse_key)
    if not outbox.is_local(space, message.user_id, message.sender_id):
        order = Effect.Enqueue(due_ms=times[0], expire_ms=times[1], collapse_key=own_key, device_id=device_id)
        post_message(space, message.user_id, outbox.to(message.sender_id), message.encoded, order)
        return
    for device in lookups.devices_of(space.state, message.sender_id, message.sender_device_id):
        queue = OpenQueue(space, device[0], device[1])
        if device_id in ("", device[1]) and queue.has_room(size_of(message)):
            entry = new_entry(space, message, 1, times, own_key)
            entry.request_receipt = False
            enqueue(entry, [queue], times[0])


# --- history --------------------------------------------------------------------------------------


def keep_for_sender(space: UserSpace, message: Outgoing) -> None:
    """Appends a direct message to its sender's side of the conversation."""
    if outbox.is_local(space, message.user_id, message.sender_id):
        history.add_direct(space, message.sender_id, message.user_id, message.encoded, True)
    else:
        effect = Effect(message=message.encoded, keep_for_sender=True)
        outbox.post(space, message.user_id, outbox.to(message.sender_id), effect)


def keep_in_group(  # noqa: PLR0917 - all but the last are required
    space: UserSpace, group_id: str, user_ids: Sequence[str], kind: int, message: bytes, sender_id: str = ""
) -> Generator[int, None, Thread]:
    """Appends an entry to a group's log and shows it to these users, in steps (`functions.Steps`)."""
    log = history.add_to_group(space, group_id, kind, message)
    for first in range(0, len(user_ids), BATCH_SIZE):
        for user_id in user_ids[first : first + BATCH_SIZE]:
            history.show(space, user_id, group_id, log, user_id == sender_id)
        yield 0
    return log


# --- memberships ----------------------------------------------------------------------------------


def joined(space: UserSpace, group_id: str, user_ids: Iterable[str], actor_id: str) -> list[str] | Failed:
    """Tells users that they are in a group from now on: all of them or, if one does not exist or is in too
    many, none. Returns those who joined: users who have blocked `actor_id` are left out, after the same
    checks as the others, so that no error depends on a block."""
    checks_blocks = bool(actor_id) and space.level >= features.BLOCKED_INVITATIONS
    users = []
    for user_id in user_ids:
        found = find_user(space.foreign, user_id)
        if found is None:
            return Failed(Reason.USER_NOT_FOUND, name=user_id)
        if found[0].groups >= GROUPS_MAX:
            return Failed(Reason.TOO_MANY_GROUPS, name=user_id)
        if (
            checks_blocks
            and user_id != actor_id
            and blocks.scope(space.foreign, user_id, found[0].blocked, actor_id) is not None
        ):
            continue
        users.append(user_id)
    local, remote = outbox.split(space, group_id, users)
    for user_id in local:
        add_membership(space, user_id, group_id, space.revision)
    outbox.post(space, group_id, remote, Effect(joined=group_id))
    return users


def left(space: UserSpace, group_id: str, user_ids: list[str]) -> None:
    """Tells users that their membership has ended."""
    local, remote = outbox.split(space, group_id, user_ids)
    for user_id in local:
        remove_membership(space, user_id, group_id)
    outbox.post(space, group_id, remote, Effect(left=group_id))


def add_membership(space: UserSpace, user_id: str, group_id: str, revision: int) -> bool:
    """Lists a group among a user's. Returns False if the user has been erased."""
    found, row_key = find_user(space.state, user_id), keys.user_group_key(user_id, group_id)
    if found is not None:
        user, previous = found
        listed = space.get(row_key)
        user.groups += listed is None
        space.put(keys.user_key(user_id), user.SerializeToString(deterministic=True), previous)
        space.put(row_key, _JOINED.pack(revision), listed)
    return found is not None


def remove_membership(space: UserSpace, user_id: str, group_id: str) -> None:
    """Removes a group from a user's, unless the user has been erased in the meantime."""
    found, row_key = find_user(space.state, user_id), keys.user_group_key(user_id, group_id)
    if found is not None and (listed := space.get(row_key)) is not None:
        user, previous = found
        user.groups -= 1
        space.put(keys.user_key(user_id), user.SerializeToString(deterministic=True), previous)
        space.delete(row_key, listed)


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
