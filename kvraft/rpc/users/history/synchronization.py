"""One page of HistoryService.Synchronize.

Two indexes name the changed conversations: the conversation list those with new entries, and the `journal`
all others. A pass returns each conversation at its latest position in either, with everything that changed
since the previous pass. One that changes again moves ahead of the pass, so pages need no common revision.

A device that has to reload can ask for a snapshot, a pass over all conversations (`sync_snapshot`). A pass
can end with the entries whose reactions have changed (`sync_reactions`).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Set
from dataclasses import dataclass, field
from heapq import merge
from itertools import chain, islice

from kvraft.api.errors import RequestError
from kvraft.api.limits import CURSOR_AGE_MS_MAX, DAY_MS, SYNCHRONIZED_ENTRIES_MAX
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.machine.users.core import channel_rows, group_rows, keys, pending_effects, placement
from kvraft.machine.users.core.rows import first_revision
from kvraft.machine.users.history import (
    conversation_rows,
    conversations,
    history_rows,
    journal,
    reaction_reads,
)
from kvraft.machine.users.history.conversations import Conversation
from kvraft.machine.users.history.history_rows import Entry, Place
from kvraft.rpc.core.pages import PAGE_BYTES_MAX
from kvraft.rpc.users.history import history_reads, sync_cursor, sync_reactions, sync_snapshot
from kvraft.rpc.users.history.sync_cursor import Cursor, Position, Stage
from kvraft.rpc.users.history.sync_reactions import Records
from kvraft.rpc.users.user_service import user_of
from kvraft.storage.interfaces import StateReader
from kvraft.v1.group_pb2 import GroupRole
from kvraft.v1.history_pb2 import (
    ConversationChange,
    GroupSummary,
    HistoryEntry,
    ReadMarker,
    SynchronizeResponse,
)

_ENTRY_BYTES_MAX = 1 << 20
"""The size of the entries in one conversation's change."""
_RECENT_ENTRIES_MAX = 1_000
"""Examined to find where the changes of a conversation begin."""
_LOOKUPS_MAX = history_reads.WORK_MAX // 2
"""The rows that one conversation's change reads to hide the reactions of blocked users."""


@dataclass
class Query:
    """A validated request, and what the runs of its read share."""

    user_id: str
    cursor: Cursor | None
    page_size: int
    start: Position
    """The position of the user's cell before any other cell was read. The rows of a group can be older than
    the user's own, so the cursor must not advance beyond it."""
    time_ms: int
    wants_snapshot: bool = False
    wants_reactions: bool = False
    stored_rows: history_reads.OwnRows = field(init=False)
    pending_rows: history_reads.OwnRows = field(init=False)
    direct_changes: dict[bytes, tuple[ConversationChange, int]] = field(default_factory=dict)
    """By name, with their work. They have only the user's rows, so later runs would find the same."""

    def __post_init__(self) -> None:
        self.stored_rows = history_reads.OwnRows(self.user_id)
        self.pending_rows = history_reads.OwnRows(self.user_id)


class _Page:
    """A response while it is filled."""

    def __init__(self, query: Query, cursor: Cursor, state: StateReader, unavailable: Set[int]) -> None:
        self.response, self.cursor, self.state = SynchronizeResponse(), cursor, history_reads.Metered(state)
        self._query, self._unavailable, self._size_bytes = query, unavailable, 0

    def has_room(self) -> bool:
        """Returns whether another conversation may be read. Otherwise the page gets a successor."""
        is_full = len(self.response.changes) == self._query.page_size
        self.response.has_more = is_full or self.state.is_exhausted()
        return not self.response.has_more

    def add(self, change: ConversationChange) -> bool:
        """Adds a change, or defers it if its cell is unavailable. Returns False if it needs the next page."""
        group_id = change.group_id
        self.state.count_entries(len(change.entries) + len(change.updated_entries))
        if group_id and not _add_group(self.state, self._query.user_id, change, self._unavailable):
            self.omit(group_id)
        elif self.response.changes and self._size_bytes + change.ByteSize() > PAGE_BYTES_MAX:
            self.response.has_more = True
            return False
        if not group_id or shard_of(group_id) not in self._unavailable:
            self.response.changes.append(change)
            self._size_bytes += change.ByteSize()
        return True

    def omit(self, group_id: str) -> None:
        """Defers the groups of a shard to a later pass."""
        self.cursor = self.cursor._replace(omitted=self.cursor.omitted | 1 << shard_of(group_id))

    def update(self, change: ConversationChange, entries: list[HistoryEntry]) -> bool:
        """Like `add`, for further entries of a change that is on the page."""
        self._size_bytes += sum(each.ByteSize() for each in entries)
        self.response.has_more = self._size_bytes > PAGE_BYTES_MAX
        if not self.response.has_more:
            sync_reactions.merge(change, entries)
        return not self.response.has_more


