"""Combines the source's changes to an imported group with those that were made in the app, which win."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from kvraft.machine.users.accounts import settings
from kvraft.machine.users.core import group_rows
from kvraft.machine.users.groups import departures
from kvraft.machine.users.history import entries, history_rows
from kvraft.machine.users.history.import_rows import Baseline, encode_baseline
from kvraft.storage.interfaces import StateReader
from kvraft.v1.group_pb2 import GROUP_ROLE_UNSPECIFIED, Group, GroupRole

_FIELDS = (*group_rows.FIELDS, *group_rows.OPTIONS)
_NO_MEMBER = GROUP_ROLE_UNSPECIFIED


class Version(NamedTuple):
    """A group with the role of each member."""

    group: Group
    roles: Mapping[str, GroupRole]


def next_baseline(source: Version, group: Group, previous: Baseline | None) -> bytes:
    """Returns the encoded baseline after an import has led to `group`. A field that the source omits stays
    the import's, unless it was changed."""
    values = {user_id: _role(role) for user_id, role in source.roles.items()}
    for name in _FIELDS:
        kept = _field(group, name) if previous and previous.has(_name(name), _field(group, name)) else b""
        values[_name(name)] = _field(source.group, name) or kept
    return encode_baseline(values)


def _name(field_name: str) -> str:
    """Returns a field's name in a baseline, which no user ID can equal."""
    return f"\0{field_name}"


def _field(group: Group, name: str) -> bytes:
    alone = Group()
    settings.copy_fields(group, alone, [name])
    return alone.SerializeToString(deterministic=True)


def _role(role: GroupRole) -> bytes:
    return bytes((role,)) if role else b""


def with_fields(group: Group, source: Group, baseline: Baseline | None = None) -> Group:
    """Returns a group with the fields that are set in `source`, except those that have changed since the
    `baseline`."""
    result = Group()
    result.CopyFrom(group)
    names = [field.name for field, _ in source.ListFields() if field.name in _FIELDS]
    if baseline is not None:
        names = [each for each in names if baseline.has(_name(each), _field(group, each))]
    settings.copy_fields(source, result, names)
    return result


def _is_announced(state: StateReader, group_id: str, revision: int) -> bool:
    """Returns whether a change of members has left an event, which that of an import never does."""
    entry = entries.find(state, history_rows.group_log(group_id), revision) if revision else None
    return entry is not None and entry.kind == history_rows.EVENT


def has_joined_in_app(state: StateReader, group_id: str, user_id: str) -> bool:
    """Returns whether a user is known to have become a member in the app."""
    return _is_announced(state, group_id, group_rows.join_revision(state, group_id, user_id) or 0)


def has_left_in_app(state: StateReader, group_id: str, user_id: str) -> bool:
    """Returns whether a user's last membership is known to have been ended in the app."""
    return _is_announced(state, group_id, departures.last_leave_revision(state, group_id, user_id))


def merge(state: StateReader, current: Version, source: Version, baseline: Baseline) -> Version:
    """Returns a group with the source's value wherever it still has that of the `baseline`."""
    group_id, roles = current.group.group_id, {}
    for user_id in dict.fromkeys((*source.roles, *current.roles)):
        role, given = current.roles.get(user_id, _NO_MEMBER), source.roles.get(user_id, _NO_MEMBER)
        if not role and has_left_in_app(state, group_id, user_id):
            continue
        # A member who has vanished without a departure was lost in the restore of a cell.
        is_lost = not role and not departures.is_listed(state, group_id, user_id)
        is_invited = not given and has_joined_in_app(state, group_id, user_id)
        if is_lost or (baseline.has(user_id, _role(role)) and not is_invited):
            role = given
        elif baseline.has(user_id, b""):  # they have joined in the app, and perhaps in the source
            role = max(role, given)
        if role:
            roles[user_id] = role
    if roles and group_rows.OWNER not in roles.values():
        roles[max(roles, key=roles.__getitem__)] = group_rows.OWNER
    return Version(with_fields(current.group, source.group, baseline), roles)
