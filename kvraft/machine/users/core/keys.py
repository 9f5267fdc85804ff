"""The key layout of user data. S is the owner's slot, 16 bits of a hash; numbers are big-endian.

    04 <S> 01 <user> 00                         a user, with their devices
    04 <S> 01 <user> 00 b <other>               their blocked users
    04 <S> 01 <user> 00 c <contact>             their contacts
    04 <S> 01 <user> 00 d <revision> <contact>  their contacts by the revision that changed or deleted them
    04 <S> 01 <user> 00 d <0> <contact>         the revision of a deletion
    04 <S> 01 <user> 00 g <group>               their groups, each with the join revision
    04 <S> 01 <user> 00 j                       their changed conversations (`journal`)
    04 <S> 01 <user> 00 l <group>               the groups that they have left (`departures`)
    04 <S> 01 <user> 00 p <device> 00           the prekeys of a device, followed by
                                    a <algorithm>           the counts of an algorithm
                                    k <algorithm> 00 <id>   its one-time prekeys
                                    t <hour> <digest 8>     how often a user took prekeys in this hour
    04 <S> 01 <user> 00 q <device> 00           a queue, followed by
                                    e <seq>                 its messages
                                    h, i                    the leases of workers (`message_leases`)
                                    k <collapse key>        the message that has this key
                                    l <seq>                 its dead letters
                                    r, w                    the indexes of `locators`
                                    s <digest 8>            how much of it a sender or group uses
                                    t <expiry> <seq>        its messages with a custom TTL
                                    v <due> <revision>      its scheduled messages
    04 <S> 01 <user> 00 r                       the reactions in their history (`reaction_rows`)
    04 <S> 01 <user> 00 s <device>              their sessions
    04 <S> 01 <user> 00 x <digest 16>           what they have cleared of a conversation (`cleared_rows`)
    04 <S> 01 <user> 00 y <device> 00           the messages that a device did not acknowledge (`outcomes`)
    04 <S> 01 <user> 00 a2 <digest 16>          their last broadcast of a channel (`channel_rows`)
    04 <S> 02 <group> 00                        a group
    04 <S> 02 <group> 00 a, f, r                those of a channel (`channel_rows`)
    04 <S> 02 <group> 00 k                      the version of its device directory (`directory`)
    04 <S> 02 <group> 00 l <user>               its former members
    04 <S> 02 <group> 00 m <user>               its members
    04 <S> 02 <group> 00 s <user>               those who have scheduled a message (`schedules`)
    04 <S> 03 <user> 00 <body id>               a body that queues of this user share
    04 <S> 03 <user> 00 <body id> r             its reference count
    04 <S> 04 <lease> <user> 00 <device>        the sessions of a lease
    04 <S> 0a <lease> <user> 00 <device>        the sessions of a gateway lease
    04 <S> 0b <owner> 00 <key>                  the keys of an owner (`owned_keys`)
    05 <generation 4> <S> <digest 16>           deduplication records of sends, and deletion records
    05 <generation 4> <S> <digest 16> <rev>     those of scheduled messages, by due time
    06 <S> <due> <user> 00 <device>             queues by deadline
    07 <revision>                               audit entries
    07 fe <revision>                            those of deletions
    07 ff <digest 16> <revision>                the deletions of one principal and method
    08 <body id>                                a body that queues of several users share
    08 <body id> r                              its reference count
    0a <due> <S>                                slots by deadline (`due_index`)
    0b <lease> <S>                              the slots in which a lease has sessions
    0c 00                                       whether auth is enabled
    0c 00 h                                     the default retention of history, and whether quotas evict
    0c 00 i                                     the pairs of issuers that have shared users
    0c 00 j                                     the limit on the jobs in a queue
    0c 00 q                                     the cluster's quotas
    0c 00 s                                     the subscriptions of the change feed
    0c 01 <role>                                its grants
    0c 02 <principal>                           its roles
    0c 03 <sha256>                              the token with this digest
    0c 04 <principal>                           the revision at which its permissions last changed
    0c 05 <issuer>                              a JWT issuer for end users
    0c 06 <digest 16>                           a user's revocation record
    0c 07 <time> <digest 16>                    revocation records by write time
    0c 08                                       the time of the last restore
    10 <lease> <S>                              the slots in which a gateway lease has sessions
    11 01 <lease>                               a gateway lease, with its expiry
    11 02 <expiry> <lease>                      gateway leases by expiry
    14                                          the progress of `push.old_tokens`

    02 04 <lease> <user> 00 <device>            session changes by lease; only in the watch history

`history_rows`, `push_feed` and `timers` define further tags of a user, the kind 07 and the spaces 0d and 0e.
`change_rows` defines the kind 10 and the spaces 18 and 19.
IDs are UTF-8 without control characters, so a zero byte terminates them and rows sort in ID order.

All rows of a slot's owners are in that slot's key ranges, so that they can move to another cell
(`kvraft.machine.cells`). The spaces 07, 08 and 0a to 19 belong to no slot.
"""

