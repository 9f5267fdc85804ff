"""The commands that change groups and their members.

Group roles are checked here and not at admission, because they may change while a command is in flight. An
`actor_id` has the role that it has at the command's position in the log. An empty one is the application.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from kvraft.api.limits import MEMBERS_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1.row_pb2 import ChannelRow
from kvraft.machine import features, work
from kvraft.machine.caller import END_USER
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import settings
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import channel_rows, group_rows
from kvraft.machine.users.core.group_rows import ADMIN, MEMBER, OWNER
from kvraft.machine.users.core.registry import Steps, command
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.groups import backfill, memberships, schedules
from kvraft.machine.users.groups.memberships import Change, announce
from kvraft.machine.users.history import history_rows, journal, retention
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import group_pb2, message_pb2

# --- groups ---------------------------------------------------------------------------------------


def _actor(_: StateReader, request: Any) -> list[str]:
    """Returns the user whose history must show the membership event."""
    return [request.actor_id] if request.actor_id else []


def _creation_reads(request: group_pb2.CreateGroupRequest) -> Callable[[StateReader], object]:
    """The first members may be in other cells, and `invite` needs their rows."""
    return lambda state: memberships.read_invited(
        state, (request.owner_id, *request.member_ids), request.owner_id
    )


@command(
    "create_group",
    work=MEMBERS_MAX,
    reads=_creation_reads,
    awaits=lambda _, request: (request.owner_id, *request.member_ids),
)
def create(space: UserSpace, request: group_pb2.CreateGroupRequest) -> Steps:
    """Creates a group with its first members."""
    group_id = request.group.group_id
    if group_rows.find(space.state, group_id) is not None:
        return Failed(Reason.GROUP_EXISTS)
    if channel_rows.is_channel(space.state, group_id):
        return Failed(Reason.CHANNEL_BUSY)
    group = group_pb2.Group(group_id=group_id)
    settings.copy_fields(request.group, group, (*group_rows.FIELDS, *group_rows.OPTIONS))
    if request.group.broadcast and space.level >= features.CHANNELS:
        group.broadcast, group.admins_only, group.open = True, True, request.group.open
    yield memberships.work_ahead(group, 1 + len(request.member_ids))
    joined = yield from memberships.invite(
        space, group_id, (request.owner_id, *request.member_ids), request.owner_id
    )
    if isinstance(joined, Failed):
        return joined
    if group.broadcast:
        channel_rows.put(space, group_id, ChannelRow())
    yield from _add(space, group_id, (request.owner_id,), OWNER)
    yield from _add(space, group_id, joined[1:], MEMBER)
    group.member_count = len(joined)
    group.create_time.FromMilliseconds(space.clock_ms)
    memberships.put_group(space, group)
    change = Change(change=message_pb2.MEMBERSHIP_CHANGE_CREATED, user_ids=joined)
    yield from announce(space, group, request.owner_id, change)
    return group_pb2.CreateGroupResponse(group=group)


@command("update_group")
def update(space: UserSpace, request: group_pb2.UpdateGroupRequest) -> Steps:
    """Changes a group's title, data or options."""
    group = _permitted(space, request.group.group_id, request.actor_id, ADMIN)
    if isinstance(group, Failed):
        return group
    if request.etag and request.etag != group.etag:
        return Failed(Reason.ETAG_MISMATCH)
    before = group_pb2.Group()
    before.CopyFrom(group)
    paths = request.update_mask.paths or _default_paths(space, request.group)
    settings.copy_fields(request.group, group, paths)
    if space.level >= features.CHANNELS and (refusal := _option_refusal(group, request.group)) is not None:
        return refusal
    changed = [name for name in group_rows.UPDATABLE if getattr(group, name) != getattr(before, name)]
    is_announced = bool(changed) and space.level >= features.CONVERSATION_CONTROLS
    yield memberships.work_ahead(group)
    if "history_retention" in paths:
        retention.recheck(space, history_rows.group_log(group.group_id))
    memberships.put_group(space, group)
    if is_announced:
        change = memberships.Update(fields=changed, title=group.title if "title" in changed else "")
        yield from announce(space, group, request.actor_id, change)
    else:
        yield from journal.add_for_members(space, group.group_id)
    return group_pb2.UpdateGroupResponse(group=group)


