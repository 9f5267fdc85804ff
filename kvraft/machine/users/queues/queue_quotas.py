"""Queue quotas, so that no sender or group can fill a queue.

A source, which is a sender or a group, may use `Quotas.queue_share_percent` of the room that all others
leave. Each further source that floods gets less, and one with nothing waiting gets through while there is
any room. A group message counts against both its sender and its group, so creating groups gains nothing.
Its sender gets only half a quota, which leaves the rest of the group's to the other members.

Counting costs a row per message, so it begins only once a queue has a backlog. Each counted entry names its
sources, and each source has a row with its number of messages and bytes.

A *job* is a direct message that a service sends without a sender's device and without history, to a device
that no person uses. Its sources are `JOBS`, which the queue's row counts, and its sender. Jobs have their own
room, of which a sender may use half of what all others leave.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from dataclasses import dataclass
from hashlib import blake2b

from kvraft.api import binary
from kvraft.api.binary import Layout
from kvraft.api.limits import BACKLOG_BYTES_MAX, QUEUE_UNCOUNTED_MESSAGES_MAX
from kvraft.machine.users.core import keys, quotas
from kvraft.machine.users.core.rows import Device, find_device, find_user
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import queues
from kvraft.machine.users.queues.queue_rows import QueueRow, used_bytes, used_messages
from kvraft.storage.interfaces import StateReader

JOBS = b"\xff" * 8
_SOURCE_BYTES = 8
_SENDERS: dict[str, bytes] = {}
_JOB_SENDERS: dict[str, bytes] = {}
_GROUPS: dict[str, bytes] = {}
"""Caches of sources. A message needs its own for each queue."""


@dataclass
class Usage:
    """The row of a source."""

    messages: int
    size_bytes: int


_USAGE = Layout(Usage, ">II")
_UNUSED = bytes(_USAGE.size)


def sources_of(sender_id: str, group_id: str) -> bytes:
    """Returns `EntryRow.sources` for a message. They are digests, so no ID outlives its user."""
    sender = _source(_SENDERS, "u", sender_id)
    return binary.joined(sender, _source(_GROUPS, "g", group_id)) if group_id else sender


def job_sources(sender_id: str) -> bytes:
    """Returns `EntryRow.sources` for a job. A sender's jobs are counted apart from their other messages."""
    return binary.joined(JOBS, _source(_JOB_SENDERS, "j", sender_id))


def _source(cache: dict[str, bytes], kind: str, name: str) -> bytes:
    return cache.get(name) or binary.cached(
        cache, name, blake2b(f"{kind}{name}".encode(), digest_size=_SOURCE_BYTES).digest()
    )


def split(sources: bytes) -> Iterator[bytes]:
    """Yields each source."""
    return (sources[at : at + _SOURCE_BYTES] for at in range(0, len(sources), _SOURCE_BYTES))


def decode(row: bytes | None) -> Usage:
    """Decodes the row of a source. Raises struct.error."""
    if row is not None and len(row) != _USAGE.size:
        raise struct.error(f"the row of a source has {len(row)} bytes")
    usage: Usage = _USAGE.decode(_UNUSED if row is None else row)
    return usage


def have_room(  # noqa: PLR0917
    state: StateReader,
    queue_key: bytes,
    queue: QueueRow,
    sources: bytes,
    percent: int,
    growth: tuple[int, int],
) -> bool:
    """Returns whether each source stays within its quota with `growth`, in messages and bytes."""
    more_messages, more_bytes = growth
    free_messages = queues.MESSAGES_MAX - used_messages(queue)
    free_bytes = queues.BYTES_MAX - used_bytes(queue)
    count = len(sources) // _SOURCE_BYTES
    for position in range(count):
        # The sender of a group message gets half a quota, and the group a whole one.
        whole = 200 if position + 1 < count else 100
        usage = decode(state.get(_usage_key(queue_key, sources, position)))
        # A source with nothing queued always passes.
        if usage.messages and (
            whole * (usage.messages + more_messages) > percent * (free_messages + usage.messages)
            or whole * (usage.size_bytes + more_bytes) > percent * (free_bytes + usage.size_bytes)
        ):
            return False
    return True


def takes_jobs(state: StateReader, device: Device, queue: QueueRow) -> bool:
    """Returns whether a device is a job queue: workers lease from it, or nobody has used it yet."""
    user_id, device_id = device
    if queue.push or state.get(keys.session_key(user_id, device_id)) is not None:
        return False
    if queue.leased_seq > queue.purged_seq:  # a large purge also advances `leased_seq`
        return True
    if queue.acked and not queue.leased_seq:  # it pulls its messages
        return False
    found = find_user(state, user_id)
    stored = None if found is None else find_device(found[0], device_id)
    return stored is not None and not (stored.HasField("last_seen_time") or stored.HasField("login_time"))


def has_room_for_job(state: StateReader, queue: QueueRow, size_bytes: int) -> bool:
    """Returns whether another job fits beside those of all senders."""
    return queue.jobs < 2 * quotas.backlog_jobs(state) and queue.job_bytes + size_bytes <= BACKLOG_BYTES_MAX


def has_jobs_of(state: StateReader, queue_key: bytes, sources: bytes) -> bool:
    """Returns whether a queue has counted jobs with these `job_sources`."""
    return state.get(_usage_key(queue_key, sources, 1)) is not None


def is_within_job_share(
    state: StateReader, queue_key: bytes, queue: QueueRow, sources: bytes, growth: tuple[int, int]
) -> bool:
    """Returns whether the sender of a job stays within their share with `growth`, in messages and bytes."""
    more_messages, more_bytes = growth
    usage = decode(state.get(_usage_key(queue_key, sources, 1)))
    if not usage.messages:
        return True
    # The jobs that were sent to a short queue have no sources, so they may be this sender's.
    own_jobs = usage.messages + min(used_messages(queue), QUEUE_UNCOUNTED_MESSAGES_MAX)
    jobs_max = quotas.backlog_jobs(state) - (queue.jobs - usage.messages) // 2
    bytes_max = (BACKLOG_BYTES_MAX - (queue.job_bytes - usage.size_bytes)) // 2
    return own_jobs + more_messages <= jobs_max and usage.size_bytes + more_bytes <= bytes_max


def has_large_backlog(queue: QueueRow) -> bool:
    """Returns whether a queue has more jobs than one command may remove."""
    return queue.jobs > queues.MESSAGES_MAX or queue.job_bytes > queues.BYTES_MAX


def add(space: UserSpace, queue_key: bytes, sources: bytes, messages: int, size_bytes: int) -> None:
    """Changes the usage of each source, which must not be `JOBS`. A row is deleted with its last message."""
    for position in range(len(sources) // _SOURCE_BYTES):
        row_key = _usage_key(queue_key, sources, position)
        previous = space.get(row_key)
        usage = decode(previous)
        usage.messages += messages
        usage.size_bytes += size_bytes
        if previous is not None and not usage.messages:
            space.delete(row_key, previous)
        else:
            space.put(row_key, _USAGE.encode(usage), previous)


def _usage_key(queue_key: bytes, sources: bytes, position: int) -> bytes:
    start = position * _SOURCE_BYTES
    return keys.source_usage_key(queue_key, sources[start : start + _SOURCE_BYTES])
