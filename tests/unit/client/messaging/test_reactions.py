"""Reactions over the real services of one node."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, aclosing

import pytest

from kvraft.client import (
    BlockScope,
    Client,
    ContactUpdate,
    KvraftError,
    NotFound,
    Reaction,
    ReactionChanged,
    ReactionCount,
    Reactions,
    SynchronizeRequired,
)
from kvraft.client.messaging import receiver
from kvraft.machine import features
from tests.support.fakes.one_node import one_node
from tests.unit.client.messaging.test_conversations import with_client

USERS = ("ann", "bob", "cy", "dan")


async def team(client: Client) -> int:
    """Creates a group without dan. Returns the revision of its message."""
    for user_id in USERS:
        await client.sessions.register_device(user_id, "phone")
    await client.groups.create("team", "ann", member_ids=["bob", "cy"])
    sent = await client.messages.send("ann", text="hi", message_id="hi", group="team", keep_history=True)
    return sent.header.revision


async def connect(stack: AsyncExitStack, client: Client, user_id: str, **options: bool) -> AsyncGenerator:
    received = aiter(client.messages.receive(user_id, "phone", **options))
    await events(client, user_id, await stack.enter_async_context(aclosing(received)))
    return received


async def events(client: Client, user_id: str, received: AsyncGenerator) -> list:
    """Returns the ephemeral events that a device has been given."""
    await client.messages.send("marker", text="end", to=user_id)
    found = []
    while (each := (await anext(received)).delivery).message.sender_id != "marker":
        found += [] if each.seq else [each.message.event]
    return found


def test_reactions_are_set_counted_and_listed() -> None:
    async def scenario(client: Client) -> None:
        history, message = client.history, await team(client)
        cursor = (await history.synchronize("cy")).cursor
        await history.react("ann", message, "👍", group="team")
        await history.react("cy", message, b"\xff", group="team")
        result = await history.react("bob", message, "👍", group="team")
        thumb = "👍".encode()
        counts = ReactionCount(thumb, 2), ReactionCount(b"\xff", 1)
        assert result.reactions == Reactions(counts, 3, thumb, result.header.revision)
        assert (await history.messages("bob", group="team")).entries[0].reactions == result.reactions
        assert (await history.conversations("bob")).conversations[0].last_entry.reactions == result.reactions
        (change,) = (await history.synchronize("cy", cursor, reactions=True)).changes
        assert change.updated_entries[0].reactions.own_value == b"\xff"

        first = await history.reactions("cy", message, group="team", page_size=2)
        rest = await history.reactions("cy", message, group="team", page_token=first.next_page_token)
        assert first.reactions == (Reaction("ann", thumb), Reaction("bob", thumb))
        assert (rest.reactions, rest.next_page_token) == ((Reaction("cy", b"\xff"),), "")
        await client.contacts.block("cy", "bob", scope=BlockScope.DIRECT_AND_GROUPS)
        await history.remove_reaction("ann", message, group="team")
        assert [each.user_id async for each in history.all_reactions("cy", message, group="team")] == ["cy"]

        with pytest.raises(KvraftError, match="NOT_MEMBER"):
            await history.reactions("dan", message, group="team")
        await client.groups.add("team", ["dan"])
        with pytest.raises(NotFound, match="MESSAGE_NOT_FOUND"):
            await history.reactions("dan", message, group="team")
        with pytest.raises(KvraftError, match="at most 128"):
            await history.react("ann", message, bytes(129), group="team")

    with_client(scenario)


def test_events_reach_the_connected_devices_that_ask_and_may_see_them() -> None:
    async def scenario(client: Client) -> None:
        message = await team(client)
        await client.sessions.register_device("eve", "phone")
        await client.groups.add("team", ["dan"])
        await client.contacts.block("cy", "bob", scope=BlockScope.DIRECT_AND_GROUPS)
        async with AsyncExitStack() as stack:
            devices = {each: await connect(stack, client, each, reaction_events=True) for each in USERS}

            async def seen() -> dict[str, list]:
                found = {each: await events(client, each, received) for each, received in devices.items()}
                return {
                    user_id: [(each.value, each.reactions.total) for each in found[user_id]]
                    for user_id in found
                    if found[user_id]
                }

            await client.history.react("bob", message, "b", group="team", device_id="phone")
            assert await seen() == {"ann": [(b"b", 1)]}
            await client.history.react("ann", message, "a", group="team")
            assert await seen() == {"ann": [(b"a", 2)], "bob": [(b"a", 2)], "cy": [(b"a", 1)]}
            await client.groups.remove("team", ["bob"])
            await client.history.remove_reaction("ann", message, group="team", device_id="phone")
            assert await seen() == {"cy": [(b"", 0)]}

            sent = await client.messages.send("eve", text="hi", to="ann", keep_history=True)
            unasked = await connect(stack, client, "eve")
            await client.history.react("eve", sent.header.revision, "e", peer="ann")
            (event,) = await events(client, "ann", devices["ann"])
            assert event == ReactionChanged(sent.header.revision, b"e", event.reactions)
            assert await events(client, "eve", unasked) == []
            await unasked.aclose()
            await client.admin.erase_user("eve")
            assert await events(client, "ann", devices["ann"]) == [SynchronizeRequired("", "", 0)]

    with_client(scenario)


def test_a_receiver_that_falls_behind_is_asked_to_synchronize(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(receiver, "EPHEMERAL_MAX", 2)

    async def scenario(client: Client) -> None:
        message = await team(client)
        async with AsyncExitStack() as stack:
            slow = await connect(stack, client, "bob", reaction_events=True)
            witness = await connect(stack, client, "cy", reaction_events=True)
            for value in "abcde":
                await client.history.react("ann", message, value, group="team")
                await anext(witness)  # both share one stream
            kinds = [each.kind for each in await events(client, "bob", slow)]
            assert kinds == ["reacted", "reacted", "synchronize"]

    with_client(scenario)


def test_a_retry_has_the_reactions_although_its_stored_response_does_not() -> None:
    async def scenario() -> None:
        async with one_node() as served, Client(served.endpoints) as client:
            await client.cluster.finalize_upgrade()
            served.node.told.feature_level = features.LATEST
            message = await team(client)
            served.node.lost_answers = 1
            result = await client.history.react("bob", message, "secret", group="team")
            assert (result.reactions.own_value, served.node.lost_answers) == (b"secret", 0)
            await client.messages.delete("ann", "hi", group="team")
            assert not any(b"secret" in row for _, row in served.node.state.scan(b"\0", None))

    asyncio.run(scenario())


def test_connected_devices_learn_of_changed_contacts_and_blocks() -> None:
    async def scenario(client: Client) -> None:
        await team(client)
        contacts, update = client.contacts, ContactUpdate(contact_id="cy", display_name="Cy")
        changed = [SynchronizeRequired("", "", 0, account_changed=True)]
        async with AsyncExitStack() as stack:
            ann = await connect(stack, client, "ann", reaction_events=True)
            cy = await connect(stack, client, "cy", reaction_events=True)
            for write, expected in (
                (lambda: contacts.upload("ann", [update]), changed),
                (lambda: contacts.update("ann", update), []),
                (lambda: contacts.delete("ann", "cy"), changed),
                (lambda: contacts.block("ann", "cy"), changed),
                (lambda: contacts.block("ann", "cy"), []),
                (lambda: contacts.unblock("ann", "cy"), changed),
            ):
                await write()
                assert await events(client, "ann", ann) == expected
            assert await events(client, "cy", cy) == []

    with_client(scenario)
