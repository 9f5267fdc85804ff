"""What happened to a message, for each device of a recipient.

The evidence is the deduplication record, the copies in the queues, and the logs of `outcomes`. A message
counts as acknowledged only if it certainly joined the queue, is no longer there, and has no record in a log
that is complete since then. Whatever cannot be established is reported as unknown.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field
from heapq import nlargest
from itertools import islice

from kvraft.api.limits import AHEAD_MS_MAX, OUTCOMES_KEPT_MS, REMEMBERED_MS
from kvraft.api.shards import shard_of
from kvraft.machine.cells import inbox
from kvraft.machine.keys import prefix_end
from kvraft.machine.plain import outgoing
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import channel_rows, group_rows, keys, outbox, placement, quotas
from kvraft.machine.users.core.fingerprints import CLOCK_MARGIN_MS
from kvraft.machine.users.core.rows import Device
from kvraft.machine.users.groups import broadcasts, departures
from kvraft.machine.users.history import conversation_rows
from kvraft.machine.users.messages import deduplication
from kvraft.machine.users.queues import locators, outcomes, queue_quotas, queue_rows, queues
from kvraft.machine.users.queues.queue_rows import EntryRow, QueueRow
from kvraft.rpc.users.user_service import NextSlice, user_of
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import admin_pb2, message_pb2, session_pb2
from kvraft.v1.admin_pb2 import DeviceOutcome, LookupMessageRequest, LookupMessageResponse, MessageOutcome

SLICE_ROWS, SLICE_BYTES = 200, 512 << 10
"""The limits for the rows that are read between yields to the event loop."""
UNDELIVERED_MAX = 20
"""The length of the list that GetUndeliveredMessages promises. It has no further pages."""
_SMALLEST_BYTES = queues.size_of(outgoing(message_pb2.Message()))
"""The size of an empty message. A queue is reported as full only if not even that fits."""
_UNKNOWN = admin_pb2.MESSAGE_OUTCOME_UNKNOWN
_REGISTERED_LATER = admin_pb2.MESSAGE_OUTCOME_REGISTERED_LATER


@dataclass(frozen=True, slots=True)
class Send:
    """An accepted message. Only its deduplication record has more than the first two fields."""

    accept_ms: int
    revision: int
    due_ms: int = 0
    is_deleted: bool = False
    results: dict[str, message_pb2.DeviceResult] = field(default_factory=dict)
    """The results of a direct message, by device ID."""
    outcome: MessageOutcome | None = None
    """Set if it is the same for all devices."""


@dataclass(frozen=True, slots=True)
class _Evidence:
    """A copy in a queue, or a record in a log."""

    accept_ms: int
    revision: int
    outcome: MessageOutcome
    time_ms: int = 0
    seq: int = 0
    attempts: int = 0
    is_record: bool = False


def applied_seq(state: StateReader, request: LookupMessageRequest) -> int:
    """Returns how far the channel from the group to the user has been applied, for `read_destination`."""
    return inbox.position(state, shard_of(request.group_id), shard_of(request.user_id)).applied


def read_destination(
    request: LookupMessageRequest, applied: int, clock_ms: int, state: StateReader
) -> tuple[Send | None, int]:
    """Returns the send, and the time after which its destination has a record of every send. That may be a
    group in another cell. `applied` must be from before this read, and the snapshot of `Lookup` from
    after it."""
    since_ms = max(clock_ms - REMEMBERED_MS, _restore_ms(state, request.group_id or request.user_id))
    return _send(state, request, applied, clock_ms), since_ms


def _restore_ms(state: StateReader, owner_id: str) -> int:
    """Returns when the cluster or the cell of a user or group was last restored, or 0."""
    of_cell = placement.restore_row(state, shard_of(owner_id)).restore_ms
    return max(of_cell, int.from_bytes(state.get(keys.RESTORE_TIME) or b""))


def _send(state: StateReader, request: LookupMessageRequest, applied: int, clock_ms: int) -> Send | None:
    """Returns the send that the deduplication record describes; None if there is no record."""
    if (record := _deduplication_record(state, request, clock_ms)) is None:
        return None
    response, revision = record.result.details(), record.result.revision
    results = {} if request.group_id else {each.device_id: each for each in response.device_results}
    if request.group_id:
        outcome = _in_group(state, request, revision, applied)
    else:
        outcome = outcomes.BLOCKED if response.outcome == message_pb2.SEND_OUTCOME_BLOCKED else None
    return Send(
        record.result.accept_ms, revision, record.lifetime.due_ms, record.is_deleted, results, outcome
    )


def _deduplication_record(
    state: StateReader, request: LookupMessageRequest, clock_ms: int
) -> deduplication.Record | None:
    """Unlike `deduplication.find`, this reads only the destination's shard."""
    kind = keys.RowKind.GROUP if request.group_id else keys.RowKind.USER
    name = request.group_id or request.user_id, request.sender_id, request.message_id
    today = clock_ms // REMEMBERED_MS
    # The clock of another cell may be in the next generation already.
    generations = range(max(0, today - 1), today + 2 + AHEAD_MS_MAX // REMEMBERED_MS)
    row_keys = [keys.sent_keys(each, kind, *name)[0] for each in generations]
    found = [deduplication.Record(*row) for each in row_keys for row in state.scan(each, prefix_end(each))]
    # A row outlasts its deduplication period until its generation is deleted.
    current = (
        each for each in found if clock_ms - (each.lifetime.due_ms or each.result.accept_ms) < REMEMBERED_MS
    )
    return max(current, key=lambda each: each.result.revision, default=None)


def _in_group(
    state: StateReader, request: LookupMessageRequest, revision: int, applied: int
) -> MessageOutcome | None:
    """Returns a group message's outcome if it is the same for all of the user's devices: not a member, in
    transit or unknown. Returns None if the message has reached the user's cell."""
    group_id, user_id = request.group_id, request.user_id
    joined = group_rows.join_revision(state, group_id, user_id)
    is_channel = channel_rows.is_channel(state, group_id)
    if joined is None or joined > revision:
        if not departures.was_member(state, group_id, user_id, revision):
            return admin_pb2.MESSAGE_OUTCOME_NOT_MEMBER
        # A channel does not record whether a post had reached the user when they left.
        if is_channel or departures.may_be_merged(state, group_id, user_id, revision):
            return _UNKNOWN
    if is_channel and broadcasts.is_waiting(state, group_id, user_id, revision):
        return admin_pb2.MESSAGE_OUTCOME_IN_TRANSIT
    waiting = outbox.next_revision(state, shard_of(group_id), shard_of(user_id), applied)
    return admin_pb2.MESSAGE_OUTCOME_IN_TRANSIT if 0 < waiting <= revision else None


class Lookup:
    """One lookup in a read snapshot of the user's cell."""

    def __init__(
        self, view: StateReader, request: LookupMessageRequest, clock_ms: int, next_slice: NextSlice
    ) -> None:
        self._view, self._request, self._clock_ms, self._next_slice = view, request, clock_ms, next_slice
        self._rows = self._bytes = 0
        self._since_ms = 0
        self._unsearched: set[str] = set()
        """The devices with more old jobs than a lookup reads."""
        self._restore_ms = _restore_ms(view, request.user_id)
        self._may_be_late = bool(request.group_id) and (
            placement.table(view) is not None or channel_rows.is_channel(view, request.group_id)
        )
        """Whether the message may come from another cell, with a delay and by another clock."""

    async def explain(self, send: Send | None, since_ms: int) -> LookupMessageResponse:
        """Returns the response, without a header. Raises RequestError (USER_NOT_FOUND)."""
        view, request, self._since_ms = self._view, self._request, since_ms
        devices = {each.device_id: each for each in user_of(view, request.user_id).devices}
        if send and revocations.is_erased_since(view, request.user_id, send.accept_ms, send.revision):
            send = None  # it went to the previous owner of the ID
        evidence = {each: await self._evidence((request.user_id, each), send) for each in devices}
        if send is None:
            accepted = [(each.accept_ms, each.revision) for found in evidence.values() for each in found]
            send = Send(*max(accepted)) if accepted else None
        response = self._summary(send)
        response.since_time.FromMilliseconds(since_ms)
        for device_id, device in devices.items():
            described = response.devices.add(device_id=device_id, outcome=admin_pb2.MESSAGE_OUTCOME_NOT_FOUND)
            described.connected = view.get(keys.session_key(request.user_id, device_id)) is not None
            described.queue_full = self._is_full(device_id)
            if device_id in self._unsearched and not evidence[device_id]:
                described.outcome = _UNKNOWN
            elif send is not None:
                self._describe(described, device, send, evidence[device_id])
        for device_id in send.results if send else ():
            if device_id not in devices:
                response.devices.add(device_id=device_id, outcome=admin_pb2.MESSAGE_OUTCOME_DEVICE_REMOVED)
        return response

    def _summary(self, send: Send | None) -> LookupMessageResponse:
        """Returns a response with the fields that are the same for all devices."""
        request = self._request
        conversation = ("", request.group_id) if request.group_id else (request.sender_id, "")
        response = LookupMessageResponse(
            muted=conversation_rows.is_muted(self._view, request.user_id, *conversation, self._clock_ms)
        )
        if send is not None:
            response.found, response.revision, response.deleted = True, send.revision, send.is_deleted
            response.accept_time.FromMilliseconds(send.accept_ms)
            if send.due_ms:
                response.deliver_time.FromMilliseconds(send.due_ms)
        return response

    async def _pace(self, size_bytes: int = 0) -> None:
        """Counts a row, and yields to the event loop after each slice, because a queue can be long."""
        self._rows, self._bytes = self._rows + 1, self._bytes + size_bytes
        if self._rows >= SLICE_ROWS or self._bytes >= SLICE_BYTES:
            self._rows = self._bytes = 0
            await self._next_slice()

    async def _evidence(self, device: Device, send: Send | None) -> list[_Evidence]:
        """Returns the copies, and then the records from the newest. An ID can have been used repeatedly."""
        found = [each async for each in self._copies(device, send)]
        digest = outcomes.digest(device[0], self._request)
        for each in outcomes.records(self._view, device):
            await self._pace()
            if each.digest == digest:
                found.append(
                    _Evidence(each.accept_ms, each.revision, each.outcome, each.time_ms, is_record=True)
                )
        return found

    async def _copies(self, device: Device, send: Send | None) -> AsyncIterator[_Evidence]:
        """Yields the message's copies among a device's queued, scheduled and dead messages."""
        view, key, digest = self._view, keys.queue_key(*device), outcomes.digest(device[0], self._request)
        queue = queues.find_by_key(view, key)
        queued = keys.entry_range(key, queue.ack_floor + 1)
        for bounds in (queued, keys.scheduled_range(key), keys.dead_letter_range(key)):
            rows = self._candidates(device, queue, send) if bounds == queued else view.scan(*bounds)
            for row_key, row in rows:
                entry = EntryRow.decode(row)
                await self._pace(entry.size_bytes)
                if send is not None and entry.revision != send.revision:
                    continue
                message = queues.message_of(view, entry)
                if (
                    not outcomes.is_logged(device[0], message)
                    or outcomes.digest(device[0], message) != digest
                ):
                    continue
                accepted, seq = (entry.accept_ms, entry.revision), keys.seq_of_row(row_key)
                if bounds == keys.scheduled_range(key):
                    due_ms = keys.due_of_scheduled(row_key)
                    yield _Evidence(*accepted, admin_pb2.MESSAGE_OUTCOME_SCHEDULED, due_ms)
                elif entry.attempts:
                    outcome = admin_pb2.MESSAGE_OUTCOME_DEAD_LETTER
                    yield _Evidence(*accepted, outcome, entry.dead_ms, seq, entry.attempts)
                elif entry.expire_ms <= self._clock_ms:
                    yield _Evidence(*accepted, outcomes.of_expiry(entry, message), entry.expire_ms, seq)
                else:
                    attempts = queue.attempts if seq == queue.suspect_seq else entry.failures
                    yield _Evidence(*accepted, outcomes.QUEUED, 0, seq, attempts)

    def _candidates(
        self, device: Device, queue: QueueRow, send: Send | None
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yields the rows of the queued entries that may be the message. Without its deduplication record,
        that takes a scan, which is limited to the length of a queue without jobs."""
        view, key = self._view, keys.queue_key(*device)
        if send is not None:
            yield from locators.queued(view, key, queue, send.revision)
        elif not queue_quotas.has_large_backlog(queue):
            yield from view.scan(*keys.entry_range(key, queue.ack_floor + 1))
        else:
            rows = locators.accepted_until(view, key, queue, self._since_ms + CLOCK_MARGIN_MS)
            yield from islice(rows, queues.MESSAGES_MAX)
            if next(rows, None) is not None:
                self._unsearched.add(device[1])

    def _describe(
        self, described: DeviceOutcome, device: session_pb2.Device, send: Send, evidence: list[_Evidence]
    ) -> None:
        """Sets a device's outcome from the evidence for this send, or infers it if there is none."""
        last = next((each for each in evidence if each.revision == send.revision), None)
        # A QUEUED record shows only that the message arrived, not that it is still there.
        if last is not None and not (last.is_record and last.outcome == outcomes.QUEUED):
            described.outcome, described.seq, described.attempts = last.outcome, last.seq, last.attempts
            if last.time_ms:
                described.time.FromMilliseconds(last.time_ms)
        elif last is not None:  # any later record would be in the log too
            is_restored = last.time_ms <= self._restore_ms
            described.outcome = _UNKNOWN if is_restored else admin_pb2.MESSAGE_OUTCOME_ACKNOWLEDGED
        elif send.outcome is None and any(
            abs(send.accept_ms - each.accept_ms) < REMEMBERED_MS for each in evidence
        ):
            described.outcome = _UNKNOWN  # a restored cell accepted a retry under another revision
        else:
            described.outcome = send.outcome or self._infer(device, send)
        if described.outcome == admin_pb2.MESSAGE_OUTCOME_ACKNOWLEDGED:
            queue = queues.find(self._view, self._request.user_id, device.device_id)
            margin_ms = CLOCK_MARGIN_MS if self._may_be_late else 0
            if queue.absent_seq or (queue.return_ms and send.accept_ms - margin_ms <= queue.return_ms):
                described.outcome, described.absent = _UNKNOWN, True

    def _infer(self, device: session_pb2.Device, send: Send) -> MessageOutcome:
        """Returns the outcome for a device that has neither a copy nor a record. That means an
        acknowledgement only if its log is complete since the send, and the device existed then."""
        name, result = (self._request.user_id, device.device_id), send.results.get(device.device_id)
        if send.results and result is None:
            return _REGISTERED_LATER
        if result is not None and result.queue_full:
            return outcomes.QUEUE_FULL
        complete_after_ms = max(
            self._clock_ms - OUTCOMES_KEPT_MS,
            outcomes.head(self._view, name).lost_ms,
            int.from_bytes(self._view.get(outcomes.START) or b""),
            self._restore_ms,
        )
        margin_ms = CLOCK_MARGIN_MS if self._may_be_late else 0
        if send.accept_ms - margin_ms <= complete_after_ms:
            return _UNKNOWN
        create_ms = device.create_time.ToMilliseconds()
        if device.create_revision <= send.revision:
            return admin_pb2.MESSAGE_OUTCOME_ACKNOWLEDGED
        if not self._may_be_late:
            return _REGISTERED_LATER if result is None else admin_pb2.MESSAGE_OUTCOME_DEVICE_REMOVED
        # The revisions of two cells do not order the registration and the message's arrival.
        if create_ms < send.accept_ms - margin_ms:
            return admin_pb2.MESSAGE_OUTCOME_ACKNOWLEDGED
        # A message that took longer than `LATE_MS` would have left a record.
        is_later = create_ms > send.accept_ms + outcomes.LATE_MS or not queues.find(self._view, *name).acked
        return _REGISTERED_LATER if is_later else _UNKNOWN

    def _is_full(self, device_id: str) -> bool:
        """Returns whether a queue has no room for the smallest message of the sender."""
        request, key = self._request, keys.queue_key(self._request.user_id, device_id)
        queue, percent = queues.find_by_key(self._view, key), quotas.of(self._view).queue_share_percent
        if not request.group_id and queue_quotas.takes_jobs(self._view, (request.user_id, device_id), queue):
            sources = queue_quotas.job_sources(request.sender_id)
            if not queue_quotas.has_room_for_job(self._view, queue, _SMALLEST_BYTES):
                return True
            # The request does not say whether the sender is a service, but their queued jobs do.
            if queue_quotas.has_jobs_of(self._view, key, sources):
                return not queue_quotas.is_within_job_share(
                    self._view, key, queue, sources, (1, _SMALLEST_BYTES)
                )
        sources = queue_quotas.sources_of(request.sender_id, request.group_id)
        return (
            queue_rows.used_messages(queue) >= queues.MESSAGES_MAX
            or queue_rows.used_bytes(queue) + _SMALLEST_BYTES > queues.BYTES_MAX
            or not (
                percent == 0
                or queue_quotas.have_room(self._view, key, queue, sources, percent, (1, _SMALLEST_BYTES))
            )
        )


async def undelivered(view: StateReader, user_id: str, next_slice: NextSlice) -> AsyncIterator[DeviceOutcome]:
    """Yields the latest cases in which a device of a user did not get a message, newest first, for support
    staff who have no message ID. `view` must be a read snapshot. Raises RequestError (USER_NOT_FOUND)."""
    found = []
    for device in user_of(view, user_id).devices:
        # The whole log is read, because any number of omitted records can be newer than a failure.
        for count, record in enumerate(outcomes.records(view, (user_id, device.device_id)), 1):
            # Neither is a failure: QUEUED marks an arrival, and a replaced message has a successor.
            if record.outcome not in (outcomes.QUEUED, outcomes.REPLACED):
                found.append((device.device_id, record))
            if count % SLICE_ROWS == 0:
                await next_slice()
    # A record has only a digest of its message, so the result names neither that nor its sender.
    for device_id, record in nlargest(UNDELIVERED_MAX, found, key=lambda each: each[1].time_ms):
        described = DeviceOutcome(device_id=device_id, outcome=record.outcome)
        described.time.FromMilliseconds(record.time_ms)
        yield described
