"""The command that creates or updates a group for an import of its history, without announcing anything."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from kvraft.api.limits import GROUPS_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import work
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import directory, settings
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import group_rows, keys
from kvraft.machine.users.core.effects import Effect, Route
from kvraft.machine.users.core.registry import Steps, command, reading
from kvraft.machine.users.core.rows import find_user
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.groups import memberships, schedules
from kvraft.machine.users.history import entries, history_rows, import_rows, journal, retention
from kvraft.machine.users.history.history_rows import Place, Thread
from kvraft.v1.group_pb2 import Group, GroupMember, ImportGroupRequest, ImportGroupResponse
from kvraft.v1.message_pb2 import Message

_ENTRIES_AT_ONCE = 1_000


@command(
    "import_group",
    work=lambda _, request: work.RECIPIENT_WORK * len(request.members),
    reads=lambda request: reading(*(keys.user_key(each.user_id) for each in request.members)),
    awaits=lambda _, request: [each.user_id for each in request.members],
)
def import_group(space: UserSpace, request: ImportGroupRequest) -> Steps:
    """Gives a group the requested fields and members."""
    state, group_id = space.state, request.group.group_id
    log, before = history_rows.group_log(group_id), group_rows.find(state, group_id)
    members = [each for each in request.members if not revocations.was_erased(state, each.user_id)]
    if not members:
        return import_rows.refusal("all members of the group have been erased")
    roles = {each.user_id: each.role or group_rows.MEMBER for each in members}
    if group_rows.OWNER not in roles.values():
        roles[members[0].user_id] = group_rows.OWNER
    current = {each.user_id: each for each in group_rows.members(state, group_id)}
    group = group_rows.find(state, group_id) or Group(group_id=group_id)
    given = {field.name for field, _ in request.group.ListFields()}
    settings.copy_fields(request.group, group, sorted(given & {*group_rows.FIELDS, *group_rows.OPTIONS}))
    if before is None:
        group.create_time.FromMilliseconds(space.clock_ms)
    elif group == before and roles == {user_id: each.role for user_id, each in current.items()}:
        return ImportGroupResponse(group=group)
    elif not (record := import_rows.Record(space, log)).row:
        return import_rows.refusal("the group exists and was not imported; import only its messages")
    elif record.has_live_message(state, log):
        return import_rows.IN_USE
    elif _thread(space, log).last_revision > max(record.last_revision, _thread(space, log).floor_revision()):
        return import_rows.refusal("the group was changed after its last import; import only its messages")
    joining = [each for each in roles if each not in current]
    leaving = [each for each in current if each not in roles]
    for user_id in joining:
        if (found := find_user(space.foreign, user_id)) is not None and found[0].groups >= GROUPS_MAX:
            return Failed(Reason.TOO_MANY_GROUPS, name=user_id)
    scheduling = schedules.senders_among(space, group_id, leaving)
    yield (
        work.ENDLESS
        if scheduling or (before and joining)
        else work.ahead_for_queues(2 * len(roles | current))
    )
    for user_id in leaving:
        memberships.delete_member(space, group_id, user_id)
        yield 0
    for user_id, role in roles.items():
        revision = current[user_id].join_revision if user_id in current else space.revision
        memberships.put_member(
            space, group_id, GroupMember(user_id=user_id, role=role, join_revision=revision)
        )
        yield 0
    if joining and len(joining) == len(leaving):  # `put_group` notices only a change of the count
        directory.renew(space, group_id)
    group.member_count = len(roles)
    memberships.put_group(space, group)
    import_rows.Record(space, log).add((), 0)
    retention.recheck(space, log)
    yield from Route(space, group_id, joining).send(Effect(space, "imported_user", True))
    yield from Route(space, group_id, joining).send(Effect(space, "joined", group_id))
    yield from _show_history(space, log, group_id, joining) if joining else ()
    yield from Route(space, group_id, leaving).send(Effect(space, "left", group_id))
    yield from schedules.cancel(space, group_id, scheduling)
    yield from journal.add_for_members(space, group_id) if before else ()
    return ImportGroupResponse(group=group)


def _thread(space: UserSpace, log: Place) -> Thread:
    return history_rows.decode_thread(space.get(log.thread()) or b"")


def _show_history(space: UserSpace, log: Place, group_id: str, user_ids: list[str]) -> Iterator[int]:
    """Gives new members the messages of earlier imports, as read."""
    thread = _thread(space, log)
    after = floor = thread.floor_revision()
    while found := list(
        islice(entries.scan(space.state, log, after, thread.last_revision), _ENTRIES_AT_ONCE)
    ):
        body, after = cell_pb2.Effect.GroupImport(group_id=group_id), found[-1].revision
        body.read.number, body.read.revision = found[-1].number, after
        for each in found:
            author = Message.FromString(each.message)
            entry = body.entries.add(revision=each.revision, number=each.number, floor_revision=floor)
            entry.sender_id = "" if author.system else author.sender_id
        yield from Route(space, group_id, user_ids).send(Effect(space, "group_import", body))
        yield len(found)
