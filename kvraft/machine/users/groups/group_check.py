"""Invariant checks of a group's rows."""

from __future__ import annotations

from kvraft.machine.users.core import channel_rows, group_rows, keys, row_kinds
from kvraft.machine.users.core.invariants import COUNTER_LAW, DANGLING_REFERENCE, UNREADABLE_ROW, Report
from kvraft.machine.users.groups import departures, schedules
from kvraft.v1 import group_pb2


class GroupCheck:
    """Receives the rows of one group in key order."""

    def __init__(self, report: Report, group_id: str) -> None:
        self.subject = f"group {group_id}"
        self._report, self._group_id = report, group_id
        self._group: group_pb2.Group | None = None
        self._is_channel = channel_rows.is_channel(report.state, group_id)
        # The rows of a deleted channel are removed in steps.
        self._is_read = self._is_channel and report.state.get(keys.group_key(group_id)) is None
        self._members = self._owners = 0

    def row(self, rest: bytes, row: bytes) -> None:
        """Checks a row whose key continues with `rest` after the prefix."""
        report = self._report
        if not self._is_read and not rest.startswith(
            (departures.TAG, departures.NOTICE)
        ):  # they outlive the group
            row_key, self._is_read = keys.group_key(self._group_id), True
            self._group = report.owner(row_key, group_pb2.Group.FromString, self.subject)
        if rest.startswith(b"m"):
            user_id, member = rest[1:].decode(), group_pb2.GroupMember.FromString(row)
            self._members += 1
            self._owners += member.role == group_pb2.GROUP_ROLE_OWNER
            if (
                not report.has_delays
                and report.state.get(keys.user_group_key(user_id, self._group_id)) is None
            ):
                detail = f"member {user_id!r} has no matching membership row"
                report.found(DANGLING_REFERENCE, self.subject, detail)
            if self._is_channel:
                self._check_indexes(member)
        elif rest.startswith(departures.TAG):
            user_id = rest[1:].decode()
            group_rows.decode_memberships(row)
            if not report.has_delays and not departures.has_left(report.state, user_id, self._group_id):
                detail = f"former member {user_id!r} has no matching row"
                report.found(DANGLING_REFERENCE, self.subject, detail)
        elif rest.startswith(schedules.TAG):
            user_id = rest[1:].decode()
            if report.state.get(keys.member_key(self._group_id, user_id)) is None:
                detail = f"has the schedule of {user_id!r}, who is not a member"
                report.found(DANGLING_REFERENCE, self.subject, detail)
        elif rest and (keys.RowKind.GROUP, rest[:1]) not in row_kinds.KINDS:
            report.found(UNREADABLE_ROW, self.subject, f"row {rest.hex()} has an unknown kind")

    def _check_indexes(self, member: group_pb2.GroupMember) -> None:
        """Checks that a channel's roster and list of admins agree with a member."""
        state, group_id, user_id = self._report.state, self._group_id, member.user_id
        if channel_rows.reader(state, group_id, user_id).join_revision != member.join_revision:
            self._report.found(DANGLING_REFERENCE, self.subject, f"member {user_id!r} is not on the roster")
        is_listed = state.get(channel_rows.admin_key(group_id, user_id)) is not None
        if is_listed != (member.role >= group_pb2.GROUP_ROLE_ADMIN):
            self._report.found(
                DANGLING_REFERENCE, self.subject, f"the list of admins is wrong for {user_id!r}"
            )

    def finish(self) -> None:
        if self._group is not None:
            self._report.compare(self.subject, "member_count", self._group.member_count, self._members)
            if not self._owners and not self._is_channel:
                self._report.found(COUNTER_LAW, self.subject, "it has no owner")
