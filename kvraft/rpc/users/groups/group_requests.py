"""Validation of the requests of GroupService. Each check raises RequestError."""

from __future__ import annotations

from collections.abc import Sequence

from kvraft.api.limits import AHEAD_MS_MAX, TITLE_BYTES_MAX
from kvraft.machine import features
from kvraft.machine.users.core import group_rows
from kvraft.rpc.core.rules import check_not_empty, invalid
from kvraft.rpc.users.accounts.settings_requests import check_retention
from kvraft.rpc.validation import feature_level
from kvraft.rpc.validation.checks import check_bytes, check_group_id, check_new_id, check_user_id
from kvraft.rpc.validation.edit_checks import (
    check_different,
    check_duration,
    check_etag,
    check_mask,
)
from kvraft.rpc.validation.field_rules import check_fields, validator
from kvraft.v1 import group_pb2

DATA_BYTES_MAX = 4_096


def without_owner(request: group_pb2.CreateGroupRequest) -> group_pb2.CreateGroupRequest:
    """Returns the command that creates a channel. The request must list the owner as a member, because
    0.9.0 refuses that. It would otherwise ignore `broadcast`, and let the subscribers see each other."""
    if request.owner_id not in request.member_ids:
        raise invalid("member_ids", "must contain the owner of a channel")
    check_different("member_ids", request.member_ids)
    command = group_pb2.CreateGroupRequest.FromString(request.SerializeToString())
    command.member_ids.remove(request.owner_id)
    return command


@validator(group_pb2.CreateGroupRequest)
def check_create_group(request: group_pb2.CreateGroupRequest) -> None:
    """Checks a CreateGroup."""
    check_group(request.group)
    check_new_id("group.group_id", request.group.group_id)
    check_user_id("owner_id", request.owner_id)
    check_user_ids("member_ids", request.member_ids)
    if request.group.open and not request.group.broadcast:
        raise invalid("group.open", "needs `broadcast`")
    if request.owner_id in request.member_ids:
        raise invalid("member_ids", "must not contain the owner, who is added automatically")


@validator(group_pb2.UpdateGroupRequest)
def check_update_group(request: group_pb2.UpdateGroupRequest) -> None:
    """Checks an UpdateGroup."""
    check_group(request.group)
    check_mask("update_mask", request.update_mask, group_rows.UPDATABLE)
    if "open" in request.update_mask.paths:
        feature_level.require(features.CHANNELS, "`open`")
    check_etag("etag", request.etag)
    check_fields(request)


@validator(group_pb2.AddGroupMembersRequest, group_pb2.RemoveGroupMembersRequest)
def check_change_members(
    request: group_pb2.AddGroupMembersRequest | group_pb2.RemoveGroupMembersRequest,
) -> None:
    """Checks an AddGroupMembers or a RemoveGroupMembers."""
    check_fields(request)
    check_not_empty("user_ids", request.user_ids)
    check_user_ids("user_ids", request.user_ids)


def check_group(group: group_pb2.Group) -> None:
    """Checks a group's fields. An option needs the level from which every node applies it."""
    check_group_id("group.group_id", group.group_id)
    check_bytes("group.title", group.title, TITLE_BYTES_MAX)
    check_bytes("group.data", group.data, DATA_BYTES_MAX)
    if group.broadcast or group.open:
        feature_level.require(features.CHANNELS, "a channel")
    if group.broadcast and group.membership_events:
        raise invalid("group.membership_events", "must not be set for a channel, whose members are private")
    if group.HasField("disappear_after"):
        check_duration("group.disappear_after", group.disappear_after, 1, AHEAD_MS_MAX // 1_000)
    if group.HasField("history_retention"):
        check_retention("group.history_retention", group.history_retention)


def check_user_ids(field: str, user_ids: Sequence[str]) -> None:
    for position, user_id in enumerate(user_ids):
        check_user_id(f"{field}[{position}]", user_id)
    check_different(field, user_ids)
