"""Events that report changes to the members of a group, if the group enables them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from kvraft.api.limits import DEVICES_MAX
from kvraft.machine import work
from kvraft.machine.users import events, history_rows, letters, lookups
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
    members = lookups.member_ids(space.state, group.group_id)
    user_ids = [*members, *departed]
    devices = [device for user_id in user_ids for device in lookups.devices_of(space.state, user_id)]
    yield from events.queue(space, message, devices)
    if members:  # otherwise the group has been deleted with its history
        encoded = message.SerializeToString(deterministic=True)
        yield from letters.keep_in_group(space, group.group_id, user_ids, history_rows.EVENT, encoded)
