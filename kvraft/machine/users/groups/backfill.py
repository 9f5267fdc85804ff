"""Shows a channel's earlier posts to its new members, as read."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from kvraft.internal.v1 import cell_pb2
from kvraft.machine.users.core import effects, keys
from kvraft.machine.users.core.effects import Effect, Route
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import entries, history, history_rows, journal, versions
from kvraft.machine.users.history.history_rows import SPAN, Thread, decode_thread


def send(space: UserSpace, group_id: str, user_ids: Sequence[str], join_revision: int) -> Iterable[int]:
    """Sends members the position of the last post before they joined, if there is one. Returns steps."""
    place = history_rows.group_log(group_id)
    floor = decode_thread(space.get(place.thread()) or b"").floor_revision()
    earlier = entries.scan(space.state, place, floor, join_revision, reverse=True)
    if floor >= join_revision or (last := next(earlier, None)) is None:
        return ()
    body = cell_pb2.Effect.Membership(group_id=group_id, join_revision=join_revision, floor_revision=floor)
    body.joined.number, body.joined.revision = last.number, last.revision
    return Route(space, group_id, user_ids).send(Effect(space, "backfill", body))


@effects.handler("backfill")
def _receive(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> Iterator[int]:
    for user_id in user_ids:
        listed = space.get(keys.user_group_key(user_id, effect.body.group_id))
        if listed == effect.body.join_revision.to_bytes(8):
            _show(space, user_id, effect.body, effect.arrival_revision)
        yield 0


def _show(space: UserSpace, user_id: str, given: cell_pb2.Effect.Membership, arrival_revision: int) -> None:
    """Gives a member's view one span from the start of the log, which replaces those of earlier
    memberships."""
    place, last = history_rows.group_view(user_id, given.group_id), given.joined
    if decode_thread(space.get(place.thread()) or b"").last_revision < last.revision:
        log = Thread(last.number, last.revision, trimmed_revision=given.floor_revision)
        log.active_revision = arrival_revision
        history.extend_view(space, user_id, given.group_id, log, False)
    for row_key, row in list(space.state.scan(*place.all(SPAN))):
        space.delete(row_key, row)
    view = decode_thread(space.get(place.thread()) or b"")
    view.after_number, view.after_revision = 0, given.floor_revision
    view.trimmed_revision = given.floor_revision
    view.read_revision = max(view.read_revision, last.revision)
    view.seen_number = max(view.seen_number, last.number)
    space.write(place.thread(), view.encode())
    versions.show_edits_before(space, place, given.join_revision)
    journal.add(space, place.owner, place.name, journal.RESET)
