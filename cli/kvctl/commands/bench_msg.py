"""kvctl bench msg"""

from __future__ import annotations

import asyncio
import os

import click

from kvctl import library
from kvctl.benchmark.load import Run, call_all, load_options, measure
from kvctl.cluster.connection import connect_async
from kvctl.process.signals import run as run_async
from kvctl.settings import Command, Settings
from kvraft.api.limits import PAYLOAD_BYTES_MAX
from kvraft.config.values import size

SENDER = "kvctl-bench"
DEVICE = "bench"


@click.command(cls=Command)
@load_options
@click.option(
    "--size",
    "size_bytes",
    type=size(1, PAYLOAD_BYTES_MAX),
    default=256,
    show_default=True,
    help="Message payload size.",
)
def msg(
    settings: Settings, *, callers: int, count: int | None, seconds: float | None, size_bytes: int
) -> None:
    """Benchmark message latency from send to delivery.

    Each caller has its own recipient with one connected device, and sends the next message after the previous
    one arrives. The first run registers the users kvctl-bench-0, kvctl-bench-1 and so on. They remain
    afterwards, with empty queues.

    \b
    kvctl bench msg --callers 10 --count 100
    """
    run = Run.planned(callers, count, seconds)
    run_async(_measure(settings, run, os.urandom(size_bytes)))


async def _measure(settings: Settings, run: Run, payload: bytes) -> None:
    async with connect_async(settings) as client:
        recipients = [_Recipient(client, f"{SENDER}-{number}") for number in range(run.callers)]

        async def exchange(_: int) -> None:
            recipient = recipients.pop()
            try:
                await recipient.exchange(payload)
            finally:
                recipients.append(recipient)

        async def load() -> None:
            for recipient in recipients:
                await recipient.register()
            # After a first message each device is connected.
            await asyncio.gather(*(recipient.exchange(payload) for recipient in recipients))
            await call_all(run, exchange)

        try:
            await measure(settings, "msg", run, load, about={"message_bytes": len(payload)})
        finally:
            await asyncio.gather(*(recipient.close() for recipient in recipients))


class _Recipient:
    """A user with a device that is connected."""

    __slots__ = ("_client", "_messages", "_user_id")

    def __init__(self, client: library.Client, user_id: str) -> None:
        self._client = client
        self._user_id = user_id
        self._messages = aiter(client.messages.receive(user_id, DEVICE))

    async def register(self) -> None:
        await self._client.sessions.register_device(self._user_id, DEVICE)

    async def exchange(self, payload: bytes) -> None:
        """Sends a message and receives it. Raises KvraftError; the next call then reopens the receiver."""
        try:
            sent = await self._client.messages.send(SENDER, to=self._user_id, payload=payload)
            async for message in self._messages:
                message.ack_soon()
                if message.message.message_id == sent.message_id:
                    return
        except library.KvraftError:
            await self.close()
            self._messages = aiter(self._client.messages.receive(self._user_id, DEVICE))
            raise

    async def close(self) -> None:
        await self._messages.aclose()
