"""Runs a command for each message of a queue, for `kvctl msg receive --exec`."""

from __future__ import annotations

import asyncio
import math
import shlex
from collections.abc import Sequence
from contextlib import aclosing

from kvctl.arguments.encoding import to_cell
from kvctl.cluster.connection import checked, connect_async
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvctl.printing.messages import show_delivery
from kvctl.printing.output import warn
from kvctl.process import children, streams
from kvctl.settings import Settings
from kvraft.client import ContentType, Delivery, ReceivedMessage, Receiver


class _Inbox:
    """Iterates over a receiver in the background, so that its failure is noticed while a command runs."""

    def __init__(self, receiver: Receiver, *, follow: bool) -> None:
        self._receiver = receiver
        self._messages = asyncio.Queue[ReceivedMessage]()
        self._receiving = asyncio.create_task(self._receive())
        # The library's `until_empty` would detach during the command of a message that has arrived since.
        self._drained = asyncio.create_task((asyncio.Event() if follow else receiver.queue_empty).wait())

    async def _receive(self) -> None:
        async with aclosing(aiter(self._receiver)) as messages:
            async for message in messages:
                self._messages.put_nowait(message)

    async def next(self) -> ReceivedMessage | None:
        """Returns None when the queue is drained. Raises KvraftError."""
        message = asyncio.create_task(self._messages.get())
        try:
            await asyncio.wait((message, self._receiving, self._drained), return_when=asyncio.FIRST_COMPLETED)
        finally:
            message.cancel()
        self.check()
        return None if self._drained.done() else message.result()

    def check(self) -> None:
        """Raises the KvraftError that has ended the receiver, if any."""
        if self._receiving.done():
            self._receiving.result()

    def remaining_s(self) -> float:
        """Returns how long a command may still run: after a failure, another consumer gets its message."""
        return 0.0 if self._receiving.done() else math.inf

    async def aclose(self) -> None:
        """Sends the pending acknowledgements and rejections, and closes the session."""
        self._receiving.cancel()
        self._drained.cancel()
        await asyncio.gather(self._receiving, self._drained, return_exceptions=True)


class Worker:
    """A command, and what happens if it fails. Without `retry_delay_s`, the first failure is the last."""

    def __init__(self, settings: Settings, command: Sequence[str], retry_delay_s: float | None) -> None:
        self._settings = settings
        self._command = command
        self._retry_delay_s = retry_delay_s
        self._failed: set[int] = set()
        """The sequence numbers of the messages whose latest attempt has failed."""

    async def consume(self, user_id: str, device_id: str, *, follow: bool, count: int | None) -> None:
        """Processes up to `count` deliveries. Raises Failure."""
        async with connect_async(self._settings) as client:
            with checked():
                # A message that waited here during a long command could expire or be deleted meanwhile.
                receiver = client.messages.receive(user_id, device_id, window_messages=1)
            async with aclosing(_Inbox(receiver, follow=follow)) as inbox:
                delivered = 0
                while delivered != count and (message := await inbox.next()):
                    await self._process(message, inbox)
                    delivered += 1
        if self._failed:
            raise _command_failed(
                f"{shlex.join(self._command)} has not succeeded for {len(self._failed):,} of the messages; "
                "see 'kvctl msg dead list' and 'kvctl msg pull'",
                failed=len(self._failed),
            )

    async def _process(self, message: ReceivedMessage, inbox: _Inbox) -> None:
        if not _is_job(message.delivery):
            show_delivery(self._settings, message.delivery)
            for pause_s in streams.pauses_until_read():
                await asyncio.sleep(pause_s)
        elif code := await self._run(message.delivery, inbox):
            self._reject(message, code)
            return
        await message.ack()
        self._failed.discard(message.seq)

    async def _run(self, delivery: Delivery, inbox: _Inbox) -> int:
        message = delivery.message
        variables = {
            "KVRAFT_MESSAGE_ID": to_cell(message.message_id),
            "KVRAFT_MESSAGE_SENDER": to_cell(message.sender_id),
            "KVRAFT_MESSAGE_SEQ": str(delivery.seq),
            "KVRAFT_MESSAGE_ATTEMPT": str(delivery.attempt),
            "KVRAFT_MESSAGE_MEDIA": to_cell(message.media.uri) if message.media else "",
        }
        outcome = await children.run_async(
            self._command, variables, stdin=message.payload, remaining_s=inbox.remaining_s
        )
        if outcome.signals:  # a script can exit with 0 although the signal has interrupted its work
            raise asyncio.CancelledError
        inbox.check()
        return outcome.exit_code

    def _reject(self, message: ReceivedMessage, code: int) -> None:
        reason = f"exited with code {code}"
        attempt = message.delivery.attempt
        text = f"{shlex.join(self._command)} {reason} for message {message.seq} (attempt {attempt})"
        if self._retry_delay_s is None:
            message.nack(reason=reason)
            raise _command_failed(text, seq=message.seq)
        message.nack(self._retry_delay_s, reason)
        self._failed.add(message.seq)
        warn(text)


def _is_job(delivery: Delivery) -> bool:
    is_generated = delivery.message.content_type in (ContentType.EVENT, ContentType.RECEIPT)
    return not (is_generated or delivery.ephemeral)


def _command_failed(text: str, **fields: int) -> Failure:
    return Failure(
        text, exit_code=ExitCode.COMMAND_FAILED, reason="COMMAND_FAILED", applied="unknown", **fields
    )
