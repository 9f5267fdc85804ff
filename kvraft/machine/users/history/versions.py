"""Earlier versions of a group's edited messages, for readers who must not see a later one.

A group's log is stored once, and its entries have their latest text. A user sees an edit only if they were a
member at the time and did not block the author. Otherwise they get the last version that they could see or,
if that is no longer kept, an earlier one.

The update of an import has no `edit_time`. Later members see it too, and a block hides it while it lasts.
An import can show a message to a later member, who then also sees the edits from before they first joined.
"""

from __future__ import annotations

import struct
from bisect import bisect_right
from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

from kvraft.machine import features, work
from kvraft.machine.users.core import group_rows, keys, pending_effects, placement
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import journal
from kvraft.machine.users.history.history_rows import (
    DELETED,
    MEMBERSHIPS,
    MISSED,
    VERSION,
    VERSIONS,
    Entry,
    Place,
    decode_thread,
    group_view,
)
from kvraft.storage.interfaces import StateReader
from kvraft.v1.contact_pb2 import BLOCK_SCOPE_DIRECT, BLOCK_SCOPE_DIRECT_AND_GROUPS, BlockedUser
from kvraft.v1.message_pb2 import Message

KEPT_MAX = 8
"""Earlier versions of one message."""
_BOUNDS_MAX = 16
"""Revisions in a MEMBERSHIPS or MISSED row, which delimit periods."""
_VERSION = struct.Struct("<QQI?")


class Version(NamedTuple):
    """An item of a VERSIONS row. The last one is the entry itself, and has no VERSION row."""

    revision: int
    write_ms: int
    size_bytes: int = 0
    is_needed: bool = False
    """Whether it is probably the last version that some user saw."""


def listed(state: StateReader, log: Place, revision: int) -> list[Version]:
    """Returns the versions of an entry, oldest first. Raises struct.error."""
    return [Version(*each) for each in _VERSION.iter_unpack(state.get(log.key(VERSIONS, revision)) or b"")]


def keep(space: UserSpace, log: Place, entry: Entry, author_id: str) -> bool:
    """Keeps the text of an entry that is being edited, if a reader may need it. Returns whether the entry
    has earlier versions."""
    versions = listed(space.state, log, entry.revision) or [Version(entry.revision, entry.accept_ms)]
    current = versions.pop()
    is_wanted, is_needed = _version_demand(space, keys.owner_of_row(log.owner), author_id, current)
    if is_wanted:
        row_key = log.key(VERSION, current.revision)
        space.put(row_key, entry.message, None)
        versions.append(current._replace(size_bytes=len(row_key) + len(entry.message), is_needed=is_needed))
    if len(versions) > KEPT_MAX:
        # The original stays, because every reader of the entry may see it.
        at = max((at for at, each in enumerate(versions) if at and not each.is_needed), default=1)
        _delete(space, log.key(VERSION, versions.pop(at).revision))
    if versions:
        versions.append(Version(space.revision, space.clock_ms))
        row_key = log.key(VERSIONS, entry.revision)
        space.put(row_key, b"".join(_VERSION.pack(*each) for each in versions), space.get(row_key))
    return bool(versions)


def _version_demand(space: UserSpace, group_id: str, author_id: str, current: Version) -> tuple[bool, bool]:
    """Returns whether some reader may miss an edit, and whether one is likely to have seen `current`."""
    group = group_rows.find(space.state, group_id)
    # The members may have changed since `current`, so someone who saw it may have left.
    if group is None or group.broadcast or group.mod_revision > current.revision:
        return True, True
    is_wanted = False
    for user_id in group_rows.member_ids(space.state, group_id):
        space.looked_at += 2
        # The blocks of a member in another cell cannot be read.
        if not placement.serves(space, user_id):
            is_wanted = True
        elif (block_ms := _block_ms(space.state, user_id, author_id)) is not None:
            if block_ms >= current.write_ms:
                return True, True
            is_wanted = True
    return is_wanted, False


