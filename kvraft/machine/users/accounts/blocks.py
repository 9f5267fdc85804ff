"""Block lists.

A list is read by the command that queues a message for its user (`scope`), so a block applies to everything
after it in the log, wherever the sender and the recipient are connected.
"""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.api.limits import BLOCKED_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_pb2 import BlockRow, QueueRemovalRow
from kvraft.machine import features
from kvraft.machine.plain import Outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import account_events, dropped_messages
from kvraft.machine.users.core import keys, policy
from kvraft.machine.users.core.registry import Steps, command
from kvraft.machine.users.core.rows import find_user, put_user
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import conversation_rows, journal
from kvraft.machine.users.queues import locators, outcomes, purges, queue_removals
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.storage import row_access
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import contact_pb2, message_pb2


def scope(state: StateReader, user_id: str, blocked: int, other: str) -> contact_pb2.BlockScope | None:
    """Returns the scope in which `user_id` blocks `other`, if any. `blocked` is the length of the block list;
    if it is 0, no row is read."""
    if not blocked:
        return None
    row = row_access.verified_row(state, keys.blocked_key(user_id, other))
    return None if row is None else contact_pb2.BlockedUser.FromString(row).scope


def rejects(state: StateReader, user_id: str, message: Outgoing | message_pb2.Message) -> bool:
    """Returns whether a user's block of the sender covers a message. No block covers a system message."""
    found = scope(state, user_id, 1, message.sender_id)
    return found is not None and _covers(found, message)


def _covers(found: contact_pb2.BlockScope, message: Outgoing | message_pb2.Message) -> bool:
    is_of_group = bool(message.group_id or message.scope_group_id)
    return not message.system and (not is_of_group or found == contact_pb2.BLOCK_SCOPE_DIRECT_AND_GROUPS)


def is_between(state: StateReader, one: str, other: str) -> bool:
    """Returns whether either user has blocked the other, in any scope."""
    is_blocking = state.get(keys.blocked_key(one, other)) is not None
    return is_blocking or state.get(keys.blocked_key(other, one)) is not None


def scan(state: StateReader, user_id: str, after: str = "") -> Iterator[contact_pb2.BlockedUser]:
    """Yields a user's blocks in ID order, starting after `after`."""
    start, end = keys.of_user_range(user_id, b"b")
    if after:
        start = keys.blocked_key(user_id, after) + b"\x00"
    for _, row in state.scan(start, end):
        blocked = contact_pb2.BlockedUser.FromString(row)
        blocked.DiscardUnknownFields()  # `BlockRow.dropped`
        yield blocked


@command("block_user")
def block(space: UserSpace, request: contact_pb2.BlockUserRequest) -> Steps:
    """Blocks a user, or changes the scope of a block and keeps its time. Cancels what they have scheduled."""
    cancels = not policy.is_legacy(space)
    if cancels:
        yield purges.cancellation_work(space.state, request.user_id)
    found = find_user(space.state, request.user_id)
    if found is None:
        return Failed(Reason.USER_NOT_FOUND, name=request.user_id)
    user, user_row = found
    wanted = request.scope or contact_pb2.BLOCK_SCOPE_DIRECT
    row_key = keys.blocked_key(request.user_id, request.blocked_id)
    previous = space.get(row_key)
    if previous is None:
        if user.blocked >= BLOCKED_MAX:
            return Failed(Reason.TOO_MANY_BLOCKED)
        blocked = BlockRow(user_id=request.blocked_id, scope=wanted)
        blocked.block_time.FromMilliseconds(space.clock_ms)
        user.blocked += 1
        space.touched.visibility[request.user_id] = None
        put_user(space, request.user_id, user, user_row)
    else:
        blocked = BlockRow.FromString(previous)
        if blocked.scope == wanted:
            return contact_pb2.BlockUserResponse()
        _note_scope(space, request, blocked.scope)
        blocked.scope = wanted
        if wanted == contact_pb2.BLOCK_SCOPE_DIRECT_AND_GROUPS and space.level >= features.WIDENED_BLOCKS:
            blocked.widen_time.FromMilliseconds(space.clock_ms)
    _note_scope(space, request, wanted)
    account_events.notify(space, request.user_id)
    space.put(row_key, blocked.SerializeToString(deterministic=True), previous)
    if cancels:
        is_direct = wanted == contact_pb2.BLOCK_SCOPE_DIRECT
        origin = (
            locators.origin(request.blocked_id, "") if is_direct else locators.of_sender(request.blocked_id)
        )
        cause = QueueRemovalRow(blocking=request)
        yield from purges.cancel_scheduled(space, request.user_id, cause, [origin], space.revision)
    return contact_pb2.BlockUserResponse()


def _match_blocked(
    space: UserSpace, request: contact_pb2.BlockUserRequest, entry: EntryRow, message: message_pb2.Message
) -> int:
    """The request counts even if the block has been lifted since."""
    is_requested = message.sender_id == request.blocked_id and _covers(request.scope, message)
    return entry.revision if is_requested or rejects(space.state, request.user_id, message) else 0


queue_removals.declare("blocking", _match_blocked, outcomes.BLOCKED)


@command("unblock_user")
def unblock(
    space: UserSpace, request: contact_pb2.UnblockUserRequest
) -> contact_pb2.UnblockUserResponse | Failed:
    """Removes a block, if it exists."""
    found = find_user(space.state, request.user_id)
    if found is None:
        return Failed(Reason.USER_NOT_FOUND, name=request.user_id)
    user, user_row = found
    row_key = keys.blocked_key(request.user_id, request.blocked_id)
    previous = space.get(row_key)
    if previous is None:
        return contact_pb2.UnblockUserResponse(unblocked=False)
    user.blocked -= 1
    space.touched.visibility[request.user_id] = None
    put_user(space, request.user_id, user, user_row)
    space.delete(row_key, previous)
    ended = BlockRow.FromString(previous)
    _note_scope(space, request, ended.scope)
    dropped_messages.report(space, request.user_id, ended)
    account_events.notify(space, request.user_id)
    return contact_pb2.UnblockUserResponse(unblocked=True)


def _note_scope(
    space: UserSpace, request: contact_pb2.BlockUserRequest | contact_pb2.UnblockUserRequest, changed: int
) -> None:
    """Lets the user's devices hide or show reactions when a block in groups begins or ends."""
    if changed == contact_pb2.BLOCK_SCOPE_DIRECT_AND_GROUPS and space.level >= features.REACTIONS:
        name = conversation_rows.name_of(request.blocked_id, "")
        journal.add(space, keys.user_key(request.user_id), name, journal.REACTIONS)
