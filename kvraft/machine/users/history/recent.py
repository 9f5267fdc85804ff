"""The newest messages of a group in another cell, as a member's view has received them.

    04 <S> 01 <user> 00 h g <group> 00 n    the floor of the log, and then the revisions of those messages

They are consecutive, lasting and not deleted, and end with the view's last entry. A read marker among them
therefore needs no row of the group's cell. Every effect that may have removed one of them deletes the row.
"""

from __future__ import annotations

from kvraft.api import binary
from kvraft.machine import features
from kvraft.machine.users.core import placement
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history.history_rows import RECENT, Place, Thread, group_view
from kvraft.storage.interfaces import StateReader

MESSAGES_MAX = 64
_WIDTH = 8


def append(space: UserSpace, place: Place, view: Thread, log: Thread) -> None:
    """Records the last entry of a log, before the view's own last entry is changed."""
    row_key, floor = place.prefix(RECENT), log.floor_revision()
    previous, kept = space.get(row_key), b""
    if not 0 < log.messages_from <= log.last_number:
        space.write(row_key, None)
        return
    if previous is not None and _is_current(previous, view):
        earlier = log.last_number - max(log.messages_from, view.after_number + 1)
        start = max(_WIDTH, len(previous) - _WIDTH * min(earlier, MESSAGES_MAX - 1))
        # The message at the marker stays, because the user's other devices may repeat that marker.
        first = max(floor + 1, view.cleared_revision + 1, view.read_revision)
        while start < len(previous) and binary.number_at(previous, start) < first:
            start += _WIDTH
        kept = previous[start:]
    space.put(row_key, binary.numbered(binary.numbered(b"", b"", floor), kept, log.last_revision), previous)


def forget(space: UserSpace, user_id: str, group_id: str) -> None:
    """Makes a member's markers read the group's log, until the next message arrives."""
    if placement.is_sharded(space) and space.level >= features.RECENT_MESSAGES:
        space.write(group_view(user_id, group_id).prefix(RECENT), None)


def _is_current(row: bytes, view: Thread) -> bool:
    """The row falls behind while a move has put the group into the member's cell."""
    return binary.number_at(row, len(row) - _WIDTH) == view.last_revision


def log_through(state: StateReader, place: Place, view: Thread, revision: int) -> Thread | None:
    """Returns the group's log as it was after its last entry up to a revision, or None unless that entry is a
    recent message that the user has not cleared."""
    row = state.get(place.prefix(RECENT))
    if row is None or not _is_current(row, view):
        return None
    log, at = Thread(), len(row) - _WIDTH
    log.last_number = view.last_number
    while at and binary.number_at(row, at) > revision:
        at -= _WIDTH
        log.last_number -= 1
    log.trimmed_revision, log.last_revision = binary.number_at(row, 0), binary.number_at(row, at)
    log.messages_from = log.last_number
    return log if at and log.last_revision > view.cleared_revision else None
