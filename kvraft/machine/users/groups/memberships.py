"""Changes to the members of a group: the group's rows, each user's list of groups, and membership events."""

from __future__ import annotations

from collections.abc import Generator, Iterable, Iterator, Sequence
from functools import partial

from kvraft.api.limits import DEVICES_MAX, GROUPS_MAX
from kvraft.api.reasons import Reason
from kvraft.api.receipts import request_to_synchronize
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import features, work
from kvraft.machine.plain import Order, outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import blocks, conversation_settings, directory, fanout
from kvraft.machine.users.changes import recording
from kvraft.machine.users.core import (
    channel_rows,
    effects,
    exports,
    group_rows,
    keys,
    timers,
    user_incarnations,
)
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.row_kinds import USER, Kind, Pass, Timer
from kvraft.machine.users.core.rows import find_user, put_user, unqueued_receipt_devices
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.groups import departures, schedules
from kvraft.machine.users.history import (
    conversation_rows,
    history,
    history_rows,
    journal,
    recent,
    retention,
    versions,
)
from kvraft.machine.users.media import media_links
from kvraft.machine.users.queues import push_feed
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import group_pb2, message_pb2

Change = message_pb2.MessageEvent.Membership
Update = message_pb2.MessageEvent.GroupUpdate
_LOOKUP_WORK = 3
"""The cost of the rows that are read for one user, which `UserSpace.work` does not count."""


def put_group(space: UserSpace, group: group_pb2.Group) -> None:
    """Writes a group with this revision as its etag. A change of members renews its device directory."""
    row_key = keys.group_key(group.group_id)
    previous = space.get(row_key)
    if group.member_count != group_pb2.Group.FromString(previous or b"").member_count:
        directory.renew(space, group.group_id)  # no command both adds and removes members
    group.mod_revision = space.revision
    group.etag = str(space.revision)
    space.put(row_key, group.SerializeToString(deterministic=True), previous)


def delete_group(space: UserSpace, group_id: str) -> Iterator[int]:
    """Deletes a group without members, or a channel, in steps. Its history is hidden at once, and deleted by
    its timer."""
    _delete(space, keys.group_key(group_id))
    directory.forget(space, group_id)
    retention.recheck(space, history_rows.group_log(group_id), clear=True)
    media_links.end_group(space, group_id)
    if channel_rows.is_channel(space.state, group_id):
        channel_rows.add_broadcast(space, group_id, Effect(space, "left", group_id))
    elif space.level >= features.FORMER_MEMBER_NOTICE:
        yield from _notify_former_members(space, group_id, "")


def _notify_former_members(space: UserSpace, group_id: str, first_id: str) -> Iterator[int]:
    """Lets the views of former members drop the history of a deleted group. A timer continues what exceeds
    the budget. Its row has the deadline and the next user."""
    floor, row_key = retention.floor_effect(space, group_id), keys.group_key(group_id) + departures.NOTICE
    if (row := space.get(row_key)) is not None:  # also that of an earlier group with this ID
        timers.delete(space, int.from_bytes(row[:8]), departures.NOTICE, row_key)
        space.delete(row_key, row)
    for user_id, last in departures.of_group(space.state, group_id, first_id):
        if last.leave_revision == space.revision:  # the last members learn of it as they leave
            yield _LOOKUP_WORK
        elif space.is_spent:
            space.put(row_key, space.clock_ms.to_bytes(8) + user_id.encode(), None)
            timers.put(space, space.clock_ms, departures.NOTICE, row_key)
            return
        else:
            yield from effects.Route(space, group_id, [user_id]).send(floor)
            space.charge(_LOOKUP_WORK)
            yield _LOOKUP_WORK


def _continue_notices(space: UserSpace, row_key: bytes) -> None:
    first_id = (space.get(row_key) or b"")[8:].decode()
    for _ in _notify_former_members(space, keys.owner_of_row(row_key), first_id):
        pass


def put_member(space: UserSpace, group_id: str, changed: group_pb2.GroupMember) -> None:
    """Writes a member, new or not."""
    row_key = keys.member_key(group_id, changed.user_id)
    space.put(row_key, changed.SerializeToString(deterministic=True), space.get(row_key))
    if channel_rows.is_channel(space.state, group_id):
        channel_rows.update_reader(space, group_id, changed.user_id, join_revision=changed.join_revision)
        admin_row = keys.NO_ROW if changed.role >= group_rows.ADMIN else None
        space.write(channel_rows.admin_key(group_id, changed.user_id), admin_row)