from __future__ import annotations

import struct
import zlib
from enum import IntEnum
from hashlib import blake2b

from kvraft.api import binary
from kvraft.machine.keys import prefix_end

SLOTS = 1 << 16

_OWNED = b"\x04"
_USER, _GROUP, _BODY, _LEASE_SESSION = b"\x01", b"\x02", b"\x03", b"\x04"
_SENT = b"\x05"
_DUE = b"\x06"
_AUDIT = b"\x07"
_SHARED_BODY = b"\x08"
_DUE_SLOT = b"\x0a"
_AUTH = b"\x0c\x00"
_ROLE = b"\x0c\x01"
_PRINCIPAL = b"\x0c\x02"
_TOKEN = b"\x0c\x03"
_PERMISSION_CHANGE = b"\x0c\x04"
_ISSUER = b"\x0c\x05"
_GATEWAY_LEASE, _GATEWAY_EXPIRY = b"\x11\x01", b"\x11\x02"
_LEASE_HISTORY = b"\x02\x04"
_END = b"\x00"
_U64 = struct.Struct(">Q")
_DUE_AT = struct.Struct(">QQ")
_GENERATION = struct.Struct(">I")
_U64_SLOT = struct.Struct(">QH")
_SLOT = struct.Struct(">H")
_SENT_HASH = blake2b(digest_size=16)
"""An empty hash state; copying it is faster than creating one."""
_SLOT_BYTES = 3
"""The length of a key's space and slot."""
_USER_KEYS: dict[str, bytes] = {}
_GROUP_KEYS: dict[str, bytes] = {}
"""Caches. Each message accesses several rows of one owner."""

NO_ROW = b""
"""The value of an index row, which has all its information in the key."""


class RowKind(IntEnum):
    """The kinds of owner within a slot."""

    USER = _USER[0]
    GROUP = _GROUP[0]
    BODY = _BODY[0]
    LEASE_SESSION = _LEASE_SESSION[0]
    OUTBOX = 5
    INBOX = 6
    GROUP_HISTORY = 7
    MEDIA_LINK = 8
    PENDING_EFFECT = 9
    GATEWAY_SESSION = 10
    KEYS = 11
    CHANGES = 16


OWNED = (_OWNED, _SENT)
"""The rows of all users and groups."""
ERASING = b"\x1c\x0b"


def _slot(name: bytes) -> bytes:
    """Returns the encoded slot of a user or group."""
    return binary.numbered(b"", b"", zlib.crc32(name) % SLOTS, 2)


def slot_of_row(row_key: bytes) -> int:
    """Returns the slot of a row that begins with its space and slot."""
    return int(_SLOT.unpack_from(row_key, 1)[0])


def next_slot(row_key: bytes) -> bytes:
    """Returns the start of the slot after this row's."""
    return prefix_end(row_key[:_SLOT_BYTES])


def _owned(kind: bytes, owner: str) -> bytes:
    return binary.named(binary.joined(_OWNED, _slot(owner.encode())), kind, owner, _END)


def user_key(user_id: str) -> bytes:
    """Returns the key of a user's row, which is the prefix of all the user's rows."""
    return _USER_KEYS.get(user_id) or binary.cached(_USER_KEYS, user_id, _owned(_USER, user_id))


def keys_prefix(owner_id: str) -> bytes:
    """Returns the prefix of the rows of an owner's keys."""
    return _owned(bytes((RowKind.KEYS,)), owner_id)


def erasing_key(user: bytes) -> bytes:
    """Returns the key of the index entry that hides the rows under a `user_key` (`erasing`)."""
    return ERASING + user


