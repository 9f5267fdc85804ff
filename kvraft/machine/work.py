"""The cost of commands, in units of work. A unit is about one row read or written, or 3 microseconds.

Work decides results, so all nodes must count it alike: a command above `COMMAND_WORK_MAX` is truncated or
refused, and a list stops at `LIST_WORK_MAX`. This bounds the time and memory that any log entry can take,
however small it is.

Work that differs between nodes, such as skipping unflushed tombstones or waiting for the disk, only decides
when a node pauses (`Machine.local_work`).
"""

from __future__ import annotations

COMMAND_WORK_MAX = 20_000
"""The limit of one key-value command, about 60 ms."""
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
