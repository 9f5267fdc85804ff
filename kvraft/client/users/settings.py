"""Per-user settings: history retention, presence privacy, and the calls for conversation settings."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum
from functools import partial

from kvraft.api.limits import HISTORY_AGE_MS_MAX, HISTORY_MESSAGES_MAX
from kvraft.client.arguments import check_number, checked
from kvraft.client.consistency import LINEARIZABLE, Consistency, consistency_fields
from kvraft.client.conversion import convert
from kvraft.client.listing import Listing, whole_list
from kvraft.client.results import Header
from kvraft.client.users.commands import write
from kvraft.client.users.conversation_settings import (
    ConversationSettings,
    ConversationSettingsItem,
    ConversationSettingsPage,
    ConversationSettingsResult,
    check_conversation,
    set_lifetime,
)
from kvraft.client.users.keep import KEEP, Keep
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import Method
from kvraft.client.wire.pipeline import Pipeline
from kvraft.v1 import common_pb2, history_pb2, message_pb2, settings_pb2

_GET = Method("/kvraft.v1.SettingsService/GetUserSettings", settings_pb2.GetUserSettingsResponse.FromString)
_CONVERSATIONS = Method(
    "/kvraft.v1.HistoryService/ListConversationSettings",
    history_pb2.ListConversationSettingsResponse.FromString,
)


@checked
@dataclass(frozen=True, slots=True, kw_only=True)
class Retention:
    """Limits on the history of a conversation. The oldest entries are deleted when either is exceeded."""

    max_age_s: float | None = None
    """Maximum age of an entry, from 1 s to 36,600 days. None selects the cluster's default, if it has one."""
    max_messages: int | None = None
    """Maximum number of entries, from 1 to 10,000,000. None selects the cluster's default, if it has one."""

    @classmethod
    def of(cls, message: common_pb2.Retention) -> Retention:
        max_age_s = message.max_age.ToMilliseconds() / 1000
        return cls(max_age_s=max_age_s or None, max_messages=message.max_messages or None)

    def to_message(self) -> common_pb2.Retention:
        message = common_pb2.Retention()
        if self.max_age_s is not None:
            check_number("max_age_s", self.max_age_s, 1, HISTORY_AGE_MS_MAX // 1000)
            message.max_age.FromMilliseconds(round(self.max_age_s * 1000))
        if self.max_messages is not None:
            check_number("max_messages", self.max_messages, 1, HISTORY_MESSAGES_MAX)
            message.max_messages = self.max_messages
        return message


class PresenceVisibility(StrEnum):
    """The users who can see a user's presence. Blocked users never can."""

    EVERYONE = "everyone"
    CONTACTS = "contacts"
    """Only the users in this user's contact list."""
    NOBODY = "nobody"
    UNKNOWN = "unknown"
    """A value unknown to this client version."""


_VISIBILITIES = {
    PresenceVisibility.EVERYONE: settings_pb2.PRESENCE_VISIBILITY_EVERYONE,
    PresenceVisibility.CONTACTS: settings_pb2.PRESENCE_VISIBILITY_CONTACTS,
    PresenceVisibility.NOBODY: settings_pb2.PRESENCE_VISIBILITY_NOBODY,
}
_VISIBILITY_OF = {number: visibility for visibility, number in _VISIBILITIES.items()} | {
    settings_pb2.PRESENCE_VISIBILITY_UNSPECIFIED: PresenceVisibility.EVERYONE
}


@dataclass(frozen=True, slots=True)
class UserSettings:
    """The settings of a user, shared by all their devices."""

    history_retention: Retention
    """Retention of this user's copy of each direct conversation."""
    presence_visibility: PresenceVisibility

    @classmethod
    def of(cls, message: settings_pb2.UserSettings) -> UserSettings:
        visibility = _VISIBILITY_OF.get(message.presence_visibility, PresenceVisibility.UNKNOWN)
        return cls(Retention.of(message.history_retention), visibility)


@dataclass(frozen=True, slots=True)
class SettingsResult:
    """The result of `Settings.get` and `Settings.update`."""

    header: Header
    settings: UserSettings


@checked
class Settings:
    """`client.settings`: the settings of a user and of their conversations. Methods raise NotFound
    (USER_NOT_FOUND) for an unknown user, or another KvraftError."""

    __slots__ = ("_failover", "_pipeline")

    def __init__(self, failover: Failover, pipeline: Pipeline) -> None:
        self._failover = failover
        self._pipeline = pipeline

    async def get(self, user_id: str, *, consistency: Consistency = LINEARIZABLE) -> SettingsResult:
        """Returns a user's settings."""
        request = settings_pb2.GetUserSettingsRequest(user_id=user_id, **consistency_fields(consistency))
        response = await self._failover.call(_GET, request)
        return SettingsResult(Header.of(response.header), UserSettings.of(response.settings))

    async def update(
        self,
        user_id: str,
        *,
        history_retention: Retention | Keep = KEEP,
        presence_visibility: PresenceVisibility | Keep = KEEP,
    ) -> SettingsResult:
        """Changes the given settings. `history_retention` replaces both limits, and a shorter retention also
        applies to existing history. Raises ValueError."""
        request = settings_pb2.UpdateUserSettingsRequest(user_id=user_id)
        if history_retention is not KEEP:
            request.settings.history_retention.CopyFrom(history_retention.to_message())
            request.update_mask.paths.append("history_retention")
        if presence_visibility is not KEEP:
            if presence_visibility not in _VISIBILITIES:
                raise ValueError(f"presence_visibility cannot be set to {presence_visibility}")
            request.settings.presence_visibility = _VISIBILITIES[presence_visibility]
            request.update_mask.paths.append("presence_visibility")
        if not request.update_mask.paths:
            raise ValueError(f"the update of the settings of {user_id!r} sets no fields")
        header, response = await write(self._pipeline, "update_user_settings", request)
        return SettingsResult(header, UserSettings.of(response.settings))

    async def update_conversation(
        self,
        user_id: str,
        *,
        peer: str = "",
        group: str = "",
        mute_until: datetime | Keep | None = KEEP,
        disappear_after_s: float | Keep | None = KEEP,
        device_id: str = "",
    ) -> ConversationSettingsResult:
        """Changes the given settings of the conversation with either `peer` or `group`. None turns a setting
        off.

        `mute_until` must be timezone-aware, and replaces `Contact.mute_until`. `disappear_after_s` (1 s to
        366 days) applies to new messages of both users; for a group, use `Groups.update`. The user's devices
        other than `device_id` receive a `SettingsChanged` event, and so do the peer's if `disappear_after_s`
        changes. Raises ResourceExhausted (TOO_MANY_SETTINGS) above 10,000 conversations, or ValueError.
        """
        check_conversation(peer, group)
        request = message_pb2.UpdateConversationSettingsRequest(
            user_id=user_id, peer_id=peer or None, group_id=group or None, device_id=device_id
        )
        if mute_until is not KEEP:
            request.update_mask.paths.append("mute_until")
            if mute_until is not None:
                if mute_until.tzinfo is None:
                    raise ValueError("mute_until has no time zone")
                request.settings.mute_until.FromDatetime(mute_until)
        if disappear_after_s is not KEEP:
            request.update_mask.paths.append("disappear_after")
            set_lifetime(request.settings.disappear_after, disappear_after_s)
        if not request.update_mask.paths:
            raise ValueError("the update of the conversation's settings sets no fields")
        header, response = await write(self._pipeline, "update_conversation_settings", request)
        return ConversationSettingsResult(header, ConversationSettings.of(response.settings))

    async def conversations(
        self,
        user_id: str,
        *,
        page_size: int = 50,
        page_token: str = "",
        consistency: Consistency = LINEARIZABLE,
    ) -> ConversationSettingsPage:
        """Lists the conversations for which a user has settings, with or without history. Returns up to
        `page_size` (1 to 1,000) items; pass the result's `next_page_token` as `page_token` to continue."""
        request = history_pb2.ListConversationSettingsRequest(
            user_id=user_id, page_size=page_size, page_token=page_token, **consistency_fields(consistency)
        )
        response = await self._failover.call(_CONVERSATIONS, request)
        return convert(ConversationSettingsPage, response)

    def all_conversations(
        self, user_id: str, *, consistency: Consistency = LINEARIZABLE
    ) -> Listing[ConversationSettingsItem]:
        """Iterates over the conversations for which a user has settings."""
        read = partial(self.conversations, user_id, consistency=consistency)
        return whole_list(read, lambda page: page.conversations)
