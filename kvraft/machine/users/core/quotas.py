"""The cluster's `Quotas` and its rules for history. Without the row of the quotas, none applies.

Feature level 9 has other defaults for history. They apply until the first update at that level, which writes
the `HISTORY_POLICY` row. Finalizing writes nothing, because a cell's rows can be replaced by a copy from a
cell that is still at the lower level.
"""

from __future__ import annotations

import struct
from functools import lru_cache
from typing import NamedTuple

from kvraft.api.limits import BACKLOG_JOBS_DEFAULT, HISTORY_AGE_MS_DEFAULT, HISTORY_MESSAGES_DEFAULT
from kvraft.machine import features
from kvraft.machine.keys import MIGRATED
from kvraft.machine.users.core import keys
from kvraft.storage.interfaces import StateReader, StateTransaction
from kvraft.v1.admin_pb2 import Quotas

DEFAULTS = Quotas(
    queue_share_percent=25,
    user_history_bytes=1 << 30,
    group_history_bytes=1 << 30,
    user_daily_bytes=256 << 20,
)
"""Those of a new cluster. Nodes write them independently, so other values need a feature level."""

_LEVEL_8_HISTORY_BYTES = 64 << 20
_POLICY = struct.Struct(">QI??")


class HistoryPolicy(NamedTuple):
    """What the operator has chosen for history."""

    max_age_ms: int = 0
    max_messages: int = 0
    """The default retention. 0: no limit."""
    evicts_history: bool = False
    evicts_reactions: bool = False

    def encode(self) -> bytes:
        """Returns the row."""
        return _POLICY.pack(*self)


_LEVEL_8_POLICY = HistoryPolicy(HISTORY_AGE_MS_DEFAULT, HISTORY_MESSAGES_DEFAULT, evicts_history=True)


def initialize(state: StateTransaction, level: int) -> None:
    """Gives the defaults to a cluster that gets its first feature level, unless its data is older."""
    is_older = state.get(keys.RESTORE_TIME) is not None or state.get(MIGRATED) is not None
    if level < features.QUOTAS or is_older or state.get(keys.QUOTAS) is not None:
        return
    limits = Quotas()
    limits.CopyFrom(DEFAULTS)
    if level < features.LASTING_HISTORY:
        limits.user_history_bytes = limits.group_history_bytes = _LEVEL_8_HISTORY_BYTES
    state.put(keys.QUOTAS, limits.SerializeToString(deterministic=True), None)
    if features.REACTION_EVICTION <= level < features.LASTING_HISTORY:
        state.put(keys.EVICT_REACTIONS, b"\1", None)


def history_policy(state: StateReader, level: int) -> HistoryPolicy:
    """Returns the policy in effect. Use `evicts_reactions` for that field."""
    if level < features.LASTING_HISTORY:
        return _LEVEL_8_POLICY
    return _decode_policy(state.get(keys.HISTORY_POLICY))


def evicts_reactions(state: StateReader, level: int) -> bool:
    """Returns whether old reactions make room. `Quotas` lack this, so setting the defaults never opts in."""
    if level >= features.LASTING_HISTORY:
        return history_policy(state, level).evicts_reactions
    return level >= features.REACTION_EVICTION and state.get(keys.EVICT_REACTIONS) == b"\1"


def absent_after_ms(state: StateReader) -> int:
    """Returns the period of the policy for absent devices (`queues.absence`), or 0 if it is off."""
    return int.from_bytes(state.get(keys.ABSENT_AFTER) or b"")


def backlog_jobs(state: StateReader) -> int:
    """Returns the maximum number of one sender's jobs in a queue (`queues.queue_quotas`)."""
    row = state.get(keys.BACKLOG_JOBS)
    return BACKLOG_JOBS_DEFAULT if row is None else int.from_bytes(row)


def of(state: StateReader) -> Quotas:
    """Returns the stored quotas. Those of history need `in_effect`. The caller must not modify them."""
    return _decode(state.get(keys.QUOTAS) or b"")


def in_effect(state: StateReader, level: int) -> Quotas:
    """Like `of`, with the current defaults for history in place of those of feature level 8."""
    row = state.get(keys.QUOTAS) or b""
    if level < features.LASTING_HISTORY or state.get(keys.HISTORY_POLICY) is not None:
        return _decode(row)
    return _with_current_defaults(row)


@lru_cache(maxsize=4)  # every send with history reads them
def _decode(row: bytes) -> Quotas:
    return Quotas.FromString(row)


@lru_cache(maxsize=4)
def _with_current_defaults(row: bytes) -> Quotas:
    limits = Quotas.FromString(row)
    for name in ("user_history_bytes", "group_history_bytes"):
        if getattr(limits, name) == _LEVEL_8_HISTORY_BYTES:
            setattr(limits, name, getattr(DEFAULTS, name))
    return limits


@lru_cache(maxsize=4)
def _decode_policy(row: bytes | None) -> HistoryPolicy:
    return HistoryPolicy() if row is None else HistoryPolicy(*_POLICY.unpack(row))