def _author(message: Message) -> str:
    """Returns the user whose blocks apply to a message, if any."""
    return "" if message.system else message.sender_id


def _block(state: StateReader, user_id: str, author_id: str) -> BlockedUser:
    return BlockedUser.FromString(state.get(keys.blocked_key(user_id, author_id)) or b"")


def _block_ms(state: StateReader, user_id: str, author_id: str) -> int | None:
    """Returns since when a user blocks an author, if the block covers groups."""
    block = _block(state, user_id, author_id)
    return block.block_time.ToMilliseconds() if block.scope == BLOCK_SCOPE_DIRECT_AND_GROUPS else None


def drop(space: UserSpace, log: Place, entry: Entry) -> None:
    """Deletes the earlier versions of an entry."""
    if entry.has_versions:
        for version in listed(space.state, log, entry.revision)[:-1]:
            _delete(space, log.key(VERSION, version.revision))
        _delete(space, log.key(VERSIONS, entry.revision))


def _delete(space: UserSpace, row_key: bytes) -> None:
    row = space.get(row_key)
    assert row is not None, f"version row {row_key.hex()} is missing"
    space.looked_at += work.of_row(row)
    space.delete(row_key, row)


def note_edit(space: UserSpace, user_id: str, event: Message, edit_revision: int) -> None:
    """Records the edit in an event for a member: in their journal unless they miss it, and in their view if a
    block has a bearing on that."""
    if space.level < features.MESSAGE_LIFETIME:
        return
    view, revision = group_view(user_id, event.group_id), event.event.edited.revision
    row_key = view.key(MISSED, revision)
    bounds, block = _bounds(space.state, row_key), _block(space.state, user_id, _author(event))
    thread = decode_thread(space.get(view.thread()) or b"")
    if (
        block.scope != BLOCK_SCOPE_DIRECT_AND_GROUPS
        and thread.cleared_revision < revision <= thread.last_revision
    ):
        journal.add_entry(space, view.owner, view.name, revision)
    is_ahead = space.level >= features.SKEWED_EDITS and event.edit_time.ToMilliseconds() > space.clock_ms
    if len(bounds) % 2 != (block.scope == BLOCK_SCOPE_DIRECT_AND_GROUPS):
        bounds.append(edit_revision)
    elif block.scope == BLOCK_SCOPE_DIRECT or (is_ahead and block.scope != BLOCK_SCOPE_DIRECT_AND_GROUPS):
        # An empty period marks the edit as seen. A later block can have an earlier time, because a block
        # keeps its time when its scope widens, and the clock of the group's cell can be ahead.
        bounds = [*(bounds[:-2] if bounds[-2:-1] == bounds[-1:] else bounds), edit_revision, edit_revision]
    else:
        return
    if len(bounds) > _BOUNDS_MAX:
        # Merging the two oldest periods can only hide more edits.
        del bounds[1:3]
    if revision <= thread.last_revision:
        _put_bounds(space, row_key, bounds)


def note_departure(space: UserSpace, user_id: str, group_id: str, join_revision: int, revision: int) -> None:
    """Records a membership that has ended, so that the user keeps seeing the edits made during it."""
    view = group_view(user_id, group_id)
    if space.level >= features.MESSAGE_LIFETIME and space.get(view.thread()) is not None:
        row_key = view.prefix(MEMBERSHIPS)
        _put_bounds(space, row_key, [*_bounds(space.state, row_key), join_revision, revision][-_BOUNDS_MAX:])


def show_edits_before(space: UserSpace, view: Place, join_revision: int) -> None:
    """Lets a channel's new member see all earlier edits, as if they had always been a member."""
    _put_bounds(space, view.prefix(MEMBERSHIPS), [0, join_revision])


def _bounds(state: StateReader, row_key: bytes) -> list[int]:
    """Returns the revisions at which periods alternately begin and end, so an odd insertion point lies inside
    one."""
    return [each for (each,) in struct.iter_unpack(">Q", state.get(row_key) or b"")]