def is_idle(query: Query, cursor: Cursor, state: StateReader) -> bool:
    """Returns whether a cursor is recent, ends a complete pass, and none of its user's rows have changed
    since. Raises RequestError."""
    user_id, since, now = query.user_id, cursor.since, query.start
    return (
        cursor == Cursor(since)
        and now.clock_ms - since.clock_ms < DAY_MS
        and not any(conversations.active_from(state, user_id, since.revision + 1))
        and not any(journal.after(state, user_id, since.revision))
        and not pending_effects.of_user(state, user_id)
        and _is_usable(cursor, _floor(state, user_id, now), now)
    )


def read_page(query: Query, stored: StateReader, unavailable: Set[int]) -> SynchronizeResponse:
    """Returns one page, without its header: of a snapshot, or of changes followed by reactions. A device
    without a usable cursor is told to reload. Raises RequestError."""
    user_id, cursor, now = query.user_id, query.cursor, query.start
    if not placement.is_served(stored, user_id):  # the user's own rows must be of one revision
        raise RequestError.of(Reason.SHARD_MOVED)
    floor = _floor(stored, user_id, now)
    must_reload = cursor is None or not _is_usable(cursor, floor, now)
    if cursor is None or must_reload:
        if not query.wants_snapshot:
            return SynchronizeResponse(cursor=sync_cursor.encode(user_id, Cursor(now)), reload=True)
        cursor = Cursor(now, stage=Stage.SNAPSHOT)
    with_pending = query.pending_rows.over(pending_effects.including(stored, user_id, query.time_ms))
    page = _Page(query, cursor, with_pending, unavailable)
    response, is_overtaken = page.response, False
    if cursor.stage == Stage.SNAPSHOT:
        _add_snapshot(page, user_id)
        response.reload, response.snapshot = must_reload, True
    else:
        # A pending effect has the revision of its arrival, so its record can replace or hide a later one.
        states = (stored,) if with_pending is stored else (query.stored_rows.over(stored), with_pending)
        records = _records(states, user_id, cursor)
        if cursor.until is None:
            _add_changes(page, query, sync_reactions.without_own_records(records))
            if query.wants_reactions and not response.has_more:
                page.cursor = page.cursor._replace(until=now, after=(0, b""))
        if page.cursor.until is not None:
            now = page.cursor.until
            _add_reactions(page, user_id, records, now, unavailable)
            is_overtaken = (
                now != query.start and not response.has_more and _has_changed(page, query, records, now)
            )
    cursor, response.incomplete = page.cursor, page.cursor.omitted != 0
    if not response.has_more:
        # A snapshot covers only what existed at its start, so the next pass begins there.
        cursor = cursor.after_pass(cursor.since if response.snapshot else now)
        if response.snapshot and not must_reload:
            # On a snapshot of several pages, conversations may have moved past it. Another pass returns
            # those.
            cursor, response.has_more = cursor._replace(stage=Stage.OVERTAKEN), True
    response.has_more |= is_overtaken
    response.cursor = sync_cursor.encode(user_id, cursor)
    return response


def _has_changed(page: _Page, query: Query, records: Records, since: Position) -> bool:
    """Returns whether anything has changed during the pages of reactions, which needs another pass."""
    return (
        any(each.revision > since.revision for found in records.values() for each in found)
        or any(conversations.active_from(page.state, query.user_id, since.revision + 1))
        or sync_reactions.in_groups_since(page.state, query.user_id, since)
    )


