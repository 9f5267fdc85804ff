"""The entries whose reactions have changed, with which a pass of Synchronize ends.

A reaction in a group writes nothing for each member, so the pass looks at the last change of each of the
user's groups. It takes the conversations by name, and the changes of each from the latest. Whatever changes
meanwhile is after `Cursor.until`, and belongs to the next pass.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cache
from itertools import chain

from kvraft.api.limits import SYNCHRONIZED_ENTRIES_MAX
from kvraft.api.shards import shard_of
from kvraft.machine.users.core import calendar_time, group_rows, keys, placement
from kvraft.machine.users.history import conversation_rows, conversations, journal, reaction_reads
from kvraft.machine.users.history.history_rows import DIRECT, Place, group_log
from kvraft.machine.users.history.reaction_rows import Change, last_change
from kvraft.rpc.users.history import sync_snapshot
from kvraft.rpc.users.history.history_reads import Metered
from kvraft.rpc.users.history.sync_cursor import Cursor, Position
from kvraft.v1.history_pb2 import ConversationChange, HistoryEntry

SKEW_MS = 60_000
"""Revisions of different cells cannot be compared. In a sharded cluster, a group's changes are therefore
found by their time, and those from this long before the cursor are repeated."""
_BYTES_MAX = 1 << 20
_SUFFIX_BYTES = 9

Records = dict[bytes, list[journal.Record]]
"""By the name of their conversation."""
After = tuple[int, bytes]
"""`Cursor.after`: the version of the last change, and its conversation's name, 00 and its revision. The
version 0 stands for the end of the conversation."""


class Log:
    """The changed reactions of one conversation."""

    def __init__(
        self,
        state: Metered,
        place: Place,
        since: Position,
        before: tuple[int, int] | None,
        blocked_ids: Sequence[str],
    ) -> None:
        """`blocked_ids`: the users who were blocked or unblocked in groups since then."""
        self.place, self.group_id = place, conversation_rows.ids_of(place.name)[1]
        self._state, self._since, self._before = state, since, before
        self._viewer = viewer = reaction_reads.Viewer(state, place)
        self._first_ms: int | None = None
        self._blocked_ids: list[str] = []
        if viewer.last_change and self.group_id:
            self._blocked_ids = list(filter(viewer.has_reacted, blocked_ids))
            if placement.table(state) is not None:
                self._first_ms = calendar_time.at(state, since.clock_ms) - SKEW_MS

    def _is_new(self, change: Change) -> bool:
        """Returns whether a change is after the cursor: by its time for a group in a sharded cluster (see
        `SKEW_MS`), else by its revision."""
        if self._first_ms is None:
            return change.version > self._since.revision
        return change.time_ms >= self._first_ms

    def has_changed(self) -> bool:
        """Returns whether `next_entries` may find any."""
        last = self._viewer.last_change
        return last is not None and (self._is_new(last) or bool(self._blocked_ids))

    def next_entries(self) -> tuple[list[HistoryEntry], After | None]:
        """Returns the next entries whose reactions have changed, and the position to continue from; None
        after the last. A changed block affects reactions of any age, so all are then examined."""
        found, size_bytes, after, viewer = list[HistoryEntry](), 0, None, self._viewer
        if (conversation := conversations.find(self._state, self.place)) is None:
            return [], None
        for change, revision in viewer.changes(self._before):
            if not (self._is_new(change) or self._blocked_ids):
                break
            is_full = len(found) == SYNCHRONIZED_ENTRIES_MAX or size_bytes > _BYTES_MAX
            if after is not None and (is_full or self._state.is_exhausted()):
                return found, after
            self._state.count_entries(1)
            if self._is_new(change) or any(viewer.has_reacted(each, revision) for each in self._blocked_ids):
                for entry in conversation.entries(revision - 1, revision):
                    if (shown := viewer.add_to(conversations.to_proto(entry))).HasField("reactions"):
                        found.append(shown)
                        size_bytes += shown.ByteSize()
            after = change.version, self.place.name + revision.to_bytes(_SUFFIX_BYTES)
        return found, None

    def end(self) -> After:
        """Returns the position after this conversation."""
        return 0, self.place.name + bytes(_SUFFIX_BYTES)


def without_own_records(records: Records) -> Records:
    """Returns the records without those about reactions, which `logs` handles."""
    others = {
        name: [each for each in found if each.kind != journal.REACTIONS] for name, found in records.items()
    }
    return {name: found for name, found in others.items() if found}


def logs(state: Metered, user_id: str, cursor: Cursor, records: Records) -> Iterator[Log]:
    """Yields the conversations after `cursor.after` in which reactions may have changed: all of the user's
    groups, and the direct conversations that have a journal record."""
    version, position = cursor.after
    last_name, revision = position[:-_SUFFIX_BYTES], int.from_bytes(position[-8:])
    own = [each for found in records.values() for each in found if each.kind == journal.REACTIONS]
    direct = sorted(each for each in records if each.startswith(DIRECT))

    @cache  # the groups share a few positions
    def recorded_after(after: int) -> tuple[set[bytes], list[str]]:
        names = {each.name for each in own if each.revision > after}
        return names, sorted(each[1:].decode() for each in names if each.startswith(DIRECT))

    for name in chain(sync_snapshot.joined(state, user_id, last_name), direct):
        if name > last_name or (name == last_name and version):
            group_id = conversation_rows.ids_of(name)[1]
            since = cursor.of_reactions(shard_of(group_id)) if group_id else cursor.since
            recorded, blocked_ids = recorded_after(since.revision)
            yield Log(
                state,
                Place(keys.user_key(user_id), name),
                # A user who has joined a group again needs all of its reactions.
                Position() if group_id and name in recorded else since,
                (version, revision) if name == last_name else None,
                blocked_ids,
            )


def in_groups_since(state: Metered, user_id: str, since: Position) -> bool:
    """Returns whether reactions have changed in one of a user's groups. Repeats do not count, or the passes
    of a busy group would never end."""
    groups = map(group_log, group_rows.of_user(state, user_id))
    changes = filter(None, [last_change(state, each) for each in groups])
    if placement.table(state) is None:
        return any(each.version > since.revision for each in changes)
    return any(each.time_ms > calendar_time.at(state, since.clock_ms) for each in changes)


def merge(change: ConversationChange, entries: list[HistoryEntry]) -> ConversationChange:
    """Adds entries to a change's updated entries, except those that it already has. Returns the change."""
    known = {each.revision for each in (*change.entries, *change.updated_entries)}
    change.updated_entries.extend(each for each in entries if each.revision not in known)
    change.updated_entries.sort(key=lambda each: each.revision)
    return change
