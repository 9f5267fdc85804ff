"""The checks of a scheduled message when it is due."""

from __future__ import annotations

from kvraft.machine import features
from kvraft.machine.users.accounts import blocks
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import keys, policy
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import queue_removals, queues
from kvraft.machine.users.queues.queue_rows import EntryRow


def is_cancelled(space: UserSpace, device: tuple[str, str], entry: EntryRow) -> bool:
    """Returns whether the user blocks the sender or has left the group, or the sender has been erased or has
    just left."""
    if space.level < features.MESSAGE_LIFETIME:
        return False
    user_id, state, message = device[0], space.state, queues.shared_message(space, entry)
    if revocations.is_erased_since(state, message.sender_id, entry.accept_ms, entry.revision):
        return True
    if policy.is_legacy(space):
        return False
    if message.group_id:
        joined = state.get(keys.user_group_key(user_id, message.group_id))
        if joined is None or int.from_bytes(joined) > entry.revision:
            return True
    return queue_removals.is_cancelled(space, device, entry) or blocks.rejects(state, user_id, message)
