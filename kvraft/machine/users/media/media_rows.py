"""The rows of media files. U is the key of a user and S a slot, as in `keys`.

    U m 00                          the user's usage; absent without files
    U m 01                          the revision since which the user can be a reader of others' files
    U m 02 <media id> 00            a file or unfinished upload
    U m 02 <media id> 00 <message>  a grant: the access that one message gives to the file
    U m 03 <message>                a hold: the user has a queued copy of a message that has left the history
    04 S 08 <rest> <object>         a link: the file that a message to an owner of the slot references
    04 S 08 <revision>              a sweep: the links of a group that was deleted then are being withdrawn
    0f 00                           the identity of the object store
    0f 01                           the usage of all users
    0f 02 <object>                  the objects in use
    0f 03 <revision> <object>       garbage: objects to delete from the store, each with an `owner_mark`

<message> is the slot of a message's destination, followed by <rest>: a digest of its IDs and, from level 3
on, its accept time. <object> is random, so the object store names no user.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from hashlib import blake2b
from itertools import islice

from kvraft.api import media_uris
from kvraft.internal.v1.media_row_pb2 import MediaLinkRow, MediaRow, MediaStoreRow, MediaUsageRow
from kvraft.machine.keys import prefix_end
from kvraft.machine.plain import Outgoing
from kvraft.machine.users.core import keys, placement
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import media_pb2, message_pb2

TAG = b"m"
"""The tag of a user's media rows, and the kind of a file's timer."""
LINK_TIMER, HOLD_TIMER, SWEEP_TIMER = b"L", b"O", b"W"
USAGE, READER, FILE, HOLD = b"\x00", b"\x01", b"\x02", b"\x03"
"""The byte after the tag."""
NAME_BYTES = 16
"""The size of an object name, a store ID and a marker."""

STORE, TOTAL = b"\x0f\x00", b"\x0f\x01"
OBJECTS, GARBAGE = b"\x0f\x02", b"\x0f\x03"
GARBAGE_ENTRY_BYTES = 8 + NAME_BYTES
GARBAGE_SEARCHED_MAX = 2_000
"""For `has_garbage`, a user counts as having some if this many entries of others come first."""

_DIGEST_BYTES, _TIME_BYTES = 2 + 16, 6
"""The parts of a <message>."""
_SWEEP_KEY_BYTES = 4 + 8
_FORWARD_ID = re.compile(rf"fwd-([0-9a-f]{{{2 * (_DIGEST_BYTES + _TIME_BYTES)}}})")

Named = Outgoing | message_pb2.Message | message_pb2.DeleteMessageRequest
"""Any type that has the IDs of a message."""


def usage_key(user_id: str) -> bytes:
    return keys.user_key(user_id) + TAG + USAGE


def reader_key(user_id: str) -> bytes:
    return keys.user_key(user_id) + TAG + READER


def file_key(user_id: str, media_id: str) -> bytes:
    """Returns the key of a file, which is also the prefix of its grants."""
    return keys.user_key(user_id) + TAG + FILE + media_id.encode() + b"\x00"


def grants_range(file: bytes) -> tuple[bytes, bytes]:
    """Returns the grants of the file whose key is `file`."""
    return file + b"\x00", prefix_end(file)


def digest_of(message: Named) -> bytes:
    """Returns a <message> without its accept time."""
    destination = keys.group_key(message.group_id) if message.group_id else keys.user_key(message.user_id)
    ids = f"{message.sender_id}\0{message.message_id}".encode()
    return (
        keys.slot_of_row(destination).to_bytes(2, "big") + blake2b(destination + ids, digest_size=16).digest()
    )


def message_of(message: Named, accept_ms: int) -> bytes:
    """Returns a <message>. The time distinguishes messages that reuse an ID."""
    return digest_of(message) + accept_ms.to_bytes(_TIME_BYTES)


def accept_ms_of(message: bytes) -> int:
    """Returns the accept time in a <message>, or 0 if it is of level 2."""
    return int.from_bytes(message[_DIGEST_BYTES:])


def shard_of_message(message: bytes) -> int:
    """Returns the shard of the link of a <message>."""
    return placement.of_row(link_key(message)) or 0


def has_file(message: Outgoing | message_pb2.Message) -> bool:
    """Returns whether a message claims to reference a file in kvraft."""
    return message.media is not None and media_uris.is_ours(message.media.uri)


def forward_id(message: bytes) -> str:
    """Returns the media ID under which the sender of a <message> forwards the file of another user."""
    return f"fwd-{message.hex()}"


def forwarding_message(media_id: str) -> bytes | None:
    """Reverses `forward_id`. Returns None for any other ID."""
    match = _FORWARD_ID.fullmatch(media_id)
    return None if match is None else bytes.fromhex(match[1])


def pseudonym(object_name: bytes, user_id: str) -> bytes:
    """Returns a user's name in the grants of one file, so that no ID outlives its user in another's rows."""
    return blake2b(user_id.encode(), digest_size=16, key=object_name).digest()


def hold_key(user_id: str, message: bytes = b"") -> bytes:
    """Returns the key of a hold or, without `message`, the prefix of a user's holds."""
    return keys.user_key(user_id) + TAG + HOLD + message


def links_prefix(row_key: bytes) -> bytes:
    """Returns the prefix of the links and sweeps in the slot of a row."""
    return row_key[:3] + bytes((keys.RowKind.MEDIA_LINK,))


