"""Receivers whose tasks are cancelled, or whose program exits."""

from __future__ import annotations

import asyncio
import sys

import pytest

from kvraft.client import Client
from tests.unit.client.messaging.test_leaving import mail_for_bob, queue_of_bob


@pytest.mark.parametrize("spared", ["", "kvraft-receive"], ids=["all tasks", "the tasks of gRPC"])
def test_receiving_continues_after_other_tasks_are_cancelled(spared: str) -> None:
    async def receive(endpoints: str) -> list[str]:
        own = asyncio.current_task()

        def cancel_others() -> None:
            for task in asyncio.all_tasks():
                if task is not own and task.get_name() != spared:
                    task.cancel()

        texts = []
        async with asyncio.timeout(15), Client(endpoints, timeout_s=15) as client:
            async for message in client.messages.receive("bob", "phone", window_messages=1, until_empty=True):
                texts.append(message.text)
                asyncio.get_running_loop().call_soon(cancel_others)
                if message.text == "1":
                    message.ack_soon()
                else:
                    await message.ack()
        return texts

    async def run() -> None:
        async with mail_for_bob() as (served, _):
            assert await asyncio.to_thread(asyncio.run, receive(served.endpoints)) == ["1", "2"]

    asyncio.run(run())


UNCLOSED = """
import asyncio, sys
from kvraft.client import Client, SyncClient
from kvraft.client.messaging import receiver

receiver.DETACH_S = 3_600  # waiting for this timeout is a hang

async def main():
    async for message in Client(sys.argv[1], timeout_s=20).messages.receive("bob", "phone"):
        message.ack_soon()
        break

asyncio.run(main())
messages = iter(SyncClient(sys.argv[1], timeout_s=20).messages.receive("bob", "phone"))
next(messages).ack()
"""


def test_a_program_exits_without_closing_its_clients() -> None:
    async def run() -> None:
        async with mail_for_bob() as (served, client):
            program = await asyncio.create_subprocess_exec(sys.executable, "-c", UNCLOSED, served.endpoints)
            try:
                assert await program.wait() == 0
            finally:
                if program.returncode is None:
                    program.kill()
            assert (await queue_of_bob(client)).acked == 2

    asyncio.run(run())
