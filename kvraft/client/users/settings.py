"""Per-user settings: history retention, presence privacy, and the calls for conversation settings."""

from __future__ import annotations

from datetime import datetime
from functools import partial

from kvraft.client.arguments import checked, conversation_fields
from kvraft.client.consistency import LINEARIZABLE, Consistency, consistency_fields
from kvraft.client.listing import Listing, whole_list
from kvraft.client.service import Service
from kvraft.client.users.commands import write
from kvraft.client.users.conversation_settings import (
    ConversationSettingsItem,
    ConversationSettingsPage,
    ConversationSettingsResult,
)
from kvraft.client.users.keep import KEEP, Keep
from kvraft.client.users.retention import Retention, set_lifetime
from kvraft.client.users.settings_results import (  # noqa: F401 - for old pickles
    PRESENCE_VISIBILITY_NUMBERS,
    PresenceVisibility,
    SettingsResult,
    UserSettings,
)
from kvraft.client.wire.method import rpc
from kvraft.v1 import history_pb2, message_pb2, settings_pb2


@checked
class Settings(Service):
    """`client.settings`: the settings of a user and of their conversations. Methods raise NotFound
    (USER_NOT_FOUND) for an unknown user, or another KvraftError."""

    __slots__ = ()

    async def get(self, user_id: str, *, consistency: Consistency = LINEARIZABLE) -> SettingsResult:
        """Returns a user's settings."""
        request = settings_pb2.GetUserSettingsRequest(user_id=user_id, **consistency_fields(consistency))
        response = await self._failover.call(rpc(settings_pb2.GetUserSettingsResponse), request)
        return SettingsResult.of(response)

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
            if presence_visibility not in PRESENCE_VISIBILITY_NUMBERS:
                raise ValueError(f"presence_visibility cannot be set to {presence_visibility}")
            request.settings.presence_visibility = PRESENCE_VISIBILITY_NUMBERS[presence_visibility]
            request.update_mask.paths.append("presence_visibility")
        if not request.update_mask.paths:
            raise ValueError(f"the update of the settings of {user_id!r} sets no fields")
        header, response = await write(self._pipeline, "update_user_settings", request)
        return SettingsResult.of(response, header)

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
        request = message_pb2.UpdateConversationSettingsRequest(
            user_id=user_id, **conversation_fields(peer, group), device_id=device_id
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
        return ConversationSettingsResult.of(response, header)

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
        response = await self._failover.call(rpc(history_pb2.ListConversationSettingsResponse), request)
        return ConversationSettingsPage.of(response)

    def all_conversations(
        self, user_id: str, *, consistency: Consistency = LINEARIZABLE
    ) -> Listing[ConversationSettingsItem]:
        """Iterates over the conversations for which a user has settings."""
        read = partial(self.conversations, user_id, consistency=consistency)
        return whole_list(read, lambda page: page.conversations)
