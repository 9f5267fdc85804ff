"""HistoryService: the reads of conversations, on any node."""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

import asyncio
from collections.abc import Callable, Set
from functools import partial
from itertools import islice
from typing import NamedTuple

from kvraft.api.errors import RequestError
from kvraft.api.limits import DAY_MS, MEMBERS_MAX, PAGE_SIZE_MAX, USER_ID_BYTES_MAX
from kvraft.api.protowire import Writer
from kvraft.api.reasons import Reason
from kvraft.machine import fields, shards
from kvraft.machine.machine import read_memory
from kvraft.machine.users.core import group_rows, keys, pending_effects
from kvraft.machine.users.history import (
    conversation_rows,
    conversations,
    history_rows,
    reaction_reads,
    unread,
)
from kvraft.node.deliveries.attachment import Attachment
from kvraft.rpc.admission.embedded_call import EmbeddedCall
from kvraft.rpc.core.context import Context, UnaryContext
from kvraft.rpc.core.page_tokens import unknown_token
from kvraft.rpc.core.pages import PAGE_BYTES_MAX, PAGE_SIZE_DEFAULT, Page, last_id
from kvraft.rpc.core.rules import check_page_size
from kvraft.rpc.users.history import history_reads, sync_cursor, synchronization
from kvraft.rpc.users.user_service import UserService, user_of
from kvraft.rpc.validation.checks import check_user_id
from kvraft.rpc.validation.field_rules import check_fields
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import common_pb2, history_pb2, message_pb2

_REVISION_BYTES = 8
_POSITION_BYTES_MAX = _REVISION_BYTES + 1 + USER_ID_BYTES_MAX
_SENDING_TURNS = 3
"""The turns of the event loop for which a cursor waits until its device's deliveries are sent."""
_SETTLED_MS = 10_000
"""The age of an entry after which a send that crossed it has ended."""
_LOOKUP_BYTES = 400
"""The size charged to a page for each row that is read because of a block, which bounds the page's work."""


_WithPending = Callable[[StateReader], StateReader]
"""Returns the state with a user's pending effects, for each run of one read."""


class _Sum(NamedTuple):
    """An unread total after some of its steps."""

    unread_count: int
    is_approximate: bool
    uncounted: bytes
    """The name from which the user's stored sum lacked direct conversations at the first step."""
    next_name: bytes
    """Where the next step begins; empty after the last one."""


