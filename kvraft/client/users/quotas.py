"""The cluster's quotas, and a user's standing against them."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from kvraft.api.limits import HISTORY_AGE_MS_DEFAULT, HISTORY_MESSAGES_DEFAULT
from kvraft.client.conversion import convert
from kvraft.client.results import Header
from kvraft.client.users.settings import Retention
from kvraft.v1 import admin_pb2


@dataclass(frozen=True, slots=True)
class Quotas:
    """The cluster's limits on what users can store for one another. 0 means that a limit is disabled."""

    queue_share_percent: int
    """The part of a queue that one sender or group can use, as a percentage of the space that all others
    leave."""
    user_history_bytes: int
    """Bytes of direct history per user."""
    group_history_bytes: int
    """Bytes of history per group."""
    user_daily_bytes: int
    """Bytes that one end user can write per day and node."""

    @classmethod
    def of(cls, message: admin_pb2.Quotas) -> Quotas:
        return convert(cls, message)


@dataclass(frozen=True, slots=True)
class QuotasResult:
    header: Header
    quotas: Quotas
    """The quotas in effect."""
    defaults: Quotas
    """The quotas of a new cluster."""
    evict_reactions: bool = False
    """Whether a group's oldest reactions make room for new ones."""
    absent_after_s: float = 0.0
    """The inactivity after which a device is absent; 0: never."""
    evict_history: bool = False
    """Whether the oldest history makes room at a quota. Otherwise, new messages are refused."""
    history_retention: Retention = field(default_factory=Retention)
    """The retention of users and groups that have set none. A limit that is None does not apply."""


@dataclass(frozen=True, slots=True)
class UpdateQuotasResult:
    header: Header
    quotas: Quotas
    """The resulting quotas."""
    evict_reactions: bool = False
    """Whether a group's oldest reactions make room for new ones."""
    absent_after_s: float = 0.0
    """The inactivity after which a device is absent; 0: never."""
    evict_history: bool = False
    """Whether the oldest history makes room at a quota. Otherwise, new messages are refused."""
    history_retention: Retention = field(default_factory=Retention)
    """The retention of users and groups that have set none. A limit that is None does not apply."""


def policies_of(response: admin_pb2.GetQuotasResponse | admin_pb2.UpdateQuotasResponse) -> dict[str, Any]:
    """Returns the fields of a result that need a conversion."""
    evicts, retention = response.evict_history, Retention.of(response.history_retention)
    if not response.HasField("history_retention"):  # feature level 8, at which both are fixed
        evicts = True
        retention = Retention(max_age_s=HISTORY_AGE_MS_DEFAULT / 1_000, max_messages=HISTORY_MESSAGES_DEFAULT)
    period_s = response.absent_after.ToMilliseconds() / 1_000
    return {"absent_after_s": period_s, "evict_history": evicts, "history_retention": retention}


@dataclass(frozen=True, slots=True)
class UserStatus:
    header: Header
    suspension_end_time: datetime | None
    """When the user's suspension ends; None if they are not suspended."""
    history_bytes: int
    """Size of the user's direct history, as `Quotas.user_history_bytes` counts it."""
    quotas: Quotas
    """The quotas in effect."""
    daily_bytes: int = 0
    """How much of `Quotas.user_daily_bytes` the user has used and not yet regained."""

    @classmethod
    def of(cls, response: admin_pb2.GetUserStatusResponse) -> UserStatus:
        return convert(cls, response)
