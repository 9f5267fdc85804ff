"""All access to the entries of a log. Callers do not see whether an entry has its own row or is in a block.

Both kinds of row have the key of their last entry, so one scan returns them in revision order. A change
rewrites the block, and nothing remains of removed text.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from kvraft.machine import work
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import entry_blocks
from kvraft.machine.users.history.entry_blocks import Block, is_block
from kvraft.machine.users.history.history_rows import ENTRY, Entry, Place, decode_entry, log_of_entries
from kvraft.storage.interfaces import StateReader
from kvraft.v1.message_pb2 import Message

_BLOCK_WORK = 10
"""The cost of changing a block without decoding its entries."""


def find(state: StateReader, log: Place, revision: int) -> Entry | None:
    """Returns the entry of a log at a revision, regardless of who may see it."""
    found = _row_from(state, log, revision)
    if found is None:
        return None
    if is_block(found[1]):
        block = Block(log, found[1])
        entry = block.entry(block.index(revision))
    else:
        entry = decode_entry(found[0], found[1])
    return entry if entry.revision == revision else None


def scan(
    state: StateReader, log: Place, after: int, through: int, *, reverse: bool = False
) -> Iterator[Entry]:
    """Yields the entries with `after` < revision <= `through`."""
    if after >= through:
        return
    for row_key, row in (_backward if reverse else _forward)(state, log, after, through):
        if is_block(row):
            block = Block(log, row)
            indexes = range(block.index(after + 1), block.index(through + 1))
            for index in reversed(indexes) if reverse else indexes:
                yield block.entry(index)
        else:
            entry = decode_entry(row_key, row)
            if entry.revision <= through:
                yield entry


def _forward(state: StateReader, log: Place, after: int, through: int) -> Iterator[tuple[bytes, bytes]]:
    """Yields the rows with entries in a range. The last may be a block whose key lies beyond `through`."""
    last_key = log.key(ENTRY, through)
    for found in state.scan(log.key(ENTRY, after) + b"\0", log.all(ENTRY)[1]):
        yield found
        if found[0] >= last_key:
            return


def _backward(state: StateReader, log: Place, after: int, through: int) -> Iterator[tuple[bytes, bytes]]:
    """Like `_forward`, in reverse. The first may be a block whose key lies beyond `through`."""
    if (found := _row_from(state, log, through)) is not None:
        yield found
    yield from state.scan(log.key(ENTRY, after) + b"\0", log.key(ENTRY, through), reverse=True)


def _row_from(state: StateReader, log: Place, revision: int) -> tuple[bytes, bytes] | None:
    """Returns the row of the first entry at or after a revision."""
    row_key = log.key(ENTRY, revision)
    row = state.get(row_key)
    return next(state.scan(row_key, log.all(ENTRY)[1]), None) if row is None else (row_key, row)


def of_row(log: Place, row_key: bytes, row: bytes) -> list[Entry]:
    """Returns the entries in a row with the tag ENTRY. Raises struct.error or ValueError."""
    return Block(log, row).entries() if is_block(row) else [decode_entry(row_key, row)]


def work_of(entry: Entry) -> int:
    """Returns the work of reading an entry."""
    return work.of_row(entry.encode())


def append(space: UserSpace, log: Place, revision: int, encoded: bytes) -> None:
    """Adds an encoded entry after all others."""
    space.put(log.key(ENTRY, revision), encoded, None)


def insert(space: UserSpace, log: Place, entry: Entry) -> None:
    """Adds an entry before the last one."""
    found = _row_from(space.state, log, entry.revision)
    if found is not None and is_block(found[1]):
        block = Block(log, found[1])
        # An entry inside a block's range must join it, or the rows would be out of revision order.
        if index := block.index(entry.revision):
            old = block.entries()
            _rewrite(space, log, found, [*old[:index], entry, *old[index:]])
            return
    space.put(log.key(ENTRY, entry.revision), entry.encode(), None)


def replace(space: UserSpace, log: Place, entry: Entry) -> None:
    """Overwrites the entry at the same revision."""
    row_key, row = found = _row_of(space, log, entry.revision)
    if is_block(row):
        old = Block(log, row).entries()
        _rewrite(space, log, found, [entry if each.revision == entry.revision else each for each in old])
    else:
        space.put(row_key, entry.encode(), row)


def remove(space: UserSpace, log: Place, revision: int) -> None:
    """Deletes an entry that exists."""
    row_key, row = found = _row_of(space, log, revision)
    if not is_block(row):
        space.delete(row_key, row)
        return
    block = Block(log, row)
    space.looked_at += _BLOCK_WORK
    if (shorter := block.without(block.index(revision))) is not None:
        space.put(row_key, shorter, row)
    else:
        _rewrite(space, log, found, [each for each in block.entries() if each.revision != revision])


def unpack(space: UserSpace, log: Place, revision: int) -> None:
    """Gives an entry that exists, and the others of its block, rows of their own. Removing them one by one
    then needs no rewrite for each."""
    row_key, row = _row_of(space, log, revision)
    if is_block(row):
        space.delete(row_key, row)
        for entry in Block(log, row).entries():
            space.put(log.key(ENTRY, entry.revision), entry.encode(), None)


def _row_of(space: UserSpace, log: Place, revision: int) -> tuple[bytes, bytes]:
    found = _row_from(space.state, log, revision)
    assert found is not None, f"entry {log.key(ENTRY, revision).hex()} is missing"
    return found


def _rewrite(space: UserSpace, log: Place, old: tuple[bytes, bytes], new: Sequence[Entry]) -> None:
    """Replaces a block with the rows for these entries. They may need several, and have other keys."""
    space.looked_at += _BLOCK_WORK + 2 * len(new)
    space.delete(*old)
    for revision, row in entry_blocks.rows(log, new):
        space.put(log.key(ENTRY, revision), row, None)


def without_content(row_key: bytes, row: bytes) -> bytes:
    """Returns a row for another cell's log. Messages in history entries keep only their IDs and the times
    that commands read. Other rows are unchanged."""
    log = log_of_entries(row_key)
    if log is None:
        return row
    bare = of_row(log, row_key, row)
    for entry in bare:
        entry.message = _ids(entry.message)
    if not is_block(row):
        return bare[0].encode()
    ((revision, block),) = entry_blocks.rows(log, bare)
    assert revision == keys.seq_of_row(row_key)
    return block


def _ids(encoded: bytes) -> bytes:
    message = Message.FromString(encoded)
    ids = Message(sender_id=message.sender_id, message_id=message.message_id)
    if message.HasField("disappear_time"):
        ids.disappear_time.CopyFrom(message.disappear_time)
    if message.HasField("original_time"):  # a later import compares these
        ids.original_time.CopyFrom(message.original_time)
        if message.HasField("edit_time"):
            ids.edit_time.CopyFrom(message.edit_time)
    return ids.SerializeToString()
