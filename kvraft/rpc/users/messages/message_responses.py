"""Builds the responses of MessageService: queues and dead letters."""

from __future__ import annotations

from kvraft.machine.users.queues.queue_rows import QueueRow
from kvraft.machine.users.queues.queues import QueuedMessage
from kvraft.v1 import message_pb2


def queue(user_id: str, device_id: str, row: QueueRow) -> message_pb2.Queue:
    """Returns a queue's counters as an API message."""
    return message_pb2.Queue(
        user_id=user_id,
        device_id=device_id,
        next_seq=row.next_seq,
        ack_floor=row.ack_floor,
        live=row.live,
        live_bytes=row.live_bytes,
        acked=row.acked,
        expired=row.expired,
        collapsed=row.collapsed,
        dead=row.dead,
        purged=row.purged,
        skipped=row.skipped,
        dropped=row.dropped,
        scheduled=row.scheduled,
        dead_letters=row.dead_letters,
        attempts=row.attempts,
        jobs=row.jobs,
        job_bytes=row.job_bytes,
    )


def dead_letter(letter: QueuedMessage) -> message_pb2.DeadLetter:
    """Returns a dead letter as an API message."""
    seq, entry, message = letter
    shown = message_pb2.DeadLetter(seq=seq, message=message, reason=entry.reason, attempts=entry.attempts)
    shown.dead_time.FromMilliseconds(entry.dead_ms)
    return shown