def owner_of_row(row_key: bytes) -> str:
    """Returns the ID of the user or group that owns a row."""
    return row_key[4 : row_key.index(_END, 4)].decode()


def next_user(after: str) -> bytes:
    """Returns the first key after a user's rows."""
    return prefix_end(user_key(after))


def kind_of_row(row_key: bytes) -> RowKind:
    """Returns the kind of a row in `OWNED`."""
    return RowKind(row_key[3])


def owner_prefix(row_key: bytes) -> bytes:
    """Returns the key prefix of the user or group that owns a row."""
    return row_key[: row_key.index(_END, 4) + 1]


def user_range(user_id: str) -> tuple[bytes, bytes]:
    """Returns the range of all rows of a user."""
    prefix = user_key(user_id)
    return prefix, prefix_end(prefix)


def blocked_key(user_id: str, other: str) -> bytes:
    return binary.named(user_key(user_id), b"b", other)


def contact_key(user_id: str, contact_id: str) -> bytes:
    return binary.named(user_key(user_id), b"c", contact_id)


def contact_change_key(user_id: str, revision: int, contact_id: str) -> bytes:
    return user_key(user_id) + b"d" + _U64.pack(revision) + contact_id.encode()


def contact_deletion_key(user_id: str, contact_id: str) -> bytes:
    """Returns the key of a contact's deletion revision. It sorts before all changes, which start at 1."""
    return contact_change_key(user_id, 0, contact_id)


def revision_and_contact_of_row(row_key: bytes) -> tuple[int, str]:
    """Returns the revision and contact ID in a `contact_change_key`."""
    number = row_key.index(_END, 4) + 2
    return int(_U64.unpack_from(row_key, number)[0]), row_key[number + _U64.size :].decode()


def user_group_key(user_id: str, group_id: str) -> bytes:
    return user_key(user_id) + b"g" + group_id.encode()


def session_key(user_id: str, device_id: str) -> bytes:
    return binary.named(user_key(user_id), b"s", device_id)


def of_user_range(user_id: str, tag: bytes) -> tuple[bytes, bytes]:
    """Returns the range of a user's rows with this tag."""
    prefix = user_key(user_id) + tag
    return prefix, prefix_end(prefix)


def last_part(row_key: bytes, prefix: bytes) -> str:
    """Returns the ID that follows `prefix` in a key."""
    return row_key[len(prefix) :].decode()


def prekeys_key(user_id: str, device_id: str) -> bytes:
    """Returns the key of a device's `PrekeysRow`, which is the prefix of all its prekey rows."""
    return user_key(user_id) + b"p" + device_id.encode() + _END


def prekey_set_key(prekeys: bytes, algorithm: str) -> bytes:
    """Returns the key of an algorithm's `PrekeySetRow`. `prekeys` is a `prekeys_key`."""
    return prekeys + b"a" + algorithm.encode()


def prekey_sets_range(prekeys: bytes) -> tuple[bytes, bytes]:
    """Returns the range of a device's `PrekeySetRow` rows."""
    return prekeys + b"a", prekeys + b"b"


def one_time_prekey_key(prekeys: bytes, algorithm: str, key_id: int) -> bytes:
    return prekeys + b"k" + algorithm.encode() + _END + _U64.pack(key_id)


def one_time_prekeys_range(prekeys: bytes, algorithm: str) -> tuple[bytes, bytes]:
    """Returns the range of an algorithm's one-time prekeys, in key ID order."""
    prefix = prekeys + b"k" + algorithm.encode() + _END
    return prefix, prefix_end(prefix)


def prekey_taker_key(prekeys: bytes, hour: int, actor_id: str = "") -> bytes:
    """Returns the key of an actor's hourly count, or without an actor the hour's start. It contains no ID."""
    actor = blake2b(actor_id.encode(), digest_size=8).digest() if actor_id else b""
    return prekeys + b"t" + _GENERATION.pack(hour) + actor


def queue_key(user_id: str, device_id: str) -> bytes:
    """Returns the key of a queue's row, which is the prefix of all its rows."""
    return binary.named(user_key(user_id), b"q", device_id, _END)


def entry_key(queue: bytes, seq: int) -> bytes:
    """Returns the key of a message. `queue` is a `queue_key`."""
    return binary.numbered(queue, b"e", seq)


