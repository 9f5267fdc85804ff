"""Per-conversation settings: muting and disappearing messages."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime

from google.protobuf.duration_pb2 import Duration

from kvraft.client.arguments import check_number
from kvraft.client.results import Header
from kvraft.v1 import message_pb2

_LIFETIME_S_MAX = 366 * 86_400


@dataclass(frozen=True, slots=True)
class ConversationSettings:
    """A user's settings for one conversation, shared by all their devices."""

    mute_until: datetime | None = None
    """Until when the conversation causes no alerts; None if it is not muted."""
    disappear_after_s: float | None = None
    """How long new messages of a direct conversation exist; None if they do not disappear. A group has
    `Group.disappear_after_s` instead."""

    @classmethod
    def of(cls, message: message_pb2.ConversationSettings) -> ConversationSettings:
        return cls(
            message.mute_until.ToDatetime(UTC) if message.HasField("mute_until") else None,
            lifetime_of(message.disappear_after),
        )


@dataclass(frozen=True, slots=True)
class ConversationSettingsResult:
    header: Header
    settings: ConversationSettings
    """The resulting settings."""


@dataclass(frozen=True, slots=True)
class ConversationSettingsItem:
    """The settings of one conversation in a list."""

    peer_id: str
    """ID of the other user; empty for a group."""
    group_id: str
    """ID of the group; empty for a direct conversation."""
    settings: ConversationSettings


@dataclass(frozen=True, slots=True)
class ConversationSettingsPage:
    header: Header
    conversations: tuple[ConversationSettingsItem, ...]
    """Groups, then direct conversations, each ordered by ID."""
    next_page_token: str
    """Token of the next page; empty on the last one."""


def check_conversation(peer: str, group: str) -> None:
    """Raises ValueError unless exactly one is set."""
    if bool(peer) == bool(group):
        raise ValueError("name the conversation with exactly one of `peer` and `group`")


def lifetime_of(disappear_after: Duration) -> float | None:
    """Converts a `disappear_after` field to seconds; None if it is unset."""
    return disappear_after.ToMilliseconds() / 1000 or None


def set_lifetime(disappear_after: Duration, seconds: float | None) -> None:
    """Sets a `disappear_after` field, unless `seconds` is None. Raises ValueError."""
    if seconds is not None:
        check_number("disappear_after_s", seconds, 1, _LIFETIME_S_MAX)
        disappear_after.FromMilliseconds(round(seconds * 1000))