def _option_refusal(updated: group_pb2.Group, given: group_pb2.Group) -> Failed | None:
    """Returns why an update does not suit the kind of its group."""
    if not updated.broadcast and (given.broadcast or updated.open):
        cause = "`broadcast` can be set only at creation, and `open` needs it"
        return Failed(Reason.INVALID_ARGUMENT, metadata=(("cause", cause),))
    if updated.broadcast and updated.membership_events:
        return group_rows.unsupported("membership events")
    if updated.broadcast and not updated.admins_only:
        return group_rows.unsupported("senders other than its admins")
    return None


def _default_paths(space: UserSpace, group: group_pb2.Group) -> Sequence[str]:
    """Returns the fields that an update without a mask sets."""
    given = [field.name for field, _ in group.ListFields()]
    if space.level >= features.PARTIAL_UPDATES:
        return [name for name in group_rows.UPDATABLE if name in given]
    controls = [name for name in group_rows.CONTROLS if name in given]
    if not controls or space.level < features.CONVERSATION_CONTROLS:
        return group_rows.FIELDS
    # A request with only controls must not clear the title and data.
    return [*group_rows.FIELDS, *controls] if group.title or group.data else controls


@command("delete_group", work=MEMBERS_MAX, awaits=_actor)
def delete(space: UserSpace, request: group_pb2.DeleteGroupRequest) -> Steps:
    """Deletes a group and its memberships, if it exists."""
    if group_rows.find(space.state, request.group_id) is None:
        return group_pb2.DeleteGroupResponse(deleted=False)
    group = _permitted(space, request.group_id, request.actor_id, OWNER)
    if isinstance(group, Failed):
        return group
    if request.etag and request.etag != group.etag:
        return Failed(Reason.ETAG_MISMATCH)
    yield memberships.deletion_work(space.state, group)
    # A channel's other members follow in steps.
    departed = (
        _actor(space.state, request)
        if group.broadcast
        else group_rows.member_ids(space.state, group.group_id)
    )
    for user_id in departed:
        memberships.delete_member(space, request.group_id, user_id)
        yield 0
    yield from memberships.delete_group(space, request.group_id)
    change = Change(change=message_pb2.MEMBERSHIP_CHANGE_DELETED)
    yield from memberships.depart(space, group, request.actor_id, change, departed)
    return group_pb2.DeleteGroupResponse(deleted=True)


# --- members --------------------------------------------------------------------------------------


@command(
    "add_group_members",
    work=MEMBERS_MAX,
    reads=lambda request: lambda state: memberships.read_invited(state, request.user_ids, request.actor_id),
    awaits=lambda state, request: (*_actor(state, request), *request.user_ids),
)
def add_members(space: UserSpace, request: group_pb2.AddGroupMembersRequest) -> Steps:
    """Atomically adds the users who are not members yet."""
    found = group_rows.find(space.state, request.group_id)
    joins_freely = found is not None and found.open and list(request.user_ids) == [request.actor_id]
    group = _permitted(space, request.group_id, "" if joins_freely else request.actor_id, ADMIN)
    if isinstance(group, Failed):
        return group
    new = [
        each for each in request.user_ids if group_rows.member(space.state, request.group_id, each) is None
    ]
    if group.member_count + len(new) > group_rows.capacity(group):
        return Failed(Reason.GROUP_FULL)
    # Users are added without their consent, so a channel gives an end user no more reach than a group.
    is_invitation = bool(new) and not joins_freely and space.space.caller.name.startswith(END_USER)
    if group.broadcast and is_invitation and group.member_count + len(new) > MEMBERS_MAX:
        cause = f"an end user can add others to a channel only up to {MEMBERS_MAX:,} members"
        return Failed(Reason.GROUP_FULL, metadata=(("cause", cause),))
    yield memberships.work_ahead(group, len(new))
    joined = yield from memberships.invite(space, request.group_id, new, request.actor_id)
    if isinstance(joined, Failed):
        return joined
    if joined:
        yield from _add(space, request.group_id, joined, MEMBER)
        if group.broadcast:
            yield from backfill.send(space, request.group_id, joined, space.revision)
        group.member_count += len(joined)
        memberships.put_group(space, group)
        change = Change(change=message_pb2.MEMBERSHIP_CHANGE_ADDED, user_ids=joined)
        yield from announce(space, group, request.actor_id, change)
    return group_pb2.AddGroupMembersResponse(added=len(joined), group=group)


