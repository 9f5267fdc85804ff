"""Conversation history, reactions, read markers and unread counts."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial

from kvraft.client.arguments import checked
from kvraft.client.consistency import LINEARIZABLE, Consistency, consistency_fields
from kvraft.client.conversion import convert
from kvraft.client.listing import Listing, whole_list
from kvraft.client.messaging.message import Message
from kvraft.client.messaging.reactions import NO_REACTIONS, Reaction, ReactionPage, Reactions, ReactResult
from kvraft.client.results import Header
from kvraft.client.users.commands import write
from kvraft.client.users.conversation_settings import ConversationSettings, check_conversation, lifetime_of
from kvraft.client.users.groups import GroupRole, role_of
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import Method
from kvraft.client.wire.pipeline import Pipeline
from kvraft.v1 import group_pb2, history_pb2, message_pb2

_SERVICE = "/kvraft.v1.HistoryService/"
_CONVERSATIONS = Method(_SERVICE + "ListConversations", history_pb2.ListConversationsResponse.FromString)
_CONVERSATION = Method(_SERVICE + "GetConversation", history_pb2.GetConversationResponse.FromString)
_UNREAD_TOTAL = Method(_SERVICE + "GetUnreadTotal", history_pb2.GetUnreadTotalResponse.FromString)
_SYNCHRONIZE = Method(_SERVICE + "Synchronize", history_pb2.SynchronizeResponse.FromString)
_HISTORY = Method(_SERVICE + "ListHistory", history_pb2.ListHistoryResponse.FromString)
_REACTIONS = Method(_SERVICE + "ListReactions", history_pb2.ListReactionsResponse.FromString)
_ROLE_NUMBERS = dict(group_pb2.GroupRole.items())


@dataclass(frozen=True, slots=True)
class HistoryEntry:
    """A message or event in a conversation."""

    revision: int
    """The revision at which the message was accepted: its position in the conversation."""
    message: Message
    """The message with any edits applied. A deleted message keeps only its ID, sender and destination."""
    accept_time: datetime
    """When the message was accepted, in cluster time."""
    deleted: bool
    """Whether the message was deleted for everyone."""
    reactions: Reactions = NO_REACTIONS
    """The reactions to the message. A former member of a group sees none."""

    @property
    def time(self) -> datetime:
        """When the message was sent: its original time if it was imported, and otherwise `accept_time`."""
        return self.message.original_time or self.accept_time

    @classmethod
    def of(cls, entry: history_pb2.HistoryEntry) -> HistoryEntry:
        return cls(
            entry.revision,
            Message.of(entry.message),
            entry.accept_time.ToDatetime(UTC),
            entry.deleted,
            Reactions.of(entry.reactions),
        )


@dataclass(frozen=True, slots=True)
class Conversation:
    """A conversation as one user sees it."""

    peer_id: str
    """ID of the other user; empty for a group."""
    group_id: str
    """ID of the group; empty for a direct conversation."""
    last_entry: HistoryEntry | None
    """The newest entry that the user can see."""
    unread_count: int
    """Number of messages after both the read marker and the user's own last message."""
    read_revision: int
    """The user's read marker: the revision of the last message marked as read (0: none)."""
    unavailable: bool = False
    """In a list, whether the group's cell is unavailable. `last_entry` is then None, and `unread_count` may
    be too high."""
    settings: ConversationSettings = field(default_factory=ConversationSettings)
    """The user's settings for this conversation."""
    delivered_revision: int = 0
    """Revision of the user's last message that another participant has received (0: none). It is recorded
    only while one of the user's devices asks for receipt markers, as the chat SDK does."""

    @classmethod
    def of(cls, message: history_pb2.Conversation) -> Conversation:
        return convert(cls, message)


@dataclass(frozen=True, slots=True)
class ReadMarker:
    """The position up to which another participant has read, according to their read receipts."""

    user_id: str
    read_revision: int


@dataclass(frozen=True, slots=True)
class ConversationResult:
    header: Header
    conversation: Conversation
    read_markers: tuple[ReadMarker, ...]
    """Read markers of the other participants, ordered by user ID."""
    read_markers_incomplete: bool = False
    """Whether the markers of some group members are omitted because their cells are unavailable."""
    next_page_token: str = ""
    """Token of the next page of read markers; empty on the last one."""


@dataclass(frozen=True, slots=True)
class UnreadTotal:
    header: Header
    unread_count: int
    """Number of unread messages in all conversations."""
    approximate: bool
    """Whether the count may be too high, because the cell of a group is unavailable."""


