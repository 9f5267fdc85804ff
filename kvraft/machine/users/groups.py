"""Groups as rows: a `Group`, and behind it a `GroupMember` for each member, with role and revision.

A membership is in two places: the second one lies under the user, finds the group and has the same revision
(`letters.joined`). A group always has an owner, and none without members exists.
"""

from __future__ import annotations

from collections.abc import Iterator, Set

from kvraft.machine.users import history_rows, keys, retention
from kvraft.machine.users.space import UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import group_pb2

FIELDS = ("title", "data")
"""What an update without a mask sets."""
OPTIONS = ("membership_events", "history_retention")
"""What an update sets only if its mask names it."""

MEMBER, ADMIN, OWNER = (
    group_pb2.GROUP_ROLE_MEMBER,
    group_pb2.GROUP_ROLE_ADMIN,
    group_pb2.GROUP_ROLE_OWNER,
)
"""Each may do what those before it may."""


def find(state: StateReader, group_id: str) -> group_pb2.Group | None:
    """Returns a group, if it exists."""
    row = state.get(keys.group_key(group_id))
    return None if row is None else group_pb2.Group.FromString(row)


def member(state: StateReader, group_id: str, user_id: str) -> group_pb2.GroupMember | None:
    """Returns a member of a group, if the user is one."""
    row = state.get(keys.member_key(group_id, user_id))
    return None if row is None else group_pb2.GroupMember.FromString(row)


def members(state: StateReader, group_id: str, after: str = "") -> Iterator[group_pb2.GroupMember]:
    """Yields the members of a group by id, from the first id after `after` on."""
    for _, row in state.scan(*keys.member_range(group_id, after)):
        yield group_pb2.GroupMember.FromString(row)


def member_ids(state: StateReader, group_id: str) -> list[str]:
    """Returns the ids of all members of a group, in order; none: there is no such group."""
    start, end = keys.member_range(group_id)
    return [keys.last_part(row_key, start) for row_key, _ in state.scan(start, end)]


def has_owner(state: StateReader, group_id: str, without: Set[str] = frozenset()) -> bool:
    """Returns whether a group has an owner besides these users."""
    return any(each.role == OWNER and each.user_id not in without for each in members(state, group_id))


def of_user(state: StateReader, user_id: str, after: str = "") -> Iterator[str]:
    """Yields the ids of the groups of a user, in order, from the first id after `after` on."""
    start, end = prefix, _ = keys.of_user_range(user_id, b"g")
    if after:
        start = keys.user_group_key(user_id, after) + b"\x00"
    for row_key, _ in state.scan(start, end):
        yield keys.last_part(row_key, prefix)


def put(space: UserSpace, group: group_pb2.Group) -> None:
    """Writes a group as this revision leaves it."""
    row_key = keys.group_key(group.group_id)
    group.mod_revision = space.revision
    group.etag = str(space.revision)
    space.put(row_key, group.SerializeToString(deterministic=True), space.get(row_key))


def delete(space: UserSpace, group_id: str) -> None:
    """Deletes a group without members. Its history is hidden at once, and deleted by its timer."""
    _delete(space, keys.group_key(group_id))
    retention.recheck(space, history_rows.group_log(group_id), clear=True)


def put_member(space: UserSpace, group_id: str, changed: group_pb2.GroupMember) -> None:
    """Writes a member, new or not."""
    row_key = keys.member_key(group_id, changed.user_id)
    space.put(row_key, changed.SerializeToString(deterministic=True), space.get(row_key))


def delete_member(space: UserSpace, group_id: str, user_id: str) -> None:
    """Deletes a member, who is there."""
    _delete(space, keys.member_key(group_id, user_id))
    marker = history_rows.group_log(group_id).marker(user_id)
    if space.get(marker) is not None:
        _delete(space, marker)


def _delete(space: UserSpace, row_key: bytes) -> None:
    row = space.get(row_key)
    assert row is not None, f"row {row_key.hex()} is not there"
    space.delete(row_key, row)
