"""Looks at every row of user data, at one moment, for what breaks a law.

One pass in the order of the keys, in steps, so that whoever asks can breathe in between. A user's rows come
one after the other, so what a user counts is compared where they end. How many entries refer to each shared
body must be remembered until the body comes: about 200 bytes of memory for each, most of all of those that
several users share, which come last.

Each finding is one law that one row breaks. Rows that the engine cannot read as they were written are none of
these: they stop the node.
"""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import islice

from google.protobuf.message import DecodeError

from kvraft.internal.v1 import row_pb2
from kvraft.machine import leases, shards
from kvraft.machine.send_result import SendResult
from kvraft.machine.users.accounts import contacts
from kvraft.machine.users.auth import audit
from kvraft.machine.users.core import keys, timers
from kvraft.machine.users.core.invariants import (
    COUNTER_LAW,
    DANGLING_REFERENCE,
    MISPLACED_INDEX,
    ORPHANED_BODY,
    REFERENCE_COUNT,
    UNREADABLE,
    UNREADABLE_ROW,
    Finding,
    RowT,
    queue_subject,
    read_row,
)
from kvraft.machine.users.core.rows import find_device
from kvraft.machine.users.history import history_check, history_rows
from kvraft.machine.users.history.history_check import HistoryCheck
from kvraft.machine.users.media import media_check, media_rows
from kvraft.machine.users.messages import deduplication
from kvraft.machine.users.push import push_check
from kvraft.machine.users.queues import push_feed
from kvraft.machine.users.queues.queue_check import QueueCheck
from kvraft.machine.users.queues.queue_rows import QueueRow
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import contact_pb2, group_pb2, message_pb2, session_pb2

_U32 = struct.Struct(">I")
_U64 = struct.Struct(">Q")
_DEADLINES: dict[bytes, Callable[[bytes], int]] = {
    history_rows.TIMER: history_check.deadline,
    push_feed.TIMER: push_check.deadline,
    media_rows.TAG: media_check.deadline,
}
"""By kind of timer: reads the deadline in a row."""