def link_key(message: bytes, object_name: bytes = b"") -> bytes:
    """Returns the key of a link or, without `object_name`, the prefix of a message's links."""
    return links_prefix(keys.OWNED[0] + message[:2]) + message[2:] + object_name


def message_of_link(row_key: bytes) -> bytes:
    return row_key[1:3] + row_key[4:-NAME_BYTES]


def object_of_link(row_key: bytes) -> bytes:
    return row_key[-NAME_BYTES:]


def decode_link(row: bytes) -> MediaLinkRow:
    """Decodes a link. At level 2 its row is the key of the file, which no encoded message starts like."""
    return MediaLinkRow(file=row) if row.startswith(keys.OWNED[0]) else MediaLinkRow.FromString(row)


def sweep_key(group_id: str, revision: int) -> bytes:
    return links_prefix(keys.group_key(group_id)) + revision.to_bytes(8)


def is_sweep(row_key: bytes) -> bool:
    """Returns whether the row is a sweep rather than a link."""
    return len(row_key) == _SWEEP_KEY_BYTES


def is_file(row_key: bytes) -> bool:
    """Returns whether a row of a user is that of a file or unfinished upload."""
    rest = row_key[len(keys.owner_prefix(row_key)) :]
    return rest.startswith(TAG + FILE) and not rest.partition(b"\0")[2]


def is_hold(row_key: bytes) -> bool:
    """Returns whether a row of a user is a hold."""
    return row_key.startswith(TAG + HOLD, len(keys.owner_prefix(row_key)))


def ids_of(file: bytes) -> tuple[str, str]:
    """Returns the user ID and media ID in the key of a file."""
    return keys.owner_of_row(file), file[len(keys.owner_prefix(file) + TAG + FILE) : -1].decode()


def garbage_key(revision: int, object_name: bytes = b"") -> bytes:
    return GARBAGE + revision.to_bytes(8, "big") + object_name


def prefixed(state: StateReader, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yields the rows whose keys start with `prefix`."""
    return state.scan(prefix, prefix_end(prefix))


def find(state: StateReader, file: bytes) -> MediaRow | None:
    """Returns the file or unfinished upload with this key."""
    row = state.get(file)
    return None if row is None else MediaRow.FromString(row)


def usage(state: StateReader, row_key: bytes) -> MediaUsageRow:
    """Returns the usage under `usage_key` or `TOTAL`."""
    return MediaUsageRow.FromString(state.get(row_key) or b"")


def store(state: StateReader) -> MediaStoreRow:
    """Returns the identity of the object store, which is empty before the first upload."""
    return MediaStoreRow.FromString(state.get(STORE) or b"")


def rows_of(state: StateReader, user_id: str, after: str = "") -> Iterator[tuple[str, MediaRow]]:
    """Yields a user's files and unfinished uploads by media ID. The state may change between two of them."""
    prefix = keys.user_key(user_id) + TAG + FILE
    start = prefix_end(file_key(user_id, after))
    while (found := next(state.scan(start, prefix_end(prefix)), None)) is not None:
        yield found[0][len(prefix) : -1].decode(), MediaRow.FromString(found[1])
        start = prefix_end(found[0])


def files_of(state: StateReader, user_id: str, after: str = "") -> Iterator[media_pb2.Media]:
    """Yields a user's stored files by media ID."""
    for media_id, row in rows_of(state, user_id, after):
        if row.create_ms:
            yield public(user_id, media_id, row)


def public(user_id: str, media_id: str, row: MediaRow) -> media_pb2.Media:
    """Returns a stored file as its owner sees it."""
    media = media_pb2.Media(user_id=user_id, media_id=media_id, references=row.references)
    media.file_name, media.ref.uri = row.file_name, media_uris.uri_of(user_id, media_id)
    media.ref.size_bytes, media.ref.mime_type, media.ref.sha256 = row.size_bytes, row.mime_type, row.sha256
    media.create_time.FromMilliseconds(row.create_ms)
    if row.due_ms:
        media.expire_time.FromMilliseconds(row.due_ms)
    return media


def garbage(state: StateReader) -> Iterator[bytes]:
    """Yields the entries of the garbage list, oldest first. Each ends with an object name."""
    for row_key, _ in prefixed(state, GARBAGE):
        yield row_key[len(GARBAGE) :]


def owner_mark(user_id_sha256: bytes) -> bytes:
    """Returns the row of a garbage entry, which ties it to the audit entry of its owner's erasure. Below
    level 3, the row is empty."""
    return user_id_sha256[:8]


def has_garbage(state: StateReader, through_revision: int, user_id_sha256: bytes = b"") -> bool:
    """Returns whether content that was deleted up to a revision may still be in the object store: that of a
    user, or else anybody's."""
    found = islice(search_garbage(state, through_revision, user_id_sha256), GARBAGE_SEARCHED_MAX)
    return any(is_own or number == GARBAGE_SEARCHED_MAX for number, is_own in enumerate(found, 1))


def search_garbage(state: StateReader, through_revision: int, user_id_sha256: bytes) -> Iterator[bool]:
    """Yields for each entry up to a revision whether it may be the user's. Without a user, each one is."""
    marks = keys.NO_ROW, owner_mark(user_id_sha256)
    for _, mark in state.scan(GARBAGE, prefix_end(garbage_key(through_revision))):
        yield not user_id_sha256 or mark in marks