def _floor(state: StateReader, user_id: str, now: Position) -> Position:
    """Returns the oldest usable position: after the first registration of the user's devices, and within the
    journal. A restore registers every device again. A cluster that is created again repeats its ID and
    revisions, so only the time distinguishes the two."""
    user = user_of(state, user_id)
    created = first_revision(user)
    created_ms = min([device.create_time.ToMilliseconds() for device in user.devices], default=0)
    return Position(
        max(created, journal.floor_revision(state, user_id)), created_ms if created_ms <= now.clock_ms else 0
    )


def _is_usable(cursor: Cursor, floor: Position, now: Position) -> bool:
    """Returns whether all changes since a cursor are still known. One from the future is of another
    history."""
    oldest = cursor.oldest()
    is_recent = floor.clock_ms <= oldest.clock_ms and now.clock_ms - oldest.clock_ms < CURSOR_AGE_MS_MAX
    return is_recent and floor.revision <= oldest.revision <= cursor.since.revision <= now.revision


def _add_snapshot(page: _Page, user_id: str) -> None:
    """Fills a page of a snapshot with each conversation's summary and last entry."""
    for position, name in sync_snapshot.names(page.state, user_id, page.cursor.after[1]):
        if not page.has_room():
            return
        if name is not None:
            change, conversation = _summary(page.state, Place(keys.user_key(user_id), name))
            change.reset_timeline = True
            if change.conversation.HasField("last_entry"):
                change.entries.append(change.conversation.last_entry)
            if conversation is not None and change.peer_id:
                _add_markers(change, conversation, user_id)
            if not page.add(change):
                return
        page.cursor = page.cursor._replace(after=(0, position))


def _records(states: tuple[StateReader, ...], user_id: str, cursor: Cursor) -> Records:
    """Returns the journal records since the cursor, by conversation. A group that a snapshot had to omit gets
    a RESET record, so that it is sent in full."""
    records: Records = defaultdict(list)
    for state in states:
        for record in journal.after(state, user_id, cursor.oldest().revision):
            records[record.name].append(record)
    for name in sync_snapshot.group_names(states[-1], user_id) if cursor.lacks_deferred else ():
        if cursor.lacks(shard_of(conversation_rows.ids_of(name)[1])):
            records[name].append(journal.Record(cursor.oldest().revision, name, journal.RESET, 0))
    return records


def _add_changes(page: _Page, query: Query, records: Records) -> None:
    """Fills a page with the conversations that have changed since the cursor, oldest change first."""
    cursor = page.cursor
    for revision, name in _changed(page.state, query, cursor, records):
        if not page.has_room():
            return
        group_id = conversation_rows.ids_of(name)[1]
        since = cursor.of_group(shard_of(group_id)) if group_id else cursor.since
        is_lacking = bool(group_id) and cursor.lacks(shard_of(group_id))
        # The scan starts at the deferred groups' older position, so it also yields changes that the device
        # has.
        if revision > since.revision or is_lacking:
            recorded = [each for each in records.get(name, ()) if each.revision > since.revision]
            if is_lacking or cursor.stage == Stage.OVERTAKEN:
                recorded.append(journal.Record(revision, name, journal.RESET, 0))
            if not page.add(_cached_change(page.state, query, name, since, recorded)):
                return
        # A change from after the start of the read is returned, but the cursor must not pass it
        # (`Query.start`).
        if revision <= query.start.revision:
            page.cursor = page.cursor._replace(after=(revision, name))


def _cached_change(
    state: history_reads.Metered, query: Query, name: bytes, since: Position, records: list[journal.Record]
) -> ConversationChange:
    if name in query.direct_changes:
        change, work = query.direct_changes[name]
        state.work += work
        return change
    before = state.work
    change = _change(state, Place(keys.user_key(query.user_id), name), since, records)
    if change.peer_id:
        query.direct_changes[name] = change, state.work - before
    return change