def entry_range(queue: bytes, first: int, after: int | None = None) -> tuple[bytes, bytes]:
    """Returns the range of messages from `first` up to, but excluding, `after` (None: to the end)."""
    return entry_key(queue, first), queue + b"f" if after is None else entry_key(queue, after)


def dead_letter_key(queue: bytes, seq: int) -> bytes:
    return queue + b"l" + _U64.pack(seq)


def dead_letter_range(queue: bytes, first: int = 0) -> tuple[bytes, bytes]:
    """Returns the range of dead letters from `first` on."""
    return dead_letter_key(queue, first), queue + b"m"


def seq_of_row(row_key: bytes) -> int:
    """Returns the sequence number at the end of the key of a message or dead letter."""
    return binary.number_at(row_key, len(row_key) - 8)


def collapse_row_key(queue: bytes, collapse_key: str) -> bytes:
    return binary.named(queue, b"k", collapse_key)


def source_usage_key(queue: bytes, source: bytes) -> bytes:
    return binary.joined(queue, b"s", source)


def scheduled_key(queue: bytes, due_ms: int, revision: int) -> bytes:
    return queue + b"v" + _DUE_AT.pack(due_ms, revision)


def scheduled_range(queue: bytes, until_ms: int | None = None) -> tuple[bytes, bytes]:
    """Returns the range of scheduled messages that are due by `until_ms` (None: all)."""
    return queue + b"v", queue + (b"w" if until_ms is None else b"v" + _U64.pack(until_ms + 1))


def due_of_scheduled(row_key: bytes) -> int:
    """Returns when a scheduled message is due."""
    return int(_DUE_AT.unpack_from(row_key, len(row_key) - _DUE_AT.size)[0])


def expiry_key(queue: bytes, expire_ms: int, seq: int) -> bytes:
    """Returns the index key of a message with a custom TTL."""
    return queue + b"t" + _DUE_AT.pack(expire_ms, seq)


def expiry_range(queue: bytes, until_ms: int | None = None) -> tuple[bytes, bytes]:
    """Returns the index range of messages that expire by `until_ms` (None: all)."""
    return queue + b"t", queue + (b"u" if until_ms is None else b"t" + _U64.pack(until_ms + 1))


def expiry_of_row(row_key: bytes) -> tuple[int, int]:
    """Returns the time and sequence number in an `expiry_key`."""
    expire_ms, seq = _DUE_AT.unpack_from(row_key, len(row_key) - _DUE_AT.size)
    return expire_ms, seq


def group_key(group_id: str) -> bytes:
    """Returns the key of a group's row, which is the prefix of its members' rows."""
    return _GROUP_KEYS.get(group_id) or binary.cached(_GROUP_KEYS, group_id, _owned(_GROUP, group_id))


def member_key(group_id: str, user_id: str) -> bytes:
    return binary.named(group_key(group_id), b"m", user_id)


def member_range(group_id: str, after: str = "") -> tuple[bytes, bytes]:
    """Returns the range of a group's members whose IDs are greater than `after`."""
    prefix = group_key(group_id)
    return prefix + b"m" + after.encode() + (_END if after else b""), prefix + b"n"


def body_key(owner: str, body_id: int) -> bytes:
    """Returns the key of a body shared by the queues of `owner`, or of several users if `owner` is empty."""
    if not owner:
        return binary.numbered(_SHARED_BODY, b"", body_id)
    user = user_key(owner)
    return binary.numbered(binary.joined(user[:_SLOT_BYTES], _BODY), user[_SLOT_BYTES + 1 :], body_id)


def body_references_key(body: bytes) -> bytes:
    """Returns the key of a body's reference count. `body` is a `body_key`."""
    return binary.joined(body, b"r")


def body_of_row(row_key: bytes) -> tuple[bytes, bool]:
    """Returns the key of a body, and whether `row_key` is that of its reference count."""
    start = 1 if row_key[:1] == _SHARED_BODY else row_key.index(_END, 4) + 1
    end = start + _U64.size
    return row_key[:end], len(row_key) > end


def owner_and_id_of_body(body: bytes) -> tuple[str, int]:
    """Returns the owner and ID in a `body_key`."""
    (body_id,) = _U64.unpack_from(body, len(body) - _U64.size)
    return "" if body[:1] == _SHARED_BODY else owner_of_row(body), body_id