def _put_bounds(space: UserSpace, row_key: bytes, bounds: Iterable[int]) -> None:
    space.put(row_key, b"".join(each.to_bytes(8) for each in bounds), space.get(row_key))


def _departure_in_flight(state: StateReader, user_id: str, group_id: str, join_revision: int) -> list[int]:
    """Returns the bounds of a membership that the group has ended, if `note_departure` is still to come.
    `join_revision` is that of the user's current membership according to the group, or 0."""
    listed = int.from_bytes(state.get(keys.user_group_key(user_id, group_id)) or b"")
    if listed in (0, join_revision):
        return []
    ended = group_rows.decode_memberships(state.get(group_rows.departure_key(group_id, user_id)))
    return next(([listed, each.leave_revision] for each in ended if each.join_revision == listed), [])


def as_seen(state: StateReader, view: Place, entry: Entry, level: int = features.LATEST) -> Entry:
    """Returns an entry that has earlier versions as the user of a view sees it. A command must follow the
    rules of a `level` that it has reached, because the version determines its work and the rows that it
    reads."""
    with_early_edits = level >= features.COMPARED_IMPORTS
    log, message = view.log(), Message.FromString(entry.message)
    user_id = keys.owner_of_row(view.owner)
    member = group_rows.member(state, message.group_id, user_id)
    memberships = _bounds(state, view.prefix(MEMBERSHIPS))
    if level >= features.DEPARTURES_IN_FLIGHT:
        joined = 0 if member is None else member.join_revision
        memberships += _departure_in_flight(state, user_id, message.group_id, joined)
    missed = _bounds(state, view.key(MISSED, entry.revision))
    block_ms = _block_ms(state, user_id, _author(message))
    # A block covers an edit in transit even if the clock of the group's cell is behind.
    undelivered = (
        0 if block_ms is None else pending_effects.first_in_transit(state, user_id, message.group_id)
    )

    def is_of_import(edit: Version) -> bool:
        if not message.HasField("original_time"):
            return False
        row = state.get(log.key(VERSION, edit.revision))
        return not (message if row is None else Message.FromString(row)).HasField("edit_time")

    def is_early(edit: Version) -> bool:
        """Returns whether an imported message was edited before the user first joined."""
        if not (with_early_edits and message.HasField("original_time")) or len(memberships) >= _BOUNDS_MAX:
            return False
        return edit.revision < min(memberships, default=0 if member is None else member.join_revision)

    def is_visible(edit: Version) -> bool:
        if is_of_import(edit):
            is_reader = member is not None or edit.revision < max(memberships, default=0)
            return is_reader and (block_ms is None or edit.write_ms < block_ms)
        is_member = member is not None and member.join_revision < edit.revision
        if not (is_member or bisect_right(memberships, edit.revision) % 2 or is_early(edit)):
            return False
        # An edit from another shard is in the log before it reaches the view.
        is_blocked = (
            block_ms is not None
            and edit.revision > max(missed, default=0)
            and (block_ms < edit.write_ms or 0 < undelivered <= edit.revision)
        )
        return not is_blocked and not bisect_right(missed, edit.revision) % 2

    versions = listed(state, log, entry.revision)
    for version in filter(lambda each: each is versions[0] or is_visible(each), reversed(versions)):
        if version is versions[-1] and (
            version.write_ms == message.edit_time.ToMilliseconds() or is_of_import(version)
        ):
            return entry
        if (row := state.get(log.key(VERSION, version.revision))) is not None:
            # An import can bring back a message that it has deleted, whose placeholder has no content type.
            is_placeholder = message.HasField("original_time") and not Message.FromString(row).content_type
            return replace(entry, message=row, kind=DELETED if is_placeholder else entry.kind)
    # The rows of another cell changed between two reads.
    message.ClearField("payload")
    return replace(entry, message=message.SerializeToString())
