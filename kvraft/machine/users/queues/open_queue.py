"""A queue while a command changes it.

Every change goes through `OpenQueue`, which maintains the counters, `ack_floor`, quota usage, the queue's
indexes, and its row in the deadline index. `close` writes the queue's row and asserts that every sequence
number is accounted for. A queue must not be open twice at the same time.
"""

from __future__ import annotations

from kvraft.api import binary
from kvraft.api.limits import QUEUE_UNCOUNTED_BYTES_MAX, QUEUE_UNCOUNTED_MESSAGES_MAX
from kvraft.machine import features, plain
from kvraft.machine.plain import DEFAULT_TIMES, Outgoing, Times
from kvraft.machine.users.core import keys, quotas
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import (
    absence,
    bodies,
    collapse_keys,
    due_index,
    locators,
    message_leases,
    missed,
    outcomes,
    push_feed,
    queue_quotas,
    queues,
    sequences,
)
from kvraft.machine.users.queues.queue_rows import (
    EntryRow,
    decode_entry,
    decode_queue,
    failures_of,
    used_bytes,
    used_messages,
    with_locator,
    with_sources,
)
from kvraft.v1.admin_pb2 import MessageOutcome
from kvraft.v1.message_pb2 import CONTENT_TYPE_EVENT, CONTENT_TYPE_RECEIPT, Message

DEFAULT_TTL_MS = _DEFAULT_TTL_MS = 30 * 24 * 60 * 60 * 1000
"""The TTL of a message whose sender sets none."""


def set_expiry(entry: EntryRow, clock_ms: int) -> None:
    """Sets the expiry of an entry that is queued now. Entries with the default TTL expire in queue order,
    because replicated time is monotonic."""
    default_ms = clock_ms + _DEFAULT_TTL_MS
    expire_ms = entry.expire_ms
    if not expire_ms:
        entry.expire_ms = default_ms
    entry.own_expiry = expire_ms not in (0, default_ms)


def _seq_row(seq: int) -> bytes:
    return binary.numbered(b"", b"", seq)


