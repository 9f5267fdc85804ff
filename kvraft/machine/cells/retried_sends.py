"""Recognizes a send that a restored cell has accepted again, because it lost the deduplication record.

    04 <first slot of the destination> 06 <8000 + from 2> r     the last messages of a channel
    04 <first slot of the destination> 06 <8000 + from 2> l     those from before its source was restored

A record is a digest of the message and its recipient, its revision and its accept time. A channel keeps only
the records just before its newest one, which are the sends whose responses can be lost with the source. A
timer deletes each row after the deduplication window, so that an idle channel does not keep it forever.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from hashlib import blake2b

from kvraft.api import binary
from kvraft.api.limits import REMEMBERED_MS
from kvraft.internal.v1.cell_pb2 import Effect
from kvraft.machine import features, plain
from kvraft.machine.plain import Delivery, Outgoing, Posted
from kvraft.machine.users.accounts import fanout
from kvraft.machine.users.core import effects, keys, outbox, pending_effects, timers
from kvraft.machine.users.core.row_kinds import Kind, Timer
from kvraft.machine.users.core.rows import devices_of
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import history_rows, journal, removals, revisions, threads
from kvraft.machine.users.messages.deduplication import fingerprint
from kvraft.machine.users.queues import outcomes
from kvraft.machine.users.queues.queued_copies import Search
from kvraft.v1.message_pb2 import CONTENT_TYPE_EVENT, Message

RECORDS_MAX, WINDOW_MS = 500, 300_000
_REVISION_AT, _TIME_AT, _RECORD_BYTES = 8, 16, 24
_RECENT, _LOST = b"r", b"l"
_NO_DEVICE = "\0"
TIMER = b"r"
_HOUR_MS = 3_600_000
_HASH = blake2b(digest_size=8)
"""An empty hash state; copying it is faster than creating one."""


def is_row(row_key: bytes) -> bool:
    """Returns whether a row of an owner's slot holds records."""
    return len(row_key) == 7 and row_key[3] == keys.RowKind.INBOX and 0x80 <= row_key[4] < 0xFF