class StateCheck:
    """The check of one state, which must stay as it is: a view."""

    __slots__ = (
        "_references",
        "_rows",
        "_state",
        "checked_rows",
        "findings",
        "is_sharded",
        "media",
        "progress",
    )

    def __init__(self, state: StateReader) -> None:
        self._state = shards.served(state, shards.COMPLETE)
        self.is_sharded = shards.cell(state) is not None
        """If so, rows of different owners are not compared: they may be in different cells."""
        self._references: Counter[bytes] = Counter()
        """How many entries refer to the body of this row."""
        self.media = media_check.MediaCheck(self)
        self._rows = self._check()
        self.checked_rows = 0
        self.progress = 0.0
        """How much of the whole that is, roughly: from 0 to 1."""
        self.findings: list[Finding] = []
        """What was found so far; may be emptied."""

    def step(self, rows_max: int) -> bool:
        """Looks at so many more rows. False: there were none left."""
        looked_at = sum(1 for _ in islice(self._rows, rows_max))
        self.checked_rows += looked_at
        return looked_at > 0

    # --- the pass: it stops at each row -------------------------------------------------------------

    def _check(self) -> Iterator[None]:
        yield from self._owned()
        yield from self._shared_bodies()
        yield from self._lease_slots()
        yield from self._sent()
        yield from self._due()
        yield from self._due_slots()
        yield from self._timers()
        yield from push_check.check_ready(self)
        yield from self.media.shared_rows()
        yield from self._audit()
        self.progress = 1.0

    def _owned(self) -> Iterator[None]:
        """Checks slot by slot: users and groups, one after the other, then the bodies that queues of one user
        share, to which only users of the slot refer, and the sessions of leases."""
        owner: _User | _Group | HistoryCheck | None = None
        prefix = b"\xff"
        for row_key, row in self._state.scan(*keys.OWNED):
            yield
            kind = keys.kind_of_row(row_key)
            if kind in (keys.RowKind.OUTBOX, keys.RowKind.INBOX):
                continue
            if kind is keys.RowKind.MEDIA_LINK:
                self.media.link(row_key, row)
                continue
            if kind is keys.RowKind.BODY:
                self._body(row_key, row)
                continue
            if kind is keys.RowKind.LEASE_SESSION:
                self._lease_session(row_key)
                continue
            if not row_key.startswith(prefix):
                if owner is not None:
                    owner.finish()
                prefix = keys.owner_prefix(row_key)
                # The last tenth is for what follows.
                self.progress = 0.9 * keys.slot_of_row(row_key) / keys.SLOTS
                owner = self._owner_check(kind, prefix)
            assert owner is not None
            try:
                owner.row(row_key[len(prefix) :], row)
            except UNREADABLE as error:
                self.found(UNREADABLE_ROW, owner.subject, f"row {row_key.hex()}: {error}")
        if owner is not None:
            owner.finish()

    def _owner_check(self, kind: keys.RowKind, prefix: bytes) -> _User | _Group | HistoryCheck:
        name = keys.owner_of_row(prefix)
        if kind is keys.RowKind.GROUP_HISTORY:
            return HistoryCheck(self, prefix, f"history of group {name}")
        return _User(self, name) if kind is keys.RowKind.USER else _Group(self, name)

    def _shared_bodies(self) -> Iterator[None]:
        """Yields the bodies that queues of several users share; then all references are known."""
        for row_key, row in self._state.scan(*keys.SHARED_BODIES):
            yield
            self._body(row_key, row)
        self.progress = 0.95
        for body_key, found in self._references.items():
            self.found(
                DANGLING_REFERENCE,
                _body_subject(body_key),
                f"is missing, but {found} entries refer to it",
            )

    def _body(self, row_key: bytes, row: bytes) -> None:
        """Checks a body, or how many share it, behind all entries that can refer to it."""
        body_key, is_count = keys.body_of_row(row_key)
        subject = _body_subject(body_key)
        if not is_count:
            if self._state.get(keys.body_references_key(body_key)) is None:
                self.found(REFERENCE_COUNT, subject, "has no reference count")
            try:
                message_pb2.Message.FromString(row)
            except DecodeError as error:
                self.found(UNREADABLE_ROW, subject, str(error))
            return
        found = self._references.pop(body_key, 0)
        counted = _U32.unpack(row)[0] if len(row) == _U32.size else -1
        if not found:
            self.found(ORPHANED_BODY, subject, f"no entry refers to it, but its reference count is {counted}")
        elif counted != found:
            self.found(
                REFERENCE_COUNT, subject, f"{found} entries refer to it, but its reference count is {counted}"
            )

    def _lease_session(self, row_key: bytes) -> None:
        lease_id, user_id, device_id = keys.session_of_lease_row(row_key)
        subject = f"lease {lease_id}"
        session = read_row(
            session_pb2.Session.FromString, self._state.get(keys.session_key(user_id, device_id))
        )
        if session is None or session.lease_id != lease_id:
            self.found(
                MISPLACED_INDEX,
                subject,
                f"lists a session of user {user_id!r}, device {device_id!r}, that does not belong to it",
            )
        slot = keys.slot_of_row(row_key)
        if self._state.get(keys.lease_slot_key(lease_id, slot)) is None:
            self.found(
                MISPLACED_INDEX, subject, f"has sessions in slot {slot}, but no index row for that slot"
            )

    def _lease_slots(self) -> Iterator[None]:
        for row_key, _ in self._state.scan(*keys.LEASE_SLOTS):
            yield
            lease_id, slot = keys.slot_of_lease_row(row_key)
            if next(self._state.scan(*keys.lease_session_range(slot, lease_id)), None) is None:
                self.found(
                    MISPLACED_INDEX,
                    f"lease {lease_id}",
                    f"is indexed for slot {slot}, but has no sessions there",
                )

    def _sent(self) -> Iterator[None]:
        for row_key, row in self._state.scan(*keys.SENT):
            yield
            try:
                SendResult(row[deduplication.FINGERPRINT_BYTES :]).tell_service(
                    message_pb2.SendMessageResponse()
                )
            except UNREADABLE as error:
                self.found(UNREADABLE_ROW, "deduplication records", f"row {row_key.hex()}: {error}")

    def _due(self) -> Iterator[None]:
        slot = -1
        for row_key, _ in self._state.scan(*keys.DUE):
            yield
            due_ms, user_id, device_id = keys.queue_of_due_row(row_key)
            queue = read_row(QueueRow.decode, self._state.get(keys.queue_key(user_id, device_id)))
            if queue is None or row_key != keys.due_key(queue.due_ms, user_id, device_id):
                self.found(
                    MISPLACED_INDEX,
                    queue_subject(user_id, device_id),
                    "has a different time in the deadline index",
                )
            elif keys.slot_of_row(row_key) != slot:
                slot = keys.slot_of_row(row_key)
                if self._state.get(keys.due_slot_key(due_ms, slot)) is None:
                    self.found(
                        MISPLACED_INDEX,
                        f"slot {slot}",
                        f"its deadline {due_ms} is missing from the deadline index",
                    )

    def _due_slots(self) -> Iterator[None]:
        for row_key, _ in self._state.scan(*keys.DUE_SLOTS):
            yield
            due_ms, slot = keys.slot_of_due_row(row_key)
            first = next(self._state.scan(*keys.due_range(slot)), None)
            if first is None or keys.queue_of_due_row(first[0])[0] != due_ms:
                self.found(
                    MISPLACED_INDEX, f"slot {slot}", f"is indexed at {due_ms}, which is not its deadline"
                )

    def _timers(self) -> Iterator[None]:
        for timer, _ in self._state.scan(*timers.ALL):
            yield
            due_ms, kind, row_key = timers.parts(timer)
            row = self._state.get(row_key)
            if row is None or (kind in _DEADLINES and read_row(_DEADLINES[kind], row) != due_ms):
                self.found(
                    MISPLACED_INDEX, "timers", f"row {row_key.hex()} does not have the deadline {due_ms}"
                )

    def _audit(self) -> Iterator[None]:
        for row_key, row in self._state.scan(*keys.AUDIT):
            yield
            try:
                audit.decode(row)
            except DecodeError as error:
                self.found(UNREADABLE_ROW, "audit entries", f"row {row_key.hex()}: {error}")

    # --- for what it consists of -------------------------------------------------------------------

    @property
    def state(self) -> StateReader:
        return self._state

    def owner(self, row_key: bytes, decode: Callable[[bytes], RowT], subject: str) -> RowT | None:
        """Returns the row that others lie behind; None, which is a finding: it is not there, or cannot be
        read."""
        row = self._state.get(row_key)
        if row is None:
            self.found(DANGLING_REFERENCE, subject, "does not exist, but still has rows")
            return None
        read = read_row(decode, row)
        if read is None:
            self.found(UNREADABLE_ROW, subject, f"row {row_key.hex()} cannot be read")
        return read

    def refers_to(self, body_owner: str, body_id: int) -> None:
        """Counts the reference of an entry to a shared body."""
        self._references[keys.body_key(body_owner, body_id)] += 1

    def found(self, law: str, subject: str, detail: str) -> None:
        self.findings.append(Finding(law, subject, detail))


