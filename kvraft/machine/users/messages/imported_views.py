"""The effects of an import (`imports`) on each participant: their entries, reactions and read state."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence, Set
from itertools import chain, groupby, islice

from kvraft.api.limits import READ_RECEIPT_MESSAGES_MAX
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import features
from kvraft.machine.plain import outgoing
from kvraft.machine.users.accounts import blocks, devices
from kvraft.machine.users.core import effects, group_rows, keys
from kvraft.machine.users.core.effects import Effect, Route
from kvraft.machine.users.core.rows import devices_and_blocks
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.groups import departures
from kvraft.machine.users.history import (
    entries,
    history,
    history_rows,
    journal,
    reaction_rows,
    reaction_writes,
    recent,
    removals,
    threads,
    unread,
)
from kvraft.machine.users.history.history_rows import (
    MESSAGE,
    SPAN,
    Place,
    Span,
    Thread,
    current_span,
    decode_span,
    decode_thread,
)
from kvraft.machine.users.history.import_rows import Imported, Mark, Record
from kvraft.machine.users.messages import cleared_rows, import_limits, import_updates, reactions
from kvraft.machine.users.messages.import_plan import Plan
from kvraft.machine.users.messages.imported_copies import Side
from kvraft.v1.contact_pb2 import BLOCK_SCOPE_DIRECT_AND_GROUPS
from kvraft.v1.message_pb2 import ImportHistoryRequest, Message

Entry = cell_pb2.Effect.ImportedEntry
DirectImport = cell_pb2.Effect.DirectImport
Position = tuple[int, int]
"""The number and revision of an entry."""
_NO_MESSAGE = Message()
_SKIPPED_MAX = 10_000
"""Entries that were not imported, which the searches for all readers of a request pass together."""


def _read_positions(
    space: UserSpace,
    log: Place,
    read_times: Sequence[ImportHistoryRequest.ReadTime],
    through: int,
    *,
    beyond_markers: bool = False,
    inexact: set[str] | None = None,
) -> dict[str, Position]:
    """Returns how far each listed user has read. The search goes back from the log's end or, if the request
    only repeats messages, `through` its last one. Below level 8, it ignores an entry that is too far back.
    `beyond_markers`: it may also ignore one that the user's shared marker has reached. `inexact` collects the
    users whose position may be too early."""
    thread = decode_thread(space.get(log.thread()) or b"")
    positions = {each.user_id: (0, 0) for each in read_times}
    waiting = sorted((each.time.ToMicroseconds(), each.user_id) for each in read_times)
    last = through or thread.last_revision
    newest = entries.scan(space.state, log, thread.floor_revision(), last, reverse=True)
    for entry in islice(newest, READ_RECEIPT_MESSAGES_MAX if waiting else 0):
        space.looked_at += 1
        if (message := Message.FromString(entry.message)).HasField("original_time"):
            while waiting and waiting[-1][0] >= message.original_time.ToMicroseconds():
                positions[waiting.pop()[1]] = entry.number, entry.revision
        if not waiting:
            break
        last = entry.revision - 1
    if space.level >= features.COMPARED_IMPORTS:
        search = _TimeSearch(space, log, last)
        for time_us, user_id in waiting:
            marker = int.from_bytes(space.get(log.marker(user_id)) or b"") if beyond_markers else 0
            positions[user_id] = search.last_until(time_us, max(thread.floor_revision(), marker))
            if search.has_given_up and inexact is not None and space.level >= features.SAFE_IMPORTS:
                inexact.add(user_id)
    return positions


class _TimeSearch:
    """Finds imported entries by their time, up to a revision. It passes each other entry only once. After
    `_SKIPPED_MAX` of them, it ignores what lies behind further ones, so a result may be too early."""

    def __init__(self, space: UserSpace, log: Place, through: int) -> None:
        self._space, self._log, self._through = space, log, through
        self._following: dict[int, tuple[int, Position] | None] = {}
        """The result of `_first_after` for the revision of each entry that was passed."""
        self.has_given_up = False

    def last_until(self, time_us: int, after: int) -> Position:
        """Returns the last imported entry up to a time, or zeros, by bisecting the revisions beyond `after`.
        The first probe is at their start, which ends most searches."""
        found, middle, through = (0, 0), after, self._through
        while after < through:
            first = self._first_after(middle)
            if first is not None and first[0] <= time_us:
                found = first[1]
                after = found[1]
            else:
                through = middle
            middle = (after + through) // 2
        return found

    def _first_after(self, revision: int) -> tuple[int, Position] | None:
        """Returns the time and position of the first imported entry after a revision."""
        found, passed = None, list[int]()
        for entry in entries.scan(self._space.state, self._log, revision, self._through):
            self._space.looked_at += 1
            if entry.revision in self._following:
                found = self._following[entry.revision]
                break
            if (message := Message.FromString(entry.message)).HasField("original_time"):
                found = message.original_time.ToMicroseconds(), (entry.number, entry.revision)
                break
            if entry.kind == MESSAGE and self._space.level >= features.SAFE_IMPORTS:
                break  # nothing is imported after a live message
            if len(self._following) + len(passed) >= _SKIPPED_MAX:
                self.has_given_up = True
                break
            passed.append(entry.revision)
        self._following.update(dict.fromkeys(passed, found))
        return found


def _share_marker(space: UserSpace, log: Place, user_id: str, revision: int) -> bool:
    """Advances the read marker that the other participants see. Returns whether it has moved."""
    is_later = revision > int.from_bytes(space.get(log.marker(user_id)) or b"")
    if is_later:
        space.write(log.marker(user_id), revision.to_bytes(8))
    return is_later


def _mark_read(space: UserSpace, place: Place, number: int, revision: int) -> None:
    """Advances a user's own read marker, if they have a view."""
    previous = space.get(place.thread())
    view = decode_thread(previous or b"")
    number, revision = min(number, view.last_number), min(revision, view.last_revision)
    if revision > view.read_revision or number > view.seen_number:
        unread.add(space, place, view, -unread.through(space.state, place, view, number))
        view.read_revision, view.seen_number = (
            max(revision, view.read_revision),
            max(number, view.seen_number),
        )
        space.put(place.thread(), view.encode(), previous)