class OpenQueue:
    """The queue of a device."""

    __slots__ = (
        "_appended",
        "_previous",
        "_removed",
        "_sources",
        "_space",
        "device_id",
        "key",
        "row",
        "user_id",
    )

    def __init__(self, space: UserSpace, user_id: str, device_id: str) -> None:
        self._space = space
        self.user_id = user_id
        self.device_id = device_id
        self.key = keys.queue_key(user_id, device_id)
        self._previous = self._space.get(self.key)
        self.row = (
            sequences.new_queue(space.state, self.key)
            if self._previous is None
            else decode_queue(self._previous)
        )
        self._removed = False
        """Whether a message was removed, so that `ack_floor` may be stale."""
        self._appended = False
        self._sources = b""
        """The quota sources of the message that `admits` has accepted; empty if it is not to be counted."""

    def has_room(self, size_bytes: int) -> bool:
        """Returns whether a message of this size fits the quota."""
        row = self.row
        return used_messages(row) < queues.MESSAGES_MAX and used_bytes(row) + size_bytes <= queues.BYTES_MAX

    def admits(self, message: Outgoing, size_bytes: int) -> bool:
        """Returns whether a message fits the queue and the quotas of its sender and group. If so, it must be
        the next one that is added."""
        row = self.row
        if not self.has_room(size_bytes):
            return False
        if self._is_short():
            return True
        state = self._space.state
        if percent := quotas.of(state).queue_share_percent:
            sources = queue_quotas.sources_of(message.sender_id, message.group_id)
            if not queue_quotas.have_room(state, self.key, row, sources, percent, (1, size_bytes)):
                return False
            self._sources = sources
        return True

    def admits_from_service(self, message: Outgoing, size_bytes: int) -> bool:
        """Like `admits`, for a message that is a job if the device is a job queue (`queue_quotas`)."""
        row, state = self.row, self._space.state
        is_uncounted = not row.jobs and self._is_short()
        if is_uncounted or not queue_quotas.takes_jobs(state, (self.user_id, self.device_id), row):
            return self.admits(message, size_bytes)
        sources = queue_quotas.job_sources(message.sender_id)
        has_share = queue_quotas.is_within_job_share(state, self.key, row, sources, (1, size_bytes))
        if not (has_share and self.admits_job(size_bytes)):
            return False
        self._sources = sources
        return True

    def admits_job(self, size_bytes: int) -> bool:
        """Like `has_room`, for a job."""
        return queue_quotas.has_room_for_job(self._space.state, self.row, size_bytes)

    def _is_short(self) -> bool:
        """Returns whether the queue skips the quotas, because counting costs a row for each message."""
        row = self.row
        return (
            used_messages(row) < QUEUE_UNCOUNTED_MESSAGES_MAX and used_bytes(row) < QUEUE_UNCOUNTED_BYTES_MAX
        )

    def count_usage(self, sources: bytes, messages: int, size_bytes: int) -> None:
        """Changes how much of the queue these sources use."""
        if sources.startswith(queue_quotas.JOBS):
            self.row.jobs += messages
            self.row.job_bytes += size_bytes
            sources = sources.removeprefix(queue_quotas.JOBS)
        queue_quotas.add(self._space, self.key, sources, messages, size_bytes)

    def may_grow(self, entry: EntryRow, growth: int) -> bool:
        """Returns whether the queue's limits and quotas allow a queued or scheduled entry to grow."""
        row, state = self.row, self._space.state
        percent = quotas.of(state).queue_share_percent or 100
        if growth <= 0:
            return True
        if entry.sources.startswith(queue_quotas.JOBS):
            return queue_quotas.is_within_job_share(state, self.key, row, entry.sources, (0, growth))
        if used_bytes(row) + growth > queues.BYTES_MAX:
            return False
        return queue_quotas.have_room(state, self.key, row, entry.sources, percent, (0, growth))

    def resize(self, entry: EntryRow, growth: int, is_scheduled: bool) -> None:
        """Counts a change in the size of a queued or scheduled entry, whose row the caller rewrites."""
        if is_scheduled:
            self.row.scheduled_bytes += growth
        else:
            self.row.live_bytes += growth
        self.count_usage(entry.sources, 0, growth)

    def count_dead(self, entry: EntryRow, messages: int, size_bytes: int) -> None:
        """Counts a change in the number or size of the dead letters, whose rows the caller writes."""
        row = self.row
        row.dead_letters += messages
        if row.dead_bytes:
            row.dead_bytes += size_bytes
            self.count_usage(entry.sources, messages, size_bytes)

    # --- adding messages --------------------------------------------------------------------------

    def append(self, entry: EntryRow, encoded: bytes) -> int:
        """Appends a message and returns its sequence number. `encoded` is the encoding of `entry`."""
        row = self.row
        seq = row.next_seq
        if entry.collapse_key:
            self._collapse(entry, seq)
        if self._sources or entry.sources:
            encoded = self._count(entry, encoded)
        if entry.locator != entry.revision and self._space.level >= features.MESSAGE_LIFETIME:
            encoded = self._locate(entry, encoded)
        self._space.put(keys.entry_key(self.key, seq), encoded, None)
        if entry.own_expiry:
            self._space.put(keys.expiry_key(self.key, entry.expire_ms, seq), keys.NO_ROW, None)
        row.next_seq = seq + 1
        row.live += 1
        row.live_bytes += entry.size_bytes
        self._appended = True
        self._add_deadline(entry.expire_ms)
        if row.absent_seq:
            self.prune(seq, encoded)
        elif entry.is_redundant and row.live > 1:  # a device that keeps up pays nothing
            self._watch_for_absence()
        return seq

    def _locate(self, entry: EntryRow, encoded: bytes) -> bytes:
        """Returns the row of an entry that may be late, and indexes it if so. The first one is never late."""
        space = self._space
        if not self.row.live or entry.revision == space.revision:
            return with_locator(encoded, entry.revision)
        space.put(locators.late_key(self.key, entry.revision, self.row.next_seq), keys.NO_ROW, None)
        return with_locator(encoded, space.revision)

    def _count(self, entry: EntryRow, encoded: bytes) -> bytes:
        """Counts an entry against its quotas, and returns its row. Other queues may get the same entry."""
        sources, self._sources = self._sources, b""
        self.count_usage(sources or entry.sources, 1, entry.size_bytes)
        return with_sources(encoded, sources) if sources else encoded

    def drop(self, message: Outgoing, revision: int, accept_ms: int, is_recoverable: bool) -> None:
        """Counts a message for which there is no room, and closes the queue. The device gets a `synchronize`
        event, unless it is a receipt. `is_recoverable`: the device can read it from history."""
        if self._space.level < features.DROP_COUNTS:
            return
        self.row.dropped += 1
        self._space.touched.dropped += 1
        device = self.user_id, self.device_id
        outcomes.add(self._space, [device], message, (revision, accept_ms), outcomes.QUEUE_FULL)
        is_lost = (
            self._space.level >= features.MISSED_MESSAGES
            and not (is_recoverable or message.silent)
            and message.content_type != CONTENT_TYPE_RECEIPT
        )
        if is_recoverable or message.silent or is_lost:
            parsed = Message.FromString(message.encoded)
            conversation = missed.affected_conversation(parsed, self.user_id)
            self.append_synchronize(conversation, missed.unaffected_revision(parsed, revision), int(is_lost))
        self.close()

    def append_synchronize(
        self, conversation: missed.Conversation, after_revision: int, lost: int = 0
    ) -> None:
        """Appends a `synchronize` event, regardless of the quota."""
        gap = missed.Gap(after_revision, lost)
        entry = missed.new_entry(self._space, self.key, self.user_id, conversation, gap)
        self.append(entry, entry.encode())

    def schedule(self, entry: EntryRow, encoded: bytes, due_ms: int) -> None:
        """Stores a scheduled message."""
        row = self.row
        if self._sources or entry.sources:
            encoded = self._count(entry, encoded)
        row_key = keys.scheduled_key(self.key, due_ms, self._space.revision)
        self._space.put(row_key, encoded, None)
        if entry.locator:
            self._space.put(locators.scheduled_key(self.key, entry, row_key), keys.NO_ROW, None)
            row.indexed += 1
        row.scheduled += 1
        row.scheduled_bytes += entry.size_bytes
        self._add_deadline(due_ms)

    def unschedule(self, row_key: bytes, encoded: bytes) -> EntryRow:
        """Removes a scheduled message, but does not release its body."""
        entry = decode_entry(encoded)
        self._space.delete(row_key, encoded)
        if entry.locator:
            self._space.delete(locators.scheduled_key(self.key, entry, row_key), keys.NO_ROW)
            self.row.indexed -= 1
            entry.locator = 0
        self.row.scheduled -= 1
        self.row.scheduled_bytes -= entry.size_bytes
        self.count_usage(entry.sources, -1, -entry.size_bytes)
        return entry

    def _collapse(self, entry: EntryRow, seq: int) -> None:
        """Removes the messages that an entry replaces, and points its collapse key at `seq`."""
        if self.row.live:
            for older, encoded in collapse_keys.replaced(self._space, self.key, entry):
                taken = self.take(older, encoded)
                if plain.is_read_event(queues.encoded_message(self._space.state, taken)):
                    self.release(taken)  # frequent, and never logged
                else:
                    self.discard(taken, outcomes.REPLACED)
                self.row.collapsed += 1
        self._space.put(keys.collapse_row_key(self.key, entry.collapse_key), _seq_row(seq), None)

    def _add_deadline(self, due_ms: int) -> None:
        """Moves the queue's deadline to `due_ms` if that is earlier. It is only a lower bound, so most sends
        leave the index alone."""
        row = self.row
        if not row.due_ms or due_ms < row.due_ms:
            self.set_deadline(due_ms)

    def set_deadline(self, due_ms: int) -> None:
        """Sets the queue's deadline, before which nothing is due. 0 removes it."""
        before = self.row.due_ms
        if before == due_ms:
            return
        if before:
            due_index.delete(self._space, before, self.user_id, self.device_id)
        if due_ms:
            due_index.put(self._space, due_ms, self.user_id, self.device_id)
        self.row.due_ms = due_ms

    # --- absent devices ---------------------------------------------------------------------------

    def _watch_for_absence(self) -> None:
        """Ensures a deadline within the policy's period, at which `due` tests for an absence."""
        period_ms = absence.period_ms(self._space)
        if period_ms and self.row.due_ms > self._space.clock_ms + period_ms:
            self._add_deadline(absence.start_ms(self._space, (self.user_id, self.device_id), self.row))

    def omits(self, message: Outgoing) -> bool:
        """Returns whether a redundant message bypasses the queue, which then need not be closed."""
        if not self.row.absent_seq:
            return False
        parsed = Message.FromString(message.encoded)
        return absence.omits(self._space, (self.user_id, self.device_id), self.row, parsed)

    def prune(self, seq: int, encoded: bytes) -> None:
        """Removes an entry that the absent device does not need, or the one that it supersedes."""
        space, entry = self._space, decode_entry(encoded)
        if not entry.is_redundant:
            return
        message = queues.message_of(space.state, entry)
        need = absence.need(space, (self.user_id, self.device_id), self.row, message)
        if need is absence.Need.NONE:
            self._remove_redundant(seq, encoded)
        elif need is absence.Need.LATEST and not entry.collapse_key:
            entry.collapse_key = absence.latest_key(message, self.user_id)
            other = collapse_keys.find(space, self.key, entry.collapse_key)
            if other is not None and other[0] > seq:  # it arrived while the backlog was being pruned
                self._remove_redundant(seq, encoded)
                return
            if other is not None:
                self._remove_redundant(*other)
            space.put(keys.entry_key(self.key, seq), entry.encode(), encoded)
            space.put(keys.collapse_row_key(self.key, entry.collapse_key), _seq_row(seq), None)

    def _remove_redundant(self, seq: int, encoded: bytes) -> None:
        """Records no outcome, because a lookup infers it from the absence."""
        self.release(self.take(seq, encoded))
        self.row.collapsed += 1

    def begin_absence(self) -> None:
        """Marks the device as absent. The caller prunes the backlog."""
        # The event is for a device that returns by pulling. One with a push token finds the latest messages
        # instead, and must not be woken now.
        if not self.row.push:
            self.append_synchronize(missed.ANY, 0)
        self.row.absent_seq = self.row.ack_floor + 1

    def end_absence(self, announces: bool = True) -> None:
        """Resumes normal delivery. The event covers all that was omitted, which includes edits of any age."""
        if self.row.absent_seq:
            self.row.absent_seq, self.row.return_ms = 0, self._space.clock_ms
            if announces:
                self.append_synchronize(missed.ANY, 0)

    def note_pull(self) -> None:
        """Records an acknowledgement without a session, which `Device.last_seen_time` does not show."""
        space = self._space
        if space.level >= features.ABSENT_DEVICES and absence.synchronizes(
            space.state, (self.user_id, self.device_id)
        ):
            self.row.pull_ms = space.clock_ms
            self.end_absence()

    # --- removing messages ------------------------------------------------------------------------

    def take(self, seq: int, encoded: bytes) -> EntryRow:
        """Removes the message in row `encoded`. The caller counts the outcome and releases the body."""
        space, row = self._space, self.row
        entry = decode_entry(encoded)
        space.delete(keys.entry_key(self.key, seq), encoded)
        if entry.own_expiry:
            space.delete(keys.expiry_key(self.key, entry.expire_ms, seq), keys.NO_ROW)
        if entry.collapse_key:
            space.delete(keys.collapse_row_key(self.key, entry.collapse_key), _seq_row(seq))
        if entry.locator and entry.locator != entry.revision:
            space.delete(locators.late_key(self.key, entry.revision, seq), keys.NO_ROW)
        if entry.sources:
            self.count_usage(entry.sources, -1, -entry.size_bytes)
        if seq <= row.leased_seq:
            message_leases.delete(space, self.key, seq)
        row.live -= 1
        row.live_bytes -= entry.size_bytes
        if seq == row.ack_floor + 1:
            row.ack_floor = seq
        self._removed = True
        return entry

    def release(self, entry: EntryRow) -> None:
        """Releases the shared body of a message that is acknowledged or rewritten. See also `discard`."""
        if entry.body_id:
            bodies.release(self._space, entry.body_owner, entry.body_id)

    def discard(self, entry: EntryRow, outcome: MessageOutcome) -> None:
        """Records why a message was removed without an acknowledgement, and releases its body."""
        outcomes.add_entry(self._space, (self.user_id, self.device_id), entry, outcome)
        self.release(entry)

    def taken_through(self, seq: int) -> None:
        """Records that all messages up to `seq` are removed, which saves `settle` the lookups."""
        self.row.ack_floor = max(self.row.ack_floor, seq)

    def settle(self) -> None:
        """Moves `ack_floor` to just before the first message, and makes `attempts` that message's."""
        row = self.row
        if not self._removed:
            return
        self._removed = False
        if row.live:
            found = queues.first_from(self._space.state, self.key, row.ack_floor + 1, row.next_seq)
            assert found is not None, f"{row.live} messages are counted, but none exists"
            row.ack_floor = found[0] - 1
            if row.suspect_seq != found[0] and (failures := failures_of(found[1])):
                row.suspect_seq, row.attempts = found[0], failures
        else:
            row.ack_floor = row.next_seq - 1
        if row.suspect_seq and (not row.live or row.suspect_seq != row.ack_floor + 1):
            row.suspect_seq = row.attempts = 0

    def close(self) -> None:
        """Writes the queue's row, updates the push feed, and has the node wake the device's stream."""
        self.settle()
        row = self.row
        assert (
            row.next_seq - 1 - row.skipped
            == row.live + row.acked + row.expired + row.collapsed + row.dead + row.purged
        ), f"the counters of a queue are inconsistent: {row}"
        if row.push:
            self._update_push_entry()
        self._space.put(self.key, row.encode(), self._previous)
        self._space.touched.queues[self.user_id, self.device_id] = None

    def _update_push_entry(self) -> None:
        """Gives an unreachable device a push entry with a new message, and removes the entry once the queue
        is empty."""
        row = self.row
        if row.push == push_feed.IDLE and self._appended and row.live:
            is_added = push_feed.add_entry(self._space, self.user_id, self.device_id, row.next_seq - 1)
            row.push = push_feed.PENDING if is_added else push_feed.IDLE
        elif row.push == push_feed.PENDING and not row.live:
            is_removed = push_feed.remove_entry(self._space, self.user_id, self.device_id)
            row.push = push_feed.IDLE if is_removed else push_feed.PENDING


