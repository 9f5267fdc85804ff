"""IDs with invisible characters stay usable if an earlier release stored them."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.client import Client, InvalidArgument
from kvraft.internal.v1 import command_pb2
from kvraft.rpc.commands.forwarded_commands import check_commands
from tests.support.fakes.one_node import one_node


@pytest.mark.parametrize("mark", ["\u200b", "\u202e", "\u2028", "\x85"], ids=ascii)
def test_stored_ids_are_usable_and_new_ones_are_refused(mark: str) -> None:
    ann, phone = f"ann{mark}", f"phone{mark}"

    async def run() -> None:
        async with one_node() as served, Client(served.endpoints, timeout_s=30) as client:
            old = command_pb2.Command(user_data={"register_device": {"user_id": ann, "device_id": phone}})
            await served.node.write(old.SerializeToString(), grows_state=True)
            for device in ((ann, phone), (ann, "tablet"), ("bob", "phone")):
                await client.sessions.register_device(*device)
            await client.messages.send(ann, sender_device_id=phone, to="bob", text="hello")
            await client.contacts.block("bob", ann)
            (delivery,) = (await client.messages.pull("bob", "phone")).deliveries
            assert delivery.message.sender_id == ann
            check_commands([command for command, _ in served.node.log], served.node.term)
            for device in ((f"eve{mark}", "phone"), ("bob", phone), (ann, ann)):
                with pytest.raises(InvalidArgument, match="invisible character"):
                    await client.sessions.register_device(*device)

    asyncio.run(run())
