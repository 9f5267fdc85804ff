"""The cluster's `LifetimePolicy`.

The legacy policy selects the branches of feature level 2 wherever level 3 deletes data earlier or changes a
documented result. Security fixes, deletion and disappearing messages do not depend on it. It costs a lookup,
so callers on the path of a send test it last, once they know that it changes the result.
"""

from __future__ import annotations

from kvraft.machine import features
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader, StateTransaction
from kvraft.v1.admin_pb2 import LIFETIME_POLICY_LEGACY, LIFETIME_POLICY_STANDARD, LifetimePolicy

_LEGACY_ROW = bytes((LIFETIME_POLICY_LEGACY,))


def initialize(state: StateTransaction, level: int, previous_level: int) -> None:
    """Records the policy that data of `previous_level` had, unless there is one. 0 is a new cluster."""
    if level >= features.LIFETIME_POLICY and state.get(keys.POLICY) is None:
        state.put(keys.POLICY, encode(of(state, previous_level or level)), None)


def after_restore(state: StateTransaction, level: int, previous_level: int) -> None:
    """Keeps the legacy policy of a cell that a restore raises to level 3, where no row means standard."""
    if 0 < previous_level < features.MESSAGE_LIFETIME <= level:
        initialize(state, features.LIFETIME_POLICY, previous_level)


def encode(policy: LifetimePolicy) -> bytes:
    return bytes((policy,))


def of(state: StateReader, level: int) -> LifetimePolicy:
    """Returns the policy in effect at a feature level."""
    is_old = level < features.MESSAGE_LIFETIME or state.get(keys.POLICY) == _LEGACY_ROW
    return LIFETIME_POLICY_LEGACY if is_old else LIFETIME_POLICY_STANDARD


def is_legacy(space: UserSpace) -> bool:
    """Returns whether a command has the results of feature level 2."""
    return of(space.state, space.level) == LIFETIME_POLICY_LEGACY
