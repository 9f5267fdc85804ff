"""Receives the messages of one device across failovers.

The node redelivers a message to every new attachment until its acknowledgement is applied. A receiver
remembers what it has yielded, so the application gets each message once per iteration: a redelivery is
skipped, and acknowledged again if the application has acknowledged it.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator
from contextlib import aclosing
from datetime import datetime

from kvraft.api.limits import (
    DEVICE_ID_BYTES_MAX,
    NACK_DELAY_S_MAX,
    NACK_REASON_BYTES_MAX,
    USER_ID_BYTES_MAX,
    WINDOW_BYTES_MAX,
    WINDOW_MESSAGES_MAX,
)
from kvraft.api.receipts import request_to_synchronize
from kvraft.client.arguments import check_number, checked, ignores_removed
from kvraft.client.errors import (
    UNCONFIRMED_ACK,
    InternalError,
    KvraftError,
    OutcomeUnknown,
    PermissionDenied,
    RefusedError,
    Unavailable,
)
from kvraft.client.messaging.device_sessions import DeviceSession
from kvraft.client.messaging.events import MessageEvent
from kvraft.client.messaging.limits import (
    check_id,
    check_text,
)
from kvraft.client.messaging.message import Delivery, Message
from kvraft.client.messaging.receive_stream import DETACH_S, ReceiveStream
from kvraft.client.releases import Releases
from kvraft.v1 import message_pb2

WINDOW_MESSAGES = 100
WINDOW_BYTES = 4 << 20
EPHEMERAL_MAX = 1_000
"""With so many waiting to be handed out, ephemeral messages are dropped."""

Event = message_pb2.ReceiveEvent
Command = message_pb2.ReceiveCommand


class Delivered:
    """The content of a received message, for both clients."""

    __slots__ = ("delivery",)
    delivery: Delivery

    @property
    def message(self) -> Message:
        return self.delivery.message

    @property
    def seq(self) -> int:
        """Sequence number in the queue; 0 for an ephemeral message, which needs no acknowledgement."""
        return self.delivery.seq

    @property
    def text(self) -> str:
        """The payload as text."""
        return self.delivery.message.text

    @property
    def event(self) -> MessageEvent | None:
        """The change that a message of type EVENT describes; otherwise None."""
        return self.delivery.message.event

    @property
    def edit_time(self) -> datetime | None:
        """When the message was last edited; None if it never was."""
        return self.delivery.message.edit_time


@checked
class ReceivedMessage(Delivered):
    """A delivered message. It stays in the queue until it is acknowledged."""

    __slots__ = ("_reception",)

    def __init__(self, reception: Reception, delivery: Delivery) -> None:
        self._reception = reception
        self.delivery = delivery

    async def ack(self) -> None:
        """Acknowledges the message and waits until its removal from the queue is committed.

        Raises OutcomeUnknown if the receiver stops while waiting; the message may then be redelivered. Raises
        the receiver's error if it had already stopped or another receiver has taken over the device.
        """
        await self._reception.acknowledge(self.seq)

    def ack_soon(self) -> None:
        """Acknowledges the message without waiting. When the iteration ends, it waits for pending
        acknowledgements as long as a node responds."""
        self._reception.acknowledge_soon(self.seq)

    @ignores_removed
    def nack(self, delay_s: float = 0.0, reason: str = "") -> None:
        """Rejects the message, which is redelivered immediately or after `delay_s` (at most 1 hour).

        On its 20th failure, it becomes a dead letter with the last `reason` (at most 256 bytes). Raises
        ValueError or TypeError.
        """
        self._reception.refuse(self.seq, delay_s, reason)

    def __repr__(self) -> str:
        return f"<ReceivedMessage {self.seq} from {self.message.sender_id!r}>"


_Page = tuple[ReceivedMessage, ...]


class _Acks:
    """The delivered messages without a confirmed acknowledgement, for one incarnation of the queue."""

    __slots__ = ("confirming", "delivered_seq", "floor", "handed", "refused", "unsaid")

    def __init__(self) -> None:
        self.handed: dict[int, None] = {}
        """Messages the application has and has not acknowledged."""
        self.confirming: dict[int, asyncio.Future[None]] = {}
        """Messages it has acknowledged, and who waits for that to be applied."""
        self.unsaid: dict[int, None] = {}
        """The acknowledgements to send in the next frame."""
        self.refused: dict[int, message_pb2.Nack | None] = {}
        """Rejected messages, until they are redelivered; None: the rejection was sent."""
        self.floor = 0
        self.delivered_seq = 0
        """The highest number that came in this attachment: no later one can be acknowledged."""

    def take(self) -> tuple[int, list[int]]:
        """Returns the acknowledgements to send: a cumulative sequence number, and individual ones."""
        sayable = sorted(seq for seq in self.unsaid if seq <= self.delivered_seq)
        for seq in sayable:
            del self.unsaid[seq]
        oldest = min((*self.handed, *self.refused, self.delivered_seq + 1))
        through = max((seq for seq in sayable if seq < oldest), default=0)
        return through, [seq for seq in sayable if seq > through]

    def confirm(self, floor: int, seqs: tuple[int, ...] = ()) -> None:
        """Lets go of messages that are not in the queue any more: all up to `floor`, and `seqs`."""
        self.floor = max(self.floor, floor)
        apart = frozenset(seqs)
        for seq in [seq for seq in self.confirming if seq <= floor or seq in apart]:
            self._gone(seq)
        for seq in [seq for seq in self.handed if seq <= floor or seq in apart]:
            del self.handed[seq]
        for seq in [seq for seq in self.refused if seq <= floor or seq in apart]:
            del self.refused[seq]

    def take_refused(self) -> list[message_pb2.Nack]:
        """Returns the negative acknowledgements to send."""
        nacks = [nack for seq, nack in self.refused.items() if nack is not None and seq <= self.delivered_seq]
        for nack in nacks:
            self.refused[nack.seq] = None
        return nacks

    def passed(self, seq: int) -> None:
        """Notes that the attachment has reached `seq`: acknowledged messages before it that were not
        redelivered are gone."""
        for before in [each for each in self.confirming if self.delivered_seq < each < seq]:
            self._gone(before)
        self.delivered_seq = max(self.delivered_seq, seq)

    def _gone(self, seq: int) -> None:
        waiter = self.confirming.pop(seq)
        self.unsaid.pop(seq, None)
        if not waiter.done():
            waiter.set_result(None)

    def fail(self, error: BaseException | None) -> None:
        """Stops receiving, with `error` or normally. The outcome of pending acknowledgements is then unknown.
        If this receiver was refused the device, they fail with that error instead: a caller that receives
        again after an unknown outcome must not take the device back."""
        why = "" if error is None else f" {error}"
        reason = error.reason if isinstance(error, KvraftError) else "CANCELLED"
        for seq, waiter in self.confirming.items():
            if not waiter.done():
                text = (
                    f"The receiver stopped before the acknowledgement of message {seq} was confirmed "
                    f"[{reason}]. {UNCONFIRMED_ACK}{why}"
                )
                failure: KvraftError
                if isinstance(error, RefusedError):
                    failure = type(error)(text, reason=reason, applied="unknown")
                else:
                    failure = OutcomeUnknown(text, reason=reason)
                failure.__cause__ = error
                waiter.set_exception(failure)
                # Perhaps its caller is gone.
                waiter.exception()


class Receiver:
    """Iterates over a device's messages: `async for message in client.messages.receive(...)`.

    Messages arrive in queue order, once per receiver, even across failovers. Unacknowledged messages are
    redelivered to the next receiver. At most `window_messages` are unacknowledged at a time. A receiver can
    be iterated only once; to exit early and cleanly, wrap the iterator in `contextlib.aclosing`.

    Raises Aborted when the session ends (SESSION_SUPERSEDED, SESSION_CLOSED, or SESSION_EXPIRED if `epoch`
    was passed), Unauthenticated (SESSION_REVOKED) or NotFound (DEVICE_NOT_FOUND). Raises another KvraftError
    if there is no leader for `timeout_s`, or no reachable node for the TTL of the receiver's own session; in
    that case, call `receive` again.
    """

    __slots__ = ("_is_iterated", "_reception", "queue_empty")

    def __init__(self, reception: Reception) -> None:
        self._reception = reception
        self._is_iterated = False
        self.queue_empty = reception.queue_empty
        """Set once all messages queued before the receiver started are acknowledged."""

    def __aiter__(self) -> AsyncGenerator[ReceivedMessage, None]:
        if self._is_iterated:
            raise RuntimeError("a receiver can be iterated only once: call `receive` again")
        self._is_iterated = True
        return self._reception.messages()

    async def acknowledge(self, seq: int) -> None:
        """As `ReceivedMessage.ack`, by sequence number."""
        await self._reception.acknowledge(seq)

    def acknowledge_soon(self, seq: int) -> asyncio.Future[None] | None:
        """As `ReceivedMessage.ack_soon`, by sequence number. Returns the pending confirmation, if any."""
        return self._reception.acknowledge_soon(seq)

    @ignores_removed
    def refuse(self, seq: int, delay_s: float, reason: str) -> None:
        """As `ReceivedMessage.nack`, by sequence number."""
        self._reception.refuse(seq, delay_s, reason)


class Reception:
    """One device's receiving state: its acknowledgements, and the events of the stream."""

    def __init__(
        self,
        stream: ReceiveStream,
        user_id: str,
        device_id: str,
        session: DeviceSession,
        releases: Releases,
        *,
        window_messages: int = WINDOW_MESSAGES,
        window_bytes: int = WINDOW_BYTES,
        until_empty: bool = False,
        fail_on_disconnect: bool = False,
        reaction_events: bool = False,
    ) -> None:
        check_id("user_id", user_id, USER_ID_BYTES_MAX)
        check_id("device_id", device_id, DEVICE_ID_BYTES_MAX)
        check_number("window_messages", window_messages, 1, WINDOW_MESSAGES_MAX)
        check_number("window_bytes", window_bytes, 1, WINDOW_BYTES_MAX)
        self._stream = stream
        self.user_id = user_id
        self._device_id = device_id
        self._session = session
        self._releases = releases
        self._window_messages = window_messages
        self._window_bytes = window_bytes
        self._until_empty = until_empty
        self._fail_on_disconnect = fail_on_disconnect
        self._reaction_events = reaction_events
        self._epoch = 0
        self._attachment_id = 0
        self._device_revision = 0
        self._ack_waiters = 0
        self._acks = _Acks()
        self._messages: deque[ReceivedMessage] = deque()
        self._ready = asyncio.Event()
        self._failure: BaseException | None = None
        self._detach: asyncio.Future[None] | None = None
        self.queue_empty = asyncio.Event()
        """Set when everything that was queued when it began is handed out and acknowledged."""

    async def messages(self) -> AsyncGenerator[ReceivedMessage, None]:
        """Yields each message once."""
        self._epoch = await self._session.open()
        try:
            self.continue_on(await self._stream.for_user(self.user_id))
            while True:
                while self._messages:
                    self._session.check()
                    yield self._messages.popleft()
                if self._failure is not None:
                    raise self._failure
                if self._until_empty and self.queue_empty.is_set():
                    return
                self._ready.clear()
                self._stream.resume()
                await self._ready.wait()
        finally:
            # Also if it is cancelled here: what was acknowledged is said, and no attachment stays behind.
            await self._releases.run(self._leave)

    async def pages(self, messages: AsyncGenerator[ReceivedMessage, None]) -> AsyncGenerator[_Page, None]:
        """Yields each of `messages` with those that are waiting behind it. The caller may use one only while
        `is_current`; otherwise this raises the reason next."""
        async with aclosing(messages):
            async for first in messages:
                page = (first, *self._messages)
                self._messages.clear()
                yield page
                if self._failure is None:
                    self._session.check()

    def is_current(self) -> bool:
        """Returns whether a received message may still be handed out. Thread-safe."""
        try:
            self._session.check()
        except KvraftError:
            return False
        return self._detach is None

    async def _leave(self) -> None:
        try:
            await self._end()
        finally:
            await self._session.close()

    async def _end(self) -> None:
        """Sends the pending acknowledgements, and detaches."""
        ended = Unavailable(
            "The receiver has stopped; the message was not acknowledged and will be redelivered [CANCELLED].",
            reason="CANCELLED",
        )
        try:
            if self._stream.is_attached(self._attachment_id):
                # Otherwise it breaks off, and unconfirmed messages are redelivered.
                await asyncio.wait((self.leave(ended),), timeout=DETACH_S)
        finally:
            self._stream.remove(self._attachment_id)
            self._acks.fail(None)
            self._failure = self._failure or ended

    # --- for the messages -----------------------------------------------------------------------

    async def acknowledge(self, seq: int) -> None:
        """Raises KvraftError."""
        waiter = self.acknowledge_soon(seq)
        if waiter is not None:
            self._ack_waiters += 1
            try:
                self._stream.resume()
                await asyncio.shield(waiter)
            finally:
                self._ack_waiters -= 1

    def acknowledge_soon(self, seq: int) -> asyncio.Future[None] | None:
        """Returns a future for the confirmation; None if there is nothing left to confirm."""
        acks = self._acks
        if seq in acks.handed:
            confirmed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            if self._failure is not None:  # nothing was said of this one
                confirmed.set_exception(self._failure)
                confirmed.exception()
                return confirmed
            del acks.handed[seq]
            acks.confirming[seq] = confirmed
            acks.unsaid[seq] = None
            self._stream.schedule_send(self._attachment_id)
        return acks.confirming.get(seq)

    def refuse(self, seq: int, delay_s: float, reason: str) -> None:
        check_number("delay_s", delay_s, 0, NACK_DELAY_S_MAX)
        check_text("reason", reason, NACK_REASON_BYTES_MAX)
        if seq in self._acks.handed:
            del self._acks.handed[seq]
            nack = message_pb2.Nack(seq=seq, reason=reason, always_count=True)
            nack.delay.FromMilliseconds(round(delay_s * 1000))
            self._acks.refused[seq] = nack
            self._stream.schedule_send(self._attachment_id)

    # --- for the stream -------------------------------------------------------------------------

    def continue_on(self, stream: ReceiveStream) -> None:
        self._stream, self._attachment_id = stream, stream.add(self)

    def attach(self, attachment_id: int) -> Command:
        # Rejected messages are redelivered in any case.
        self._acks.refused.clear()
        self._acks.delivered_seq = 0  # until the node says where it begins, nothing can be acknowledged
        self._acks.unsaid = dict.fromkeys(self._acks.confirming)
        if self._detach is not None:
            self._stream.schedule_send(attachment_id)
        return Command(
            attach=Command.Attach(
                attachment_id=attachment_id,
                user_id=self.user_id,
                device_id=self._device_id,
                epoch=self._epoch,
                window_messages=self._window_messages,
                window_bytes=self._window_bytes,
                fail_on_disconnect=self._fail_on_disconnect,
                reaction_events=self._reaction_events,
                silent_messages=True,
            )
        )

    def take_commands(self) -> list[Command]:
        commands = []
        through, seqs = self._acks.take()
        nacks = self._acks.take_refused()
        if through or seqs or nacks:
            acknowledge = Command.Acknowledge(
                attachment_id=self._attachment_id, through_seq=through, seqs=seqs, nacks=nacks
            )
            commands.append(Command(acknowledge=acknowledge))
        if self._detach is not None and not self._acks.unsaid:
            commands.append(Command(detach=Command.Detach(attachment_id=self._attachment_id)))
        return commands

    def take(self, event: Event) -> None:
        if self._detach is not None and self._acks.unsaid:
            self._stream.schedule_send(self._attachment_id)  # afterwards there may be nothing left to send
        match event.WhichOneof("event"):
            case "attached":
                self._attached(event.attached)
            case "delivery":
                self._delivered(event.delivery)
            case "ack_confirmed":
                self._acks.confirm(event.ack_confirmed.ack_floor, tuple(event.ack_confirmed.seqs))
            case "command_refused":
                self._refused(event.command_refused)
            case "queue_empty":
                self.queue_empty.set()
                self._ready.set()
            case _:
                pass  # of a later version

    def leave(self, why: KvraftError) -> asyncio.Future[None]:
        """Stops receiving. Both the client and the iterator call it, in either order."""
        if self._detach is None:
            self._failure = self._failure or why
            self._messages.clear()  # they will be redelivered
            self._ready.set()
            self._detach = asyncio.get_running_loop().create_future()
            self._stream.schedule_send(self._attachment_id)
        return self._detach

    def interrupted(self) -> None:
        self._ready.set()
        if self._detach is not None or self._ack_waiters:
            self._stream.resume()

    def detached(self) -> None:
        if self._detach is not None and not self._detach.done():
            self._detach.set_result(None)

    def fail(self, error: BaseException) -> None:
        self._failure = self._session.failure(error)
        self._acks.fail(self._failure)
        self._ready.set()
        self.detached()

    def _refused(self, refused: Event.CommandRefused) -> None:
        """Ends receiving: what the node has refused would never be confirmed. Unless the caller lacks a
        permission, the node knows other rules than this library."""
        kind = PermissionDenied if refused.reason == "FORBIDDEN" else InternalError
        self._failure = kind(
            f"The node refused a command: {refused.message} [{refused.reason}]. It was not applied.",
            reason=refused.reason,
            applied="no",
        )
        self._acks.fail(self._failure)
        self._ready.set()

    def _attached(self, attached: Event.Attached) -> None:
        if self._device_revision:
            self._note_lost_events()
        if attached.device_revision != self._device_revision:
            # The device was registered again: its sequence numbers restarted, and its earlier messages are
            # gone.
            self._device_revision = attached.device_revision
            self._acks.confirm(1 << 64)
            self._acks = _Acks()
        self._acks.confirm(attached.ack_floor)
        self._acks.delivered_seq = attached.ack_floor

    def _delivered(self, delivery: message_pb2.Delivery) -> None:
        acks, seq = self._acks, delivery.seq
        if seq:
            acks.passed(seq)
            if seq in acks.confirming:
                # It was lost, and can be said again now.
                self._stream.schedule_send(self._attachment_id)
                return
            if seq in acks.handed:
                return
            # In neither place it would count as acknowledged by a higher number.
            acks.handed[seq] = None
            acks.refused.pop(seq, None)
        elif len(self._messages) >= EPHEMERAL_MAX:
            self._note_lost_events()
            return
        self._messages.append(ReceivedMessage(self, Delivery.of(delivery)))
        self._ready.set()

    def _note_lost_events(self) -> None:
        """Asks a device that may have missed reactions to synchronize, once for each backlog."""
        if self._reaction_events and self._detach is None:
            request = Delivery.of(request_to_synchronize(self.user_id, account=True))
            if not self._messages or self._messages[-1].delivery != request:
                self._messages.append(ReceivedMessage(self, request))
                self._ready.set()
