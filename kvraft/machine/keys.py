"""The layout of all rows: the first byte of a key says which space it belongs to.

    00 ...                     metadata of the state machine
    01 <key>                   the key-value space, keys as their users gave them
    02 01 <lease>              leases
    02 02 <expiry> <lease>     leases by expiry
    02 03 <lease> <key>        the keys attached to a lease
    03 01 <client>             registered clients
    03 02 <client> <sequence>  their stored responses
    03 03 <generation 4> <digest 16>   responses by idempotency key
    03 04 ..., 09 ...          rows of a sharded cluster (`shards`)
    0e <due> <kind 1> <row>    timers, including the deadlines of keys (`users.core.timers`)

Each space is one contiguous range, in which rows sort like the keys that clients gave.
Numbers are 8 bytes, big-endian.
"""

from __future__ import annotations

import struct
from functools import lru_cache
from hashlib import blake2b

MACHINE = b"\x00machine"
"""The row of the revision and replicated time."""
ERASED_ANSWERS = b"\x00erased answers"
"""The row of the progress of `erased_answers`."""
SEQUENCE_FLOOR = b"\x00sequence floor"
"""The row of the number above which new queues start; present only after a restore."""
LAST_SEQUENCES = (b"\x00last sequence ", b"\x00last sequence!")
"""The rows of the last sequence numbers of deleted queues."""
MIGRATED = b"\x00migrated"
"""The replicated time at which the state was migrated from data format 2; absent if it was not."""
COMPACT_REVISION = b"\x00compact revision"
"""The oldest revision that etcd clients may read; absent before their first compaction."""
HAD_OWNED_KEYS = b"\x00had owned keys"
"""An empty row, present once a key with an owner may have been in this cell."""
_SWEEP = b"\x00sweep "

KV = b"\x01"
_KV_END = b"\x02"
_LEASE, _LEASE_END = b"\x02\x01", b"\x02\x02"
_LEASE_EXPIRY = b"\x02\x02"
_LEASE_KEY = b"\x02\x03"
_CLIENT, _CLIENT_END = b"\x03\x01", b"\x03\x02"
_ANSWER = b"\x03\x02"
_KEYED_ANSWER = b"\x03\x03"
TIMERS = b"\x0e"
BACKGROUND = 1 << 63
"""Added to the deadline of a background timer."""
KEY_TIMER = b"K"
"""The kind of timer that deletes an expired key."""
_GENERATION = struct.Struct(">I")
_ONE = struct.Struct(">Q")
_TWO = struct.Struct(">QQ")


def sweep_key(name: str) -> bytes:
    """Returns the key of the row that stores where a sweep resumes."""
    return _SWEEP + name.encode()


def last_sequence_key(queue_key: bytes) -> bytes:
    """Returns the row of a deleted queue's last sequence number. It outlives an erasure, so it holds no
    ID."""
    return LAST_SEQUENCES[0] + blake2b(queue_key, digest_size=16).digest()


def kv_key(key: bytes) -> bytes:
    """Returns the row key for a client's key."""
    return KV + key


def kv_user_key(row_key: bytes) -> bytes:
    """Returns the client's key in a row key."""
    return row_key[1:]


def kv_range(start: bytes, end: bytes) -> tuple[bytes, bytes]:
    """Returns the rows of [start, end); an empty `end` is the end of the space."""
    return KV + start, KV + end if end else _KV_END


def timer_key(due_ms: int, kind: bytes, row_key: bytes) -> bytes:
    """Returns the key of a row's timer."""
    return TIMERS + due_ms.to_bytes(8) + kind + row_key


def prefix_end(prefix: bytes) -> bytes:
    """Returns the first key after all that start with `prefix`; empty if there is none."""
    trimmed = prefix.rstrip(b"\xff")
    return trimmed[:-1] + bytes((trimmed[-1] + 1,)) if trimmed else b""


def lease_key(lease_id: int) -> bytes:
    """Returns the row of a lease."""
    return _LEASE + _ONE.pack(lease_id)


