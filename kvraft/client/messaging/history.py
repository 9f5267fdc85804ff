"""Conversation history, reactions, read markers and unread counts."""

from __future__ import annotations

from functools import partial

from kvraft.client.arguments import check_conversation, checked, conversation_fields
from kvraft.client.consistency import LINEARIZABLE, Consistency, consistency_fields
from kvraft.client.listing import Listing, whole_list
from kvraft.client.messaging.history_entry import HistoryEntry
from kvraft.client.messaging.history_results import (  # noqa: F401 - for old pickles
    ClearConversationResult,
    Conversation,
    ConversationChange,
    ConversationPage,
    ConversationResult,
    GroupSummary,
    HistoryPage,
    MarkReadResult,
    ReadMarker,
    SynchronizeResult,
    UnreadTotal,
)
from kvraft.client.messaging.reaction_results import Reaction, ReactionPage
from kvraft.client.messaging.reactions import NO_REACTIONS, Reactions, ReactResult
from kvraft.client.service import Service
from kvraft.client.users.commands import write
from kvraft.client.wire.method import rpc
from kvraft.v1 import history_pb2, message_pb2


@checked
class History(Service):
    """`client.history`: the messages sent with `keep_history`, by conversation.

    Name a conversation with either `peer` (the other user) or `group`; otherwise a method raises ValueError.
    Methods raise NotFound (USER_NOT_FOUND) for an unknown user, or another KvraftError.
    """

    __slots__ = ()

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
        response = await self._failover.call(rpc(history_pb2.ListConversationsResponse), request)
        return ConversationPage.of(response)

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
        request = history_pb2.GetConversationRequest(
            user_id=user_id,
            **conversation_fields(peer, group),
            page_size=page_size,
            page_token=page_token,
            omit_read_markers=omit_read_markers,
            **consistency_fields(consistency),
        )
        response = await self._failover.call(rpc(history_pb2.GetConversationResponse), request)
        return ConversationResult.of(response)

    async def unread_total(self, user_id: str, *, consistency: Consistency = LINEARIZABLE) -> UnreadTotal:
        """Returns the number of unread messages in all of a user's conversations."""
        request = history_pb2.GetUnreadTotalRequest(user_id=user_id, **consistency_fields(consistency))
        response = await self._failover.call(rpc(history_pb2.GetUnreadTotalResponse), request)
        return UnreadTotal.of(response)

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
        _check_range(before, after)
        request = history_pb2.ListHistoryRequest(
            user_id=user_id,
            **conversation_fields(peer, group),
            direction=None if after is None else history_pb2.HISTORY_DIRECTION_FORWARD,
            from_revision=before or after,
            page_size=page_size,
            page_token=page_token,
            **consistency_fields(consistency),
        )
        response = await self._failover.call(rpc(history_pb2.ListHistoryResponse), request)
        return HistoryPage.of(response)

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
        response = await self._failover.call(rpc(history_pb2.SynchronizeResponse), request)
        return SynchronizeResult.of(response)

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
        request = message_pb2.SetReactionRequest(
            user_id=user_id,
            **conversation_fields(*conversation),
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
        request = history_pb2.ListReactionsRequest(
            user_id=user_id,
            **conversation_fields(peer, group),
            revision=revision,
            page_size=page_size,
            page_token=page_token,
            **consistency_fields(consistency),
        )
        response = await self._failover.call(rpc(history_pb2.ListReactionsResponse), request)
        return ReactionPage.of(response)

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
        request = history_pb2.MarkReadRequest(
            user_id=user_id,
            **conversation_fields(peer, group),
            through_revision=through_revision,
            device_id=device_id,
            suppress_receipt=suppress_receipt,
        )
        header, response = await write(self._pipeline, "mark_read", request)
        return MarkReadResult.of(response, header)

    async def clear(
        self, user_id: str, *, peer: str = "", group: str = "", through_revision: int = 0, device_id: str = ""
    ) -> ClearConversationResult:
        """Removes a conversation's messages from one user's history and queues. Other participants keep
        theirs.

        Pass the newest revision on screen as `through_revision` to keep a message that arrives meanwhile (0:
        remove all). The user's devices other than `device_id` receive a `ConversationCleared` event. So does
        that device if the removal of queued copies continues after the response.
        """
        request = message_pb2.ClearConversationRequest(
            user_id=user_id,
            **conversation_fields(peer, group),
            through_revision=through_revision,
            device_id=device_id,
        )
        header, response = await write(self._pipeline, "clear_conversation", request)
        return ClearConversationResult.of(response, header)


def _check_range(before: int | None, after: int | None) -> None:
    if before is not None and after is not None:
        raise ValueError("pass `before` or `after`, not both")