@command("remove_group_members", work=MEMBERS_MAX, awaits=_actor)
def remove_members(space: UserSpace, request: group_pb2.RemoveGroupMembersRequest) -> Steps:
    """Atomically removes the users who are members."""
    group_id = request.group_id
    leaving = [
        found
        for each in request.user_ids
        if (found := group_rows.member(space.state, group_id, each)) is not None
    ]
    # Leaving needs no role, and succeeds for a former member too.
    leaves = list(request.user_ids) == [request.actor_id]
    others = [each.role for each in leaving if each.user_id != request.actor_id]
    # An admin may remove only plain members.
    min_role = ADMIN if max(others, default=MEMBER) == MEMBER else OWNER
    group = _permitted(space, group_id, "" if leaves else request.actor_id, min_role)
    if isinstance(group, Failed):
        return group
    if not leaving:
        return group_pb2.RemoveGroupMembersResponse(removed=0)
    is_emptied = len(leaving) == group.member_count
    owner_ids = {each.user_id for each in leaving if each.role == OWNER}
    if owner_ids and not is_emptied and not group_rows.has_owner(space.state, group, without=owner_ids):
        return Failed(Reason.LAST_OWNER)
    departed = [each.user_id for each in leaving]
    sender_ids = schedules.senders_among(space, group_id, departed)
    work_ahead = (
        memberships.deletion_work(space.state, group)
        if is_emptied
        else memberships.work_ahead(group, leaving=len(leaving))
    )
    # Canceling scheduled messages searches the queues of all members, whose size is not known here.
    yield work.ENDLESS if sender_ids else work_ahead
    for user_id in departed:
        memberships.delete_member(space, group_id, user_id)
        yield 0
    if is_emptied:
        yield from memberships.delete_group(space, group_id)
    else:
        group.member_count -= len(leaving)
        memberships.put_group(space, group)
    kind = message_pb2.MEMBERSHIP_CHANGE_LEFT if leaves else message_pb2.MEMBERSHIP_CHANGE_REMOVED
    change = Change(change=kind, user_ids=departed)
    yield from memberships.depart(space, group, request.actor_id, change, departed)
    yield from schedules.cancel(space, group_id, sender_ids)
    return group_pb2.RemoveGroupMembersResponse(removed=len(leaving))


@command("set_group_member_role", awaits=_actor)
def set_member_role(space: UserSpace, request: group_pb2.SetGroupMemberRoleRequest) -> Steps:
    """Changes a member's role."""
    group_id = request.group_id
    group = _permitted(space, group_id, request.actor_id, OWNER)
    if isinstance(group, Failed):
        return group
    member = group_rows.member(space.state, group_id, request.user_id)
    if member is None:
        return Failed(Reason.MEMBER_NOT_FOUND, name=request.user_id)
    role = request.role or MEMBER
    if member.role != role:
        if member.role == OWNER and not group_rows.has_owner(space.state, group, without={member.user_id}):
            return Failed(Reason.LAST_OWNER)
        yield memberships.work_ahead(group)
        member.role = role
        memberships.put_member(space, group_id, member)
        memberships.put_group(space, group)
        change = Change(
            change=message_pb2.MEMBERSHIP_CHANGE_ROLE_CHANGED,
            user_ids=[member.user_id],
            role=group_pb2.GroupRole.Name(role),
        )
        yield from announce(space, group, request.actor_id, change)
    return group_pb2.SetGroupMemberRoleResponse()


def _add(
    space: UserSpace, group_id: str, user_ids: Iterable[str], role: group_pb2.GroupRole
) -> Iterator[int]:
    for user_id in user_ids:
        member = group_pb2.GroupMember(user_id=user_id, role=role, join_revision=space.revision)
        memberships.put_member(space, group_id, member)
        yield 0


def _permitted(
    space: UserSpace, group_id: str, actor_id: str, min_role: group_pb2.GroupRole
) -> group_pb2.Group | Failed:
    """Returns the group if the actor has at least the role `min_role` in it."""
    group = group_rows.find(space.state, group_id)
    if group is None:
        return Failed(Reason.GROUP_NOT_FOUND, name=group_id)
    if actor_id:
        actor = group_rows.member(space.state, group_id, actor_id)
        if actor is None or revocations.is_erased_member(space.state, actor_id, actor.join_revision):
            return Failed(Reason.NOT_MEMBER, name=actor_id)
        if actor.role < min_role:
            return Failed(Reason.NOT_ADMIN, name=actor_id)
    return group