@dataclass(frozen=True, slots=True)
class ConversationPage:
    header: Header
    conversations: tuple[Conversation, ...]
    """The conversations, most recently active first."""
    next_page_token: str
    """Token of the next page; empty on the last one."""


@dataclass(frozen=True, slots=True)
class HistoryPage:
    header: Header
    entries: tuple[HistoryEntry, ...]
    """The entries: oldest first if `after` was given, otherwise newest first."""
    next_page_token: str
    """Token of the next page; empty on the last one."""
    incomplete: bool = False
    """Whether the peer's cell was unavailable, so that messages of the user may be missing."""


@dataclass(frozen=True, slots=True)
class GroupSummary:
    """A group as one of its members sees it. The fields are those of `Group`."""

    title: str
    data: bytes
    member_count: int
    mod_revision: int
    """When it changes, a stored member list is out of date."""
    admins_only: bool
    disappear_after_s: float | None
    role: GroupRole
    """The user's role."""

    @classmethod
    def of(cls, group: history_pb2.GroupSummary) -> GroupSummary:
        return convert(
            cls,
            group,
            disappear_after_s=lifetime_of(group.disappear_after),
            role=role_of(_ROLE_NUMBERS.get(group.role, 0)) or GroupRole.MEMBER,
        )


@dataclass(frozen=True, slots=True)
class ConversationChange:
    """The current state of a conversation that has changed. Apply the fields in their order."""

    peer_id: str
    """ID of the other user; empty for a group."""
    group_id: str
    """ID of the group; empty for a direct conversation."""
    conversation: Conversation | None
    """None if the conversation has no entries."""
    settings: ConversationSettings
    """The user's settings, which can exist without entries."""
    group: GroupSummary | None
    """None unless the user is a member."""
    reset_timeline: bool
    """Whether to discard the stored entries and read markers. `entries` then has the newest entries."""
    removed_through_revision: int
    """The entries up to this revision no longer exist for the user."""
    entries: tuple[HistoryEntry, ...]
    """The newest entries, oldest first and without gaps."""
    updated_entries: tuple[HistoryEntry, ...]
    """Earlier entries that were edited, deleted, inserted late or reacted to, oldest first."""
    read_markers: tuple[ReadMarker, ...]
    """Read markers of other participants. Keep the highest of each."""

    @classmethod
    def of(cls, change: history_pb2.ConversationChange) -> ConversationChange:
        return convert(cls, change)


@dataclass(frozen=True, slots=True)
class SynchronizeResult:
    header: Header
    changes: tuple[ConversationChange, ...]
    """The changed conversations, least recently changed first."""
    cursor: str
    """The cursor for the next call. Store it together with the changes, or after them."""
    has_more: bool
    """Whether more changes are available now."""
    reload: bool
    """Whether to discard all conversations and list them again, before continuing with `cursor`."""
    incomplete: bool
    """Whether changes of groups were omitted because a cell is unavailable. A later call returns them."""


@dataclass(frozen=True, slots=True)
class MarkReadResult:
    header: Header
    read_revision: int
    """The resulting read marker."""
    unread_count: int
    """The resulting number of unread messages."""


@dataclass(frozen=True, slots=True)
class ClearConversationResult:
    header: Header
    through_revision: int
    """The revision of the newest message that was removed (0: there was none)."""