def _add_reactions(
    page: _Page, user_id: str, records: Records, until: Position, unavailable: Set[int]
) -> None:
    """Adds the entries whose reactions have changed, merged into a conversation's change if the page has
    one."""
    on_page = {conversation_rows.name_of(each.peer_id, each.group_id): each for each in page.response.changes}
    first = page.cursor.after
    for log in sync_reactions.logs(page.state, user_id, page.cursor, records):
        change = on_page.get(log.place.name)
        # The page ends only after the cursor has advanced, or the pass could never finish.
        if page.state.is_exhausted() and page.cursor.after != first:
            page.response.has_more = True
            return
        if log.group_id and shard_of(log.group_id) in unavailable:
            page.omit(log.group_id)
        elif log.has_changed():
            if change is None and page.response.changes and not page.has_room():
                return
            entries, after = log.next_entries()
            if entries and change is None:
                if not page.add(sync_reactions.merge(_change(page.state, log.place, until, []), entries)):
                    return
            elif change is not None and not page.update(change, entries):
                return
            if after is not None:
                page.cursor, page.response.has_more = page.cursor._replace(after=after), True
                return
        page.cursor = page.cursor._replace(after=log.end())


def _changed(
    state: StateReader, query: Query, cursor: Cursor, records: Records
) -> Iterator[tuple[int, bytes]]:
    """Yields the latest revision and the name of each changed conversation after `cursor.after`, in order.
    One that is in both indexes is yielded only at the later position."""
    recorded = {name: max(found).revision for name, found in records.items()}
    owner = keys.user_key(query.user_id)
    first = max(cursor.oldest().revision + (not cursor.lacks_deferred), cursor.after[0])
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


def _summary(state: StateReader, place: Place) -> tuple[ConversationChange, Conversation | None]:
    """Returns a change without entries and markers, and its conversation if that has entries."""
    user_id, (peer_id, group_id) = keys.owner_of_row(place.owner), conversation_rows.ids_of(place.name)
    change = ConversationChange(
        peer_id=peer_id or None,
        group_id=group_id or None,
        settings=conversation_rows.find(state, user_id, peer_id, group_id),
    )
    conversation = conversations.find(state, place)
    if conversation is None:
        change.reset_timeline = True
    else:
        change.conversation.CopyFrom(conversation.summary())
        change.removed_through_revision = _removed_through(conversation)
    return change, conversation


def _removed_through(conversation: Conversation) -> int:
    """Returns the revision up to which the device must delete entries. A new direct conversation has a floor
    just below its first entry. That entry may have overtaken the user's own message between cells, which the
    device would then discard, so only a clearing counts there."""
    floor, place, state = conversation.floor_revision(), conversation.place, conversation.state
    if conversation.log_place != place or conversation.log.floor_number or placement.table(state) is None:
        return floor
    return conversation.view.cleared_revision if any(conversation.entries(floor, floor + 1)) else floor


def _change(
    state: history_reads.Metered, place: Place, since: Position, records: list[journal.Record]
) -> ConversationChange:
    """Returns a conversation's change since a position. If its changed entries are too many, or the journal
    has a RESET, the device's timeline is replaced with the newest entries."""
    (change, conversation), kinds = _summary(state, place), {each.kind for each in records}
    if conversation is None:
        if change.group_id and not placement.is_served(state, change.group_id):
            _prefetch(state, place, since, journal.MARKERS in kinds)
        return change
    revised = {each.entry_revision for each in records if each.kind == journal.ENTRY}
    is_complete = journal.RESET not in kinds and _add_changed_entries(change, conversation, since, revised)
    changed = change.entries[:] + change.updated_entries[:]
    if not is_complete or len(_with_reactions(state, place, changed)) < len(changed):
        change.reset_timeline = True
        del change.entries[:], change.updated_entries[:]
        newest = list(map(conversations.to_proto, _fitting(conversation.entries(reverse=True))[0]))
        change.entries.extend(reversed(_with_reactions(state, place, newest)))
        if journal.RESET not in kinds:
            appended_after = _appended_after(state, conversation, since)
            change.unchanged_through_revision = min(revised | {appended_after + 1}) - 1
    if change.peer_id or journal.MARKERS in kinds or change.reset_timeline:
        _add_markers(change, conversation, keys.owner_of_row(place.owner))
    return change


