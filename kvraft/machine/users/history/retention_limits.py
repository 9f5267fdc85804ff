"""The retention that applies to a log: that of its user or group, and otherwise the cluster's default."""

from __future__ import annotations

from functools import lru_cache

from kvraft.api import binary
from kvraft.api.limits import HISTORY_AGE_MS_MAX
from kvraft.internal.v1 import row_pb2
from kvraft.machine.users.core import keys, quotas
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history.history_rows import Place
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import common_pb2, group_pb2

Limits = tuple[int, int]
"""Maximum age in milliseconds, and maximum number of entries."""
_OF_USERS: dict[bytes, Limits] = {}
"""A cache. Every send with history reads two user rows, which rarely change."""
NO_AGE_MS, NO_COUNT = HISTORY_AGE_MS_MAX, 1 << 62
"""The values that stand for no limit."""


def of_user(space: UserSpace, user_row: bytes) -> Limits:
    """Returns the limits of the user with this row."""
    if (own := _OF_USERS.get(user_row)) is None:
        retention = row_pb2.UserRow.FromString(user_row).settings.history_retention
        own = binary.cached(_OF_USERS, user_row, _given(retention))
    return _with_defaults(space, own)


def of_group(space: UserSpace, group_id: str) -> Limits:
    """Returns the limits of a group, or the defaults if it has been deleted."""
    return _with_defaults(space, _of_group_row(space.get(keys.group_key(group_id)) or b""))


def of_log(space: UserSpace, state: StateReader, log: Place) -> Limits:
    """Returns the limits of a log's owner. A user's row is read from `state`, which may be foreign."""
    if log.name:
        return of_user(space, state.get(log.owner) or b"")
    return of_group(space, keys.owner_of_row(log.owner))


@lru_cache(maxsize=1024)  # every send with history reads it twice, and it rarely changes
def _of_group_row(row: bytes) -> Limits:
    return _given(group_pb2.Group.FromString(row).history_retention)


def _given(retention: common_pb2.Retention) -> Limits:
    return retention.max_age.ToMilliseconds(), retention.max_messages


def _with_defaults(space: UserSpace, own: Limits) -> Limits:
    policy = quotas.history_policy(space.state, space.level)
    return own[0] or policy.max_age_ms or NO_AGE_MS, own[1] or policy.max_messages or NO_COUNT
