"""Refuses a write that would exceed a history quota, unless the operator has chosen eviction.

Only a command refuses. What is already accepted is always stored, even beyond the quota: an entry that
arrives from another cell, a membership event, or a reaction in a direct conversation.
"""

from __future__ import annotations

from kvraft.api.reasons import Reason
from kvraft.machine.results import Failed
from kvraft.machine.users.core import keys, quotas
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import sizes
from kvraft.machine.users.history.history_rows import BLOCK_BYTES, Place, decode_thread, direct, group_log
from kvraft.storage.interfaces import StateReader

ALARM_PERCENT = 80
"""The part of a quota from which an owner's history is nearly full."""
_OVERHEAD_BYTES = sizes.ENTRY_BYTES + sizes.THREAD_BYTES


def refusal(space: UserSpace, sender_id: str, user_id: str, group_id: str, size_bytes: int) -> Failed | None:
    """Returns the refusal of a message of this size if its group, sender or recipient has no space for it.
    The sender's totals are read from `space.foreign`."""
    if quotas.history_policy(space.state, space.level).evicts_history:
        return None
    limits = quotas.in_effect(space.state, space.level)
    quota = limits.group_history_bytes if group_id else limits.user_history_bytes
    if not quota:
        return None
    growth = size_bytes + _OVERHEAD_BYTES
    if group_id:
        log = group_log(group_id)
        is_full = decode_thread(space.get(log.thread()) or b"").size_bytes + growth > quota
        return _refuse(space, log) if is_full else None
    contacts = sizes.usage(space.foreign, keys.user_key(sender_id))[1]
    if sizes.contacts_exceed(contacts * BLOCK_BYTES + growth, quota):
        return _refuse(space, direct(sender_id, user_id))
    strangers, contacts = sizes.usage(space.state, keys.user_key(user_id))
    if not sizes.contacts_exceed((strangers + contacts) * BLOCK_BYTES + growth, quota):
        return None
    log = direct(user_id, sender_id)
    return None if _recipient_has_space(space.state, log, quota, growth) else _refuse(space, log)


def _recipient_has_space(state: StateReader, log: Place, quota: int, growth: int) -> bool:
    """A stranger's message may evict those of other strangers, unless its own conversation is the largest."""
    strangers, contacts = sizes.usage(state, log.owner)
    thread = decode_thread(state.get(log.thread()) or b"")
    if thread.is_contact or sizes.is_with_contact(state, log):
        return not sizes.contacts_exceed(contacts * BLOCK_BYTES + growth, quota)
    if not sizes.strangers_exceed(strangers * BLOCK_BYTES + growth, contacts * BLOCK_BYTES, quota):
        return True
    other_blocks, _ = sizes.largest_other_stranger(state, log)
    return sizes.rank(thread.blocks()) <= other_blocks


def _refuse(space: UserSpace, log: Place) -> Failed:
    space.touched.nearly_full.append(log)
    return Failed(Reason.HISTORY_FULL, name=keys.owner_of_row(log.owner))


def is_nearly_full(state: StateReader, level: int, log: Place) -> bool:
    """Returns whether the owner of a log is about to reach a quota that refuses writes."""
    if quotas.history_policy(state, level).evicts_history:
        return False
    if log.name:
        used = sum(sizes.usage(state, log.owner)) * BLOCK_BYTES
    else:
        used = decode_thread(state.get(log.thread()) or b"").size_bytes
    return 0 < sizes.quota_of(state, level, log) * ALARM_PERCENT <= used * 100


def note_if_nearly_full(space: UserSpace, log: Place) -> None:
    """Reports the owner of a log to the node's alarms, if `is_nearly_full`."""
    if is_nearly_full(space.state, space.level, log):
        space.touched.nearly_full.append(log)