def lease_range(after: int) -> tuple[bytes, bytes]:
    """Returns the rows of all leases whose id is greater than `after`."""
    return lease_key(after) + b"\x00", _LEASE_END


def lease_of_row(row_key: bytes) -> int:
    """Returns the id of a lease's row."""
    return int(_ONE.unpack_from(row_key, len(_LEASE))[0])


def lease_expiry_key(expires_ms: int, lease_id: int) -> bytes:
    """Returns the key of a lease in the index by expiry."""
    return _LEASE_EXPIRY + _TWO.pack(expires_ms, lease_id)


def lease_expiry_range(until_ms: int) -> tuple[bytes, bytes]:
    """Returns the rows of all leases that end at or before `until_ms`."""
    return _LEASE_EXPIRY, _LEASE_EXPIRY + _ONE.pack(until_ms + 1)


def lease_of_expiry_row(row_key: bytes) -> int:
    """Returns the lease ID in a `lease_expiry_key`."""
    return int(_TWO.unpack_from(row_key, len(_LEASE_EXPIRY))[1])


def attached_key(lease_id: int, key: bytes) -> bytes:
    """Returns the index key by which a lease finds an attached key when it ends."""
    return _LEASE_KEY + _ONE.pack(lease_id) + key


def attached_range(lease_id: int) -> tuple[bytes, bytes]:
    """Returns the rows of all keys attached to a lease."""
    prefix = _LEASE_KEY + _ONE.pack(lease_id)
    return prefix, prefix_end(prefix)


def attached_user_key(row_key: bytes) -> bytes:
    """Returns the client's key in an `attached_key`."""
    return row_key[len(_LEASE_KEY) + _ONE.size :]


def client_key(client_id: int) -> bytes:
    """Returns the row of a client."""
    return _CLIENT + _ONE.pack(client_id)


CLIENTS = (_CLIENT, _CLIENT_END)
"""The rows of all clients."""


ANSWERS = (_ANSWER, b"\x03\x05")
"""The range of all stored responses: by request ID, by idempotency key and by shard key."""


def client_of_row(row_key: bytes) -> int:
    """Returns the id of a client's row."""
    return int(_ONE.unpack_from(row_key, len(_CLIENT))[0])


def answer_key(client_id: int, sequence: int) -> bytes:
    """Returns the key of a client's stored response."""
    return _ANSWER + _TWO.pack(client_id, sequence)


def answer_range(client_id: int) -> tuple[bytes, bytes]:
    """Returns the range of a client's stored responses."""
    prefix = _ANSWER + _ONE.pack(client_id)
    return prefix, prefix_end(prefix)


@lru_cache(maxsize=1)  # a write looks its key up, and then stores its response
def keyed_answer_keys(generation: int, principal: str, key: bytes) -> tuple[bytes, bytes]:
    """Returns the row keys for an idempotency key in this generation and the previous one (equal in
    generation 0). The digest includes the principal, so nobody can read another's response."""
    digest = blake2b(principal.encode() + b"\0" + key, digest_size=16).digest()
    before = max(0, generation - 1)
    return (
        _KEYED_ANSWER + _GENERATION.pack(generation) + digest,
        _KEYED_ANSWER + _GENERATION.pack(before) + digest,
    )


def keyed_answers_before(generation: int) -> tuple[bytes, bytes]:
    """Returns the range of the responses by idempotency key in all earlier generations."""
    return _KEYED_ANSWER, _KEYED_ANSWER + _GENERATION.pack(generation)


def request_id_of_row(row_key: bytes) -> tuple[int, int] | None:
    """Returns the client ID and sequence number in an `answer_key`, or None for another row of `ANSWERS`."""
    return _TWO.unpack_from(row_key, len(_ANSWER)) if row_key.startswith(_ANSWER) else None


def sequence_of_row(row_key: bytes) -> int:
    """Returns the sequence number in an `answer_key`."""
    return int(_TWO.unpack_from(row_key, len(_ANSWER))[1])