def send_direct(  # noqa: PLR0917 - the state of one command
    space: UserSpace,
    request: ImportHistoryRequest,
    plan: Plan,
    added: Sequence[Imported],
    last_us: int,
    through: int,
) -> Iterator[int]:
    """Changes both sides. A marker or reaction that this side has already, or cannot take, may still be new
    to the peer's."""
    user_id, peer_id, body = request.user_id, request.peer_id, DirectImport()
    body.user_id, body.last_time_us, body.through_revision = user_id, last_us, through
    body.update, body.prevent_eviction = request.update, request.prevent_eviction
    body.keep_user_reactions = request.keep_user_reactions and space.level >= features.COMPARED_IMPORTS
    body.read_times.extend(request.read_times)
    body.edits.extend(plan.edits)
    body.deleted_message_ids.extend(request.deleted_message_ids)
    for item in plan.reacted:
        body.reacted.add(message={"message_id": item.message.message_id}, reactions=item.reactions)
    effect = Effect(space, "direct_import", body)
    effect.prepared = added = [*sorted(plan.restored), *added]
    _add_to_side(space, user_id, peer_id, effect)
    has_changes = added or plan.edits or plan.reacted or request.deleted_message_ids or request.read_times
    if has_changes and peer_id != user_id:
        route = Route(space, user_id, [peer_id])
        if not route.local:
            body.entries.extend([Entry(**each._asdict()) for each in added])
        yield from route.send(effect)


