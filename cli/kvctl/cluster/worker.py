"""Runs a command for each message of a queue, for `kvctl msg receive --exec`."""

from __future__ import annotations

import asyncio
import math
import shlex
from collections.abc import Callable, Sequence
from contextlib import aclosing

from kvctl.arguments.encoding import to_cell
from kvctl.cluster.connection import checked, connect_async
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvctl.printing.messages import show_delivery
from kvctl.printing.output import warn
from kvctl.process import children, streams
from kvctl.settings import Settings
from kvraft.client import ContentType, Delivery, Job, ReceivedMessage, Receiver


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
    """Runs a command for the messages of a queue."""

    def __init__(
        self, settings: Settings, command: Sequence[str], *, follow: bool, count: int | None
    ) -> None:
        """It stops after `count` deliveries, if given."""
        self._settings = settings
        self._command = command
        self._follow = follow
        self._count = count

    async def consume_in_order(self, user_id: str, device_id: str) -> None:
        """Processes messages as the device's only receiver, until one fails. Raises Failure."""
        async with connect_async(self._settings) as client:
            with checked():
                # A message that waited here during a long command could expire or be deleted meanwhile.
                receiver = client.messages.receive(user_id, device_id, window_messages=1)
            async with aclosing(_Inbox(receiver, follow=self._follow)) as inbox:
                delivered = 0
                while delivered != self._count and (message := await inbox.next()):
                    code = await self._process(message.delivery, inbox.remaining_s)
                    inbox.check()
                    if code:
                        message.nack(reason=_reason(code))
                        raise _command_failed(self._describe(message.delivery, code), seq=message.seq)
                    await message.ack()
                    delivered += 1

    async def join_pool(self, user_id: str, device_id: str, *, retry_delay_s: float, lease_s: float) -> None:
        """Processes the messages that it leases beside other workers. Raises Failure."""
        failed: set[int] = set()
        async with connect_async(self._settings) as client:
            with checked():
                worker = client.messages.work(
                    user_id, device_id, lease_s=lease_s, until_empty=not self._follow
                )
            async with aclosing(aiter(worker)) as jobs:
                delivered = 0
                while delivered != self._count and (job := await anext(jobs, None)):
                    if await self._work_on(job, retry_delay_s):
                        failed.discard(job.delivery.seq)
                    else:
                        failed.add(job.delivery.seq)
                    delivered += 1
        if failed:
            raise _command_failed(
                f"{shlex.join(self._command)} has not succeeded here for {len(failed):,} of the messages; "
                "see 'kvctl msg dead list' and 'kvctl msg pull'",
                failed=len(failed),
            )

    async def _work_on(self, job: Job, retry_delay_s: float) -> bool:
        """Processes a job and reports its result. Returns whether it succeeded."""
        try:
            code = await self._process(job.delivery, lambda: job.remaining_s)
        except BaseException:  # a signal or a missing command is not the job's failure
            job.release()
            raise
        if code:
            job.nack(retry_delay_s, _reason(code))
            warn(self._describe(job.delivery, code))
        elif not await job.ack():
            warn(f"message {job.delivery.seq} was removed or leased again before it was acknowledged")
        return not code

    async def _process(self, delivery: Delivery, remaining_s: Callable[[], float]) -> int:
        """Prints a generated message, or runs the command while `remaining_s` allows. Returns its exit
        code."""
        if not _is_job(delivery):
            show_delivery(self._settings, delivery)
            for pause_s in streams.pauses_until_read():
                await asyncio.sleep(pause_s)
            return 0
        message = delivery.message
        variables = {
            "KVRAFT_MESSAGE_ID": to_cell(message.message_id),
            "KVRAFT_MESSAGE_SENDER": to_cell(message.sender_id),
            "KVRAFT_MESSAGE_SEQ": str(delivery.seq),
            "KVRAFT_MESSAGE_ATTEMPT": str(delivery.attempt),
            "KVRAFT_MESSAGE_MEDIA": to_cell(message.media.uri) if message.media else "",
        }
        outcome = await children.run_async(
            self._command, variables, stdin=message.payload, remaining_s=remaining_s
        )
        if outcome.signals:  # a script can exit with 0 although the signal has interrupted its work
            raise asyncio.CancelledError
        return outcome.exit_code

    def _describe(self, delivery: Delivery, code: int) -> str:
        command = shlex.join(self._command)
        return f"{command} {_reason(code)} for message {delivery.seq} (attempt {delivery.attempt})"


def _reason(code: int) -> str:
    return f"exited with code {code}"


def _is_job(delivery: Delivery) -> bool:
    is_generated = delivery.message.content_type in (ContentType.EVENT, ContentType.RECEIPT)
    return not (is_generated or delivery.ephemeral)


def _command_failed(text: str, **fields: int) -> Failure:
    return Failure(
        text, exit_code=ExitCode.COMMAND_FAILED, reason="COMMAND_FAILED", applied="unknown", **fields
    )