def delete_member(space: UserSpace, group_id: str, user_id: str) -> None:
    """Deletes an existing member with their schedule and read marker. The departure is recorded, so that
    deletions still reach their copies."""
    member = group_rows.member(space.state, group_id, user_id)
    assert member is not None, f"{user_id!r} is not a member of {group_id!r}"
    departures.add_to_group(space, group_id, user_id, member.join_revision)
    schedules.forget(space, group_id, user_id)
    _delete(space, keys.member_key(group_id, user_id))
    space.write(history_rows.group_log(group_id).marker(user_id), None)
    if channel_rows.is_channel(space.state, group_id):
        channel_rows.update_reader(space, group_id, user_id, join_revision=0, leave_revision=space.revision)
        space.write(channel_rows.admin_key(group_id, user_id), None)


def _delete(space: UserSpace, row_key: bytes) -> None:
    row = space.get(row_key)
    assert row is not None, f"row {row_key.hex()} is not there"
    space.delete(row_key, row)


def read_invited(state: StateReader, user_ids: Iterable[str], actor_id: str) -> None:
    """Reads the foreign rows that `invite` needs."""
    for each in user_ids:
        for row_key in (keys.user_key(each), keys.blocked_key(each, actor_id), user_incarnations.key(each)):
            state.get(row_key)


def invite(
    space: UserSpace, group_id: str, user_ids: Iterable[str], actor_id: str
) -> Generator[int, None, list[str] | Failed]:
    """Adds a group to the lists of all these users or, if one does not exist or is in too many, of none.

    Returns those who joined. Users who block `actor_id` are left out after the same checks as the others, so
    that no error depends on a block."""
    checks_blocks = bool(actor_id) and space.level >= features.BLOCKED_INVITATIONS
    joined = []
    for user_id in user_ids:
        found = find_user(space.foreign, user_id)
        if found is None:
            return Failed(Reason.USER_NOT_FOUND, name=user_id)
        if found[0].groups >= GROUPS_MAX:
            return Failed(Reason.TOO_MANY_GROUPS, name=user_id)
        if not checks_blocks or blocks.scope(space.foreign, user_id, found[0].blocked, actor_id) is None:
            joined.append(user_id)
        yield _LOOKUP_WORK
    effect = Effect(space, "joined", group_id)
    effect.knows_owners = True
    yield from effects.Route(space, group_id, joined).send(effect)
    return joined


