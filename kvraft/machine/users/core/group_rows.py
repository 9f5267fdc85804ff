"""The rows of a group: a `Group`, followed by a `GroupMember` with role and join revision for each member.

Each membership is also stored under the user, with the same revision. Every group has at least one owner,
except for a channel whose last admin was erased.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Set
from functools import lru_cache
from typing import NamedTuple

from kvraft.api.limits import CHANNEL_MEMBERS_MAX, MEMBERS_MAX
from kvraft.api.reasons import Reason
from kvraft.machine.results import Failed
from kvraft.machine.users.core import channel_rows, keys
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import group_pb2

FIELDS = ("title", "data")
"""Before `features.PARTIAL_UPDATES`, an update without a mask replaces these."""
CONTROLS = ("admins_only", "disappear_after")
"""Such an update also applies those of these that are set."""
OPTIONS = ("membership_events", "history_retention", *CONTROLS)
"""The other fields that an update or an import can change."""
UPDATABLE = (*FIELDS, *OPTIONS, "open")

MEMBER, ADMIN, OWNER = (
    group_pb2.GROUP_ROLE_MEMBER,
    group_pb2.GROUP_ROLE_ADMIN,
    group_pb2.GROUP_ROLE_OWNER,
)
"""Each role includes the permissions of the previous ones."""

DEPARTURE_TAG = b"l"
_MEMBERSHIP = struct.Struct(">QQQ")


class Membership(NamedTuple):
    """A membership that has ended (`groups.departures`)."""

    join_revision: int
    leave_revision: int
    leave_ms: int


def departure_key(group_id: str, user_id: str = "") -> bytes:
    """Returns the key of a user's ended memberships in a group."""
    return keys.group_key(group_id) + DEPARTURE_TAG + user_id.encode()


def encode_memberships(ended: Iterable[Membership]) -> bytes:
    """Returns the row at a `departure_key`."""
    return b"".join([_MEMBERSHIP.pack(*each) for each in ended])


def decode_memberships(row: bytes | None) -> list[Membership]:
    """Decodes the row at a `departure_key`. Raises struct.error."""
    return [Membership(*each) for each in _MEMBERSHIP.iter_unpack(row or b"")]


def find(state: StateReader, group_id: str) -> group_pb2.Group | None:
    """Returns a group, if it exists."""
    row = state.get(keys.group_key(group_id))
    return None if row is None else group_pb2.Group.FromString(row)


def is_admins_only(state: StateReader, group_id: str) -> bool:
    """Returns whether a group exists, and only its admins may send."""
    return _is_admins_only(state.get(keys.group_key(group_id)) or b"")


@lru_cache(maxsize=1024)  # every group message needs it, and a group's row rarely changes
def _is_admins_only(row: bytes) -> bool:
    return group_pb2.Group.FromString(row).admins_only


def member(state: StateReader, group_id: str, user_id: str) -> group_pb2.GroupMember | None:
    """Returns a member of a group, if the user is one."""
    row = state.get(keys.member_key(group_id, user_id))
    return None if row is None else group_pb2.GroupMember.FromString(row)


def join_revision(state: StateReader, group_id: str, user_id: str) -> int | None:
    """Returns when a user joined a group, if they are a member."""
    row = state.get(keys.member_key(group_id, user_id))
    return None if row is None else _join_revision(row)


@lru_cache(maxsize=8192)  # every read receipt in a group needs two
def _join_revision(row: bytes) -> int:
    return group_pb2.GroupMember.FromString(row).join_revision


def members(state: StateReader, group_id: str, after: str = "") -> Iterator[group_pb2.GroupMember]:
    """Yields the members of a group in ID order, starting after `after`."""
    for _, row in state.scan(*keys.member_range(group_id, after)):
        yield group_pb2.GroupMember.FromString(row)


def member_ids(state: StateReader, group_id: str) -> list[str]:
    """Returns the IDs of a group's members in order; empty if the group does not exist."""
    start, end = keys.member_range(group_id)
    return [row_key[len(start) :].decode() for row_key, _ in state.scan(start, end)]


def possible_owners(state: StateReader, group: group_pb2.Group) -> Iterator[group_pb2.GroupMember]:
    """Yields the members who are owners or can succeed one. A channel's subscriber cannot, because they would
    see the others."""
    if not group.broadcast:
        return members(state, group.group_id)
    admins = (member(state, group.group_id, each) for each in channel_rows.admin_ids(state, group.group_id))
    return filter(None, admins)


def has_owner(state: StateReader, group: group_pb2.Group, without: Set[str] = frozenset()) -> bool:
    """Returns whether a group has an owner besides these users."""
    return any(each.role == OWNER and each.user_id not in without for each in possible_owners(state, group))


def capacity(group: group_pb2.Group) -> int:
    """Returns how many members a group can have."""
    return CHANNEL_MEMBERS_MAX if group.broadcast else MEMBERS_MAX


def unsupported(what: str) -> Failed:
    """Returns the refusal of something that channels lack."""
    return Failed(Reason.CHANNEL_UNSUPPORTED, metadata=(("cause", f"a channel has no {what}"),))


def of_user(state: StateReader, user_id: str, after: str = "") -> Iterator[str]:
    """Yields the IDs of a user's groups in order, starting after `after`."""
    start, end = prefix, _ = keys.of_user_range(user_id, b"g")
    if after:
        start = keys.user_group_key(user_id, after) + b"\x00"
    for row_key, _ in state.scan(start, end):
        yield keys.last_part(row_key, prefix)
