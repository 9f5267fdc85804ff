"""Validation of the requests that import groups and history. Each check raises RequestError."""

from __future__ import annotations

from kvraft.api.errors import RequestError
from kvraft.api.limits import IMPORT_BYTES_MAX, MEMBERS_MAX, REACTION_BYTES_MAX
from kvraft.api.media_uris import is_ours
from kvraft.rpc.core.rules import check_not_empty, invalid, within
from kvraft.rpc.users.groups.group_requests import check_group, check_user_ids
from kvraft.rpc.users.messages.message_requests import check_message
from kvraft.rpc.validation.checks import check_group_id, check_new_id, check_user_id
from kvraft.rpc.validation.edit_checks import check_different, check_timestamp
from kvraft.rpc.validation.field_rules import check_fields, validator
from kvraft.v1.group_pb2 import ImportGroupRequest
from kvraft.v1.message_pb2 import ImportHistoryRequest


@validator(ImportGroupRequest)
def check_import_group(request: ImportGroupRequest) -> None:
    """Checks an ImportGroup."""
    check_group(request.group)
    check_new_id("group.group_id", request.group.group_id)
    if request.group.broadcast or request.group.open:
        raise invalid("group.broadcast", "must not be set, because a channel cannot be imported")
    check_not_empty("members", request.members)
    check_user_ids("members", [each.user_id for each in request.members])
    for member in request.members:
        check_fields(member)
        check_new_id("members", member.user_id)


@validator(ImportHistoryRequest)
def check_import_history(request: ImportHistoryRequest) -> None:
    """Checks an ImportHistory."""
    if request.group_id:
        check_group_id("group_id", request.group_id)
        if request.user_id or request.peer_id:
            raise invalid("group_id", "must not be set with `user_id` or `peer_id`")
    for field in () if request.group_id else ("user_id", "peer_id"):
        check_user_id(field, getattr(request, field))
        check_new_id(field, getattr(request, field))
    items, last = request.messages[:], (0, 0)
    if request.ByteSize() > IMPORT_BYTES_MAX or sum(len(each.reactions) for each in items) > MEMBERS_MAX:
        raise invalid("messages", f"exceed {IMPORT_BYTES_MAX:,} bytes or {MEMBERS_MAX:,} reactions")
    for position, item in enumerate(items):
        try:
            last = _check_item(request, item, last)
        except RequestError as error:
            raise within(f"messages[{position}]", error) from None
    check_different("messages", [each.message.message_id for each in items])
    check_user_ids("read_times", [each.user_id for each in request.read_times])
    for each in request.read_times:
        check_timestamp("read_times", each.time)
    _check_options(request)


def _check_options(request: ImportHistoryRequest) -> None:
    if request.HasField("list_after_revision") and not request.validate_only:
        raise invalid("list_after_revision", "needs `validate_only`")
    if deleted := request.deleted_message_ids[:]:
        if not request.update:
            raise invalid("deleted_message_ids", "needs `update`")
        check_different(
            "deleted_message_ids", deleted + [each.message.message_id for each in request.messages]
        )


def _check_item(
    request: ImportHistoryRequest, item: ImportHistoryRequest.Item, earliest: tuple[int, int]
) -> tuple[int, int]:
    """Checks a message, and returns its time in seconds and nanoseconds."""
    message, pair = item.message, {request.user_id, request.peer_id}
    check_message(message)
    check_timestamp("message.original_time", time := message.original_time)
    if not message.HasField("original_time") or (time.seconds, time.nanos) < earliest:
        raise invalid("message.original_time", "must be set, and not before 1970 or the previous message")
    if message.group_id != request.group_id or (
        request.user_id and {message.sender_id, message.user_id} != pair
    ):
        raise invalid("message", "belongs to another conversation")
    if message.silent or message.scope_group_id or (message.system and not message.group_id):
        raise invalid("message", "must not be silent, or a direct system message")
    if message.user_id != request.user_id and is_ours(message.media.uri) and not request.validate_only:
        raise invalid(
            "message.media", "is in the media store, so the request's `user_id` must be the recipient"
        )
    for each in item.reactions:
        check_user_id("reactions", each.user_id)
        check_new_id("reactions", each.user_id)
        if not 0 < len(each.value) <= REACTION_BYTES_MAX or not (request.group_id or each.user_id in pair):
            raise invalid("reactions", f"must have 1 to {REACTION_BYTES_MAX} bytes, and be a participant's")
    return time.seconds, time.nanos