@checked
class History:
    """`client.history`: the messages sent with `keep_history`, by conversation.

    Name a conversation with either `peer` (the other user) or `group`; otherwise a method raises ValueError.
    Methods raise NotFound (USER_NOT_FOUND) for an unknown user, or another KvraftError.
    """

    __slots__ = ("_failover", "_pipeline")

    def __init__(self, failover: Failover, pipeline: Pipeline) -> None:
        self._failover = failover
        self._pipeline = pipeline

    async def conversations(
        self,
        user_id: str,
        *,
        page_size: int = 50,
        page_token: str = "",
        consistency: Consistency = LINEARIZABLE,
    ) -> ConversationPage:
        """Lists a user's conversations, most recently active first. Returns up to `page_size` (1 to 1,000)
        items; pass the result's `next_page_token` as `page_token` to continue."""
        request = history_pb2.ListConversationsRequest(
            user_id=user_id, page_size=page_size, page_token=page_token, **consistency_fields(consistency)
        )
        response = await self._failover.call(_CONVERSATIONS, request)
        return convert(ConversationPage, response)

    def all_conversations(
        self, user_id: str, *, consistency: Consistency = LINEARIZABLE
    ) -> Listing[Conversation]:
        """Iterates over a user's conversations. One that receives a message during the iteration moves to
        the front and may be missed."""
        read = partial(self.conversations, user_id, consistency=consistency)
        return whole_list(read, lambda page: page.conversations)

    async def conversation(
        self,
        user_id: str,
        *,
        peer: str = "",
        group: str = "",
        page_size: int = 0,
        page_token: str = "",
        omit_read_markers: bool = False,
        consistency: Consistency = LINEARIZABLE,
    ) -> ConversationResult:
        """Returns one conversation with the read markers of its other participants. They are paginated like
        `conversations` if `page_size` is set. Raises NotFound (CONVERSATION_NOT_FOUND) if the user has
        no history there."""
        check_conversation(peer, group)
        request = history_pb2.GetConversationRequest(
            user_id=user_id,
            peer_id=peer or None,
            group_id=group or None,
            page_size=page_size,
            page_token=page_token,
            omit_read_markers=omit_read_markers,
            **consistency_fields(consistency),
        )
        response = await self._failover.call(_CONVERSATION, request)
        return convert(ConversationResult, response)

    async def unread_total(self, user_id: str, *, consistency: Consistency = LINEARIZABLE) -> UnreadTotal:
        """Returns the number of unread messages in all of a user's conversations."""
        request = history_pb2.GetUnreadTotalRequest(user_id=user_id, **consistency_fields(consistency))
        response = await self._failover.call(_UNREAD_TOTAL, request)
        return UnreadTotal(Header.of(response.header), response.unread_count, response.approximate)

    async def messages(
        self,
        user_id: str,
        *,
        peer: str = "",
        group: str = "",
        before: int | None = None,
        after: int | None = None,
        page_size: int = 50,
        page_token: str = "",
        consistency: Consistency = LINEARIZABLE,
    ) -> HistoryPage:
        """Reads one page of a conversation, paginated like `conversations`.

        By default the page starts at the newest message and goes backward. With `before`, it starts below
        that revision. With `after`, it goes forward from that revision; `after=0` starts at the oldest
        message. In a group, a user sees only the messages sent while they were a member.
        """
        check_conversation(peer, group)
        _check_range(before, after)
        request = history_pb2.ListHistoryRequest(
            user_id=user_id,
            peer_id=peer or None,
            group_id=group or None,
            direction=None if after is None else history_pb2.HISTORY_DIRECTION_FORWARD,
            from_revision=before or after,
            page_size=page_size,
            page_token=page_token,
            **consistency_fields(consistency),
        )
        response = await self._failover.call(_HISTORY, request)
        return convert(HistoryPage, response)

    def all_messages(
        self,
        user_id: str,
        *,
        peer: str = "",
        group: str = "",
        before: int | None = None,
        after: int | None = None,
        consistency: Consistency = LINEARIZABLE,
    ) -> Listing[HistoryEntry]:
        """Iterates over a conversation in the order that `messages` describes."""
        check_conversation(peer, group)
        _check_range(before, after)
        read = partial(
            self.messages,
            user_id,
            peer=peer,
            group=group,
            before=before,
            after=after,
            consistency=consistency,
        )
        return whole_list(read, lambda page: page.entries)

    async def synchronize(
        self, user_id: str, cursor: str = "", *, page_size: int = 50, reactions: bool = False
    ) -> SynchronizeResult:
        """Returns up to `page_size` (1 to 1,000) conversations that have changed since `cursor`, which comes
        from the previous result. Without a cursor, the result has `reload` set.

        With `reactions`, an entry whose reactions have changed counts as updated. This costs one lookup for
        each of the user's groups.

        Raises InvalidArgument if `cursor` is not a cursor."""
        request = history_pb2.SynchronizeRequest(
            user_id=user_id, cursor=cursor, page_size=page_size, reactions=reactions
        )
        response = await self._failover.call(_SYNCHRONIZE, request)
        return convert(SynchronizeResult, response)

    async def react(
        self,
        user_id: str,
        revision: int,
        value: str | bytes,
        *,
        peer: str = "",
        group: str = "",
        device_id: str = "",
    ) -> ReactResult:
        """Sets a user's reaction to the message with this revision, replacing their earlier one. `value` has
        1 to 128 bytes; a string is stored in UTF-8.

        Devices other than `device_id` that receive with `reaction_events` get a `ReactionChanged` event.
        Raises NotFound (MESSAGE_NOT_FOUND) unless the message is in the user's history.
        """
        if not value:
            raise ValueError("value is empty: use `remove_reaction` to remove a reaction")
        encoded = value.encode() if isinstance(value, str) else value
        return await self._set_reaction(user_id, (peer, group), revision, encoded, device_id)

    async def remove_reaction(
        self, user_id: str, revision: int, *, peer: str = "", group: str = "", device_id: str = ""
    ) -> ReactResult:
        """Removes a user's reaction to a message, if there is one. Otherwise like `react`."""
        return await self._set_reaction(user_id, (peer, group), revision, b"", device_id)

    async def _set_reaction(
        self, user_id: str, conversation: tuple[str, str], revision: int, value: bytes, device_id: str
    ) -> ReactResult:
        check_conversation(*conversation)
        request = message_pb2.SetReactionRequest(
            user_id=user_id,
            peer_id=conversation[0] or None,
            group_id=conversation[1] or None,
            revision=revision,
            value=value,
            device_id=device_id,
        )
        header, response = await write(self._pipeline, "set_reaction", request)
        if not response.HasField("reactions"):  # the stored response to a retry has none
            peer, group = conversation
            page = await self.messages(user_id, peer=peer, group=group, after=revision - 1, page_size=1)
            found = (each.reactions for each in page.entries if each.revision == revision)
            return ReactResult(header, next(found, NO_REACTIONS))
        return ReactResult(header, Reactions.of(response.reactions))

    async def reactions(
        self,
        user_id: str,
        revision: int,
        *,
        peer: str = "",
        group: str = "",
        page_size: int = 50,
        page_token: str = "",
        consistency: Consistency = LINEARIZABLE,
    ) -> ReactionPage:
        """Lists who has reacted to a message in a user's history, paginated like `conversations`. Raises
        NotFound (MESSAGE_NOT_FOUND)."""
        check_conversation(peer, group)
        request = history_pb2.ListReactionsRequest(
            user_id=user_id,
            peer_id=peer or None,
            group_id=group or None,
            revision=revision,
            page_size=page_size,
            page_token=page_token,
            **consistency_fields(consistency),
        )
        response = await self._failover.call(_REACTIONS, request)
        return convert(ReactionPage, response)

    def all_reactions(
        self,
        user_id: str,
        revision: int,
        *,
        peer: str = "",
        group: str = "",
        consistency: Consistency = LINEARIZABLE,
    ) -> Listing[Reaction]:
        """Iterates over the reactions to a message, by user ID."""
        check_conversation(peer, group)
        read = partial(self.reactions, user_id, revision, peer=peer, group=group, consistency=consistency)
        return whole_list(read, lambda page: page.reactions)

    async def mark_read(
        self,
        user_id: str,
        through_revision: int,
        *,
        peer: str = "",
        group: str = "",
        device_id: str = "",
        suppress_receipt: bool = False,
    ) -> MarkReadResult:
        """Marks all messages up to a revision as read. The marker never moves back.

        The user's devices other than `device_id` receive a `MessagesRead` event. So do the senders of the
        newly read messages, unless `suppress_receipt` is set. Raises NotFound (CONVERSATION_NOT_FOUND).
        """
        check_conversation(peer, group)
        request = history_pb2.MarkReadRequest(
            user_id=user_id,
            peer_id=peer or None,
            group_id=group or None,
            through_revision=through_revision,
            device_id=device_id,
            suppress_receipt=suppress_receipt,
        )
        header, response = await write(self._pipeline, "mark_read", request)
        return MarkReadResult(header, response.read_revision, response.unread_count)

    async def clear(
        self, user_id: str, *, peer: str = "", group: str = "", through_revision: int = 0, device_id: str = ""
    ) -> ClearConversationResult:
        """Removes a conversation's messages from one user's history and queues. Other participants keep
        theirs.

        Pass the newest revision on screen as `through_revision` to keep a message that arrives meanwhile (0:
        remove all). The user's devices other than `device_id` receive a `ConversationCleared` event.
        """
        check_conversation(peer, group)
        request = message_pb2.ClearConversationRequest(
            user_id=user_id,
            peer_id=peer or None,
            group_id=group or None,
            through_revision=through_revision,
            device_id=device_id,
        )
        header, response = await write(self._pipeline, "clear_conversation", request)
        return ClearConversationResult(header, response.through_revision)


def _check_range(before: int | None, after: int | None) -> None:
    if before is not None and after is not None:
        raise ValueError("pass `before` or `after`, not both")