class HistoryServicer(UserService):
    """Serves the history of one node."""

    def _including_pending(self, user_id: str) -> _WithPending:
        """Returns a function that overlays a state with the user's pending effects, so that they read their
        own writes while a backup pauses the channels."""
        own = history_reads.OwnRows(user_id)
        return lambda state: own.over(pending_effects.including(state, user_id, self._node.time_ms()))

    async def ListConversations(
        self, request: history_pb2.ListConversationsRequest, _context: Context
    ) -> history_pb2.ListConversationsResponse:
        check_user_id("user_id", request.user_id)
        page = Page(request, "ListConversations", request.user_id)
        if len(page.after) > _POSITION_BYTES_MAX:
            raise unknown_token()
        await self._await_few_pending(request.user_id)
        await self._fresh(request.consistency, request.min_revision, page.revision)
        return await self._read_available(
            partial(self._conversations, request, page, self._including_pending(request.user_id))
        )

    def _conversations(
        self,
        request: history_pb2.ListConversationsRequest,
        page: Page,
        with_pending: _WithPending,
        state: StateReader,
        unavailable: Set[int],
    ) -> history_pb2.ListConversationsResponse:
        """Reads a page of conversations, most recently active first. It also ends at the limits on work and
        on examined views, so it can be short or empty."""
        user_of(state, request.user_id)
        state = history_reads.Metered(with_pending(state))
        response = history_pb2.ListConversationsResponse(header=self._header())
        writer, count, size_bytes, last = Writer(), 0, 0, b""
        views = conversations.by_activity(state, request.user_id, page.after)
        for examined, (position, place) in enumerate(islice(views, PAGE_SIZE_MAX + 1)):
            if (
                count == page.size
                or size_bytes > PAGE_BYTES_MAX
                or examined == PAGE_SIZE_MAX
                or state.is_exhausted()
            ):
                response.next_page_token = page.token(response.header.revision, last)
                break
            last = position
            conversation, is_unavailable = _find(state, place, unavailable)
            if conversation is not None:
                summary = conversation.encoded_summary(is_unavailable)
                writer.data(fields.ListConversationsResponse_conversations, summary)
                count, size_bytes = count + 1, size_bytes + len(summary)
        response.MergeFromString(writer.take())
        return response

    async def GetConversation(
        self, request: history_pb2.GetConversationRequest, _context: Context
    ) -> history_pb2.GetConversationResponse:
        check_fields(request)
        names = request.user_id, request.peer_id, request.group_id
        page = Page(request, "GetConversation", *names, size_default=MEMBERS_MAX)
        await self._await_few_pending(request.user_id)
        await self._fresh(request.consistency, request.min_revision, page.revision)
        response = await self._read(
            partial(self._conversation, request, page, self._including_pending(request.user_id))
        )
        if request.group_id and response.read_markers:
            # A second read, so that the unavailable cell of one member hides only that member's marker.
            markers, response.read_markers_incomplete = await self._read_available(
                partial(history_reads.unblocked, request.user_id, list(response.read_markers))
            )
            del response.read_markers[:]
            response.read_markers.extend(markers)
        return response

    def _conversation(
        self,
        request: history_pb2.GetConversationRequest,
        page: Page,
        with_pending: _WithPending,
        state: StateReader,
    ) -> history_pb2.GetConversationResponse:
        """Reads a conversation and a page of the other participants' read markers. A former member gets no
        markers."""
        user_id, group_id = request.user_id, request.group_id
        user_of(state, user_id)
        state = with_pending(state)
        conversation = conversations.find(state, history_rows.view_of(user_id, request.peer_id, group_id))
        if conversation is None:
            raise RequestError.of(Reason.CONVERSATION_NOT_FOUND)
        response = history_pb2.GetConversationResponse(
            header=self._header(), conversation=conversation.summary()
        )
        if request.omit_read_markers or (group_id and group_rows.member(state, group_id, user_id) is None):
            return response
        markers, response.next_page_token = page.take(
            (each for each in conversation.markers(page.after_id) if each[0] != user_id),
            response.header.revision,
            size_of=lambda _: 0,
            last_of=lambda each: each[0],
        )
        for reader_id, revision in markers:
            response.read_markers.add(user_id=reader_id, read_revision=revision)
        return response

    async def GetUnreadTotal(
        self, request: history_pb2.GetUnreadTotalRequest, _context: Context
    ) -> history_pb2.GetUnreadTotalResponse:
        """Sums the unread counts in steps of bounded work, and yields to the event loop between them."""
        check_fields(request)
        await self._await_few_pending(request.user_id)
        await self._fresh(request.consistency, request.min_revision)
        total = await self._read_available(
            partial(_add_unread, request.user_id, self._including_pending(request.user_id), None)
        )
        while total.next_name:
            await self._next_slice()
            total = await self._read_available(
                partial(_add_unread, request.user_id, self._including_pending(request.user_id), total)
            )
        return history_pb2.GetUnreadTotalResponse(
            header=self._header(), unread_count=total.unread_count, approximate=total.is_approximate
        )

    async def ListConversationSettings(
        self, request: history_pb2.ListConversationSettingsRequest, _context: Context
    ) -> history_pb2.ListConversationSettingsResponse:
        user_id = request.user_id
        check_user_id("user_id", user_id)
        page = Page(request, "ListConversationSettings", user_id)
        # A conversation's name is one byte for its kind, followed by an ID.
        after = page.after[:1] + last_id(page.after[1:]).encode()
        state = await self._fresh(request.consistency, request.min_revision, page.revision)
        user_of(state, user_id)
        response = history_pb2.ListConversationSettingsResponse(header=self._header())
        names, response.next_page_token = page.take(
            (name for name, row in conversation_rows.scan(state, user_id, after) if row.settings.ByteSize()),
            response.header.revision,
            size_of=len,
            last_of=lambda name: name,
        )
        for name in names:
            peer_id, group_id = conversation_rows.ids_of(name)
            settings = conversation_rows.find(state, user_id, peer_id, group_id)
            response.conversations.add(peer_id=peer_id or None, group_id=group_id or None, settings=settings)
        return response

    async def Synchronize(
        self, request: history_pb2.SynchronizeRequest, context: UnaryContext
    ) -> history_pb2.SynchronizeResponse:
        (cursor, size), user_id, device_id = _parse(request), request.user_id, request.watching_device_id
        # Only on the device's connection does the response follow the deliveries.
        for _ in range(_SENDING_TURNS if type(context) is EmbeddedCall else 0):
            if cursor is None or (watched := self._watched(request, cursor)) is None:
                break
            if watched.has_sent_all():
                if (advanced := self._advance(user_id, cursor)) is not None:
                    return advanced
                break
            await asyncio.sleep(0)
        # The watch precedes the read, so that no change falls between them.
        is_watching = bool(device_id) and self._node.cells.reaction_events.watch(user_id, device_id)
        await self._await_few_pending(user_id)
        # Always linearizable: a cursor that is ahead of a lagging node would force the device to reload.
        start = sync_cursor.Position(*read_memory(await self._fresh(common_pb2.CONSISTENCY_LINEARIZABLE, 0)))
        query = synchronization.Query(user_id, cursor, size, start, self._node.time_ms(), request.snapshot)
        query.wants_reactions = request.reactions
        if (
            request.periodic
            and cursor is not None
            and synchronization.is_idle(query, cursor, self._node.state)
        ):
            age_s = (query.time_ms - cursor.since.clock_ms) / 1_000
            if self._node.cells.reaction_events.have_reached(user_id, age_s):
                # The cursor stays, so the next complete pass still finds the reactions since then.
                return history_pb2.SynchronizeResponse(
                    header=self._header(), cursor=request.cursor, watching=is_watching
                )
        response = await self._read_available(partial(synchronization.read_page, query))
        response.watching = is_watching
        response.header.CopyFrom(self._header())
        return response

    def advance_now(self, request: history_pb2.SynchronizeRequest) -> history_pb2.SynchronizeResponse | None:
        """Returns the response of `Synchronize` if that would advance the cursor without waiting. It changes
        nothing. Raises RequestError."""
        cursor, _ = _parse(request)
        if cursor is None or (watched := self._watched(request, cursor)) is None:
            return None
        return self._advance(request.user_id, cursor) if watched.has_sent_all() else None

    def _watched(
        self, request: history_pb2.SynchronizeRequest, cursor: sync_cursor.Cursor
    ) -> Attachment | None:
        """Returns the attachment of a periodic call's device, if its deliveries show every change."""
        is_between_passes = cursor == sync_cursor.Cursor(cursor.since, deferred_since=cursor.deferred_since)
        if not (request.periodic and is_between_passes):
            return None
        device = request.user_id, request.watching_device_id
        return self._node.deliveries.watched_since(device, cursor.since.revision)

    def _advance(self, user_id: str, cursor: sync_cursor.Cursor) -> history_pb2.SynchronizeResponse | None:
        """Advances the cursor of a device that has been sent every change, without reading any. The caller
        must not suspend, so that the response follows those deliveries. A pass a day stays necessary."""
        node, last_pass = self._node, cursor.last_pass()
        now, age_ms = sync_cursor.Position(*read_memory(node.state)), node.time_ms() - last_pass.clock_ms
        if (
            now.revision < cursor.since.revision
            or age_ms >= DAY_MS
            or pending_effects.of_user(node.state, user_id)
            or not node.cells.reaction_events.have_reached(user_id, age_ms / 1_000)
        ):
            return None
        text = sync_cursor.encode(user_id, sync_cursor.Cursor(now, deferred_since=last_pass))
        return history_pb2.SynchronizeResponse(
            header=self._header(), cursor=text, watching=True, advanced=True
        )

    async def ListHistory(
        self, request: history_pb2.ListHistoryRequest, _context: Context
    ) -> history_pb2.ListHistoryResponse:
        check_fields(request)
        is_forward = request.direction == history_pb2.HISTORY_DIRECTION_FORWARD
        names = request.user_id, request.peer_id, request.group_id
        page = Page(request, "ListHistory", *names, str(is_forward))
        if len(page.after) not in (0, _REVISION_BYTES):
            raise unknown_token()
        await self._await_few_pending(request.user_id)
        await self._fresh(request.consistency, request.min_revision, page.revision)
        newest, is_complete = None, True
        # Only a page that can reach the newest entry may miss one that is still in transit.
        if request.peer_id and (is_forward or not (page.after or request.from_revision)):
            newest, is_complete = await self._settle(request)
        with_pending = self._including_pending(request.user_id)
        response = await self._read(partial(self._history, request, page, newest, with_pending))
        response.incomplete = not is_complete
        return response

    async def _settle(self, request: history_pb2.ListHistoryRequest) -> tuple[int | None, bool]:
        """Ensures that no entry will be inserted before the newest one of a direct conversation. A message
        that the user sent at the same time may still be in transit from the peer's cell.

        Returns the revision at which the page must end, if any, and False if that cell was needed but is
        unavailable."""
        cells, user_id, peer_id = self._node.cells, request.user_id, request.peer_id
        if cells.serves(peer_id) or request.consistency == common_pb2.CONSISTENCY_STALE:
            return None, True
        state = self._including_pending(user_id)(self._node.state)
        conversation = conversations.find(state, history_rows.direct(user_id, peer_id))
        last = None if conversation is None else next(conversation.entries(reverse=True), None)
        is_failing = not cells.breaker.optional_wait_s(cells.owner_of(peer_id))
        if last is None or (last.accept_ms < cells.time_ms() - _SETTLED_MS and not is_failing):
            return None, True
        if message_pb2.Message.FromString(last.message).sender_id == user_id:
            return None, True  # the user's messages arrive in order
        is_complete = await cells.exchange(user_id, peer_id)
        await self._fresh(request.consistency, request.min_revision)
        return last.revision, is_complete

    def _history(
        self,
        request: history_pb2.ListHistoryRequest,
        page: Page,
        newest: int | None,
        with_pending: _WithPending,
        state: StateReader,
    ) -> history_pb2.ListHistoryResponse:
        """Reads a page of history with its reactions. Entries after `newest` are omitted, because they are
        not settled."""
        start = int.from_bytes(page.after) or request.from_revision
        user_of(state, request.user_id)
        state = with_pending(state)
        header = self._header()
        place = history_rows.view_of(request.user_id, request.peer_id, request.group_id)
        reactions = reaction_reads.Viewer(state, place)
        conversation = conversations.find(state, place)
        if conversation is None:
            return history_pb2.ListHistoryResponse(header=header)
        if request.direction == history_pb2.HISTORY_DIRECTION_FORWARD:
            entries = conversation.entries(start, newest)
        else:
            entries = conversation.entries(0, start - 1 if start else newest, reverse=True)

        def size_with_reactions(entry: history_rows.Entry) -> int:
            """Adds an entry's reactions, keeps the result in `seen`, and returns its cost toward the page's
            size."""
            lookups, seen[entry.revision] = reactions.lookups, reactions.add_to(conversations.to_proto(entry))
            return seen[entry.revision].ByteSize() + _LOOKUP_BYTES * (reactions.lookups - lookups)

        seen: dict[int, history_pb2.HistoryEntry] = {}
        found, token = page.take(
            entries,
            header.revision,
            size_of=size_with_reactions if reactions.last_change else lambda entry: len(entry.message),
            last_of=lambda entry: entry.revision.to_bytes(_REVISION_BYTES),
        )
        response = history_pb2.ListHistoryResponse(header=header, next_page_token=token)
        if seen:
            response.entries.extend(seen[entry.revision] for entry in found)
        else:
            response.MergeFromString(conversations.encoded_page(found))
        return response

    async def ListReactions(
        self, request: history_pb2.ListReactionsRequest, _context: Context
    ) -> history_pb2.ListReactionsResponse:
        check_fields(request)
        names = request.user_id, request.peer_id, request.group_id
        page = Page(request, "ListReactions", *names, str(request.revision))
        await self._await_few_pending(request.user_id)
        await self._fresh(request.consistency, request.min_revision, page.revision)
        return await self._read(
            partial(self._reactions, request, page, self._including_pending(request.user_id))
        )

    def _reactions(
        self,
        request: history_pb2.ListReactionsRequest,
        page: Page,
        with_pending: _WithPending,
        state: StateReader,
    ) -> history_pb2.ListReactionsResponse:
        """Reads a page of the users who reacted to a message, which must be visible in the caller's
        history."""
        user_id, group_id, revision = request.user_id, request.group_id, request.revision
        user_of(state, user_id)
        state = with_pending(state)
        place = history_rows.view_of(user_id, request.peer_id, group_id)
        reactions, conversation = reaction_reads.Viewer(state, place), conversations.find(state, place)
        if not reactions.is_participant:
            is_known = state.get(keys.group_key(group_id)) is not None
            raise RequestError.of(Reason.NOT_MEMBER if is_known else Reason.GROUP_NOT_FOUND)
        entry = None if conversation is None else next(conversation.entries(revision - 1, revision), None)
        if entry is None or entry.kind != history_rows.MESSAGE:
            raise RequestError.of(Reason.MESSAGE_NOT_FOUND)
        response = history_pb2.ListReactionsResponse(header=self._header())
        found, response.next_page_token = page.take(
            reactions.users(revision, page.after_id),
            response.header.revision,
            size_of=lambda _: 0,
            last_of=lambda each: each[0],
        )
        for reactor_id, value in found:
            response.reactions.add(user_id=reactor_id, value=value)
        return response