def new_entry(
    space: UserSpace,
    message: Outgoing,
    queue_count: int,
    times: Times = DEFAULT_TIMES,
    collapse_key: str = "",
) -> EntryRow:
    """Returns the entry of a message that will be put into `queue_count` queues, at least one.

    The message is stored inside the entry of a single queue, and once for several.
    """
    due_ms, expire_ms = times.due_ms, times.expire_ms
    entry = EntryRow(
        queues.size_of(message), space.revision, space.clock_ms, expire_ms, message.request_receipt
    )
    entry.collapse_key = collapse_key
    if collapse_key and message.content_type != CONTENT_TYPE_EVENT:
        entry.collapse_key = collapse_keys.of_sender(space, collapse_key, message.sender_id)
    if not due_ms:
        set_expiry(entry, space.clock_ms)
    if space.level >= features.MESSAGE_LIFETIME:
        entry.locator = (
            int.from_bytes(locators.origin(message.sender_id, message.group_id)) if due_ms else space.revision
        )
    if queue_count == 1:
        entry.message = message.encoded
    else:
        entry.body_owner = message.user_id  # empty for a group message, which several users share
        entry.body_id = bodies.add(space, entry.body_owner, message.encoded, queue_count)
    return entry


def enqueue(entry: EntryRow, into: list[OpenQueue], due_ms: int = 0) -> list[int]:
    """Puts an entry into queues that have room, and closes them. Returns its sequence number in each, or 0 if
    it waits until `due_ms`."""
    encoded = entry.encode()
    seqs = []
    for queue in into:
        if due_ms:
            queue.schedule(entry, encoded, due_ms)
            seqs.append(0)
        else:
            seqs.append(queue.append(entry, encoded))
        queue.close()
    return seqs
