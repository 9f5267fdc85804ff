"""Invariant checks of a user's rows, and of the indexes of sessions by lease."""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Iterator

from kvraft.internal.v1 import row_pb2
from kvraft.machine import leases
from kvraft.machine.users.accounts import contacts, sessions
from kvraft.machine.users.accounts.conversation_check import ConversationCheck
from kvraft.machine.users.core import keys, placement, row_kinds
from kvraft.machine.users.core.invariants import (
    DANGLING_REFERENCE,
    MISPLACED_INDEX,
    UNREADABLE_ROW,
    Report,
    read_row,
)
from kvraft.machine.users.core.rows import find_device
from kvraft.machine.users.history import journal
from kvraft.machine.users.history.history_check import HistoryCheck
from kvraft.machine.users.queues import queue_removals
from kvraft.machine.users.queues.queue_check import QueueCheck, count_abandoned
from kvraft.v1 import contact_pb2, group_pb2, session_pb2

_U64 = struct.Struct(">Q")


class UserCheck:
    """Receives the rows of one user, except media rows, in key order."""

    def __init__(self, report: Report, user_id: str) -> None:
        self.subject = f"user {user_id}"
        self._report = report
        self._user_id = user_id
        self._user = report.owner(keys.user_key(user_id), row_pb2.UserRow.FromString, self.subject)
        self._counts = Counter[str]()
        self._prekey_counts: dict[str, int] = {}
        self._segments = range(0)
        self._queue: QueueCheck | None = None
        self._history = HistoryCheck(report, keys.user_key(user_id), self.subject)
        self._conversations = ConversationCheck(report, user_id, self.subject)

    def row(self, rest: bytes, row: bytes) -> None:
        """Checks a row whose key continues with `rest` after the prefix."""
        name = rest[1:]
        match rest[:1]:
            case b"":
                pass  # read by the constructor
            case b"b":
                contact_pb2.BlockedUser.FromString(row)
                self._counts["blocked"] += 1
            case b"c":
                self._contact(name.decode(), contact_pb2.Contact.FromString(row))
            case b"d":
                self._contact_change(name, row)
            case b"g":
                self._membership(name.decode(), *_U64.unpack(row))
            case b"j":
                self._journal(name, row)
            case b"s":
                self._session(name.decode(), session_pb2.Session.FromString(row))
            case b"p":
                self._prekeys(name, row)
            case b"q":
                self._queue_row(name, row)
            case b"a" | b"h" | b"t" | b"u":
                self._history.row(rest, row)
            case b"o":
                self._conversations.row(name, row)
            case tag if (row_kinds.USER, tag) not in row_kinds.KINDS:
                self._report.found(UNREADABLE_ROW, self.subject, f"row {rest.hex()} has an unknown kind")

    def finish(self) -> None:
        """Compares the user's counters with the rows seen."""
        if self._queue is not None:
            self._queue.finish()
        self._history.finish()
        self._conversations.finish()
        if (user := self._user) is None:
            return
        counted = {
            "contacts": user.contacts,
            "deleted_contacts": user.deleted_contacts,
            "blocked": user.blocked,
            "groups": user.groups,
            "journal segments": max(0, self._segments.stop - self._segments.start),  # len() can overflow
            **self._prekey_counts,
        }
        for what, count in counted.items():
            self._report.compare(self.subject, what, count, self._counts[what])

    def _dangling(self, detail: str) -> None:
        self._report.found(DANGLING_REFERENCE, self.subject, detail)

    def _misplaced(self, detail: str) -> None:
        self._report.found(MISPLACED_INDEX, self.subject, detail)

    def _device(self, device_id: str, what: str) -> None:
        if self._user is not None and find_device(self._user, device_id) is None:
            self._dangling(f"has {what} of device {device_id!r}, which is not registered")

    def _membership(self, group_id: str, joined: int) -> None:
        """Checks a listed group against the group's own row, unless that may be in another cell."""
        self._counts["groups"] += 1
        member = read_row(
            group_pb2.GroupMember.FromString, self._report.state.get(keys.member_key(group_id, self._user_id))
        )
        if not self._report.has_delays and (member is None or member.join_revision != joined):
            self._dangling(
                f"joined group {group_id!r} at revision {joined}, but the group has no matching member"
            )

    def _journal(self, number: bytes, row: bytes) -> None:
        """Checks the journal's head (an empty `number`) or a segment. The head sorts first, and lists the
        segments."""
        if number:
            self._counts["journal segments"] += 1
            if _U64.unpack(number)[0] not in self._segments:
                self._dangling(f"has segment {int.from_bytes(number)}, which is not part of the journal")
        else:
            header, row = journal.decode_head(row)
            self._segments = range(header.first, header.end)
        revisions = [each.revision for each in journal.decode_records(row)]
        if revisions != sorted(revisions, reverse=True):
            self._misplaced("the records of the journal are not in revision order")

    def _contact(self, contact_id: str, contact: contact_pb2.Contact) -> None:
        self._counts["contacts"] += 1
        change_key = keys.contact_change_key(self._user_id, contact.mod_revision, contact_id)
        if self._report.state.get(change_key) is None:
            self._misplaced(f"contact {contact_id!r} is not indexed under revision {contact.mod_revision}")

    def _contact_change(self, rest: bytes, row: bytes) -> None:
        """Checks that a row of the change index has its counterpart: a contact, a tombstone or the pointer to
        one."""
        (revision,) = _U64.unpack_from(rest)
        contact_id = rest[_U64.size :].decode()
        state, user_id = self._report.state, self._user_id
        if not revision:  # points to a deletion
            (revision,) = _U64.unpack(row)
            deletion = state.get(keys.contact_change_key(user_id, revision, contact_id))
            is_indexed = deletion is not None and contacts.is_deletion(deletion)
        elif contacts.is_deletion(row):
            self._counts["deleted_contacts"] += 1
            is_indexed = state.get(keys.contact_deletion_key(user_id, contact_id)) == _U64.pack(revision)
        else:
            contact = read_row(
                contact_pb2.Contact.FromString, state.get(keys.contact_key(user_id, contact_id))
            )
            is_indexed = contact is not None and contact.mod_revision == revision
        if not is_indexed:
            self._misplaced(
                f"the index of revision {revision} lists contact {contact_id!r}, which does not have that "
                "revision"
            )

    def _session(self, device_id: str, session: session_pb2.Session) -> None:
        """Checks a session's device, lease and index row. A client's lease may be in another cell, and a
        moved session gets its gateway's lease only when its shard is adopted."""
        state = self._report.state
        self._device(device_id, "a session")
        index = sessions.index_of(state, session.lease_id, self._user_id, device_id)
        if index is keys.BY_GATEWAY:
            is_missing = not placement.is_moving(state) and not state.get(
                keys.gateway_lease_key(session.lease_id)
            )
        else:
            is_missing = not self._report.has_delays and leases.find(state, session.lease_id) is None
        if is_missing:
            self._dangling(
                f"the session of device {device_id!r} uses lease {session.lease_id}, which no longer exists"
            )
        elif state.get(index.session_key(session.lease_id, self._user_id, device_id)) is None:
            self._misplaced(
                f"the session of device {device_id!r} is not listed under lease {session.lease_id}"
            )

    def _prekeys(self, rest: bytes, row: bytes) -> None:
        name, _, tail = rest.partition(b"\x00")
        device_id = name.decode()
        match tail[:1]:
            case b"":
                row_pb2.PrekeysRow.FromString(row)
                self._device(device_id, "prekeys")
            case b"a":
                what = f"one-time {tail[1:].decode()} prekeys of device {device_id!r}"
                self._prekey_counts[what] = row_pb2.PrekeySetRow.FromString(row).one_time
            case b"k":
                algorithm = tail[1 : -_U64.size - 1].decode()
                self._counts[f"one-time {algorithm} prekeys of device {device_id!r}"] += 1

    def _queue_row(self, rest: bytes, row: bytes) -> None:
        """Passes a row to the check of its queue. The first row of another device completes the previous
        check."""
        name, _, tail = rest.partition(b"\x00")
        device_id = name.decode()
        if queue_removals.is_abandoned(self._report.state, self._user_id, device_id):
            count_abandoned(self._report, tail, row)
            return
        if self._queue is None or self._queue.device_id != device_id:
            if self._queue is not None:
                self._queue.finish()
            self._device(device_id, "a queue")
            self._queue = QueueCheck(self._report, self._user_id, device_id)
        self._queue.row(tail, row)


