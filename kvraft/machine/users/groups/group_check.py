"""Invariant checks of a group's rows."""

from __future__ import annotations

from kvraft.machine.users.core import keys, row_kinds
from kvraft.machine.users.core.invariants import COUNTER_LAW, DANGLING_REFERENCE, UNREADABLE_ROW, Report
from kvraft.machine.users.groups import departures, schedules
from kvraft.v1 import group_pb2


class GroupCheck:
    """Receives the rows of one group in key order."""

    def __init__(self, report: Report, group_id: str) -> None:
        self.subject = f"group {group_id}"
        self._report, self._group_id = report, group_id
        self._group: group_pb2.Group | None = None
        self._is_read = False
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
        elif rest.startswith(departures.TAG):
            user_id = rest[1:].decode()
            departures.decode_memberships(row)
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

    def finish(self) -> None:
        if self._group is not None:
            self._report.compare(self.subject, "member_count", self._group.member_count, self._members)
            if not self._owners:
                self._report.found(COUNTER_LAW, self.subject, "it has no owner")