def _with_reactions(state: StateReader, place: Place, entries: list[HistoryEntry]) -> list[HistoryEntry]:
    """Sets the reactions of the first entries, up to `_LOOKUPS_MAX`, and returns those entries."""
    if entries and (reactions := reaction_reads.Viewer(state, place)).last_change:
        for count, entry in enumerate(entries):
            if reactions.lookups > _LOOKUPS_MAX:
                return entries[:count]
            reactions.add_to(entry)
    return entries


def _prefetch(state: StateReader, place: Place, since: Position, has_markers: bool) -> None:
    """Asks for the rows that a change usually needs after its group's log, which may not be fetched yet. They
    then come in the same round (`node.cells.remote_rows`)."""
    view, log = history_rows.decode_thread(state.get(place.thread()) or b""), history_rows.Thread()
    assumed = Conversation(state, place, view, place.log(), log)
    state.get(assumed.log_place.key(history_rows.ENTRY, view.last_revision))
    if view.listed_revision() > since.revision:
        next(assumed.entries(view.after_revision, reverse=True), None)
    if has_markers:
        next(assumed.markers(), None)


def _add_markers(change: ConversationChange, conversation: Conversation, user_id: str) -> None:
    add = change.read_markers.add
    if (peer_id := change.peer_id) not in ("", user_id):  # a lookup costs less than a scan
        if (row := conversation.state.get(conversation.log_place.marker(peer_id))) is not None:
            add(user_id=peer_id, read_revision=int.from_bytes(row))
        return
    for reader_id, revision in conversation.markers():
        if reader_id != user_id:
            marker = add()  # keyword arguments cost more than assignments
            marker.user_id, marker.read_revision = reader_id, revision


def _has_delays(conversation: Conversation) -> bool:
    """Returns whether an entry can arrive after a cursor that is above its revision, as one from another cell
    or a channel's post does."""
    if placement.table(conversation.state) is not None:
        return True
    _, group_id = conversation_rows.ids_of(conversation.place.name)
    return bool(group_id) and channel_rows.is_channel(conversation.state, group_id)


def _appended_after(state: history_reads.Metered, conversation: Conversation, since: Position) -> int:
    """Returns a revision below all entries that have arrived since a position, except for the late ones."""
    if not _has_delays(conversation):
        return since.revision
    for entry in islice(conversation.entries(0, since.revision, reverse=True), _RECENT_ENTRIES_MAX):
        state.count_entries(1)
        if entry.accept_ms < since.clock_ms - journal.LATE_MS:
            return entry.revision
    return 0


def _add_changed_entries(
    change: ConversationChange, conversation: Conversation, since: Position, revised: set[int]
) -> bool:
    """Adds the appended and the revised entries. If they do not fit into one change, adds none and returns
    False."""
    first_ms = since.clock_ms - journal.LATE_MS
    appended: set[int] = set()

    def newest() -> Iterator[Entry]:
        """Yields the appended entries, newest first. A late one from another cell is found by its time."""
        if conversation.view.listed_revision() <= since.revision:
            return
        for entry in conversation.entries(0 if _has_delays(conversation) else since.revision, reverse=True):
            if (
                entry.revision <= since.revision
                and entry.accept_ms < first_ms
                and entry.revision not in revised
            ):
                return
            appended.add(entry.revision)
            yield entry

    def older() -> Iterator[Entry]:
        """Yields the revised entries that `newest` has not, so it must run after that."""
        for revision in sorted(revised - appended, reverse=True):
            yield from conversation.entries(revision - 1, revision)

    entries, is_complete = _fitting(chain(newest(), older()))
    if is_complete:
        change.MergeFromString(conversations.encoded_change(entries[::-1], appended))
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
            broadcast=group.broadcast,
            open=group.open,
        )
        change.group.CopyFrom(summary)
        markers, lacks_markers = history_reads.unblocked(user_id, change.read_markers[:], state, unavailable)
    if len(markers) < len(change.read_markers):
        del change.read_markers[:]
        change.read_markers.extend(markers)
    return not lacks_markers and shard_of(change.group_id) not in unavailable