def check_lease_session(report: Report, index: keys.SessionIndex, row_key: bytes) -> None:
    """Checks a row of the index of sessions by lease."""
    lease_id, user_id, device_id = keys.session_of_lease_row(row_key)
    subject = f"lease {lease_id}"
    session = read_row(session_pb2.Session.FromString, report.state.get(keys.session_key(user_id, device_id)))
    if session is None or session.lease_id != lease_id:
        detail = f"lists a session of user {user_id!r}, device {device_id!r}, that does not belong to it"
        report.found(MISPLACED_INDEX, subject, detail)
    slot = keys.slot_of_row(row_key)
    if report.state.get(index.slot_key(lease_id, slot)) is None:
        report.found(MISPLACED_INDEX, subject, f"has sessions in slot {slot}, but no index row for that slot")


def check_lease_slots(report: Report, index: keys.SessionIndex) -> Iterator[None]:
    """Checks the index of slots by lease, pausing at each row."""
    for row_key, _ in report.state.scan(*index.slots):
        yield
        lease_id, slot = keys.slot_of_lease_row(row_key)
        if next(report.state.scan(*index.session_range(slot, lease_id)), None) is None:
            detail = f"is indexed for slot {slot}, but has no sessions there"
            report.found(MISPLACED_INDEX, f"lease {lease_id}", detail)
