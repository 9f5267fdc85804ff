"""Unusual but valid uses of the library."""

from __future__ import annotations

import asyncio
import inspect
from decimal import Decimal
from typing import Any
from unittest.mock import create_autospec

import pytest

from kvraft.client import Client, ContactUpdate, OutgoingMessage, SyncClient
from kvraft.machine import machine
from tests.unit.client.messaging.test_leaving import mail_for_bob


def test_an_iterator_and_an_infinite_wait_are_accepted() -> None:
    async def run() -> None:
        client: Any
        async with mail_for_bob() as (_, client):
            assert len((await client.sessions.presence("bob", iter(["bob", "ann"]))).presences) == 2
            assert (await client.messages.pull("bob", "phone", wait_s=float("inf"))).deliveries

    asyncio.run(run())


def test_the_other_types_that_the_manual_names_are_accepted() -> None:
    async def run() -> None:
        client: Any
        async with mail_for_bob() as (_, client):
            await client.kv.put(b"k", b"v")
            assert (await client.kv.put(b"k", b"w", return_previous=1)).previous.value == b"v"
            await client.contacts.update(b"bob", ContactUpdate(contact_id="zoë".encode(), favorite=1))
            (contact,) = (await client.contacts.list("bob")).contacts
            assert (contact.contact_id, contact.favorite) == ("zoë", True)
            assert (await client.lease.grant(Decimal("2.5"))).lease.ttl_s == 2.5
            assert len((await client.sessions.presence("bob", ["bob", b"ann"])).presences) == 2

    asyncio.run(run())


def test_bytes_stay_bytes_where_text_is_also_accepted() -> None:
    async def run() -> None:
        async with mail_for_bob() as (_, client):
            sent = await client.messages.send("bob", to="bob", text="hi", keep_history=True)
            revision = sent.header.revision
            await client.history.react("bob", revision, b"\xff", peer="bob")
            (reaction,) = (await client.history.reactions("bob", revision, peer="bob")).reactions
            assert reaction.value == b"\xff"

    asyncio.run(run())


def test_ambiguous_arguments_are_refused() -> None:
    client: Any = Client("h:1")
    with pytest.raises(TypeError):
        ContactUpdate(contact_id="ann", favorite="false")
    with pytest.raises(ValueError, match="not valid Unicode"):
        client.contacts.list(b"\xff")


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