def deadline(row: bytes) -> int:
    """Returns when a row is deleted. Rounding lets a busy channel move its timer only once an hour."""
    newest_ms = binary.number_at(row, len(row) - _RECORD_BYTES + _TIME_AT)
    return (newest_ms // _HOUR_MS + 2) * _HOUR_MS + REMEMBERED_MS


def _expire(space: UserSpace, row_key: bytes) -> None:
    if (row := space.get(row_key)) is not None:
        space.delete(row_key, row)


def _store(space: UserSpace, row_key: bytes, row: bytes, previous: bytes | None) -> None:
    """Writes a row and its timer, or deletes both if `row` is empty."""
    before_ms, after_ms = deadline(previous) if previous else 0, deadline(row) if row else 0
    if before_ms and before_ms != after_ms:
        timers.delete(space, before_ms, TIMER, row_key)
    if after_ms and before_ms != after_ms:
        timers.put(space, after_ms, TIMER, row_key)
    if previous and not row:
        space.delete(row_key, previous)
    elif row and row != previous:
        space.put(row_key, row, previous)


def receive(space: UserSpace, entry: Delivery, effect: Posted, arrival_revision: int) -> Iterable[int]:
    """Like `effects.receive`, but gives no user a message that the channel of `entry` has brought before."""
    message = effect.message
    if message is not None and effect.kind in ("enqueue", "keep_for_sender", "channel_post"):
        is_send = message.content_type != CONTENT_TYPE_EVENT and not message.has_receipt
        if (
            is_send
            and space.level >= features.CELL_RESTORE
            and (earlier := _record(space, entry, effect, message))
        ):
            return _receive_retry(space, effect.parsed(), arrival_revision, earlier)
    return effects.receive(space, effect, arrival_revision)


def _record(space: UserSpace, entry: Delivery, effect: Posted, message: Outgoing) -> dict[str, int]:
    """Records a message. Returns its earlier revision for each owner who had it before the restore."""
    prefix = outbox.inbox_key(0x8000 + entry.source, entry.destination)
    recent_key = binary.joined(prefix, _RECENT)
    previous = space.get(recent_key)
    recent, digests, earlier = previous or b"", _digests(effect, message), {}
    added, restored = b"", outbox.restore_revision(entry.seq)
    for digest in digests.values():
        added = binary.numbered(added, binary.numbered(digest, b"", effect.revision), effect.clock_ms)
    # A restored channel resumes posts from before the restore. Such a post may itself be a retry.
    is_resumed = effect.kind == "channel_post" and effect.revision < restored
    # The source was restored. Its records from before that move to the lost row, which keeps them for the
    # whole deduplication window.
    if is_resumed or 0 < restored <= effect.revision:
        stored = space.get(prefix + _LOST)
        lost = stored or b""
        if recent and binary.number_at(recent, _REVISION_AT) < restored:
            lost, recent = lost + recent, b""
        lost = _trimmed(lost, effect.clock_ms - REMEMBERED_MS, 2 * RECORDS_MAX)
        known = lost + recent  # a sender's copy can overtake earlier entries
        before = min(restored, effect.revision)
        for owner_id, digest in digests.items():
            at = known.rfind(digest)
            if at >= 0 and not at % _RECORD_BYTES and binary.number_at(known, at + _REVISION_AT) < before:
                earlier[owner_id] = binary.number_at(known, at + _REVISION_AT)
        if is_resumed:
            lost, added = _inserted(lost, added, effect.revision), b""
        _store(space, prefix + _LOST, lost, stored)
    recent += added
    _store(space, recent_key, _trimmed(recent, effect.clock_ms - WINDOW_MS, RECORDS_MAX), previous)
    return earlier


def _inserted(lost: bytes, added: bytes, revision: int) -> bytes:
    """Adds the records of a resumed post in revision order, so that they displace none of a later send."""
    at = len(lost)
    while at and binary.number_at(lost, at - _RECORD_BYTES + _REVISION_AT) > revision:
        at -= _RECORD_BYTES
    return _trimmed(lost[:at] + added + lost[at:], -1, 2 * RECORDS_MAX)


def _digests(effect: Posted, message: Outgoing) -> dict[str, bytes]:
    """Returns the digest of a message for each owner. It omits the revision and time, which a retry
    changes."""
    is_kept = effect.kind == "keep_for_sender"
    device_id = "" if is_kept else effect.body.device_id
    ids = f"{message.sender_id}\0{message.user_id}\0{message.group_id}\0{message.message_id}\0{device_id}\0"
    name, digests = binary.named(b"\1" if is_kept else b"\0", fingerprint(message), ids), {}
    for owner_id in effect.owner_ids:
        hashed = _HASH.copy()
        hashed.update(binary.named(name, b"", owner_id))
        digests[owner_id] = hashed.digest()
    return digests


def _trimmed(records: bytes, through_ms: int, count: int) -> bytes:
    """Returns the last `count` records, without the leading ones that were accepted up to `through_ms`."""
    start = max(0, len(records) - count * _RECORD_BYTES)
    while (
        start < len(records) and through_ms >= 0 and binary.number_at(records, start + _TIME_AT) <= through_ms
    ):
        start += _RECORD_BYTES
    return records[start:] if start else records


def _receive_retry(
    space: UserSpace, effect: Effect, arrival_revision: int, earlier: dict[str, int]
) -> Iterator[int]:
    """Applies an effect of a retried send, separately for each owner. Edits and deletions will name the new
    revision, so the retry replaces the first copy in a history, and in a queue until it is due. A device may
    have read any other copy, so that one stays, under the new revision."""
    message = Message.FromString(effect.message)
    for at, user_id in enumerate(effect.owner_ids):
        own = Effect()
        own.CopyFrom(effect)
        own.owner_ids[:], own.incarnations[:] = [user_id], effect.incarnations[at : at + 1]
        if user_id in earlier and effect.keep_for_sender:
            if not _remove_entry(space, effect, message, earlier[user_id]):
                continue
        elif user_id in earlier:
            is_due = effect.enqueue.due_ms <= space.clock_ms
            if not is_due or space.level >= features.RESTORED_COPIES:
                yield from _supersede(space, user_id, effect, message, earlier[user_id])
            if is_due:
                # A member's view or last broadcast must still record the new revision.
                pending_effects.order_of(own).device_id = _NO_DEVICE
            view = history_rows.group_view(user_id, message.group_id)
            if pending_effects.order_of(effect).log_number and space.get(view.thread()) is not None:
                journal.add(space, view.owner, view.name, journal.RESET)
        yield from effects.receive(space, plain.posted(own), arrival_revision)


def _remove_entry(space: UserSpace, effect: Effect, message: Message, revision: int) -> bool:
    """Removes the first copy from its sender's history. Returns False if it has been cleared or deleted."""
    place = history_rows.direct(message.sender_id, message.user_id)
    entry = revisions.sent_entry(space.state, place, revision, message.sender_id, message.message_id)
    if entry is not None and entry.kind == history_rows.MESSAGE:
        log, previous = threads.load(space, place)
        if revision > log.floor_revision():
            removals.remove_any(space, place, log, entry)
            space.put(place.thread(), log.encode(), previous)
            journal.add(space, place.owner, place.name, journal.RESET)
            return True
    removals.report(space, place, effect.revision, effect.message)
    return False


def _supersede(
    space: UserSpace, user_id: str, effect: Effect, message: Message, revision: int
) -> Iterator[int]:
    """Removes or renumbers a user's first copies, and removes their `edited` events."""
    event = fanout.new_event(space, message.sender_id, "", message.user_id, message.group_id)
    event.event.deleted.message_id, event.event.deleted.revision = message.message_id, revision
    search = Search(space, event, 0)
    for device in devices_of(space.state, user_id):
        if effect.enqueue.device_id in ("", device[1]):
            found = yield from search.find(*device)
            removed = list(found.edits.values()) if space.level >= features.RESTORED_COPIES else []
            if found.copy is not None and effect.enqueue.due_ms > space.clock_ms:
                removed.append(found.copy)
            elif found.copy is not None and not found.copy.is_scheduled:
                found.copy.renumber(space, effect.revision)
            for each in removed:
                each.remove(space, outcomes.REPLACED)
            if removed:
                found.queue.close()


_TIMER = Timer(TIMER, deadline, _expire, is_row)
Kind(keys.RowKind.INBOX, b"", "outbox", [_TIMER]).declare()
