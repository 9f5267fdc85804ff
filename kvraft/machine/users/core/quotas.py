"""The cluster's `Quotas`. Without the row, as after an upgrade, none applies."""

from __future__ import annotations

from functools import lru_cache

from kvraft.machine import features
from kvraft.machine.keys import MIGRATED
from kvraft.machine.users.core import keys
from kvraft.storage.interfaces import StateReader, StateTransaction
from kvraft.v1.admin_pb2 import Quotas

DEFAULTS = Quotas(
    queue_share_percent=25,
    user_history_bytes=64 << 20,
    group_history_bytes=64 << 20,
    user_daily_bytes=256 << 20,
)
"""Those of a new cluster. Nodes write them independently, so other values need a feature level."""


def initialize(state: StateTransaction, level: int) -> None:
    """Gives the defaults to a cluster that gets its first feature level, unless its data is older."""
    is_older = state.get(keys.RESTORE_TIME) is not None or state.get(MIGRATED) is not None
    if level >= features.QUOTAS and not is_older and state.get(keys.QUOTAS) is None:
        state.put(keys.QUOTAS, DEFAULTS.SerializeToString(deterministic=True), None)
        if level >= features.REACTION_EVICTION:
            state.put(keys.EVICT_REACTIONS, b"\1", None)


def evicts_reactions(state: StateReader) -> bool:
    """Returns whether old reactions make room. `Quotas` lack this, so setting the defaults never opts in."""
    return state.get(keys.EVICT_REACTIONS) == b"\1"


def absent_after_ms(state: StateReader) -> int:
    """Returns the period of the policy for absent devices (`queues.absence`), or 0 if it is off."""
    return int.from_bytes(state.get(keys.ABSENT_AFTER) or b"")


def of(state: StateReader) -> Quotas:
    """Returns the quotas. The caller must not modify them."""
    return _decode(state.get(keys.QUOTAS) or b"")


@lru_cache(maxsize=4)  # every send with history reads them
def _decode(row: bytes) -> Quotas:
    return Quotas.FromString(row)
