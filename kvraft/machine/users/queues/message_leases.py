"""The rows of the leases that workers have on messages.

    <queue> h <seq>             a message's `Lease`
    <queue> i <until> <seq>     the messages by the end of their lease

Messages are first leased in queue order, up to `QueueRow.leased_seq`, and keep a row until they leave the
queue. The available messages are therefore the later ones and those at the start of the index, and finding
them reads no others. An expired lease needs no timer, because the next lease finds it there.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import islice

from kvraft.api import binary
from kvraft.api.binary import Layout
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues.queue_rows import QueueRow
from kvraft.storage.interfaces import StateReader

LEASES, INDEX = b"h", b"i"
NO_WORKER = 0
"""The `Lease.revision` of a message that was rejected or released."""
_EXAMINED_MAX = 1_000


@dataclass
class Lease:
    """The row of a message that has been leased."""

    until_ms: int
    """When the message is available again."""
    revision: int
    """The revision at which a worker leased it, or `NO_WORKER`."""


_LEASE = Layout(Lease, ">QQ")


def index_key(queue: bytes, until_ms: int, seq: int) -> bytes:
    """Returns the key of a lease's row in the index. `queue` is the queue's key."""
    return binary.numbered(binary.numbered(queue, INDEX, until_ms), b"", seq)


def find(state: StateReader, queue: bytes, seq: int) -> Lease | None:
    """Returns the latest lease of a queued message, if it has had one."""
    row = state.get(binary.numbered(queue, LEASES, seq))
    return None if row is None else _LEASE.decode(row)


def put(space: UserSpace, queue: bytes, row: QueueRow, seq: int, lease: Lease) -> None:
    """Sets or replaces the lease of a queued message. The caller writes the queue's `row`."""
    if seq <= row.leased_seq:
        delete(space, queue, seq)
    space.put(binary.numbered(queue, LEASES, seq), _LEASE.encode(lease), None)
    space.put(index_key(queue, lease.until_ms, seq), keys.NO_ROW, None)
    if not row.lease_due_ms or lease.until_ms < row.lease_due_ms:
        row.lease_due_ms = lease.until_ms


def delete(space: UserSpace, queue: bytes, seq: int) -> None:
    """Deletes the lease of a message, if it has one."""
    row_key = binary.numbered(queue, LEASES, seq)
    row = space.get(row_key)
    if row is not None:
        lease: Lease = _LEASE.decode(row)
        space.delete(row_key, row)
        space.delete(index_key(queue, lease.until_ms, seq), keys.NO_ROW)


def may_be_held(state: StateReader, queue: bytes, clock_ms: int) -> bool:
    """Returns whether a worker has a lease that has not expired, or too many messages wait for a retry to
    rule that out."""
    ending = earliest(state, queue, clock_ms + 1, _EXAMINED_MAX)
    for _, seq in ending:
        lease = find(state, queue, seq)
        if lease is not None and lease.revision != NO_WORKER:
            return True
    return len(ending) == _EXAMINED_MAX


def earliest(state: StateReader, queue: bytes, from_ms: int, count_max: int) -> list[tuple[int, int]]:
    """Returns the end and the sequence number of the leases that end first, from a time on."""
    found = []
    for row_key, _ in islice(state.scan(index_key(queue, from_ms, 0), queue + b"j"), count_max):
        found.append((int.from_bytes(row_key[-16:-8]), keys.seq_of_row(row_key)))
    return found