@effects.handler("joined", for_users=True)
def _joined(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> Iterator[int]:
    """Adds a group to its new members' lists. The group has already added a user who was erased in the
    meantime, so that membership is ended."""
    for user_id in (*effect.erased_ids, *user_ids):
        if space.get(keys.user_key(user_id)) is None or user_id in effect.erased_ids:
            yield from end_for_erased(space, user_id, effect.body, effect.revision)
        else:
            add_to_list(space, user_id, effect.body, effect.revision)
        yield _LOOKUP_WORK


def add_to_list(space: UserSpace, user_id: str, group_id: str, join_revision: int) -> None:
    """Adds a group to the list of a user who exists."""
    found, row_key = find_user(space.state, user_id), keys.user_group_key(user_id, group_id)
    assert found is not None, user_id
    (user, previous), listed = found, space.get(row_key)
    user.groups += listed is None
    put_user(space, user_id, user, previous)
    space.put(row_key, join_revision.to_bytes(8), listed)
    view = history_rows.group_view(user_id, group_id)
    if space.level >= features.REACTIONS and space.get(view.thread()) is not None:
        journal.add(space, view.owner, view.name, journal.REACTIONS)
    _note_membership(space, user_id, group_id)


def _note_membership(space: UserSpace, user_id: str, group_id: str) -> None:
    """Makes a user's devices synchronize a group after a join or departure, because only members see its read
    markers."""
    journal.add(space, keys.user_key(user_id), conversation_rows.name_of("", group_id), journal.MARKERS)
    _notify(space, user_id)


def _notify(space: UserSpace, user_id: str) -> None:
    """Sends a `synchronize` event to a user's connected devices that accept ephemeral events."""
    if space.level >= features.GROUP_NOTICES:
        for device_id in unqueued_receipt_devices(space.get(keys.user_key(user_id)) or b""):
            event = request_to_synchronize(user_id).message.SerializeToString()
            space.touched.receipts.append(((user_id, device_id), event))


def depart(
    space: UserSpace, group: group_pb2.Group, actor_id: str, change: Change, departed: Sequence[str]
) -> Iterator[int]:
    """Announces that members have been deleted, and removes the group from their lists."""
    # A group's effects reach only users who list the group (`user_incarnations`), so the event must precede
    # `left`.
    is_event_first = space.level >= features.INCARNATIONS
    if is_event_first:
        yield from announce(space, group, actor_id, change, departed)
    yield from effects.Route(space, group.group_id, departed).send(Effect(space, "left", group.group_id))
    if not is_event_first:
        yield from announce(space, group, actor_id, change, departed)


@effects.handler("left")
def _left(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> Iterator[int]:
    """Removes a group from the lists of former members, and records the departure for their view and for
    later deletions."""
    for user_id in user_ids:
        found, row_key = find_user(space.state, user_id), keys.user_group_key(user_id, effect.body)
        if found is not None and (listed := space.get(row_key)) is not None:
            user, previous = found
            user.groups -= 1
            put_user(space, user_id, user, previous)
            space.delete(row_key, listed)
            recent.forget(space, user_id, effect.body)
            versions.note_departure(space, user_id, effect.body, int.from_bytes(listed), effect.revision)
            _note_membership(space, user_id, effect.body)
            conversation_settings.leave(space, user_id, effect.body)
            push_feed.note_removal(space, user_id, conversation_rows.name_of("", effect.body))
            departures.add_to_user(space, user_id, effect.body, int.from_bytes(listed))
        yield _LOOKUP_WORK


def _forget_departure(space: UserSpace, row_key: bytes, _row: bytes = b"") -> None:
    """Deletes both records of a former membership (`departures`), given the key of the user's."""
    user_id = keys.owner_of_row(row_key)
    group_id = keys.last_part(row_key, keys.user_key(user_id) + departures.TAG)
    join_revision = departures.take_from_user(space, user_id, group_id)
    member = cell_pb2.Effect.Erased(user_id=user_id, join_revision=join_revision)
    effects.send(space, user_id, [group_id], Effect(space, "erased", member))


def _end_listed(space: UserSpace, row_key: bytes, row: bytes) -> Iterable[int]:
    """Ends a membership in the list of a user who is being erased."""
    user_id = keys.owner_of_row(row_key)
    group_id = keys.last_part(row_key, keys.user_group_key(user_id, ""))
    return end_for_erased(space, user_id, group_id, int.from_bytes(row))


def end_for_erased(space: UserSpace, user_id: str, group_id: str, join_revision: int) -> Iterable[int]:
    """Ends the membership of a user who is erased, in steps."""
    member = cell_pb2.Effect.Erased(user_id=user_id, join_revision=join_revision)
    return effects.Route(space, user_id, [group_id]).send(Effect(space, "erased", member))


@effects.handler("erased", early=True)
def _erased(space: UserSpace, group_ids: Sequence[str], effect: Effect) -> Iterator[int]:
    """Removes an erased user from a group and its former members. If no owner is left, the admin who joined
    first becomes one or, except in a channel, else the member who did."""
    group_id, user_id = group_ids[0], effect.body.user_id
    group, gone = group_rows.find(space.state, group_id), group_rows.member(space.state, group_id, user_id)
    # Another join revision belongs to a later membership, perhaps of the ID's next owner.
    if gone is not None and gone.join_revision == effect.body.join_revision:
        delete_member(space, group_id, user_id)
    departures.remove_from_group(space, group_id, user_id, effect.body.join_revision)
    if group is None or gone is None or gone.join_revision != effect.body.join_revision:
        return
    group.member_count -= 1
    if not group.member_count:
        yield from delete_group(space, group_id)
        recording.group_changed(space, group_id, "", Change(change=message_pb2.MEMBERSHIP_CHANGE_DELETED))
        return
    change = Change(change=message_pb2.MEMBERSHIP_CHANGE_LEFT, user_ids=[user_id])
    if gone.role == group_rows.OWNER:
        candidates = list(group_rows.possible_owners(space.state, group))
        space.looked_at += len(candidates)
        if candidates and all(each.role != group_rows.OWNER for each in candidates):
            successor = min(candidates, key=lambda each: (-each.role, each.join_revision, each.user_id))
            successor.role, change.new_owner_id = group_rows.OWNER, successor.user_id
            put_member(space, group_id, successor)
    put_group(space, group)
    yield from announce(space, group, "", change)


def work_ahead(group: group_pb2.Group, joining: int = 0, *, leaving: int = 0) -> int:
    """Returns the work that a command announces before it changes the members (`registry.Steps`)."""
    members = joining + (leaving if group.broadcast else group.member_count)
    return work.ahead_for_queues(members * DEVICES_MAX if group.membership_events else members)


def deletion_work(state: StateReader, group: group_pb2.Group) -> int:
    """Like `work_ahead`, for a command that deletes the group. That also visits the former members."""
    return (
        work.ENDLESS
        if departures.are_many(state, group.group_id)
        else work_ahead(group, leaving=group.member_count)
    )


def announce(
    space: UserSpace,
    group: group_pb2.Group,
    actor_id: str,
    change: Change | Update,
    departed: Sequence[str] = (),
) -> Iterator[int]:
    """Reports a change to the members and to those who `departed` with it, if the group enables events.

    Blocks do not apply: every member needs the member list."""
    recording.group_changed(space, group.group_id, actor_id, change)
    if group.broadcast:
        yield from _announce_in_channel(space, group.group_id, change)
        return
    # A join has its own record, and so has an event in the history.
    is_recorded = isinstance(change, Change) and (
        group.membership_events or change.change == message_pb2.MEMBERSHIP_CHANGE_CREATED
    )
    if not is_recorded:
        yield from _announce_silently(space, group)
    if not group.membership_events:
        return
    event = fanout.new_event(space, actor_id, "", "", group.group_id)
    if isinstance(change, Change):
        event.event.membership.CopyFrom(change)
        is_departure = change.change in (
            message_pb2.MEMBERSHIP_CHANGE_LEFT,
            message_pb2.MEMBERSHIP_CHANGE_REMOVED,
        )
        if is_departure and space.level >= features.DEPARTURE_TITLES:
            event.event.membership.title = group.title
    else:
        event.event.group_update.CopyFrom(change)
    effect = Effect(space, "enqueue", Order(), outgoing(event))
    members = group_rows.member_ids(space.state, group.group_id)  # without any, its history is deleted
    yield 0
    if members and isinstance(change, Change):  # released clients expect no other event in history
        history.add_to_group(space, effect)
    yield from effects.Route(space, group.group_id, [*members, *departed]).send(effect)


def _announce_in_channel(space: UserSpace, group_id: str, change: Change | Update) -> Iterable[int]:
    """Reports a change of a channel's fields to all members, and a new role only to its holder. Returns
    steps."""
    if isinstance(change, Update):
        return journal.add_for_members(space, group_id)
    has_new_role = change.user_ids[:] if change.role else list(filter(None, [change.new_owner_id]))
    return effects.Route(space, group_id, has_new_role).send(Effect(space, "group_announced", group_id))


def _announce_silently(space: UserSpace, group: group_pb2.Group) -> Iterable[int]:
    """Reports a change that adds nothing to the history. Returns steps."""
    if group.membership_events or space.level < features.GROUP_NOTICES:
        return journal.add_for_members(space, group.group_id)
    route = effects.Route(space, group.group_id, group_rows.member_ids(space.state, group.group_id))
    return route.send(Effect(space, "group_announced", group.group_id))


@effects.handler("group_announced")
def _announced(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> Iterator[int]:
    """Records a change of a group or its read markers for the members, and notifies their devices. A block in
    either direction hides a reader's marker."""
    name = conversation_rows.name_of("", effect.body)
    reader_id = "" if effect.message is None else effect.message.sender_id
    for user_id in user_ids:
        is_hidden = reader_id and blocks.is_between(space.foreign, reader_id, user_id)
        if not is_hidden and space.get(keys.user_group_key(user_id, effect.body)) is not None:
            kind = journal.MARKERS if reader_id else journal.SUMMARY
            journal.add(space, keys.user_key(user_id), name, kind)
            _notify(space, user_id)
        yield _LOOKUP_WORK


def _export(subject: exports.Subject) -> exports.Items:
    for group_id in group_rows.of_user(subject.state, subject.user_id):
        yield partial(_export_group, group_id)
    for group_id, leave_ms in departures.of_user(subject.state, subject.user_id):
        yield "former_group", {"group_id": group_id, "leave_time": exports.time_of(leave_ms)}


def _export_group(group_id: str, subject: exports.Subject) -> exports.Items:
    group = group_rows.find(subject.state, group_id)
    member = group_rows.member(subject.state, group_id, subject.user_id) or group_pb2.GroupMember()
    yield "group", exports.fields_of(member, group_id=group_id, title="" if group is None else group.title)


_TIMER = Timer(departures.TAG, departures.deadline, _forget_departure)
ERASURE_RANK = 20
Kind(USER, b"g", "groups", on_erase=[Pass(ERASURE_RANK, b"g", _end_listed)], export=_export).declare()
_ERASURE = Pass(40, departures.TAG, _forget_departure)
Kind(USER, departures.TAG, "groups", [_TIMER], on_erase=[_ERASURE], export=_export).declare()
_NOTICE_TIMER = Timer(departures.NOTICE, lambda row: int.from_bytes(row[:8]), _continue_notices)
Kind(keys.RowKind.GROUP, departures.NOTICE, "groups", [_NOTICE_TIMER]).declare()
