"""Multiplies a village by renaming its rows, because aging thousands of users would take hours.

It depends on the key layout, so the benchmark checks the invariants of the result.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from pathlib import Path

from bench.year.village import name, prefix
from kvraft.api.digest import MASK, row_hash
from kvraft.machine.users.core import keys
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index, NodeId, SnapshotMetadata, Term
from kvraft.storage.chunks import Rows, chunks
from kvraft.storage.interfaces import Applied
from kvraft.storage.state import receive_state

_OWNED, _SENT, _DUE, _BODY, _DUE_SLOT, _TIMER = 0x04, 0x05, 0x06, 0x08, 0x0A, 0x0E
_SLOT_OFFSETS = {_OWNED: 1, _SENT: 5, _DUE: 1, _DUE_SLOT: 9, _TIMER: 11}
_USER_TAG, _QUEUE_TAG = slice(41, 42), slice(79, 80)
"""In a key with UUIDs."""
_FIRST = SnapshotMetadata(index=Index(1), term=Term(1), configuration=Configuration.of([NodeId(1)]))


def _xor(key: bytes, offset: int, size: int, mask: int) -> bytes:
    end = offset + size
    return key[:offset] + (int.from_bytes(key[offset:end]) ^ mask).to_bytes(size) + key[end:]


def _renamed(rows: Rows, village: int) -> Iterator[tuple[bytes, bytes]]:
    old, new = prefix(0), prefix(village)
    text, packed = (old.encode(), new.encode()), (bytes.fromhex(old), bytes.fromhex(new))
    # A slot is a CRC, which is linear: the same change of equally long IDs flips the same bits of their
    # slots.
    old_slot, new_slot = (int.from_bytes(keys.user_key(name(each, 0))[1:3]) for each in (0, village))
    id_mask = random.Random(village).getrandbits(62)
    for old_key, old_value in rows:
        key, value = old_key.replace(*text), old_value.replace(*text).replace(*packed)
        if key[0] == _BODY:
            yield _xor(key, 1, 8, id_mask), value
        elif key[0] in _SLOT_OFFSETS:
            if key[0] == _SENT:
                key = _xor(key, 7, 8, id_mask)
            elif (key[0], key[_USER_TAG], key[_QUEUE_TAG]) == (_OWNED, b"q", b"e"):
                entry = EntryRow.decode(value)
                if entry.body_id and not entry.body_owner:
                    entry.body_id ^= id_mask
                    value = entry.encode()
            yield _xor(key, _SLOT_OFFSETS[key[0]], 2, old_slot ^ new_slot), value


def multiplied(rows: Rows, villages: int) -> Rows:
    """Returns the rows of so many villages, in key order."""
    merged = dict(rows)
    for village in range(1, villages):
        merged.update(_renamed(rows, village))
    return sorted(merged.items())


def metadata_of(applied: Applied) -> SnapshotMetadata:
    return SnapshotMetadata(index=applied.index, term=applied.term, configuration=applied.configuration)


def store(rows: Rows, directory: Path, metadata: SnapshotMetadata = _FIRST) -> Path:
    """Writes a state, as compact as after a rewrite. Returns the directory of its generation."""
    directory.mkdir()
    receiver = receive_state(directory)
    for chunk in chunks(iter(rows)):
        receiver.write_rows(chunk)
    receiver.finish(metadata, sum(row_hash(*row) for row in rows) & MASK)
    return next(directory.iterdir())
