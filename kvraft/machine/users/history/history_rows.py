"""The rows of conversation history. A disk format: every node must write the same bytes.

A *log* holds the entries of a conversation by revision, and numbers them densely for counting. A *view*
records which entries one user can see and has read. Each side of a direct conversation has its own log, and
one `Thread` row is both its log and its view. A group has one log, and each member a view of it.

    04 <S> 01 <user> 00 a <revision> <name>     the user's conversations by their last entry
    04 <S> 01 <user> 00 t <name>                a `Thread`; the name is u <peer> or g <group>
    04 <S> 01 <user> 00 h <name> 00             its rows, followed by
                                    b               a `Conversation` with a view's `dropped_messages`
                                    d <time> <revision>     an entry that disappears
                                    e <revision>    an entry of the log, or a block that ends with it
                                    g <number>      a run of entries that have disappeared (`gaps`)
                                    m               a view's ended memberships (`versions`)
                                    n               a view's newest messages (`recent`)
                                    o <revision>    when a view missed the edits of an entry
                                    r <user>        another participant's read marker
                                    s <revision>    an earlier `Span` of a view, by its last entry
                                    v <revision>    the list of an entry's versions
                                    w <revision>    the earlier version that this revision wrote
                                    x <number>      an entry that never counts as unread
                                    y               a view's delivery marker (`delivery_markers`)
    04 <S> 01 <user> 00 u                       the sum of their stored unread counts (`unread`)
    04 <S> 01 <user> 00 ub                      the size of their direct conversations (`sizes`)
    04 <S> 01 <user> 00 ur <is_contact 1> <size> <revision> <name>    those conversations by size
    04 <S> 07 <group> 00 t, h 00                the same for the log of a group, with an empty name
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from typing import NamedTuple

from kvraft.api import binary
from kvraft.api.binary import Layout
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.core import keys

TIMER, PACKING_TIMER = b"h", b"k"
DIRECT, GROUP = b"u", b"g"
ACTIVITY, THREAD, ROWS, UNREAD = b"a", b"t", b"h", b"u"
USAGE, RANKS = b"ub", b"ur"
ENTRY, MARKER, SPAN, SILENT = b"e", b"r", b"s", b"x"
DROPPED, DISAPPEARING, GAP, RECENT, DELIVERED = b"b", b"d", b"g", b"n", b"y"
MEMBERSHIPS, MISSED, VERSIONS, VERSION = b"m", b"o", b"v", b"w"

BLOCK_BYTES = _BLOCK_BYTES = 1024
"""The unit in which a log is charged to a quota."""
COUNTED = 1
"""`Thread.sized_from` of a log whose size is known."""

MESSAGE, EVENT, DELETED = range(3)
"""Kinds of entries."""
BLOCK = 3
"""In place of the kind: the row has several entries (`entry_blocks`)."""
_UNNUMBERED, _HAS_VERSIONS = 0x80, 0x40

_GROUP_HISTORY = bytes((keys.RowKind.GROUP_HISTORY,))
_SPAN = struct.Struct("<4Q")


@dataclass
class Thread:
    """The state of a log, a view or both."""

    last_number: int = 0
    last_revision: int = 0
    due_ms: int = 0
    """The deadline of its timer."""
    trimmed_revision: int = 0
    """Log: the entries up to this revision are deleted. View of a group: the same, as of its last check."""
    seen_number: int = 0
    """View: the entries up to this number are not unread."""
    read_revision: int = 0
    """View: the read marker."""
    floor_number: int = 0
    """Log: the entries up to this number are no longer visible."""
    cleared_revision: int = 0
    """The entries up to this revision are hidden. A log's are being deleted."""
    after_number: int = 0
    after_revision: int = 0
    """View: the start of its current span."""
    active_revision: int = 0
    """View: its position in the conversation list, if its last entry came from another shard."""
    unnumbered: int = 0
    """Log: how many of its entries are not `Entry.is_numbered`."""
    unread: int = 0
    """Direct conversation: its unread count, or 0 if it is not counted yet (`unread`)."""
    messages_from: int = 0
    """Group: every entry from this number on is a lasting message, so they can be counted without reading
    them. 0 if unknown. A view has the value of the log as of its last entry."""
    size_bytes: int = 0
    """Log: its size for the quota (`sizes`)."""
    sized_from: int = 0
    """Log: `size_bytes` covers the entries from this revision on; 0 if it covers none."""
    is_contact: bool = False
    """Direct conversation: whether its peer is a contact, or the user has written in it."""
    rank_revision: int = 0
    """Direct conversation: when it took its position in the index by size."""
    packed_revision: int = 0
    """Log: `packing` has examined the entries up to this revision."""
    packing_ms: int = 0
    """Log: the deadline of its background timer, or 0."""
    vanished: int = 0
    """Log: the total length of its `gaps`."""

    def listed_revision(self) -> int:
        """Returns the position of a view in the conversation list."""
        return self.active_revision or self.last_revision

    def floor_revision(self) -> int:
        """Returns the revision up to which the entries of a log are no longer visible."""
        return max(self.trimmed_revision, self.cleared_revision)

    def unread_after(self) -> int:
        """Returns the number after which the messages of a direct conversation are unread."""
        return max(self.seen_number, self.floor_number)

    def blocks(self) -> int:
        """Returns the size of a log in blocks."""
        return (self.size_bytes + _BLOCK_BYTES - 1) // _BLOCK_BYTES

    def is_sized(self, revision: int) -> bool:
        """Returns whether the size of a log covers the entry at a revision."""
        return 0 < self.sized_from <= revision

    def encode(self) -> bytes:
        """Returns the row."""
        return _THREAD.encode(self)