SHARED_BODIES = (_SHARED_BODY, prefix_end(_SHARED_BODY))
"""The bodies that queues of several users share."""


def sent_keys(
    generation: int, kind: RowKind, destination: str, sender_id: str, message_id: str
) -> tuple[bytes, bytes]:
    """Returns the keys of a message's deduplication record in this generation and the previous one (equal in
    generation 0). They contain a digest, so they are short and no ID outlives its user."""
    owner, hashed = group_key(destination) if kind == _GROUP[0] else user_key(destination), _SENT_HASH.copy()
    hashed.update(binary.named(binary.named(owner[_SLOT_BYTES:], b"", sender_id), _END, message_id))
    suffix = binary.joined(owner[1:_SLOT_BYTES], hashed.digest())
    return _sent_key(generation, suffix), _sent_key(max(0, generation - 1), suffix)


def _sent_key(generation: int, suffix: bytes) -> bytes:
    return binary.numbered(_SENT, b"", generation, 4, suffix)


def sent_before(generation: int) -> tuple[bytes, bytes]:
    """Returns the range of the deduplication records of all earlier generations."""
    return _SENT, _sent_key(generation, b"")


def due_key(due_ms: int, user_id: str, device_id: str) -> bytes:
    """Returns the key of a queue in its slot's deadline index."""
    name = user_id.encode()
    return _DUE + _slot(name) + _U64.pack(due_ms) + name + _END + device_id.encode()


def due_range(slot: int, until_ms: int | None = None) -> tuple[bytes, bytes]:
    """Returns the index range of a slot's queues that are due by `until_ms` (None: all)."""
    prefix = _DUE + _SLOT.pack(slot)
    return prefix, prefix_end(prefix) if until_ms is None else prefix + _U64.pack(until_ms + 1)


def queue_of_due_row(row_key: bytes) -> tuple[int, str, str]:
    """Returns the deadline, user ID and device ID in a `due_key`."""
    (due_ms,) = _U64.unpack_from(row_key, _SLOT_BYTES)
    user_id, _, device_id = row_key[_SLOT_BYTES + _U64.size :].partition(_END)
    return due_ms, user_id.decode(), device_id.decode()


def due_slot_key(due_ms: int, slot: int) -> bytes:
    """Returns the key of a slot in the index of slots by deadline."""
    return _DUE_SLOT + _U64.pack(due_ms) + _SLOT.pack(slot)


def due_slot_range(until_ms: int) -> tuple[bytes, bytes]:
    """Returns the index range of the slots that are due by `until_ms`."""
    return _DUE_SLOT, _DUE_SLOT + _U64.pack(until_ms + 1)


def slot_of_due_row(row_key: bytes) -> tuple[int, int]:
    """Returns the deadline and slot in a `due_slot_key`."""
    due_ms, slot = _U64_SLOT.unpack_from(row_key, 1)
    return due_ms, slot


DUE = (_DUE, prefix_end(_DUE))
"""The deadline indexes of all slots."""

DUE_SLOTS = (_DUE_SLOT, prefix_end(_DUE_SLOT))
"""The index of slots by deadline."""

SENT = (_SENT, prefix_end(_SENT))
"""The deduplication records."""


class SessionIndex:
    """The keys of an index of sessions by lease. A lease has a row for each session, which moves with its
    shard, and a row for each slot in which it has sessions."""

    def __init__(self, kind: RowKind, slot_space: bytes) -> None:
        self._kind = bytes((kind,))
        self.slots = (slot_space, prefix_end(slot_space))
        """The range of the slot rows of all leases."""

    def session_key(self, lease_id: int, user_id: str, device_id: str) -> bytes:
        name = user_id.encode()
        return _OWNED + _slot(name) + self._kind + _U64.pack(lease_id) + name + _END + device_id.encode()

    def session_range(self, slot: int, lease_id: int) -> tuple[bytes, bytes]:
        """Returns the range of a lease's sessions in a slot."""
        prefix = _OWNED + _SLOT.pack(slot) + self._kind + _U64.pack(lease_id)
        return prefix, prefix_end(prefix)

    def slot_key(self, lease_id: int, slot: int) -> bytes:
        return self.slots[0] + _U64_SLOT.pack(lease_id, slot)

    def slot_range(self, lease_id: int, first: int = 0) -> tuple[bytes, bytes]:
        """Returns the range of the slots, from `first` on, in which a lease has sessions."""
        return self.slot_key(lease_id, first), prefix_end(self.slots[0] + _U64.pack(lease_id))


