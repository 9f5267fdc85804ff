"""Distinguishes the successive owners of a user ID, so that a delayed effect reaches only the right one.

    04 <S> 06 fffe <digest 16>      when the ID was last erased or registered again, in replicated time

That time is the user's *incarnation*. It is 0, without a row, unless the ID was erased in a sharded cluster.
"""

from __future__ import annotations

from hashlib import blake2b

from kvraft.api import binary
from kvraft.machine import features
from kvraft.machine.plain import Posted
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader

SKEW_MS = 1_000
"""The difference between the cells' clocks that an erasure allows for. Half of it raises an alarm."""

_KEYS: dict[str, bytes] = {}
"""A cache."""


def key(user_id: str) -> bytes:
    """Returns the key of a user's incarnation. It outlives the user, so it holds no ID."""
    if (known := _KEYS.get(user_id)) is not None:
        return known
    digest = blake2b(user_id.encode(), digest_size=16).digest()
    return binary.cached(_KEYS, user_id, keys.user_key(user_id)[:3] + b"\x06\xff\xfe" + digest)


def of(state: StateReader, user_id: str) -> int:
    """Returns a user's incarnation."""
    row = state.get(key(user_id))
    return 0 if row is None else int.from_bytes(row)


def end(space: UserSpace, user_id: str, earlier_ms: int = 0) -> None:
    """Records the erasure of a user, dated this much earlier."""
    if space.shards is not None and space.level >= features.INCARNATIONS:
        # Two owners within one millisecond must still differ.
        incarnation = max(space.clock_ms - earlier_ms, of(space.state, user_id) + 1)
        space.put(key(user_id), incarnation.to_bytes(8), space.get(key(user_id)))


def allows_for_skew(space: UserSpace) -> bool:
    """Returns whether an erasure also covers the messages that other cells date up to `SKEW_MS` later."""
    return space.shards is not None and space.level >= features.HELD_IDS


def is_held(space: UserSpace, user_id: str) -> bool:
    """Returns whether an ID was erased so recently that a slow cell could date a new owner's messages within
    that allowance. An erasure in the distant future is from a clock that has been corrected since."""
    erase_ms = of(space.state, user_id) if allows_for_skew(space) else 0
    return erase_ms > 0 and abs(space.clock_ms - erase_ms) < 2 * SKEW_MS


def begin(space: UserSpace, user_id: str) -> None:
    """Records the creation of a user. Only an ID that was erased before needs a new incarnation."""
    if space.shards is not None and of(space.state, user_id):
        # A slow cell's first receipts must not seem to precede the new owner.
        end(space, user_id, SKEW_MS if allows_for_skew(space) else 0)


def is_addressed(state: StateReader, effect: Posted, position: int) -> bool:
    """Returns whether the user at a position of `owner_ids` is the one for whom an effect was posted."""
    user_id = effect.owner_ids[position]
    incarnation = of(state, user_id)
    if not incarnation:
        return True
    if effect.incarnations:
        return effect.incarnations[position] == incarnation
    if effect.message is not None and effect.message.group_id:
        # It lies between `joined`, which names the incarnation, and `left` in the group's channel.
        return state.get(keys.user_group_key(user_id, effect.message.group_id)) is not None
    return effect.clock_ms >= incarnation  # a receipt, whose command has read nothing of the user
