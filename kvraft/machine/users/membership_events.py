"""Events that report changes to the members of a group, if the group enables them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from kvraft.api.limits import DEVICES_MAX
from kvraft.internal.v1.cell_pb2 import Effect
from kvraft.machine import work
from kvraft.machine.users import events, groups, history_rows, letters, lookups, outbox
from kvraft.machine.users.space import UserSpace
from kvraft.v1 import group_pb2, message_pb2

Change = message_pb2.MessageEvent.Membership


def work_ahead(group: group_pb2.Group, joining: int = 0) -> int:
    """Returns the work that a command announces before it changes the members (`functions.Steps`)."""
    return (
        work.ahead_for_queues((group.member_count + joining) * DEVICES_MAX) if group.membership_events else 0
    )


def announce(
    space: UserSpace, group: group_pb2.Group, actor_id: str, change: Change, departed: Sequence[str] = ()
) -> Iterator[int]:
    """Reports a change that has just been applied to the members and to those who `departed` with it.

    Blocks do not apply: every member needs the member list."""
    if not group.membership_events:
        return
    message = events.new(space, actor_id, "", "", group.group_id)
    message.event.membership.CopyFrom(change)
    members = groups.member_ids(space.state, group.group_id)
    local, remote = outbox.split(space, group.group_id, [*members, *departed])
    yield from events.queue(space, message, lookups.devices_for(space.state, message, local))
    encoded, log = message.SerializeToString(deterministic=True), None
    if members:  # otherwise the group has been deleted with its history
        readers = lookups.existing(space.state, local)
        log = yield from letters.keep_in_group(space, group.group_id, readers, history_rows.EVENT, encoded)
    letters.post_message(space, group.group_id, remote, encoded, Effect.Enqueue(), log)


def erased(space: UserSpace, user_id: str, group_id: str, join_revision: int) -> Iterator[int]:
    """Ends the membership of a user who is erased."""
    if outbox.is_local(space, user_id, group_id):
        yield from remove_erased(space, user_id, group_id, join_revision)
    else:
        effect = Effect(erased=Effect.Erased(user_id=user_id, join_revision=join_revision))
        outbox.post(space, user_id, outbox.to(group_id), effect)


def remove_erased(space: UserSpace, user_id: str, group_id: str, join_revision: int) -> Iterator[int]:
    """The group's part of `erased`. It does nothing if that membership has already ended."""
    member = groups.member(space.state, group_id, user_id)
    if member is None or member.join_revision != join_revision:
        return
    new_owner_id = letters.erased(space, user_id, group_id)
    if (group := groups.find(space.state, group_id)) is not None:
        change = Change(
            change=message_pb2.MEMBERSHIP_CHANGE_LEFT, user_ids=[user_id], new_owner_id=new_owner_id
        )
        yield from announce(space, group, "", change)