BY_LEASE = SessionIndex(RowKind.LEASE_SESSION, b"\x0b")
BY_GATEWAY = SessionIndex(RowKind.GATEWAY_SESSION, b"\x10")
SESSION_INDEXES: dict[int, SessionIndex] = {
    RowKind.LEASE_SESSION: BY_LEASE,
    RowKind.GATEWAY_SESSION: BY_GATEWAY,
}
"""Clients may choose any lease ID, so gateway leases have an ID space and an index of their own."""


def session_of_lease_row(row_key: bytes) -> tuple[int, str, str]:
    """Returns the lease ID, user ID and device ID in a `SessionIndex.session_key`."""
    (lease_id,) = _U64.unpack_from(row_key, _SLOT_BYTES + 1)
    user_id, _, device_id = row_key[_SLOT_BYTES + 1 + _U64.size :].partition(_END)
    return lease_id, user_id.decode(), device_id.decode()


def slot_of_lease_row(row_key: bytes) -> tuple[int, int]:
    """Returns the lease ID and slot in a `SessionIndex.slot_key`."""
    lease_id, slot = _U64_SLOT.unpack_from(row_key, 1)
    return lease_id, slot


def gateway_lease_key(lease_id: int) -> bytes:
    return _GATEWAY_LEASE + _U64.pack(lease_id)


def gateway_expiry_key(expires_ms: int, lease_id: int) -> bytes:
    return _GATEWAY_EXPIRY + _DUE_AT.pack(expires_ms, lease_id)


def lease_history_key(lease_id: int, user_id: str, device_id: str) -> bytes:
    """Returns the watch history key of a session under its lease. No row has this key."""
    return _LEASE_HISTORY + _U64.pack(lease_id) + user_id.encode() + _END + device_id.encode()


def lease_history_range(lease_id: int) -> tuple[bytes, bytes]:
    """Returns the watch history range of a lease's sessions."""
    prefix = _LEASE_HISTORY + _U64.pack(lease_id)
    return prefix, prefix_end(prefix)


def audit_key(revision: int) -> bytes:
    return _AUDIT + _U64.pack(revision)


def deletion_key(revision: int) -> bytes:
    return DELETIONS[0] + _U64.pack(revision)


AUDIT = (_AUDIT, _AUDIT + b"\xfe")
"""The rows of the audit log's main chain."""
DELETIONS = (AUDIT[1], _AUDIT + b"\xff")
"""The rows of the other audit entries."""
DELETION_CHAINS = DELETIONS[1]


AUTH = _AUTH
"""The key of the row that records whether auth is enabled."""
QUOTAS = _AUTH + b"q"
"""Among the auth rows, because every cell has a copy of those."""
POLICY = _AUTH + b"p"
SUBSCRIPTIONS = _AUTH + b"s"
ISSUER_PAIRS = _AUTH + b"i"
EVICT_REACTIONS = _AUTH + b"e"
ABSENT_AFTER = _AUTH + b"a"
BACKLOG_JOBS = _AUTH + b"j"
HISTORY_POLICY = _AUTH + b"h"
ROLES = (_ROLE, prefix_end(_ROLE))
PRINCIPALS = (_PRINCIPAL, prefix_end(_PRINCIPAL))
TOKENS = (_TOKEN, prefix_end(_TOKEN))
ISSUERS = (_ISSUER, prefix_end(_ISSUER))
REVOCATION, REVOCATION_INDEX, RESTORE_TIME = b"\x0c\x06", b"\x0c\x07", b"\x0c\x08"


def role_key(name: str) -> bytes:
    return _ROLE + name.encode()


def principal_key(name: str) -> bytes:
    return _PRINCIPAL + name.encode()


def rights_change_key(principal: str) -> bytes:
    return binary.named(_PERMISSION_CHANGE, b"", principal)


def issuer_key(name: str) -> bytes:
    return _ISSUER + name.encode()


def token_key(digest: bytes) -> bytes:
    """Returns the key of the token with this digest. A partial digest gives a key prefix."""
    return _TOKEN + digest
