"""Validation of user and conversation settings, and of history retention. Each check raises RequestError."""

from __future__ import annotations

from kvraft.api.limits import HISTORY_AGE_MS_MAX, HISTORY_MESSAGES_MAX
from kvraft.machine.users.accounts import settings
from kvraft.rpc.core.rules import check_most, invalid
from kvraft.rpc.validation.checks import check_user_id
from kvraft.rpc.validation.edit_checks import check_duration, check_mask, check_timestamp
from kvraft.rpc.validation.field_rules import check_fields, validator
from kvraft.v1 import common_pb2, message_pb2, settings_pb2

DISAPPEAR_S_MAX = 366 * 24 * 60 * 60


@validator(settings_pb2.UpdateUserSettingsRequest)
def check_update_settings(request: settings_pb2.UpdateUserSettingsRequest) -> None:
    """Checks an UpdateUserSettings."""
    check_user_id("user_id", request.user_id)
    check_mask("update_mask", request.update_mask, settings.FIELDS)
    check_retention("settings.history_retention", request.settings.history_retention)
    visibility = request.settings.presence_visibility
    if visibility not in settings_pb2.PresenceVisibility.values():
        raise invalid("settings.presence_visibility", f"has unknown value {visibility}")


@validator(message_pb2.UpdateConversationSettingsRequest)
def check_update_conversation(request: message_pb2.UpdateConversationSettingsRequest) -> None:
    """Checks an UpdateConversationSettings."""
    check_fields(request)
    check_mask("update_mask", request.update_mask, ("mute_until", "disappear_after"))
    check_timestamp("settings.mute_until", request.settings.mute_until)
    is_set = request.settings.HasField("disappear_after")
    if request.group_id and (is_set or "disappear_after" in request.update_mask.paths):
        raise invalid("settings.disappear_after", "is for direct conversations; use UpdateGroup")
    if is_set:
        check_duration("settings.disappear_after", request.settings.disappear_after, 1, DISAPPEAR_S_MAX)


def check_retention(field: str, retention: common_pb2.Retention) -> None:
    """Checks the retention of a user or group."""
    if retention.HasField("max_age"):
        check_duration(f"{field}.max_age", retention.max_age, 1, HISTORY_AGE_MS_MAX // 1_000)
    check_most(f"{field}.max_messages", retention.max_messages, HISTORY_MESSAGES_MAX)
