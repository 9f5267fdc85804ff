"""The cluster's quotas, and a user's standing against them."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from kvraft.client.conversion import convert
from kvraft.client.results import Header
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
    """The quotas of a new cluster. An upgraded cluster has none until they are set."""
    evict_reactions: bool = False
    """Whether a group's oldest reactions make room for new ones."""
    absent_after_s: float = 0.0
    """The inactivity after which a device is absent; 0: never."""


@dataclass(frozen=True, slots=True)
class UpdateQuotasResult:
    header: Header
    quotas: Quotas
    """The resulting quotas."""
    evict_reactions: bool = False
    """Whether a group's oldest reactions make room for new ones."""
    absent_after_s: float = 0.0
    """The inactivity after which a device is absent; 0: never."""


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
