"""Whoever stops receiving, by whatever end, lets go in good order: what was acknowledged is said, and nothing
counts against the message that the device was at."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager

import pytest

from kvraft.client import (
    Aborted,
    Client,
    KvraftError,
    OutcomeUnknown,
    ReceivedMessage,
    RefusedError,
    SyncClient,
    Unauthenticated,
    Unavailable,
)
from kvraft.client.leases import leases
from kvraft.client.messaging.results import Queue
from kvraft.node.deliveries.delivery import DeliveryHub
from tests.support.fakes.one_node import OneNode, one_node


@asynccontextmanager
async def mail_for_bob() -> AsyncIterator[tuple[OneNode, Client]]:
    """A node that leads, with two messages in a queue."""
    async with asyncio.timeout(20), one_node() as served, Client(served.endpoints) as client:
        served.node.wall_ms = 1_700_000_000_000
        served.node.lead()
        await client.sessions.register_device("bob", "phone")
        for text in ("1", "2"):
            await client.messages.send("alice", to="bob", text=text)
        yield served, client


async def queue_of_bob(client: Client) -> Queue:
    return (await client.messages.queue("bob", "phone")).queue


async def taken(client: Client, count: int) -> AsyncIterator[ReceivedMessage]:
    """The first messages, received anew."""
    async with aclosing(aiter(client.messages.receive("bob", "phone"))) as messages:
        for _ in range(count):
            yield await anext(messages)


async def by_the_end_of_the_client(endpoints: str) -> None:
    async with Client(endpoints) as client:
        async for message in client.messages.receive("bob", "phone"):
            message.ack_soon()
            break


async def with_a_session_of_a_gateway(endpoints: str) -> None:
    async with Client(endpoints) as client:
        gateway = client.sessions.gateway("here:1")
        await gateway.begin()
        session = await gateway.open("bob", "phone")
        messages = aiter(client.messages.receive("bob", "phone", epoch=session.epoch))
        (await anext(messages)).ack_soon()


async def without_an_event_loop(endpoints: str) -> None:
    def receive() -> None:
        with SyncClient(endpoints) as client:
            messages = iter(client.messages.receive("bob", "phone"))
            next(messages).ack_soon()
            client.close()

    await asyncio.to_thread(receive)


@pytest.mark.parametrize(
    "receive", [by_the_end_of_the_client, with_a_session_of_a_gateway, without_an_event_loop]
)
def test_closing_the_client_detaches_receivers(receive: Callable[[str], Awaitable[None]]) -> None:
    async def scenario() -> None:
        async with mail_for_bob() as (served, client):
            await receive(served.endpoints)
            queue = await queue_of_bob(client)
            assert (queue.live, queue.attempts) == (1, 0)
            assert served.node.deliveries.attachment_count == 0

    asyncio.run(scenario())


def test_a_receiver_is_iterated_over_once() -> None:
    async def scenario() -> None:
        async with mail_for_bob() as (served, client):
            receiver = client.messages.receive("bob", "phone")
            async for _ in receiver:
                break
            with pytest.raises(RuntimeError, match="call `receive` again"):
                aiter(receiver)

            def without_an_event_loop() -> None:
                with SyncClient(served.endpoints) as blocking:
                    receiver = blocking.messages.receive("bob", "phone")
                    next(iter(receiver))
                    with pytest.raises(RuntimeError, match="call `receive` again"):
                        next(iter(receiver))

            await asyncio.to_thread(without_an_event_loop)

    asyncio.run(scenario())


@pytest.mark.parametrize("attaches_again", [False, True])
def test_a_receiver_whose_own_session_expired_may_begin_again(
    monkeypatch: pytest.MonkeyPatch, *, attaches_again: bool
) -> None:
    """No node could renew it, which is nobody's refusal."""
    now_s = [1_000.0]
    monkeypatch.setattr(leases, "elapsed_s", lambda: now_s[0])

    async def scenario() -> None:
        async with mail_for_bob() as (served, client):
            messages = aiter(client.messages.receive("bob", "phone"))
            first = await anext(messages)
            session = (await client.sessions.get("bob", "phone")).session
            if attaches_again:
                served.node.deliveries.shut_down()
                served.node.deliveries.reopen()
                now_s[0] += 10
            await served.expire(session.lease_id)
            with pytest.raises(KvraftError) as under_way:
                await first.ack()
            assert isinstance(under_way.value, Unavailable | OutcomeUnknown)
            with pytest.raises(Unavailable, match="call `receive` again"):
                _ = [message async for message in messages]
            again = [message.text async for message in taken(client, 2)]
            assert again == ["1", "2"]

    asyncio.run(scenario())


@pytest.mark.parametrize("error", [Aborted, Unauthenticated])
def test_an_acknowledgement_in_flight_fails_as_its_session_does(
    error: type[RefusedError], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Who receives again after an unknown outcome would take the device back from whoever took it."""

    async def scenario() -> None:
        async with mail_for_bob() as (_, client):
            messages = aiter(client.messages.receive("bob", "phone"))
            first = await anext(messages)
            with monkeypatch.context() as slow:
                slow.setattr(DeliveryHub, "acknowledge", lambda *_, **__: None)
                acknowledging = asyncio.create_task(first.ack())
                if error is Aborted:
                    assert [message.text async for message in taken(client, 1)] == ["1"]
                else:
                    await client.sessions.revoke("bob")
                with pytest.raises(error) as ended:
                    await acknowledging
            assert ended.value.applied == "unknown"
            await messages.aclose()

    asyncio.run(scenario())
