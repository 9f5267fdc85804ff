"""`client.messages` for code without an event loop."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing
from datetime import datetime

from kvraft.client.arguments import ignores_removed
from kvraft.client.messaging.events import MessageEvent
from kvraft.client.messaging.message import Message
from kvraft.client.messaging.messages import Messages
from kvraft.client.messaging.receiver import WINDOW_BYTES, WINDOW_MESSAGES, ReceivedMessage, Receiver
from kvraft.client.sync.blocking import Blocking, LoopThread, blocking
from kvraft.client.sync.iterating import Closing, SyncIterator, blocking_stream
from kvraft.client.sync.worker import SyncWorker


class SyncReceivedMessage:
    """The blocking version of `ReceivedMessage`."""

    __slots__ = ("_message", "_thread", "delivery")

    def __init__(self, message: ReceivedMessage, thread: LoopThread) -> None:
        self._message = message
        self._thread = thread
        self.delivery = message.delivery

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

    def ack(self) -> None:
        """Acknowledges the message, and waits until that is confirmed. Raises KvraftError."""
        self._thread.run(self._message.ack)

    def ack_soon(self) -> None:
        """Acknowledges the message without waiting."""
        self._thread.call(self._message.ack_soon)

    @ignores_removed
    def nack(self, delay_s: float = 0.0, reason: str = "") -> None:
        """Rejects the message, which is redelivered immediately or after `delay_s`. See
        `ReceivedMessage.nack`. Raises ValueError or TypeError."""

        async def nack() -> None:
            self._message.nack(delay_s, reason)

        self._thread.run(nack)


class SyncReceiver(Closing):
    """The blocking version of `Receiver`. Any thread can stop it with `close`."""

    __slots__ = ("_receiver", "_reception", "_thread", "queue_empty")

    def __init__(self, receiver: Receiver, thread: LoopThread) -> None:
        super().__init__()
        self._receiver = receiver
        self._reception = receiver._reception
        self._thread = thread
        self.queue_empty = threading.Event()
        """Set once all messages queued before the receiver started are acknowledged."""

    def __iter__(self) -> Iterator[SyncReceivedMessage]:
        return self._opened(SyncIterator(self._thread, self._received(), self._reception.is_current))

    def acknowledge(self, seq: int) -> None:
        """As `SyncReceivedMessage.ack`, by sequence number."""
        self._thread.run(lambda: self._receiver.acknowledge(seq))

    def acknowledge_soon(self, seq: int) -> None:
        """As `SyncReceivedMessage.ack_soon`, by sequence number."""
        self._thread.call(lambda: self._receiver.acknowledge_soon(seq))

    @ignores_removed
    def refuse(self, seq: int, delay_s: float, reason: str) -> None:
        """As `SyncReceivedMessage.nack`, by sequence number."""

        async def refuse() -> None:
            self._receiver.refuse(seq, delay_s, reason)

        self._thread.run(refuse)

    async def _received(self) -> AsyncGenerator[tuple[SyncReceivedMessage, ...], None]:
        empty = self._receiver.queue_empty
        watching = asyncio.ensure_future(empty.wait())
        watching.add_done_callback(lambda _: self.queue_empty.set() if empty.is_set() else None)
        try:
            async with aclosing(self._reception.pages(aiter(self._receiver))) as pages:
                async for page in pages:
                    yield tuple([SyncReceivedMessage(message, self._thread) for message in page])
        finally:
            watching.cancel()


class SyncMessages(Blocking[Messages]):
    """`client.messages`: the methods of `Messages`, blocking."""

    __slots__ = ()

    send = blocking(Messages.send)
    send_many = blocking(Messages.send_many)
    send_in_order = blocking(Messages.send_in_order)
    edit = blocking(Messages.edit)
    delete = blocking(Messages.delete)
    close = blocking(Messages.close)
    pull = blocking(Messages.pull)
    acknowledge = blocking(Messages.acknowledge)
    queue = blocking(Messages.queue)
    queues = blocking(Messages.queues)
    all_queues = blocking_stream(Messages.all_queues)
    purge = blocking(Messages.purge)
    dead_letters = blocking(Messages.dead_letters)
    all_dead_letters = blocking_stream(Messages.all_dead_letters)
    redrive = blocking(Messages.redrive)
    delete_dead_letters = blocking(Messages.delete_dead_letters)

    @ignores_removed
    def receive(
        self,
        user_id: str,
        device_id: str,
        *,
        epoch: int | None = None,
        window_messages: int = WINDOW_MESSAGES,
        window_bytes: int = WINDOW_BYTES,
        until_empty: bool = False,
        ttl_s: float = 10.0,
        fail_on_disconnect: bool = False,
        reaction_events: bool = False,
    ) -> SyncReceiver:
        """Receives the messages of a device: `for message in client.messages.receive("bob", "phone")`."""
        receiver = self._service.receive(
            user_id,
            device_id,
            epoch=epoch,
            window_messages=window_messages,
            window_bytes=window_bytes,
            until_empty=until_empty,
            ttl_s=ttl_s,
            fail_on_disconnect=fail_on_disconnect,
            reaction_events=reaction_events,
        )
        return SyncReceiver(receiver, self._thread)

    def work(
        self,
        user_id: str,
        device_id: str,
        *,
        lease_s: float = 30.0,
        max_messages: int = 1,
        until_empty: bool = False,
    ) -> SyncWorker:
        """Leases jobs as one of several workers: `for job in client.messages.work("reports", "worker")`."""
        worker = self._service.work(
            user_id, device_id, lease_s=lease_s, max_messages=max_messages, until_empty=until_empty
        )
        return SyncWorker(worker, self._thread)
