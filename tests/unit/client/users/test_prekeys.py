"""Device directories and their events, over the real services of one node."""

from __future__ import annotations

import pytest

from kvraft.client import (
    Client,
    DeviceListStaleError,
    DirectoryEntry,
    InvalidArgument,
    LowPrekeys,
    NotFound,
    Prekey,
    PrekeySet,
)
from kvraft.rpc.users.accounts import directory_pages
from tests.unit.client.messaging.test_conversations import with_client


def test_a_directory_of_several_pages_serves_sends_and_edits(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(client: Client) -> None:
        for user_id in ("bob", "ann"):
            await client.prekeys.upload(user_id, "phone", identity_key=user_id.encode())
        ann, bob = (DirectoryEntry(each, "phone", each.encode()) for each in ("ann", "bob"))
        directory = await client.prekeys.directory("bob", peer="ann")
        assert directory.devices == (ann, bob)
        assert (await client.prekeys.directory("ann", peer="ann")).devices == (ann,)
        options = {"to": "ann", "payload": b"1", "directory_version": directory.version}
        sent = await client.messages.send("bob", **options)
        await client.prekeys.upload("ann", "laptop", identity_key=b"new")
        with pytest.raises(DeviceListStaleError):
            await client.messages.send("bob", **options)
        with pytest.raises(DeviceListStaleError):
            await client.messages.edit("bob", sent.message_id, **options)

    monkeypatch.setattr(directory_pages, "_USERS_MAX", 1)
    with_client(scenario)


def test_a_device_receives_low_prekeys() -> None:
    async def scenario(client: Client) -> None:
        sets = [PrekeySet("x25519", [Prekey(1, b"1")])]
        await client.prekeys.upload("bob", "phone", identity_key=b"key", sets=sets, low_prekey_threshold=1)
        await client.prekeys.take("bob", actor_id="ann")
        (delivery,) = (await client.messages.pull("bob", "phone")).deliveries
        assert delivery.message.event == LowPrekeys()

    with_client(scenario)


def test_invalid_prekey_requests_are_refused() -> None:
    async def scenario(client: Client) -> None:
        for target in ({"peer": "nobody"}, {"group": "none"}):
            with pytest.raises(NotFound):
                await client.prekeys.directory("ann", **target)
        with pytest.raises(InvalidArgument, match="low_prekey_threshold is 101"):
            await client.prekeys.upload("bob", "phone", identity_key=b"key", low_prekey_threshold=101)
        for options in ({"directory_version": "v" * 65}, {"directory_version": "v", "ephemeral": True}):
            with pytest.raises(InvalidArgument, match="directory_version"):
                await client.messages.send("ann", to="bob", text="hi", **options)

    with_client(scenario)
