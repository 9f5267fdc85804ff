"""Changes to a conversation, as carried by messages of type EVENT."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum
from typing import Literal

from kvraft.client.conversion import members_by_number
from kvraft.client.messaging.reactions import Reactions
from kvraft.client.users.conversation_settings import ConversationSettings
from kvraft.client.users.groups import GroupRole, role_of
from kvraft.v1 import message_pb2


@dataclass(frozen=True, slots=True)
class MessageEdited:
    """The sender edited an earlier message. The enclosing message carries the new payload."""

    kind: Literal["edited"] = field(default="edited", init=False, repr=False)
    message_id: str
    """ID of the edited message."""
    revision: int
    """The revision at which the edited message was accepted."""


@dataclass(frozen=True, slots=True)
class MessageDeleted:
    """An earlier message of the sender was deleted for everyone."""

    kind: Literal["deleted"] = field(default="deleted", init=False, repr=False)
    message_id: str
    """ID of the deleted message."""
    revision: int
    """The revision at which the deleted message was accepted."""
    moderator_id: str = ""
    """ID of the group admin or owner who deleted it; empty if its sender or the application did."""


@dataclass(frozen=True, slots=True)
class ReactionChanged:
    """The sender set or removed a reaction. The event is ephemeral, and can overtake its message."""

    kind: Literal["reacted"] = field(default="reacted", init=False, repr=False)
    revision: int
    """The revision of the message."""
    value: bytes
    """The sender's new reaction, or empty if it was removed."""
    reactions: Reactions
    """The reactions after the change. Ignore their `own_value`."""


@dataclass(frozen=True, slots=True)
class MessagesRead:
    """The sender's read marker advanced: a read receipt, or an update from another of the user's devices."""

    kind: Literal["read"] = field(default="read", init=False, repr=False)
    through_revision: int
    """The revision of the last message read."""


class MembershipChange(StrEnum):
    """The type of a change to the members of a group."""

    UNKNOWN = "unknown"
    """A value unknown to this client version."""
    CREATED = "created"
    ADDED = "added"
    REMOVED = "removed"
    LEFT = "left"
    """The user left the group or was erased."""
    ROLE_CHANGED = "role-changed"
    DELETED = "deleted"
    """The group and its history were deleted."""


_CHANGES = members_by_number(MembershipChange, message_pb2.MembershipChange.DESCRIPTOR)


@dataclass(frozen=True, slots=True)
class MembershipChanged:
    """The members of a group changed. The enclosing message has no sender if no user acted."""

    kind: Literal["membership"] = field(default="membership", init=False, repr=False)
    change: MembershipChange
    user_ids: tuple[str, ...]
    """IDs of the members concerned."""
    role: GroupRole | None = None
    """With ROLE_CHANGED, the new role."""
    new_owner_id: str = ""
    """With LEFT, the member who became owner because the last owner was erased."""


@dataclass(frozen=True, slots=True)
class GroupUpdated:
    """A group's title, data or options changed. The enclosing message has no sender if no user acted."""

    kind: Literal["group_update"] = field(default="group_update", init=False, repr=False)
    fields: tuple[str, ...]
    """Names of the fields that changed, as in the gRPC API: `title`, `disappear_after` and so on."""
    title: str = ""
    """The new title, if it changed."""


@dataclass(frozen=True, slots=True)
class DirectoryChanged:
    """A device of the sender has a new identity key, or was removed. Read `Prekeys.directory` again."""

    kind: Literal["directory_changed"] = field(default="directory_changed", init=False, repr=False)


@dataclass(frozen=True, slots=True)
class LowPrekeys:
    """This device has fewer one-time prekeys than its `low_prekey_threshold`. Upload more."""

    kind: Literal["low_prekeys"] = field(default="low_prekeys", init=False, repr=False)


@dataclass(frozen=True, slots=True)
class SettingsChanged:
    """The settings of the conversation changed, on another of the user's devices or by the peer."""

    kind: Literal["settings"] = field(default="settings", init=False, repr=False)
    settings: ConversationSettings
    """The new settings. If the sender is the peer, only `disappear_after_s` applies."""


@dataclass(frozen=True, slots=True)
class ConversationCleared:
    """The user cleared the conversation on another device."""

    kind: Literal["cleared"] = field(default="cleared", init=False, repr=False)
    through_revision: int
    """The revision of the last entry that was removed."""


@dataclass(frozen=True, slots=True)
class SynchronizeRequired:
    """This device has missed something, because its queue was full or entries expired. Read the history
    again. If both IDs are empty, any conversation may be affected. The enclosing message has no sender."""

    kind: Literal["synchronize"] = field(default="synchronize", init=False, repr=False)
    peer_id: str
    group_id: str
    after_revision: int
    """Pass it to `History.all_messages` as `after`, and replace the stored entries after it."""
    lost_messages: int = 0
    """The number of missed messages that the history may lack, apart from silent ones. It includes those of
    an unacknowledged event that this one has replaced."""


@dataclass(frozen=True, slots=True)
class UnknownEvent:
    """An event unknown to this client version. Acknowledge and ignore it."""

    kind: Literal["unknown"] = field(default="unknown", init=False, repr=False)


MessageEvent = (
    MessageEdited
    | MessageDeleted
    | ReactionChanged
    | MessagesRead
    | MembershipChanged
    | GroupUpdated
    | DirectoryChanged
    | LowPrekeys
    | SettingsChanged
    | ConversationCleared
    | SynchronizeRequired
    | UnknownEvent
)
"""The content of a message of type EVENT. Use `match`, or compare its `kind`."""


def event_of(event: message_pb2.MessageEvent) -> MessageEvent:
    """Converts from a protobuf message."""
    match event.WhichOneof("event"):
        case "edited":
            return MessageEdited(event.edited.message_id, event.edited.revision)
        case "deleted":
            return MessageDeleted(
                event.deleted.message_id, event.deleted.revision, event.deleted.moderator_id
            )
        case "reacted":
            reacted = event.reacted
            return ReactionChanged(reacted.revision, reacted.value, Reactions.of(reacted.reactions))
        case "read":
            return MessagesRead(event.read.through_revision)
        case "membership":
            members = event.membership
            change = _CHANGES.get(members.change, MembershipChange.UNKNOWN)
            return MembershipChanged(
                change, tuple(members.user_ids), role_of(members.role), members.new_owner_id
            )
        case "group_update":
            return GroupUpdated(tuple(event.group_update.fields), event.group_update.title)
        case "directory_changed":
            return DirectoryChanged()
        case "low_prekeys":
            return LowPrekeys()
        case "settings":
            return SettingsChanged(ConversationSettings.of(event.settings))
        case "cleared":
            return ConversationCleared(event.cleared.through_revision)
        case "synchronize":
            missed = event.synchronize
            return SynchronizeRequired(
                missed.peer_id, missed.group_id, missed.after_revision, missed.lost_messages
            )
        case _:
            return UnknownEvent()
