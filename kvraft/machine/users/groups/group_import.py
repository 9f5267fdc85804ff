"""The command that creates or updates a group for an import of its history, without announcing anything."""

from __future__ import annotations

from collections.abc import Generator, Iterator, Mapping
from itertools import islice

from kvraft.api.limits import GROUPS_MAX, MEMBERS_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import features, work
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import directory
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import channel_rows, group_rows, keys
from kvraft.machine.users.core.effects import Effect, Route
from kvraft.machine.users.core.registry import Steps, command, reading
from kvraft.machine.users.core.rows import find_user
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.groups import departures, group_merge, memberships, schedules
from kvraft.machine.users.groups.group_merge import Version
from kvraft.machine.users.history import entries, history_rows, import_rows, journal, retention
from kvraft.machine.users.history.history_rows import EVENT, Place, Thread
from kvraft.v1.group_pb2 import Group, GroupMember, ImportGroupRequest, ImportGroupResponse
from kvraft.v1.message_pb2 import Message

_ENTRIES_AT_ONCE = 1_000
_CHANGED = import_rows.refusal("the group was changed after its last import; import only its messages")
_DELETED = import_rows.refusal("the group was deleted after its last import")


@command(
    "import_group",
    work=lambda _, request: work.RECIPIENT_WORK * len(request.members),
    reads=lambda request: reading(*(keys.user_key(each.user_id) for each in request.members)),
    awaits=lambda _, request: [each.user_id for each in request.members],
)
def import_group(space: UserSpace, request: ImportGroupRequest) -> Steps:
    """Gives a group the requested fields and members."""
    if (request.update or request.validate_only) and space.level < features.COMPARED_IMPORTS:
        return import_rows.NOT_FINALIZED
    state, group_id = space.state, request.group.group_id
    if channel_rows.is_channel(state, group_id):
        return group_rows.unsupported("imports")
    log, before = history_rows.group_log(group_id), group_rows.find(state, group_id)
    members = [each for each in request.members if not revocations.was_erased(state, each.user_id)]
    if not members:
        return import_rows.refusal("all members of the group have been erased")
    roles = {each.user_id: each.role or group_rows.MEMBER for each in members}
    if group_rows.OWNER not in roles.values():
        roles[members[0].user_id] = group_rows.OWNER
    source = Version(request.group, roles)
    current = {each.user_id: each for each in group_rows.members(state, group_id)}
    if before is None:
        # A group without departures has lost its members in the restore of a cell.
        if (
            (request.update or space.level >= features.SAFE_IMPORTS)
            and import_rows.has_any_record(state, log)
            and any(departures.of_group(state, group_id))
        ):
            return _DELETED
        result: Version | Failed = Version(
            group_merge.with_fields(Group(group_id=group_id), request.group), roles
        )
    else:
        result = yield from _next_version(space, before, current, source, is_update=request.update)
    if isinstance(result, Failed):
        return result
    is_changed = result != (before, {user_id: each.role for user_id, each in current.items()})
    joining = [each for each in result.roles if each not in current]
    for user_id in joining:
        if (found := find_user(space.foreign, user_id)) is not None and found[0].groups >= GROUPS_MAX:
            return Failed(Reason.TOO_MANY_GROUPS, name=user_id)
    if request.validate_only:
        return ImportGroupResponse(group=before)
    if is_changed:
        yield from _write(space, result, current)
    if space.level >= features.COMPARED_IMPORTS and (record := import_rows.Record(state, log)).row:
        record.put_group_baseline(
            space, group_merge.next_baseline(source, result.group, record.group_baseline())
        )
    return ImportGroupResponse(group=result.group)


def _next_version(
    space: UserSpace, group: Group, members: Mapping[str, GroupMember], source: Version, *, is_update: bool
) -> Generator[int, None, Version | Failed]:
    """Returns what an existing group becomes, or why it cannot change."""
    log = history_rows.group_log(group.group_id)
    record = import_rows.Record(space.state, log)
    current = Version(group, {user_id: each.role for user_id, each in members.items()})
    result = Version(group_merge.with_fields(group, source.group), source.roles)
    if (baseline := record.group_baseline()) is None:
        undoes_change = _may_have_changed(space, record, group, members, result)
    else:
        merged = group_merge.merge(space.state, current, source, baseline)
        undoes_change = (merged != result and not is_update) or not merged.roles
        result = merged if is_update else result
    if result == current:
        return current
    if not record.row:
        return import_rows.refusal("the group exists and was not imported; import only its messages")
    refusal = yield from import_rows.live_refusal(space.state, log, record.last_revision, space.level)
    if refusal is not None:
        return refusal
    if undoes_change:
        return _CHANGED
    return Failed(Reason.GROUP_FULL) if len(result.roles) > MEMBERS_MAX else result


def _may_have_changed(
    space: UserSpace,
    record: import_rows.Record,
    group: Group,
    members: Mapping[str, GroupMember],
    result: Version,
) -> bool:
    """Returns whether `result` may undo a change to a group that has no baseline."""
    log = history_rows.group_log(group.group_id)
    thread = _thread(space, log)
    after = max(record.last_revision, thread.floor_revision())
    if space.level < features.COMPARED_IMPORTS:
        return thread.last_revision > after
    # Only a change of members leaves an event. A field is surely the import's if a join was the last write.
    if result.group != group and group.mod_revision > max(each.join_revision for each in members.values()):
        return True
    # A run that has only imported messages may have followed the change.
    state, group_id = space.state, group.group_id
    if any(
        group_merge.has_joined_in_app(state, group_id, each) for each in members if each not in result.roles
    ):
        return True
    if any(
        group_merge.has_left_in_app(state, group_id, each) for each in result.roles if each not in members
    ):
        return True
    later = islice(entries.scan(space.state, log, after, thread.last_revision), _ENTRIES_AT_ONCE)
    return any(each.kind == EVENT for each in later)


def _write(space: UserSpace, version: Version, current: Mapping[str, GroupMember]) -> Iterator[int]:
    """Stores a new or changed group, whose members so far are `current`."""
    group, roles = version
    group_id, log = group.group_id, history_rows.group_log(group.group_id)
    is_new = not group.HasField("create_time")
    joining = [each for each in roles if each not in current]
    leaving = [each for each in current if each not in roles]
    scheduling = schedules.senders_among(space, group_id, leaving)
    if scheduling or (joining and not is_new):
        yield work.ENDLESS
    else:
        yield work.ahead_for_queues(2 * (len(current) + len(joining)))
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
    if is_new:
        group.create_time.FromMilliseconds(space.clock_ms)
    group.member_count = len(roles)
    memberships.put_group(space, group)
    import_rows.Record(space.state, log).add(space, (), 0)
    retention.recheck(space, log)
    yield from Route(space, group_id, joining).send(Effect(space, "imported_user", True))
    yield from Route(space, group_id, joining).send(Effect(space, "joined", group_id))
    if joining:
        yield from _show_history(space, log, group_id, joining)
    yield from Route(space, group_id, leaving).send(Effect(space, "left", group_id))
    yield from schedules.cancel(space, group_id, scheduling)
    if not is_new:
        yield from journal.add_for_members(space, group_id)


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
        body.fills_view = space.level >= features.COMPARED_IMPORTS
        body.read.number, body.read.revision = found[-1].number, after
        for each in found:
            author = Message.FromString(each.message)
            entry = body.entries.add(revision=each.revision, number=each.number, floor_revision=floor)
            entry.sender_id = "" if author.system else author.sender_id
        yield from Route(space, group_id, user_ids).send(Effect(space, "group_import", body))
        yield len(found)