class _User:
    """The rows of one user."""

    def __init__(self, check: StateCheck, user_id: str) -> None:
        self.subject = f"user {user_id}"
        self._check = check
        self._user_id = user_id
        self._user = check.owner(keys.user_key(user_id), row_pb2.UserRow.FromString, self.subject)
        self._counts = Counter[str]()
        self._prekeys_counted: dict[str, int] = {}
        self._queue: QueueCheck | None = None
        self._history = HistoryCheck(check, keys.user_key(user_id), self.subject)

    def row(self, rest: bytes, row: bytes) -> None:
        """Checks a row, whose key goes on with `rest`."""
        name = rest[1:]
        match rest[:1]:
            case b"":
                pass  # read at the beginning
            case b"b":
                contact_pb2.BlockedUser.FromString(row)
                self._counts["blocked"] += 1
            case b"c":
                self._contact(name.decode(), contact_pb2.Contact.FromString(row))
            case b"d":
                self._contact_change(name, row)
            case b"g":
                self._membership(name.decode(), *_U64.unpack(row))
            case b"s":
                self._session(name.decode(), session_pb2.Session.FromString(row))
            case b"p":
                self._prekeys(name, row)
            case b"q":
                self._of_queue(name, row)
            case b"a" | b"h" | b"t":
                self._history.row(rest, row)
            case b"m":
                self._check.media.row(self._user_id, name, row)
            case b"n":
                push_check.check_token(self._check, self._user_id, name.decode(), row)
            case _:
                self._check.found(UNREADABLE_ROW, self.subject, f"row {rest.hex()} has an unknown kind")

    def finish(self) -> None:
        if self._queue is not None:
            self._queue.finish()
        self._history.finish()
        self._check.media.finish_user()
        if self._user is None:
            return
        user = self._user
        counted = {
            "contacts": user.contacts,
            "deleted_contacts": user.deleted_contacts,
            "blocked": user.blocked,
            "groups": user.groups,
            **self._prekeys_counted,
        }
        for what, count in counted.items():
            if count != self._counts[what]:
                self._check.found(
                    COUNTER_LAW,
                    self.subject,
                    f"{what} is {count}, but the actual count is {self._counts[what]}",
                )

    def _dangling(self, detail: str) -> None:
        self._check.found(DANGLING_REFERENCE, self.subject, detail)

    def _membership(self, group_id: str, joined: int) -> None:
        self._counts["groups"] += 1
        member = read_row(
            group_pb2.GroupMember.FromString, self._check.state.get(keys.member_key(group_id, self._user_id))
        )
        if not self._check.is_sharded and (member is None or member.join_revision != joined):
            self._dangling(
                f"joined group {group_id!r} at revision {joined}, but the group has no matching member"
            )

    def _contact(self, contact_id: str, contact: contact_pb2.Contact) -> None:
        self._counts["contacts"] += 1
        change_key = keys.contact_change_key(self._user_id, contact.mod_revision, contact_id)
        if self._check.state.get(change_key) is None:
            self._check.found(
                MISPLACED_INDEX,
                self.subject,
                f"contact {contact_id!r} is not indexed under revision {contact.mod_revision}",
            )

    def _contact_change(self, rest: bytes, row: bytes) -> None:
        (revision,) = _U64.unpack_from(rest)
        contact_id = rest[_U64.size :].decode()
        state, user_id = self._check.state, self._user_id
        if not revision:  # where a deletion is
            (revision,) = _U64.unpack(row)
            deletion = state.get(keys.contact_change_key(user_id, revision, contact_id))
            is_placed = deletion is not None and contacts.is_deletion(deletion)
        elif contacts.is_deletion(row):
            self._counts["deleted_contacts"] += 1
            is_placed = state.get(keys.contact_deletion_key(user_id, contact_id)) == _U64.pack(revision)
        else:
            contact = read_row(
                contact_pb2.Contact.FromString, state.get(keys.contact_key(user_id, contact_id))
            )
            is_placed = contact is not None and contact.mod_revision == revision
        if not is_placed:
            self._check.found(
                MISPLACED_INDEX,
                self.subject,
                f"the index of revision {revision} lists contact {contact_id!r}, which does not have that "
                "revision",
            )

    def _session(self, device_id: str, session: session_pb2.Session) -> None:
        state = self._check.state
        if self._user is not None and find_device(self._user, device_id) is None:
            self._dangling(f"has a session of device {device_id!r}, which is not registered")
        if not self._check.is_sharded and leases.find(state, session.lease_id) is None:
            self._dangling(
                f"the session of device {device_id!r} uses lease {session.lease_id}, which no longer exists"
            )
        elif state.get(keys.lease_session_key(session.lease_id, self._user_id, device_id)) is None:
            self._check.found(
                MISPLACED_INDEX,
                self.subject,
                f"the session of device {device_id!r} is not listed under lease {session.lease_id}",
            )

    def _prekeys(self, rest: bytes, row: bytes) -> None:
        name, _, behind = rest.partition(b"\x00")
        device_id = name.decode()
        match behind[:1]:
            case b"":
                row_pb2.PrekeysRow.FromString(row)
                if self._user is not None and find_device(self._user, device_id) is None:
                    self._dangling(f"has prekeys of device {device_id!r}, which is not registered")
            case b"a":
                what = f"one-time {behind[1:].decode()} prekeys of device {device_id!r}"
                self._prekeys_counted[what] = row_pb2.PrekeySetRow.FromString(row).one_time
            case b"k":
                algorithm = behind[1 : -_U64.size - 1].decode()
                self._counts[f"one-time {algorithm} prekeys of device {device_id!r}"] += 1

    def _of_queue(self, rest: bytes, row: bytes) -> None:
        name, _, behind = rest.partition(b"\x00")
        device_id = name.decode()
        if self._queue is None or self._queue.device_id != device_id:
            if self._queue is not None:
                self._queue.finish()
            if self._user is not None and find_device(self._user, device_id) is None:
                self._dangling(f"has a queue of device {device_id!r}, which is not registered")
            self._queue = QueueCheck(self._check, self._user_id, device_id)
        self._queue.row(behind, row)