@effects.handler("direct_import")
def _receive_direct(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> None:
    _add_to_side(space, user_ids[0], effect.body.user_id, effect)


def _add_to_side(space: UserSpace, user_id: str, peer_id: str, effect: Effect) -> None:
    """Applies an import to one side of a direct conversation. Each side has a record of all messages,
    because either can own the next command."""
    log, body = history_rows.direct(user_id, peer_id), effect.body
    added = body.entries[:] if effect.prepared is None else effect.prepared
    if not devices.import_user(space, user_id):
        for entry in added:  # releases their files
            removals.report(space, log, entry.revision, entry.encoded)
        return
    side, written_before = Side(space.state, log), space.written
    record, is_new = side.record, not side.record.row
    is_blocking = space.get(keys.blocked_key(user_id, peer_id)) is not None
    if space.level >= features.COMPARED_IMPORTS or body.update:
        added = [each for each in added if not record.revision_of(each.message_id)]
    # The command has checked the limits, but other messages may have arrived since. What is dropped here is
    # not recorded either, so the next import finds it missing.
    if not (body.prevent_eviction and effect.is_delayed and _exceeds_limit(space, side, added, body)):
        if added:
            _add_messages(space, side, added, effect, is_blocking)
        for edit in body.edits:
            import_updates.edit(space, log, record, edit, effect.revision)
        _react(space, side, effect, is_blocking)
    for message_id in body.deleted_message_ids:
        import_updates.delete(space, log, record, message_id)
    if body.read_times:
        for reader_id, position in _read_positions(
            space, log, body.read_times, body.through_revision
        ).items():
            if reader_id == user_id:
                _mark_read(space, log, *position)
            elif reader_id == peer_id and not is_blocking:
                _share_marker(space, log, peer_id, position[1])
    # Restored messages come with edits. They have old revisions, at which no device looks for them.
    if is_new and not body.edits and not journal.is_late(space, effect):
        journal.notify(space, user_id)  # devices find it in the list of conversations
    elif space.written > written_before:
        journal.add(space, log.owner, log.name, journal.RESET)


def _exceeds_limit(space: UserSpace, side: Side, added: Sequence[Imported], body: DirectImport) -> bool:
    """Returns whether an import could evict. Under any quota, strangers' conversations evict each other."""
    growth = import_limits.growth_of(side, body.edits, body.reacted, is_update=body.update)
    limits = import_limits.limits_of(space, side, [len(each.encoded) for each in added], growth)
    return import_limits.refusal(side, limits) is not None


def _add_messages(
    space: UserSpace, side: Side, added: Sequence[Imported], effect: Effect, is_blocking: bool
) -> None:
    """Records messages on one side, and stores those that its user does not block."""
    user_id, shown = keys.owner_of_row(side.log.owner), []
    is_compared = space.level >= features.COMPARED_IMPORTS
    side.record.add(space, added, effect.body.last_time_us)
    for each in added:
        if (
            is_compared
            and each.revision <= side.thread.last_revision
            and entries.find(space.state, side.log, each.revision)
        ):
            continue  # only its record has expired, which happens earlier in a restored cell
        if each.sender_id == user_id or not is_blocking:
            shown.append(each)
        elif is_compared:
            side.record.put_mark(space, each.message_id, Mark(each.revision, is_blocked=True))
    if shown:
        sent = Effect(space, "keep_for_sender", True, outgoing(_NO_MESSAGE))
        sent.clock_ms = effect.clock_ms
        is_read = user_id not in [each.user_id for each in effect.body.read_times]
        history.add_imported(space, side.log, sent, shown, is_read)


def _react(space: UserSpace, side: Side, effect: Effect, is_blocking: bool) -> None:
    """Sets the reactions on one side."""
    log, body = side.log, effect.body
    user_id, peer_id = keys.owner_of_row(log.owner), log.name[1:].decode()
    wanted = import_updates.reactions_to_set(space, log, side.record, body.reacted, body)
    is_changed = False
    for revision, reactor_id, value in wanted:
        if reactor_id == user_id or not is_blocking or not value:
            summary = reaction_writes.change(space, log, revision, reactor_id, value, effect.clock_ms)
            is_changed = is_changed or summary is not None
        if reactor_id == user_id != peer_id:  # by this row, an erasure finds the peer's side
            slot_key = reaction_rows.slot_key(user_id, peer_id)
            if space.get(slot_key) is None:
                space.put(slot_key, keys.NO_ROW, None)
    import_updates.note_reactions(space, side.record, body.reacted, is_update=body.update)
    if is_changed:
        import_updates.evict_for_reactions(space, log)


def send_to_group(  # noqa: PLR0917 - the state of one command
    space: UserSpace,
    request: ImportHistoryRequest,
    added: Sequence[Entry],
    reacting: Set[str],
    through: int,
    inexact: set[str],
) -> Iterator[int]:
    """Stores the read markers in a group's log, and sends each participant their part of the import."""
    group_id, log = request.group_id, history_rows.group_log(request.group_id)
    positions = _read_positions(space, log, request.read_times, through, beyond_markers=True, inexact=inexact)
    default = (added[-1].number, added[-1].revision) if added else (0, 0)
    member_ids, readers = group_rows.member_ids(space.state, group_id), defaultdict[Position, list[str]](list)
    for user_id in member_ids:
        if user_id in positions:
            _share_marker(space, log, user_id, positions[user_id][1])
        readers[positions.get(user_id, default)].append(user_id)
    if not space.changed:
        return
    for (number, revision), user_ids in readers.items():
        read = {"number": number, "revision": revision}
        body = cell_pb2.Effect.GroupImport(group_id=group_id, entries=added, read=read)
        yield from Route(space, group_id, user_ids).send(Effect(space, "group_import", body))
    if others := sorted(reacting - set(member_ids)):
        thread = threads.load(space, log)[0]
        last = Entry(number=thread.last_number, revision=thread.last_revision)
        if space.level >= features.COMPARED_IMPORTS:  # a later member may see this entry, but no live one
            imported = entries.find(space.state, log, Record(space.state, log).last_revision)
            last = last if imported is None else Entry(number=imported.number, revision=imported.revision)
        body = cell_pb2.Effect.GroupImport(group_id=group_id, entries=[last])
        yield from Route(space, group_id, others).send(Effect(space, "group_import", body))


def show_to_late_members(
    space: UserSpace, request: ImportHistoryRequest, log: Place, plan: Plan, inexact: set[str]
) -> Iterator[int]:
    """Sends the messages that a group's log already had to the members who may not see them."""
    if not plan.late_ids or (row := space.get(log.thread())) is None:
        return
    floor = decode_thread(row).floor_revision()
    stored = sorted((each.mark.revision, each.number, each.message) for each in plan.stored if each.message)
    shown = [
        Entry(
            revision=revision,
            number=number,
            sender_id="" if message.system else message.sender_id,
            floor_revision=floor,
        )
        for revision, number, message in stored
        if revision > floor
    ]
    if not shown:
        return
    positions = _read_positions(space, log, request.read_times, shown[-1].revision, inexact=inexact)
    readers = defaultdict[Position, list[str]](list)
    for user_id in plan.late_ids:
        readers[positions.get(user_id, (shown[-1].number, shown[-1].revision))].append(user_id)
    for (number, revision), user_ids in readers.items():
        body = cell_pb2.Effect.GroupImport(group_id=request.group_id, entries=shown, fills_view=True)
        body.read.number, body.read.revision = number, revision
        yield from Route(space, request.group_id, user_ids).send(Effect(space, "group_import", body))


def announce_changes(space: UserSpace, group_id: str, revision: int) -> Iterator[int]:
    """Tells a group's members and former members that entries up to a revision were edited or deleted."""
    user_ids = dict.fromkeys(group_rows.member_ids(space.state, group_id))
    for user_id, _ in departures.of_group(space.state, group_id):
        user_ids[user_id] = None
        yield 1
    body = cell_pb2.Effect.GroupImport(group_id=group_id, changed_revision=revision)
    yield from Route(space, group_id, list(user_ids)).send(Effect(space, "group_import", body))


def _note_changes(space: UserSpace, user_id: str, group_id: str, revision: int) -> None:
    place = history_rows.group_view(user_id, group_id)
    if space.get(place.thread()) is not None:
        history.note_deletion_in_view(space, user_id, group_id, revision)
        journal.add(space, place.owner, place.name, journal.RESET)


@effects.handler("group_import")
def _receive_group(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> Iterator[int]:
    """Extends the views of members. Any other user gets an empty one, by which an erasure finds their
    reactions."""
    body, group_id = effect.body, effect.body.group_id
    for user_id in user_ids:
        if body.changed_revision:
            _note_changes(space, user_id, group_id, body.changed_revision)
            yield 1
            continue
        is_member = space.get(keys.user_group_key(user_id, group_id)) is not None
        if not (is_member or devices.import_user(space, user_id)):
            if space.get(keys.user_key(user_id)) is None:  # the erasure has not found these reactions
                yield from reactions.erase_in_group(space, user_id, group_id)
            continue
        place = history_rows.group_view(user_id, group_id)
        seen = decode_thread(space.get(place.thread()) or b"").last_revision
        if seen and not is_member and space.level >= features.COMPARED_IMPORTS:
            continue  # a former member keeps what they have seen
        shown = [each for each in body.entries if each.number and (each.revision > seen or body.fills_view)]
        if devices_and_blocks(space.get(place.owner) or b"")[1]:
            shown = [each for each in shown if not _blocks_in_groups(space, user_id, each.sender_id)]
        is_filled = _fill_view(space, user_id, group_id, [each for each in shown if each.revision <= seen])
        later = [each for each in shown if each.revision > seen]
        if body.fills_view and not (is_filled or later):
            yield len(shown) // 4
            continue
        for run in _runs(later):
            _extend(space, user_id, group_id, run)
        if not is_member:
            history.clear(space, place, space.revision)
        own = [each.number for each in shown if each.sender_id == user_id]
        _mark_read(space, place, max(body.read.number, own[-1] if own else 0), body.read.revision)
        journal.add(space, place.owner, place.name, journal.RESET)
        yield len(shown) // 4


def _runs(shown: Sequence[Entry]) -> Iterator[list[Entry]]:
    """Yields the entries in runs with consecutive numbers."""
    for _, run in groupby(enumerate(shown), lambda each: each[1].number - each[0]):
        yield [entry for _, entry in run]


def _fill_view(space: UserSpace, user_id: str, group_id: str, shown: Sequence[Entry]) -> bool:
    """Adds entries from before its end to a view. Returns whether it has lacked any."""
    if not shown:
        return False
    place, written_before = history_rows.group_view(user_id, group_id), space.written
    view, previous = threads.load(space, place)
    if view.cleared_revision >= shown[0].revision:  # by an import, if the user has reacted as a non-member
        own = cleared_rows.find(space.state, user_id, "", group_id).removed_revision
        view.cleared_revision = min(view.cleared_revision, max(own, shown[0].revision - 1))
    for run in _runs([each for each in shown if each.revision > view.cleared_revision]):
        first, last = run[0], run[-1]
        span = Span(first.number - 1, first.revision - 1, last.number, last.revision)
        _add_span(space, place, view, span, first.floor_revision)
    if view.encode() != previous:
        space.put(place.thread(), view.encode(), previous)
    if space.written == written_before:
        return False
    recent.forget(space, user_id, group_id)
    return True


def _add_span(space: UserSpace, place: Place, view: Thread, new: Span, floor: int) -> None:
    """Merges a span with those that it overlaps or adjoins. The caller writes `view`. A span up to the log's
    `floor` may have the numbers of an earlier log."""
    earlier = space.state.scan(*place.between(SPAN, floor, new.after_revision), reverse=True)
    rows = chain(
        islice(earlier, 1), space.state.scan(*place.between(SPAN, new.after_revision, view.last_revision))
    )
    touching = []
    for span in chain((decode_span(row) for _, row in rows), [current_span(view)]):
        if span.after_revision >= new.last_revision and span.after_number != new.last_number:
            break
        if span.last_revision > new.after_revision or span.last_number == new.after_number:
            touching.append(span)
    first = min([*touching, new], key=lambda each: each.after_revision)
    last = max([*touching, new], key=lambda each: each.last_revision)
    merged = last._replace(after_number=first.after_number, after_revision=first.after_revision)
    if touching == [merged]:
        return
    for span in touching:
        space.write(place.key(SPAN, span.last_revision), None)
    if merged.last_revision == view.last_revision:
        view.after_number, view.after_revision = merged.after_number, merged.after_revision
    else:
        space.write(place.key(SPAN, merged.last_revision), merged.encode())
    view.trimmed_revision = min(view.trimmed_revision, merged.after_revision)


def _blocks_in_groups(space: UserSpace, user_id: str, sender_id: str) -> bool:
    return blocks.scope(space.state, user_id, 1, sender_id) == BLOCK_SCOPE_DIRECT_AND_GROUPS


def _extend(space: UserSpace, user_id: str, group_id: str, run: Sequence[Entry]) -> None:
    """Extends a view by consecutive entries. The cost does not depend on their number."""
    place, first, last = history_rows.group_view(user_id, group_id), run[0], run[-1]
    log = Thread(first.number, first.revision, trimmed_revision=first.floor_revision)
    log.active_revision = space.revision
    history.extend_view(space, user_id, group_id, log, False)
    if last.number > first.number:
        view, previous = threads.load(space, place)
        view.last_number = last.number - 1
        space.put(place.thread(), view.encode(), previous)
        log.last_number, log.last_revision = last.number, last.revision
        history.extend_view(space, user_id, group_id, log, False)
