"""Unusual but valid uses of the library."""

from __future__ import annotations

import asyncio
import inspect
from typing import Any
from unittest.mock import create_autospec

import pytest

from kvraft.client import Client, OutgoingMessage, SyncClient
from kvraft.machine import machine
from tests.unit.client.messaging.test_leaving import mail_for_bob


def test_an_iterator_and_an_infinite_wait_are_accepted() -> None:
    async def run() -> None:
        client: Any
        async with mail_for_bob() as (_, client):
            assert len((await client.sessions.presence("bob", iter(["bob", "ann"]))).presences) == 2
            assert (await client.messages.pull("bob", "phone", wait_s=float("inf"))).deliveries

    asyncio.run(run())


def test_autospec_sees_coroutine_functions() -> None:
    kv = Client("h:1").kv
    assert inspect.iscoroutinefunction(kv.put)
    mock = create_autospec(type(kv), instance=True)
    asyncio.run(mock.put(b"k", b"v"))
    mock.put.assert_awaited_once_with(b"k", b"v")
    asyncio.run(create_autospec(Client, instance=True).close())
    create_autospec(SyncClient, instance=True).kv.put.assert_not_called()
    with SyncClient("h:1") as blocking:
        assert not inspect.iscoroutinefunction(blocking.kv.put)


def test_send_many_keeps_its_order_beyond_the_work_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "LIST_WORK_MAX", 1_000)

    async def run() -> list[Any]:
        async with mail_for_bob() as (_, client):
            await client.groups.create("hikers", owner_id="bob")
            messages = [OutgoingMessage(sender_id="bob", group="hikers") for _ in range(520)]
            return await client.with_timeout(20).messages.send_many(messages)

    revisions = [sent.header.revision for sent in asyncio.run(run())]
    assert revisions == sorted(set(revisions))
    assert len(revisions) == 520
