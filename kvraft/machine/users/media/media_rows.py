"""The rows of media files. U is the key of a user and S a slot, as in `keys`.

    U m 00                          the user's usage; absent without files
    U m 01                          the revision since which the user can be a reader of others' files
    U m 02 <media id> 00            a file or unfinished upload
    U m 02 <media id> 00 <message>  a share: the access that one message gives to the file
    04 S 08 <digest> <object>       a link: the file that a message to an owner of the slot references
    0f 00                           the identity of the object store
    0f 01                           the usage of all users
    0f 02 <object>                  the objects in use
    0f 03 <revision> <object>       garbage: objects to delete from the store

<message> is the slot of a message's destination and a <digest> of its IDs. <object> is random, so the garbage
list and the object store name no user.
"""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import blake2b

from kvraft.api import media_uris
from kvraft.internal.v1.media_row_pb2 import MediaRow, MediaStoreRow, MediaUsageRow
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.core import keys
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import media_pb2

TAG = b"m"
"""Of a user's rows, and of their timers."""
USAGE, READER, FILE = b"\x00", b"\x01", b"\x02"
"""The byte after the tag."""
NAME_BYTES = 16
"""Of an object name, a store ID and a marker."""

STORE, TOTAL = b"\x0f\x00", b"\x0f\x01"
OBJECTS, GARBAGE = b"\x0f\x02", b"\x0f\x03"
GARBAGE_ENTRY_BYTES = 8 + NAME_BYTES


def usage_key(user_id: str) -> bytes:
    return keys.user_key(user_id) + TAG + USAGE


def reader_key(user_id: str) -> bytes:
    return keys.user_key(user_id) + TAG + READER


def file_key(user_id: str, media_id: str) -> bytes:
    """Returns the key of a file, which is also the prefix of its shares."""
    return keys.user_key(user_id) + TAG + FILE + media_id.encode() + b"\x00"


def shares_range(file: bytes) -> tuple[bytes, bytes]:
    """Returns the shares of the file whose key is `file`."""
    return file + b"\x00", prefix_end(file)


def message_digest(sender_id: str, message_id: str, user_id: str, group_id: str) -> bytes:
    """Returns the <message> of a message to a user or group."""
    destination = keys.group_key(group_id) if group_id else keys.user_key(user_id)
    digest = blake2b(destination + f"{sender_id}\0{message_id}".encode(), digest_size=16).digest()
    return keys.slot_of_row(destination).to_bytes(2, "big") + digest


def link_key(message: bytes, object_name: bytes = b"") -> bytes:
    """Returns the key of a link or, without `object_name`, the prefix of a message's links."""
    return keys.OWNED[0] + message[:2] + bytes((keys.RowKind.MEDIA_LINK,)) + message[2:] + object_name


def message_of_link(row_key: bytes) -> bytes:
    return row_key[1:3] + row_key[4:-NAME_BYTES]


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
    media.ref.uri = media_uris.uri_of(user_id, media_id)
    media.ref.size_bytes, media.ref.mime_type, media.ref.sha256 = row.size_bytes, row.mime_type, row.sha256
    media.create_time.FromMilliseconds(row.create_ms)
    if row.due_ms:
        media.expire_time.FromMilliseconds(row.due_ms)
    return media


def garbage(state: StateReader) -> Iterator[bytes]:
    """Yields the entries of the garbage list, oldest first. Each ends with an object name."""
    for row_key, _ in prefixed(state, GARBAGE):
        yield row_key[len(GARBAGE) :]


def has_garbage(state: StateReader, through_revision: int) -> bool:
    """Returns whether content that was deleted up to a revision may still be in the object store."""
    oldest = next(garbage(state), None)
    return oldest is not None and int.from_bytes(oldest[:-NAME_BYTES], "big") <= through_revision