_THREAD = Layout(Thread, "<16Q?4Q", True)
"""The fields that are usually 0 come last, because trailing zeros are omitted."""


def decode_thread(row: bytes) -> Thread:
    """Decodes a row. Raises struct.error."""
    decoded: Thread = _THREAD.decode(row)
    return decoded


class Span(NamedTuple):
    """Consecutive entries that a user can see: those after the first position, through the second."""

    after_number: int
    after_revision: int
    last_number: int
    last_revision: int

    def encode(self) -> bytes:
        """Returns the row."""
        return _SPAN.pack(*self)


def decode_span(row: bytes) -> Span:
    """Decodes a row. Raises struct.error."""
    return Span(*_SPAN.unpack(row))


def current_span(view: Thread) -> Span:
    """Returns the newest span of a view."""
    return Span(view.after_number, view.after_revision, view.last_number, view.last_revision)


@dataclass
class Entry:
    """An entry of a log."""

    revision: int
    number: int
    accept_ms: int
    kind: int
    message: bytes
    """An encoded `Message`."""
    is_numbered: bool = True
    """False for a user's own message that arrived after later ones. It repeats the number before it, and has
    no SILENT row, because it is never unread."""
    has_versions: bool = False
    """Whether earlier versions of the message are kept."""

    def encode(self) -> bytes:
        """Returns the row."""
        kind = self.kind | _HAS_VERSIONS if self.has_versions else self.kind
        return encode_entry(self.number, self.accept_ms, kind, self.message, self.is_numbered)


@dataclass
class _EntryHead:
    """The fixed part of an entry's row. The message follows."""

    number: int
    accept_ms: int
    kind_and_flags: int


_ENTRY_HEAD = Layout(_EntryHead, "<QQB")


def encode_entry(number: int, accept_ms: int, kind: int, message: bytes, is_numbered: bool = True) -> bytes:
    """Returns the row of an entry."""
    head = _EntryHead(number, accept_ms, kind if is_numbered else kind | _UNNUMBERED)
    return binary.joined(_ENTRY_HEAD.encode(head), message)


def decode_entry(row_key: bytes, row: bytes) -> Entry:
    """Decodes a row. Raises struct.error."""
    head = _ENTRY_HEAD.decode(row)
    revision, message, kind = keys.seq_of_row(row_key), row[_ENTRY_HEAD.size :], head.kind_and_flags
    is_numbered, has_versions = kind < _UNNUMBERED, kind & _HAS_VERSIONS != 0
    return Entry(
        revision, head.number, head.accept_ms, kind % _HAS_VERSIONS, message, is_numbered, has_versions
    )


