"""The requests that need the back end's decision. Every write that an end user may call is in `COVERED`,
`CONTAINERS` or `EXEMPT`."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from google.protobuf.message import Message

from kvraft.v1 import group_pb2, message_pb2


class Action(NamedTuple):
    """A request without its content. A cached approval covers the equal actions of one user."""

    type: str
    recipient_ids: tuple[str, ...]
    """The peer of a direct conversation, or the users who are added to a group."""
    group_id: str
    silent: bool = False
    ephemeral: bool = False
    is_scheduled: bool = False
    """Such a message can arrive long after a cached approval has expired, so none covers it."""


def _in_conversation(type_: str, user_id: str, peer_id: str, group_id: str, *flags: bool) -> Action | None:
    if peer_id == user_id:
        return None  # it reaches only the user's own devices
    return Action(type_, () if group_id else (peer_id,), group_id, *flags)


def _send(user_id: str, request: message_pb2.SendMessageRequest) -> Action | None:
    # A scoped message carries a group's keys between two members, who need not be allowed a direct
    # conversation. The cluster verifies that it is silent, and that both are members.
    message = request.message
    group_id = message.group_id or message.scope_group_id
    flags = message.silent, request.ephemeral, request.HasField("deliver_time")
    return _in_conversation("message.send", user_id, message.user_id, group_id, *flags)


def _edit(user_id: str, request: message_pb2.EditMessageRequest) -> Action | None:
    return _in_conversation("message.edit", user_id, request.user_id, request.group_id)


def _react(user_id: str, request: message_pb2.SetReactionRequest) -> Action | None:
    if not request.value:
        return None  # a removal
    return _in_conversation("message.react", user_id, request.peer_id, request.group_id)


def _update_settings(user_id: str, request: message_pb2.UpdateConversationSettingsRequest) -> Action | None:
    paths = set(request.update_mask.paths) or {field.name for field, _ in request.settings.ListFields()}
    if paths <= {"mute_until"}:
        return None  # the peer does not see a mute
    return _in_conversation("conversation.update", user_id, request.peer_id, request.group_id)


def _for_group(type_: str, user_id: str, group_id: str, added_ids: Sequence[str] = ()) -> Action:
    return Action(type_, tuple(added_id for added_id in added_ids if added_id != user_id), group_id)


def _add_members(user_id: str, request: group_pb2.AddGroupMembersRequest) -> Action:
    type_ = "group.join" if list(request.user_ids) == [user_id] else "group.invite"
    return _for_group(type_, user_id, request.group_id, request.user_ids)


COVERED: Mapping[type[Message], Callable[[str, Any], Action | None]] = {
    message_pb2.SendMessageRequest: _send,
    message_pb2.EditMessageRequest: _edit,
    message_pb2.SetReactionRequest: _react,
    message_pb2.UpdateConversationSettingsRequest: _update_settings,
    group_pb2.CreateGroupRequest: lambda user_id, request: _for_group(
        "group.create", user_id, request.group.group_id, request.member_ids
    ),
    group_pb2.AddGroupMembersRequest: _add_members,
    group_pb2.UpdateGroupRequest: lambda user_id, request: _for_group(
        "group.update", user_id, request.group.group_id
    ),
}
CHECKED = frozenset({*COVERED, message_pb2.BatchSendMessagesRequest})
"""The unary requests that must pass the `Authorizer`."""
CONTAINERS = {
    "each part is decided": "BatchSendMessages ConnectDevice Pipeline",
    "the gateway does not relay it for end users": "BatchCall Multiplex",
}
EXEMPT = {
    "only removes content or members": "DeleteGroup DeleteMedia DeleteMessage RemoveGroupMembers",
    "causes an event without content, in a conversation that exists": (
        "Acknowledge AcknowledgeMessages LeaseMessages MarkRead ReceiveMessages SetGroupMemberRole"
    ),
    "others can read a file only after a send": "UploadMedia",
    "keys are not shown to users": "TakePrekeys UploadPrekeys",
    "carries only operations on keys, which nodes refuse to end users": "BatchWrite Txn",
    "changes only the user's own account": (
        "BatchUpdateContacts BlockUser ClearConversation DeleteContact DeleteDeadLetters PurgeQueue "
        "RedriveDeadLetters UnblockUser UpdateContact UpdateUserSettings UploadContacts"
    ),
    "changes only the user's own devices and sessions": (
        "Attach CloseSession DeletePushToken Detach GrantLease KeepAliveLease KeepAliveLeases OpenSession "
        "RegisterClient RegisterDevice RemoveDevice RevokeLease RevokeSessions SetPushToken UnregisterClient"
    ),
}
"""The names of operations, by the reason why they need no decision."""


def action_of(user_id: str, request: Message) -> Action | None:
    """Returns the action of a request that is not a container, or None if it needs no decision."""
    describe = COVERED.get(type(request))
    return None if describe is None else describe(user_id, request)


def parts_of(request: Message) -> Sequence[Message]:
    """Returns the sends of a batch, or else the request itself."""
    return request.requests if type(request) is message_pb2.BatchSendMessagesRequest else (request,)