def _find(
    state: StateReader, place: history_rows.Place, unavailable: Set[int]
) -> tuple[conversations.Conversation | None, bool]:
    """Returns a conversation, and whether its log is unavailable. It then has what the view records."""
    if not unavailable or shards.of_row(place.log().thread()) not in unavailable:
        return conversations.find(state, place), False
    view = history_rows.decode_thread(state.get(place.thread()) or b"")
    conversation = conversations.Conversation(state, place, view, place.log(), history_rows.Thread())
    return conversation if view.last_revision > view.cleared_revision else None, True


def _add_unread(
    user_id: str, with_pending: _WithPending, before: _Sum | None, state: StateReader, unavailable: Set[int]
) -> _Sum:
    """Returns an unread total after its next step. The first starts from the user's stored sum, to which the
    conversations without stored counts, such as groups, are added."""
    user_of(state, user_id)
    state = history_reads.Metered(with_pending(state))
    if before is None:
        stored, uncounted = unread.find(state, keys.user_key(user_id))
        before = _Sum(stored, False, uncounted, history_rows.GROUP)
    count, is_approximate, uncounted, first = before
    for place, view in conversations.without_stored_counts(state, user_id, first, uncounted):
        if state.is_exhausted():
            return _Sum(count, is_approximate, uncounted, place.name)
        if view.last_number > view.seen_number:
            conversation, is_unavailable = _find(state, place, unavailable)
            count += 0 if conversation is None else conversation.unread_count()
            is_approximate |= is_unavailable
    return _Sum(count, is_approximate, uncounted, b"")


def _parse(request: history_pb2.SynchronizeRequest) -> tuple[sync_cursor.Cursor | None, int]:
    """Returns the cursor and the page size. Raises RequestError."""
    check_fields(request)
    size = check_page_size(request.page_size, PAGE_SIZE_DEFAULT)
    return sync_cursor.decode(request.user_id, request.cursor), size
