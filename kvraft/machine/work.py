"""The cost of commands, in units of work. A unit is about one row read or written, or 3 microseconds.

Work includes the pages of the rows that a command writes, replaces or deletes. It decides results, so all
nodes must count it alike: a command above `COMMAND_WORK_MAX` is truncated, refused or continued by later
ones, and a list stops at `LIST_WORK_MAX`. This bounds the time and memory that any log entry can take,
however small it is.

Work that differs between nodes, such as skipping unflushed tombstones or waiting for the disk, only decides
when a node pauses (`Machine.local_work`).
"""

from __future__ import annotations

COMMAND_WORK_MAX = 20_000
"""The budget of one command, about 60 ms or 80 MiB."""
BACKGROUND_WORK_MAX = 5_000
"""The limit of a command that continues a deletion. One follows another, so every write may wait for it."""
KEPT_BYTES_MAX = 96 << 20
"""The old values that a node keeps of one entry, for the watches, until the next flush. It is more than one
command may remove. Only old entries, and those with several of the largest commands, exceed it."""
UNPAUSED_WORK_MAX = 3_000
"""A key-value command that takes more may pause. Pausing needs a read snapshot, which smaller ones are
spared."""
QUEUE_WORK = 8
"""The cost of a message for each queue."""
RECIPIENT_WORK = 2 * QUEUE_WORK
"""The cost of a message for each user, who typically has two devices."""
_QUEUE_WORK_MAX = 40
"""The cost for each queue with a collapse key and an expiry time, which update the indexes."""
UNPAUSED_QUEUES_MAX = 250
"""A command that changes more queues may pause. Pausing needs a read snapshot, which smaller ones are
spared."""
ENDLESS = 1 << 62
"""An allowance that never runs out. Announced as work ahead, it makes a command of unknown size pause."""
PAGE_BYTES = 4096
"""A row costs one more unit for each page, because it is copied and hashed."""


class TooMuchWorkError(Exception):
    """A command would take more than `COMMAND_WORK_MAX`."""


def ahead_for_queues(count: int) -> int:
    """Returns the work that a command announces before it changes `count` queues; 0 if it need not pause."""
    return 0 if count <= UNPAUSED_QUEUES_MAX else count * _QUEUE_WORK_MAX


def of_row(row: bytes | None) -> int:
    """Returns the work of reading a row or value. A missing one (None) still costs the lookup."""
    return 1 if row is None else 1 + len(row) // PAGE_BYTES