@dataclass
class Place:
    """The keys of a thread."""

    owner: bytes
    name: bytes

    def owner_id(self) -> bytes:
        """Returns the encoded ID of the user or group."""
        return self.owner[4:-1]

    def thread(self) -> bytes:
        """Returns the key of the `Thread` row."""
        return binary.joined(self.owner, THREAD, self.name)

    def activity(self, revision: int) -> bytes:
        """Returns the key of a view in its user's conversation list."""
        return binary.numbered(self.owner, ACTIVITY, revision, 8, self.name)

    def _rows(self) -> bytes:
        return binary.joined(self.owner, ROWS, self.name, b"\0")

    def prefix(self, tag: bytes) -> bytes:
        """Returns the prefix of one kind of rows, or of all if `tag` is empty."""
        return binary.joined(self._rows(), tag)

    def key(self, tag: bytes, position: int) -> bytes:
        """Returns the key of a row by revision or number."""
        return binary.numbered(self._rows(), tag, position)

    def between(self, tag: bytes, after: int, through: int) -> tuple[bytes, bytes]:
        """Returns the range of the rows with `after` < position <= `through`."""
        return self.key(tag, after) + b"\0", self.key(tag, max(after, through)) + b"\0"

    def all(self, tag: bytes) -> tuple[bytes, bytes]:
        """Returns the range of `prefix(tag)`."""
        prefix = self.prefix(tag)
        return prefix, prefix_end(prefix)

    def disappearing(self, due_ms: int, revision: int) -> bytes:
        """Returns the key of an entry in the index by disappear time."""
        return binary.numbered(self.key(DISAPPEARING, due_ms), b"", revision)

    def marker(self, user_id: str) -> bytes:
        """Returns the key of a participant's read marker."""
        return binary.named(self._rows(), MARKER, user_id)

    def log(self) -> Place:
        """Returns the log that this thread shows."""
        return group_log(self.name[1:].decode()) if self.name.startswith(GROUP) else self


def direct(user_id: str, peer_id: str) -> Place:
    """Returns a user's side of a direct conversation."""
    return Place(keys.user_key(user_id), binary.named(DIRECT, b"", peer_id))


def group_view(user_id: str, group_id: str) -> Place:
    """Returns a member's view of a group."""
    return Place(keys.user_key(user_id), binary.named(GROUP, b"", group_id))


def group_log(group_id: str) -> Place:
    """Returns the log of a group. It has its own kind of row, because it briefly outlives the group."""
    group = keys.group_key(group_id)
    return Place(binary.joined(group[:3], _GROUP_HISTORY, group[4:]), b"")


def view_of(user_id: str, peer_id: str, group_id: str) -> Place:
    """Returns a user's view of a group or, if `group_id` is empty, of a direct conversation."""
    return group_view(user_id, group_id) if group_id else direct(user_id, peer_id)


def exported_id(name: bytes) -> dict[str, str]:
    """Returns the field that identifies a user's conversation in an export."""
    return {"group_id" if name.startswith(GROUP) else "peer_id": name[1:].decode()}


def log_of_entries(row_key: bytes) -> Place | None:
    """Given any row of the state, returns the log whose entries it holds, if any."""
    if not row_key.startswith(keys.OWNED[0]) or row_key[3] not in (
        keys.RowKind.USER,
        keys.RowKind.GROUP_HISTORY,
    ):
        return None
    owner = keys.owner_prefix(row_key)
    name, _, rest = row_key[len(owner) :].partition(b"\0")
    return Place(owner, name[1:]) if name.startswith(ROWS) and rest.startswith(ENTRY) else None


def place_of(thread_key: bytes) -> Place:
    """Returns the thread with this key."""
    owner = keys.owner_prefix(thread_key)
    return Place(owner, thread_key[len(owner) + len(THREAD) :])
