"""Delivery to connected devices: the leader's in-memory state of receivers.

    attach       a device that has a session begins to receive, behind the ack floor of its queue
    publish      an entry was applied: attachments are looked up by the queues and sessions that it touched
    take         a stream has room (`delivery_stream`): its attachments read the next messages, as far as
                 their windows allow (`attachment`)
    acknowledge  acknowledgements are batched (`acknowledgements`) and proposed; once they are applied,
                 messages leave the window, and the receiver gets a confirmation
    tick         on a timer: proposes batches, redelivers rejected messages, and closes stalled streams

Only this module tracks messages in flight. A message leaves its queue when its acknowledgement is applied,
never because it was sent; so whatever happens to the receiver, the stream or the leader, the next attachment
begins again after the ack floor. A negative acknowledgement counts as a failed delivery. With
`fail_on_disconnect`, so does an attachment that breaks off, for the oldest message that its receiver had not
answered. A change of leader or a shutdown never counts, and a takeover only under the legacy policy.

An entry costs a look-up for each queue it touched, however many devices are attached. Many attachments end
together by a flag, and a paced job removes them. Everything runs in the owner's thread, without clock or I/O.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from heapq import heapify, heappop, heappush

from kvraft.api.errors import RequestError
from kvraft.api.protowire import Reader, Writer
from kvraft.api.reasons import Reason
from kvraft.api.receipts import ALL_DEVICES, request_to_synchronize
from kvraft.machine import fields
from kvraft.machine.plain import is_read_event, outgoing, sender_of
from kvraft.machine.results import Answer, Failed, ListResult, UserDataResult
from kvraft.machine.shards import SERVED
from kvraft.machine.users.accounts import sessions
from kvraft.machine.users.core.rows import find_device, find_user
from kvraft.machine.users.core.space import SessionEnd, Touched
from kvraft.machine.users.history import conversations
from kvraft.machine.users.messages.acknowledgements import NO_EPOCH
from kvraft.machine.users.queues import queues
from kvraft.node.connection_limits import ConnectionLimit
from kvraft.node.core import Proposer
from kvraft.node.deliveries.acknowledgements import (
    GATHER_MS,
    NEVER_MS,
    RETRY_MS,
    Acknowledged,
    FailedDelivery,
    Gathering,
    Item,
    proposal,
)
from kvraft.node.deliveries.attachment import Attachment, AttachOrder, Ending, Nack, Outlet
from kvraft.node.deliveries.delivery_stream import READER_TIMEOUT_MS, DeliveryStream, Stalled
from kvraft.node.deliveries.events import (
    AckConfirmed,
    Attached,
    Closed,
    CommandRefused,
    Delivered,
)
from kvraft.node.pacing import Steps
from kvraft.node.writes.refusals import request_error
from kvraft.v1 import message_pb2

NODE_ATTACHMENTS_MAX = 100_000
REMEMBERED_MAX = 10_000
"""The most detached devices whose last delivered message is remembered, to flag redeliveries."""
END_WORK = 8
"""The cost of removing an attachment (`kvraft.node.pacing`)."""
TIMERS_PER_TICK = 500
UNPACED_RECEIPTS_MAX = 2_000
"""An entry can have more: a changed key causes an event for each device of 20,000 group members."""

# An expired lease suggests that the receiver crashed. The other ends are deliberate.
_ENDS = {
    SessionEnd.CLOSED: Ending(Reason.SESSION_CLOSED, "the session was closed"),
    SessionEnd.REVOKED: Ending(Reason.SESSION_REVOKED, "the user was logged out; sign in again"),
    SessionEnd.EXPIRED: Ending(
        Reason.SESSION_EXPIRED, "the session's lease expired or was revoked; open a new session", failed=True
    ),
    SessionEnd.REMOVED: Ending(Reason.DEVICE_NOT_FOUND, "the device was removed"),
}
_SUPERSEDED = Ending(
    Reason.SESSION_SUPERSEDED, "another session of the device took over; open a new session to receive here"
)
_BROKEN_OFF = Ending(Reason.SESSION_CLOSED, "the receiver's stream ended without a detach", failed=True)
_WRONG_EPOCH = (
    "the epoch does not match the device's session, which ended or was taken over; open a new session"
)
_ATTACHED_AGAIN = "a newer attachment of the device, on this or another stream, replaced this one"
_NOT_LEADER = "this node is not the leader; attach at the leader"
INTERRUPTED = "the leader that serves a device of this stream has changed; attach again"


def _ephemeral_delivery(message: bytes, accept_ms: int) -> bytes:
    """Returns the encoded `Delivery` of a message that is not stored, without parsing the message."""
    writer = Writer()
    writer.data(fields.Delivery_message, message)
    writer.timestamp(fields.Delivery_accept_time, accept_ms)
    writer.integer(fields.Delivery_attempt, 1)
    writer.integer(fields.Delivery_ephemeral, 1)
    return writer.take()


class DeliveryHub:
    """All attachments of a node: there are some only while it leads."""

    __slots__ = (
        "_by_device",
        "_delays",
        "_delays_counted",
        "_delivered",
        "_gathering",
        "_is_shut",
        "_now_ms",
        "_proposals_in_flight",
        "_receipts",
        "_replica",
        "_stale_delays",
        "_stalled",
        "_streams",
        "_watching",
        "limit",
        "reaction_devices",
    )

    def __init__(self, replica: Proposer) -> None:
        self._replica = replica
        self._by_device: dict[tuple[str, str], Attachment] = {}
        self._streams: dict[DeliveryStream, None] = {}
        self._gathering = Gathering()
        self._receipts: deque[tuple[tuple[str, str], bytes]] = deque()
        """The `Touched.receipts` that a job has yet to hand over."""
        self._delays: list[tuple[int, int, Attachment, int]] = []
        """A heap of redeliveries: due time, delay number, attachment and sequence number."""
        self._delays_counted = 0
        """Breaks ties in `_delays`, because attachments cannot be compared."""
        self._stale_delays = 0
        """The delays of attachments that have ended since the heap was last rebuilt."""
        self._stalled = Stalled()
        self._delivered: dict[tuple[str, str, int], int] = {}
        """The highest sequence number sent to each recently detached device. The key includes the revision of
        its registration, so that a new device with the same ID does not inherit it."""
        self._now_ms = 0
        self._proposals_in_flight = 0
        self._is_shut = False
        self.reaction_devices: dict[str, list[tuple[str, str]]] = {}
        """By user, the attached devices that have asked for `reacted` events."""
        self._watching: set[tuple[str, str]] = set()
        self.limit = ConnectionLimit(NODE_ATTACHMENTS_MAX)
        """The limit on attached devices."""

    @property
    def attachment_count(self) -> int:
        return len(self._by_device)

    @property
    def _batch_due_ms(self) -> int:
        """When a new acknowledgement must be proposed: at once if no other is waiting or in flight, so that a
        lone receiver has no added latency."""
        is_alone = not self._proposals_in_flight and self._gathering.due_ms == NEVER_MS
        return self._now_ms if is_alone else self._now_ms + GATHER_MS

    @property
    def deadline_ms(self) -> int:
        """When `tick` next has work, if no event arrives earlier."""
        due_ms = self._gathering.due_ms
        if self._delays:
            due_ms = min(due_ms, self._delays[0][0])
        return min(due_ms, self._stalled.deadline_ms) if self._stalled else due_ms

    # --- events of the replica -------------------------------------------------------------------

    def tick(self, now_ms: int, has_proposals: bool = False) -> None:
        """Proposes acknowledgements, starts due redeliveries and closes stalled streams. Called in every
        turn. With `has_proposals`, the turn writes a log entry anyway, so the batch joins it early."""
        self._stalled.tick(now_ms)
        self._now_ms = now_ms
        if self._gathering.due_ms <= (now_ms + GATHER_MS if has_proposals else now_ms):
            for items in self._gathering.take():
                self._proposals_in_flight += 1
                self._replica.submit(
                    proposal(items),
                    grows_state=False,
                    now_ms=now_ms,
                    on_answer=partial(self._answered, items),
                )
        left = TIMERS_PER_TICK  # the others keep the next turn due
        while left and self._delays and self._delays[0][0] <= now_ms:
            left -= 1
            due_ms, _, attachment, seq = heappop(self._delays)
            if attachment.delayed.get(seq) == due_ms:  # otherwise the heap item is stale
                attachment.deliver_again(seq)
                attachment.stream.mark(attachment)
        while left and self._stalled and now_ms >= self._stalled.deadline_ms:
            left -= 1
            stream = next(iter(self._stalled))
            message = f"the stream was not read for {READER_TIMEOUT_MS // 1000} s; attach again to resume"
            self._end_stream(stream, Ending(Reason.SLOW_CONSUMER, message, failed=True))
            self._stalled.pop(stream, None)

    def publish(self, touched: Touched) -> None:
        """Notifies receivers of the queues and sessions that an applied entry touched."""
        if not self._by_device:
            return
        if touched.lost_shards:
            self._interrupt_unserved()
        for device in touched.queues:
            attachment = self._by_device.get(device)
            if attachment is not None:
                attachment.stream.mark(attachment)
        if self._receipts:
            self._receipts.extend(touched.receipts)
        elif len(touched.receipts) > UNPACED_RECEIPTS_MAX:
            self._receipts.extend(touched.receipts)
            self._replica.pacer.run(self._publish_receipts())
        else:
            for device, event in touched.receipts:
                self._publish_receipt(device, event)
        for device, key in touched.own_writes:
            self.check_own_write(device, key)
        for user_id in touched.displaced:  # `reaction_events` notifies them only some seconds later
            for device in self.reaction_devices.get(user_id, ()):
                self._by_device[device].note_gap()
        for device, end in touched.sessions.items():
            attachment = self._by_device.get(device)
            if attachment is None:
                continue
            # The session changed without ending. Only a new epoch means that another one took over.
            if end is not None:
                self._end_all([attachment], _ENDS[end])
            elif self._epoch(device) != attachment.order.epoch:
                self._end_all([attachment], _SUPERSEDED)

    def _publish_receipts(self) -> Steps:
        try:
            while self._receipts:
                device, event = self._receipts.popleft()
                self._publish_receipt(device, event)
                yield 2
        finally:
            self._receipts.clear()  # after a storage error

    def _publish_receipt(self, device: tuple[str, str], event: bytes) -> None:
        attachment = self._by_device.get(device)
        if attachment is not None and not attachment.is_detaching:
            self._hand_over_receipt(attachment, event)
        elif self._watching and not event:
            self.notify(device[0])
        elif device[1] == ALL_DEVICES:
            self.hand_over_event(event, self.reaction_devices.get(device[0], ()))

    def _interrupt_unserved(self) -> None:
        """Interrupts the streams that have a device of a shard that this cell no longer serves."""
        table = self._replica.machine.shards or b""
        streams = {each.stream for each in self._by_device.values() if table[each.shard] not in SERVED}
        interrupted = [each for each in self._by_device.values() if each.stream in streams]
        self._end_all(interrupted, Ending(Reason.NOT_LEADER, INTERRUPTED, self._replica.leader_id or 0))

    def _hand_over_receipt(self, attachment: Attachment, event: bytes) -> None:
        """Sends an event that is not stored. A full stream gets one request to synchronize for all events
        that it misses, so a slow reader needs bounded memory."""
        attachment_id, stream = attachment.order.attachment_id, attachment.stream
        if stream.is_full:
            attachment.note_gap()
            encoded = request_to_synchronize(attachment.order.user_id, account=True).SerializeToString()
            stream.queue_unless_last(Delivered(attachment_id, 0, encoded, len(encoded)))
        else:
            encoded, user_id = (
                _ephemeral_delivery(event, self._replica.machine.clock_ms),
                attachment.device[0],
            )
            if sender_of(event) == user_id and is_read_event(event):
                encoded += conversations.encoded_unread(self._replica.state, user_id, event)
            stream.queue(Delivered(attachment_id, 0, encoded, len(encoded)))

    def check_own_write(self, device: tuple[str, str], key: object) -> None:
        """Asks a connected device to synchronize, unless it has itself made a write that names it."""
        attachment = self._by_device.get(device)
        if attachment is None or (known := attachment.order.own_writes) is None:
            return
        if key in known:
            known.remove(key)
        else:
            attachment.note_gap()
            self.hand_over_event(request_to_synchronize(device[0]).message.SerializeToString(), [device])

    def lose_leadership(self, leader_id: int) -> None:
        """Ends all attachments because this node is not the leader. `leader_id` is 0 if that is unknown.
        Unproposed acknowledgements are dropped: the new leader redelivers their messages."""
        self._gathering.clear()
        self._end_all(list(self._by_device.values()), Ending(Reason.NOT_LEADER, _NOT_LEADER, leader_id))
        self._delivered.clear()

    def interrupt(self, stream: Outlet) -> None:
        """Ends a stream's attachments as a failover does, because another cell serves one of its devices."""
        ending = Ending(Reason.NOT_LEADER, INTERRUPTED, self._replica.leader_id or 0)
        self._end_all(list(stream.attachments.values()), ending)

    def shut_down(self, why: str = "this node is stopping") -> None:
        """Ends every attachment and every stream; new ones end at once, until `reopen`."""
        self._is_shut = True
        ending = Ending(Reason.SHUTTING_DOWN, f"{why}; attach at the next leader")
        self._end_all(list(self._by_device.values()), ending)
        self._replica.pacer.for_each(self._streams, partial(self._end_stream, ending=ending), END_WORK)

    def reopen(self) -> None:
        """Accepts streams again after `shut_down`."""
        self._is_shut = False

    # --- calls of the services --------------------------------------------------------------------

    def open_stream(self, on_ready: Callable[[], None]) -> DeliveryStream:
        """Opens a stream. `on_ready` is called whenever there may be something to take."""
        stream = DeliveryStream(self._stalled, on_ready=on_ready, on_close=self._close_stream)
        stream.has_ended = self._is_shut
        self._streams[stream] = None
        return stream

    def attach(self, stream: DeliveryStream, order: AttachOrder) -> None:
        """Attaches a device, and responds with `Attached` or `Closed`. The caller must have waited for fresh
        state. Raises RequestError if the ID is in use, because a `Closed` would seem to end that
        attachment."""
        if order.attachment_id in stream.attachments:
            raise RequestError(
                Reason.INVALID_ARGUMENT,
                f"attach.attachment_id is {order.attachment_id}, which is already in use on this stream",
                field="attach.attachment_id",
            )
        refused = self._refused(stream, order)
        if refused is not None:
            stream.queue(refused)
            return
        device = order.user_id, order.device_id
        earlier = self._by_device.get(device)
        if earlier is not None:
            self._end(earlier, Ending(Reason.SESSION_SUPERSEDED, _ATTACHED_AGAIN))
        # `_refused` has checked the limit. Replacing an attachment is allowed even above it.
        self.limit.add(stream.connection)
        row = queues.find(self._replica.state, *device)
        device_revision = self._registered(device)
        attachment = Attachment(self._replica, stream, order, row)
        attachment.redelivered_seq = self._delivered.pop((*device, device_revision), 0)
        self._by_device[device] = attachment
        if order.wants_reactions:
            self.reaction_devices.setdefault(order.user_id, []).append(device)
        stream.attachments[order.attachment_id] = attachment
        stream.queue(
            Attached(
                order.attachment_id, row.ack_floor, row.next_seq, device_revision, row.skipped_through_seq
            )
        )
        stream.mark(attachment)

    def acknowledge(
        self,
        stream: DeliveryStream,
        attachment_id: int,
        *,
        through_seq: int,
        seqs: Sequence[int],
        refusals: Sequence[Nack],
    ) -> None:
        """Batches acknowledgements, and responds with `AckConfirmed` once they are applied. Naming an
        undelivered message would delete it unseen, and causes `CommandRefused`. An ended attachment is
        ignored."""
        attachment = stream.attachments.get(attachment_id)
        if attachment is None or attachment.ending is not None:
            return
        highest = through_seq
        if seqs or refusals:
            highest = max(through_seq, *seqs, *[refusal.seq for refusal in refusals])
        if not highest:
            return
        if highest > attachment.delivered_seq and highest > attachment.skipped_through_seq:
            error = RequestError(
                Reason.INVALID_ARGUMENT,
                f"acknowledge names message {highest}, which was not delivered to this attachment",
                field="acknowledge",
            )
            stream.queue(CommandRefused(attachment_id, error))
            return
        in_flight, wanted = attachment.in_flight, set(seqs)
        refused = [refusal for refusal in refusals if refusal.seq in in_flight]
        answered = [
            message
            for seq, message in in_flight.items()
            if not message.is_answered and (seq <= through_seq or seq in wanted)
        ]
        answered += [in_flight[refusal.seq] for refusal in refused]
        for message in answered:
            message.is_answered = True
        self._gathering.acknowledge(
            attachment,
            through_seq,
            seqs,
            refused,
            messages=len(answered),
            due_ms=self._batch_due_ms,
        )

    def detach(self, stream: DeliveryStream, attachment_id: int, *, is_graceful: bool = False) -> None:
        """Detaches a device. `Closed` follows once its pending acknowledgements are confirmed. A graceful
        detach never counts as a failed delivery."""
        attachment = stream.attachments.get(attachment_id)
        if attachment is not None:
            if is_graceful and not attachment.is_detaching:
                attachment.order = replace(attachment.order, fail_on_detach=False)
            attachment.is_detaching = True
            self._end_if_detached(attachment)

    def hand_over(self, message: message_pb2.Message, devices: Iterable[tuple[str, str]]) -> int:
        """Sends an ephemeral message to the devices that are attached and whose stream is not full, and
        returns their number. The others miss it, because it is not stored."""
        sent = outgoing(message)
        delivery, size_bytes = (
            _ephemeral_delivery(sent.encoded, self._replica.machine.clock_ms),
            queues.size_of(sent),
        )
        count = 0
        for device in devices:
            attachment = self._by_device.get(device)
            if attachment is None or attachment.is_detaching or attachment.stream.is_full:
                continue
            attachment.stream.queue(Delivered(attachment.order.attachment_id, 0, delivery, size_bytes))
            count += 1
        return count

    def hand_over_event(self, event: bytes, devices: Iterable[tuple[str, str]]) -> None:
        """Gives an encoded event that is not stored to those devices that are attached."""
        for device in devices:
            attachment = self._by_device.get(device)
            if attachment is not None and not attachment.is_detaching:
                self._hand_over_receipt(attachment, event)

    def watch(self, device: tuple[str, str]) -> bool:
        """Subscribes a device to the next `notify`. Returns False unless it receives ephemeral events."""
        if device not in self._watching and device in self.reaction_devices.get(device[0], ()):
            self._watching.add(device)
            self._by_device[device].note_gap()
        return device in self._watching

    def watched_since(self, device: tuple[str, str], revision: int) -> Attachment | None:
        """Returns the attachment of a device whose cursor at a revision may be advanced, because its
        deliveries show every change since."""
        if device not in self._watching or self._receipts:
            return None
        attachment = self._by_device[device]
        is_unbroken = attachment.ending is None and attachment.complete_from <= revision
        return attachment if is_unbroken and attachment.order.may_advance else None

    def notify(self, user_id: str) -> None:
        """Sends a deferrable `synchronize` event to a user's watching devices, and ends their watches."""
        for device in self.reaction_devices.get(user_id, ()):
            if device in self._watching:
                self._watching.remove(device)
                event = request_to_synchronize(user_id, deferrable=True).message
                self.hand_over_event(event.SerializeToString(), [device])

    # --- beginnings and ends ----------------------------------------------------------------------

    def _refused(self, stream: DeliveryStream, order: AttachOrder) -> Closed | None:
        """Returns the event that rejects an attach request, or None if it is allowed."""
        replica = self._replica
        attachment_id = order.attachment_id
        if stream.has_ended or self._is_shut:
            return Closed(attachment_id, Reason.SHUTTING_DOWN, "the stream has ended; open another one")
        # A new leader may not have applied the latest sessions and acknowledgements yet.
        if not replica.knows_all_committed:
            leader_id = replica.leader_id or 0
            return Closed(attachment_id, Reason.NOT_LEADER, _NOT_LEADER, leader_id)
        device = order.user_id, order.device_id
        if not self._registered(device):
            return Closed(attachment_id, Reason.DEVICE_NOT_FOUND, "the user has no such device")
        epoch = self._epoch(device)
        if epoch != order.epoch:
            message = NO_EPOCH if epoch and not order.epoch else _WRONG_EPOCH
            return Closed(attachment_id, Reason.SESSION_SUPERSEDED, message)
        if device not in self._by_device and not self.limit.has_room(stream.connection):
            message = self.limit.refusal(stream.connection, "attached devices")
            return Closed(attachment_id, Reason.OVERLOADED, message)
        return None

    def _registered(self, device: tuple[str, str]) -> int:
        """Returns the revision at which the device was registered; 0: there is no such device."""
        user_id, device_id = device
        found = find_user(self._replica.machine.reader(self._replica.state), user_id)
        registered = None if found is None else find_device(found[0], device_id)
        return 0 if registered is None else registered.create_revision

    def _epoch(self, device: tuple[str, str]) -> int | None:
        """Returns the epoch of the device's session, or None if it has none."""
        session = sessions.find(self._replica.state, *device)
        return None if session is None else session.epoch

    def _end_all(self, attachments: list[Attachment], ending: Ending) -> None:
        """Stops the deliveries of attachments now, and removes them as the pacer allows."""
        interrupts = ending.reason is Reason.NOT_LEADER
        for attachment in attachments:
            if attachment.ending is None:
                attachment.ending, attachment.is_detaching = ending, True
                attachment.stream.was_interrupted |= interrupts
        self._replica.pacer.run(self._remove(attachments, ending))

    def _remove(self, attachments: list[Attachment], ending: Ending) -> Steps:
        for attachment in attachments:
            if self._is_attached(attachment):
                self._end(attachment, ending)
            yield END_WORK

    def _end(self, attachment: Attachment, ending: Ending) -> None:
        """Removes an attachment and notifies its receiver. An earlier cause takes precedence."""
        reason, message, leader_id, failed = attachment.ending or ending
        stream, device = attachment.stream, attachment.device
        if reason is Reason.SESSION_SUPERSEDED:
            failed = attachment.order.fail_on_takeover
        if failed and attachment.order.fail_on_disconnect and (seq := stream.oldest_unanswered(attachment)):
            self._gathering.fail(FailedDelivery(device, seq, message), self._batch_due_ms)
        del self._by_device[device]
        if attachment.order.wants_reactions:
            self._watching.discard(device)
            self.reaction_devices[device[0]].remove(device)
            if not self.reaction_devices[device[0]]:
                del self.reaction_devices[device[0]]
        self.limit.give_back(stream.connection)
        stream.forget(attachment)
        self._stale_delays += len(attachment.delayed)
        attachment.delayed.clear()
        if 2 * self._stale_delays > len(self._delays):
            self._delays, self._stale_delays = [delay for delay in self._delays if delay[2].delayed], 0
            heapify(self._delays)
        # Lets the device's next attachment flag the unacknowledged messages as redelivered.
        if attachment.delivered_seq > attachment.ack_floor and self._replica.knows_all_committed:
            self._delivered[*device, self._registered(device)] = attachment.delivered_seq
            if len(self._delivered) > REMEMBERED_MAX:
                del self._delivered[next(iter(self._delivered))]
        stream.queue(Closed(attachment.order.attachment_id, reason, message, leader_id))

    def _end_stream(self, stream: DeliveryStream, ending: Ending) -> None:
        self._end_all(list(stream.attachments.values()), ending)
        stream.has_ended = True
        stream.on_ready()

    def _close_stream(self, stream: DeliveryStream) -> None:
        self._end_stream(stream, _BROKEN_OFF)
        self._streams.pop(stream, None)
        self._stalled.pop(stream, None)

    def _end_if_detached(self, attachment: Attachment) -> None:
        """Completes a detach once no acknowledgement is pending, so that the receiver gets all
        confirmations."""
        if attachment.is_detaching and not attachment.unconfirmed:
            ending = Ending(None, "the device was detached", failed=attachment.order.fail_on_detach)
            self._end(attachment, ending)

    # --- acknowledgements -------------------------------------------------------------------------

    def _answered(self, items: list[Item], answer: Answer | RequestError) -> None:
        """Handles the outcome of a proposal of acknowledgements and failed deliveries."""
        self._proposals_in_flight -= 1
        if isinstance(answer, RequestError):
            for item in items:
                if isinstance(item, Acknowledged):  # a lost failure only postpones the dead letter
                    self._not_applied(item, answer)
            return
        result = answer.result
        assert isinstance(result, ListResult), result
        for item, part in zip(items, result.answers, strict=True):
            each = part.result
            if isinstance(item, Acknowledged) and self._is_attached(item.attachment):
                item.attachment.unconfirmed -= 1
                if isinstance(each, Failed):
                    self._acknowledgement_refused(item.attachment, each)
                elif item.attachment.order.wants_confirmations or item.refusals:
                    assert isinstance(each, UserDataResult), each
                    self._applied(item, each.encoded())
                else:  # `publish` has scheduled the refill of its window
                    self._end_if_detached(item.attachment)

    def _is_attached(self, attachment: Attachment) -> bool:
        """Returns whether an attachment is still its device's current one."""
        return self._by_device.get(attachment.device) is attachment

    def _applied(self, item: Acknowledged, response: bytes) -> None:
        """Confirms applied acknowledgements, schedules the rejected messages, and refills the window."""
        attachment = item.attachment
        if item.confirms:
            reader = Reader(response)
            reader.integer(fields.AcknowledgeMessagesResponse_acknowledged)
            floor = reader.integer(fields.AcknowledgeMessagesResponse_ack_floor)
            seqs = tuple([seq for seq in item.seqs if seq > floor])
            attachment.stream.queue(AckConfirmed(attachment.order.attachment_id, floor, seqs))
        if item.refusals:
            self._schedule_redelivery(attachment, item.refusals.values())
        attachment.stream.mark(attachment)
        self._end_if_detached(attachment)

    def _schedule_redelivery(self, attachment: Attachment, refusals: Iterable[Nack]) -> None:
        """Takes rejected messages out of the window, and schedules them at once or after their delay."""
        for refusal in refusals:
            if refusal.seq not in attachment.in_flight:
                continue
            attachment.ended(refusal.seq)
            if refusal.delay_ms:
                due_ms = self._now_ms + refusal.delay_ms
                attachment.delayed[refusal.seq] = due_ms
                self._delays_counted += 1
                heappush(self._delays, (due_ms, self._delays_counted, attachment, refusal.seq))
            else:
                attachment.deliver_again(refusal.seq)

    def _acknowledgement_refused(self, attachment: Attachment, failed: Failed) -> None:
        """Ends an attachment whose acknowledgement the state machine has rejected. After a shard move the
        receiver must attach elsewhere, as after a failover."""
        if failed.reason in (Reason.SHARD_MOVING, Reason.SHARD_MOVED):
            self.interrupt(attachment.stream)
            return
        error = request_error(failed)
        self._end(attachment, Ending(error.reason, str(error)))

    def _not_applied(self, item: Acknowledged, error: RequestError) -> None:
        """Retries the acknowledgements of a failed proposal, which are idempotent. Negative ones are not,
        because each counts toward a dead letter. If they may have been applied, their messages are only
        redelivered."""
        attachment = item.attachment
        if not self._is_attached(attachment):
            return
        attachment.unconfirmed -= 1
        refusals = list(item.refusals.values())
        if error.applied != "no":
            self._schedule_redelivery(attachment, refusals)
            refusals = []
        if item.confirms or refusals:
            self._gathering.acknowledge(
                attachment,
                item.through_seq,
                item.seqs,
                refusals,
                messages=0,
                due_ms=self._now_ms + RETRY_MS,
            )
        attachment.stream.mark(attachment)
        self._end_if_detached(attachment)
