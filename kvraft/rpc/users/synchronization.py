"""One page of HistoryService.Synchronize.

Two indexes name the changed conversations: the conversation list those with new entries, and the `journal`
all others. A pass returns each conversation at its latest position in either, with everything that changed
since the previous pass. One that changes again moves ahead of the pass, so pages need no snapshot.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Set
from dataclasses import dataclass, field
from heapq import merge
from itertools import chain

from kvraft.api.errors import RequestError
from kvraft.api.limits import CURSOR_AGE_MS_MAX, SYNCHRONIZED_ENTRIES_MAX
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.machine.users.core import conversation_rows, group_rows, journal, keys, placement, previews
from kvraft.machine.users.history import conversations, history_rows
from kvraft.machine.users.history.conversations import Conversation
from kvraft.machine.users.history.history_rows import Entry, Place
from kvraft.rpc.pages import PAGE_BYTES_MAX
from kvraft.rpc.users import history_reads, sync_cursor
from kvraft.rpc.users.sync_cursor import Cursor, Position
from kvraft.rpc.users.user_service import user_of
from kvraft.storage.interfaces import StateReader
from kvraft.v1.group_pb2 import GroupRole
from kvraft.v1.history_pb2 import ConversationChange, GroupSummary, ReadMarker, SynchronizeResponse

_ENTRY_BYTES_MAX = 1 << 20
"""Of one conversation."""

_Records = dict[bytes, list[journal.Record]]
"""By the name of their conversation."""


@dataclass
class Query:
    """A validated request, and what the runs of its read share."""

    user_id: str
    cursor: Cursor | None
    page_size: int
    start: Position
    """Of the user's cell before any other cell was read. The rows of a group can be older than the user's
    own, so the cursor must not advance beyond it."""
    time_ms: int
    stored_rows: history_reads.OwnRows = field(init=False)
    previewed_rows: history_reads.OwnRows = field(init=False)

    def __post_init__(self) -> None:
        self.stored_rows = history_reads.OwnRows(self.user_id)
        self.previewed_rows = history_reads.OwnRows(self.user_id)


def read_page(query: Query, stored: StateReader, unavailable: Set[int]) -> SynchronizeResponse:
    """Returns the response without its header. Raises RequestError."""
    user_id, cursor, now = query.user_id, query.cursor, query.start
    if not placement.is_served(stored, user_id):  # the user's own rows must be of one revision
        raise RequestError.of(Reason.SHARD_MOVED)
    # A restore registers every device again.
    created = min(device.create_revision for device in user_of(stored, user_id).devices)
    if cursor is None or not _is_usable(cursor, max(created, journal.floor_revision(stored, user_id)), now):
        return SynchronizeResponse(cursor=sync_cursor.encode(user_id, Cursor(now)), reload=True)
    previewed = query.previewed_rows.over(previews.including(stored, user_id, query.time_ms))
    records: _Records = defaultdict(list)
    # A preview has the revision of its arrival, so its record can replace or hide a later one.
    for each in (stored,) if previewed is stored else (query.stored_rows.over(stored), previewed):
        for record in journal.after(each, user_id, cursor.oldest().revision):
            records[record.name].append(record)
    state, response, size_bytes = history_reads.Metered(previewed), SynchronizeResponse(), 0
    for revision, name in _changed(state, query, cursor, records):
        if len(response.changes) == query.page_size or state.is_exhausted():
            response.has_more = True
            break
        group_id = conversation_rows.ids_of(name)[1]
        since = cursor.of_group(shard_of(group_id)) if group_id else cursor.since
        if revision > since.revision:
            recorded = [each for each in records.get(name, ()) if each.revision > since.revision]
            change = _change(state, Place(keys.user_key(user_id), name), since, recorded)
            state.count_entries(len(change.entries) + len(change.updated_entries))
            is_complete = not group_id or _add_group(state, user_id, change, unavailable)
            if not is_complete:
                cursor = cursor._replace(omitted=cursor.omitted | 1 << shard_of(group_id))
            elif response.changes and size_bytes + change.ByteSize() > PAGE_BYTES_MAX:
                response.has_more = True
                break
            if not group_id or shard_of(group_id) not in unavailable:
                response.changes.append(change)
                size_bytes += change.ByteSize()
        if revision <= now.revision:
            cursor = cursor._replace(after=(revision, name))
    response.incomplete = cursor.omitted != 0
    response.cursor = sync_cursor.encode(user_id, cursor if response.has_more else cursor.after_pass(now))
    return response


def _is_usable(cursor: Cursor, floor_revision: int, now: Position) -> bool:
    oldest = cursor.oldest()
    is_recent = now.clock_ms - oldest.clock_ms < CURSOR_AGE_MS_MAX
    return is_recent and floor_revision <= oldest.revision <= cursor.since.revision <= now.revision


def _changed(
    state: StateReader, query: Query, cursor: Cursor, records: _Records
) -> Iterator[tuple[int, bytes]]:
    """Yields the latest revision and the name of each changed conversation after `cursor.after`, in order."""
    recorded = {name: max(found).revision for name, found in records.items()}
    owner, first = keys.user_key(query.user_id), max(cursor.oldest().revision + 1, cursor.after[0])
    active = conversations.active_from(state, query.user_id, first)
    for revision, name, is_record in merge(
        ((revision, name, False) for revision, name in active),
        sorted((revision, name, True) for name, revision in recorded.items()),
    ):
        if (revision, name) <= cursor.after:
            continue
        if is_record:
            view = history_rows.decode_thread(state.get(Place(owner, name).thread()) or b"")
            # `active` may be from before the view moved beyond the start.
            is_latest = not revision <= view.listed_revision() <= query.start.revision
        else:
            is_latest = revision >= recorded.get(name, 0)
        if is_latest:
            yield revision, name


def _change(
    state: StateReader, place: Place, since: Position, records: list[journal.Record]
) -> ConversationChange:
    user_id, (peer_id, group_id) = keys.owner_of_row(place.owner), conversation_rows.ids_of(place.name)
    change = ConversationChange(
        peer_id=peer_id or None,
        group_id=group_id or None,
        settings=conversation_rows.find(state, user_id, peer_id, group_id),
    )
    conversation, kinds = conversations.find(state, place), {each.kind for each in records}
    if conversation is None:
        change.reset_timeline = True
        return change
    change.conversation.CopyFrom(conversation.summary())
    change.removed_through_revision = conversation.floor_revision()
    revised = {each.entry_revision for each in records if each.kind == journal.ENTRY}
    if journal.RESET in kinds or not _add_changed_entries(change, conversation, since, revised):
        change.reset_timeline = True
        change.entries.extend(
            map(conversations.shown, reversed(_fitting(conversation.entries(reverse=True))[0]))
        )
    if not group_id or journal.MARKERS in kinds or change.reset_timeline:
        markers = (each for each in conversation.markers() if each[0] != user_id)
        change.read_markers.extend(ReadMarker(user_id=each, read_revision=read) for each, read in markers)
    return change


def _add_changed_entries(
    change: ConversationChange, conversation: Conversation, since: Position, revised: set[int]
) -> bool:
    """Adds the appended and the revised entries, unless they are too many."""
    # An entry from another cell has that cell's revision, which may be below the cursor.
    is_sharded = placement.table(conversation.state) is not None
    first_ms = since.clock_ms - journal.LATE_MS
    appended: set[int] = set()

    def newest() -> Iterator[Entry]:
        if conversation.view.listed_revision() <= since.revision:
            return
        for entry in conversation.entries(0 if is_sharded else since.revision, reverse=True):
            if (
                entry.revision <= since.revision
                and entry.accept_ms < first_ms
                and entry.revision not in revised
            ):
                return
            appended.add(entry.revision)
            yield entry

    def older() -> Iterator[Entry]:
        for revision in sorted(revised - appended, reverse=True):
            yield from conversation.entries(revision - 1, revision)

    entries, is_complete = _fitting(chain(newest(), older()))
    for entry in reversed(entries) if is_complete else ():
        part = change.entries if entry.revision in appended else change.updated_entries
        part.append(conversations.shown(entry))
    return is_complete


def _fitting(entries: Iterator[Entry]) -> tuple[list[Entry], bool]:
    """Returns the first entries that fit into one change, and whether these are all."""
    found: list[Entry] = []
    size_bytes = 0
    for entry in entries:
        size_bytes += len(entry.message)
        if len(found) == SYNCHRONIZED_ENTRIES_MAX or size_bytes > _ENTRY_BYTES_MAX:
            return found, False
        found.append(entry)
    return found, True


def _add_group(state: StateReader, user_id: str, change: ConversationChange, unavailable: Set[int]) -> bool:
    """Adds the group for a member, and removes the markers that the user must not see. Returns whether every
    cell was available."""
    group = group_rows.find(state, change.group_id)
    member = group_rows.member(state, change.group_id, user_id)
    markers: list[ReadMarker] = []
    lacks_markers = False
    if group is not None and member is not None:
        summary = GroupSummary(
            title=group.title,
            data=group.data,
            member_count=group.member_count,
            mod_revision=group.mod_revision,
            admins_only=group.admins_only,
            disappear_after=group.disappear_after if group.HasField("disappear_after") else None,
            role=GroupRole.Name(member.role),
        )
        change.group.CopyFrom(summary)
        markers, lacks_markers = history_reads.unblocked(user_id, change.read_markers, state, unavailable)
    del change.read_markers[:]
    change.read_markers.extend(markers)
    return not lacks_markers and shard_of(change.group_id) not in unavailable
