"""A receiver for code without an event loop."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing

from kvraft.client.arguments import ignores_removed
from kvraft.client.messaging.receiver import Delivered, ReceivedMessage, Receiver
from kvraft.client.sync.blocking import LoopThread
from kvraft.client.sync.iterating import Closing, SyncIterator


class SyncReceivedMessage(Delivered):
    """The blocking version of `ReceivedMessage`."""

    __slots__ = ("_message", "_thread")

    def __init__(self, message: ReceivedMessage, thread: LoopThread) -> None:
        self._message = message
        self._thread = thread
        self.delivery = message.delivery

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
    """The blocking version of `Receiver`: `for message in client.messages.receive("bob", "phone")`. Any
    thread can stop it with `close`."""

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