class _Group:
    """The rows of one group."""

    def __init__(self, check: StateCheck, group_id: str) -> None:
        self.subject = f"group {group_id}"
        self._check = check
        self._group_id = group_id
        self._group = check.owner(keys.group_key(group_id), group_pb2.Group.FromString, self.subject)
        self._members = self._owners = 0

    def row(self, rest: bytes, row: bytes) -> None:
        match rest[:1]:
            case b"":
                pass  # read at the beginning
            case b"m":
                user_id = rest[1:].decode()
                member = group_pb2.GroupMember.FromString(row)
                self._members += 1
                self._owners += member.role == group_pb2.GROUP_ROLE_OWNER
                listed = self._check.state.get(keys.user_group_key(user_id, self._group_id))
                if listed is None and not self._check.is_sharded:
                    self._check.found(
                        DANGLING_REFERENCE, self.subject, f"member {user_id!r} has no matching membership row"
                    )
            case _:
                self._check.found(UNREADABLE_ROW, self.subject, f"row {rest.hex()} has an unknown kind")

    def finish(self) -> None:
        if self._group is None:
            return
        if self._group.member_count != self._members:
            self._check.found(
                COUNTER_LAW,
                self.subject,
                f"member_count is {self._group.member_count}, but the actual count is {self._members}",
            )
        if not self._owners:
            self._check.found(COUNTER_LAW, self.subject, "it has no owner")


def _body_subject(body_key: bytes) -> str:
    owner, body_id = keys.owner_and_id_of_body(body_key)
    return f"body {body_id} of {owner or 'several users'}"
