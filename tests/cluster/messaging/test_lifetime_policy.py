"""The lifetime policy and the options that work under both policies, on two secured cells."""

from __future__ import annotations

import asyncio
import json
import signal
from contextlib import aclosing, suppress
from dataclasses import astuple
from pathlib import Path

import pytest

from kvraft.client import Client, LifetimePolicy, Media, NotFound, PermissionDenied
from kvraft.v1.message_pb2 import ReceiveMessagesRequest
from kvraft.v1.message_pb2_grpc import MessageServiceStub
from tests.cluster.support.cell_admin import kvctl
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import eventually


async def forward(client: Client, ann: str, bob: str, cy: str) -> tuple[Media, Media]:
    """Ann sends a file to Bob, who forwards it to Cy. Returns both references."""
    media = await client.media.upload(ann, b"picture", mime_type="image/png")
    await client.messages.send(ann, to=bob, media=media)
    await client.messages.send(bob, to=cy, media=media)
    return media, (await client.messages.pull(cy, "phone")).deliveries[-1].message.media


async def first_messages(client: Client, user: str, **options: bool) -> list[str]:
    """Returns the message on which each of 25 workers hangs until the next one takes over."""
    await client.sessions.register_device(user, "worker")
    for text in ("poison", "healthy"):
        await client.messages.send("ann", to=user, text=text)
    workers = [aiter(client.messages.receive(user, "worker", **options)) for _ in range(25)]
    return [(await anext(each)).text for each in workers]


async def survivor(client: Client, user: str, **options) -> str | None:
    """Returns the first message that a worker, which raises on the other one, handles in 25 runs."""
    await client.sessions.register_device(user, "worker")
    for text in ("poison", "healthy"):
        await client.messages.send("ann", to=user, text=text)
    for _ in range(25):
        with suppress(ValueError):
            async with aclosing(aiter(client.messages.receive(user, "worker", **options))) as messages:
                async for message in messages:
                    if message.text == "poison":
                        raise ValueError(message.text)
                    return message.text
    return None


def test_the_policy_covers_every_cell(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with Cells(tmp_path, auth=True, joined=False) as cells, cells.admin() as admin:
            assert await kvctl(cells, "policy", "show") == "standard\n"
            assert "quotas are disabled" in await kvctl(cells, "policy", "set", "legacy", "--no-quotas")
            assert astuple((await admin.admin.quotas()).quotas) == (0, 0, 0, 0)
            await cells.add(1)
            await cells.spread()
            (ann, cy), (bob, *workers) = await cells.users_in(0, 2), await cells.users_in(1, 6)
            for user in (ann, bob, cy):
                await admin.sessions.register_device(user, "phone")

            async def assert_deleted(media: Media) -> None:
                with pytest.raises(NotFound):
                    await admin.media.get(media)

            async with cells.client() as service, cells.client(token=cells[0].user_token(bob)) as forwarder:
                assert "healthy" in await first_messages(service, workers[0])
                assert await survivor(service, workers[3]) is None
                original, forwarded = await forward(service, ann, bob, cy)
                with pytest.raises(PermissionDenied):
                    await forwarder.media.delete(forwarded, whole_file=True)
                with pytest.raises(PermissionDenied):
                    await service.admin.update_lifetime_policy(LifetimePolicy.STANDARD)
                assert (await forwarder.media.delete(forwarded)).deleted
                assert await service.media.read(original) == b"picture"
                original, forwarded = await forward(service, ann, bob, cy)
                assert (await service.media.delete(forwarded)).deleted
                await assert_deleted(original)

                shown = json.loads(await kvctl(cells, "policy", "set", "standard", "--dry-run", "-o", "json"))
                assert shown == {
                    "policy": "legacy",
                    "expired_dead_letters": 0,
                    "other_dead_letters": 1,
                    "attached_files": 1,
                    "attached_file_bytes": 7,
                }
                await kvctl(cells, "policy", "set", "standard", "--yes", at=1)

                async def has_reached_cell_1() -> bool:
                    _, forwarded = await forward(service, ann, bob, cy)
                    files = (await service.media.list(ann)).used_files
                    await service.media.delete(forwarded)
                    return (await service.media.list(ann)).used_files == files

                await eventually(has_reached_cell_1, "the deletion of a forward keeps the file")
                assert set(await first_messages(service, workers[1])) == {"poison"}
                assert set(await first_messages(service, workers[2], fail_on_disconnect=True)) == {"poison"}
                assert await survivor(service, workers[4], fail_on_disconnect=True) == "healthy"
                original, forwarded = await forward(service, ann, bob, cy)
                await service.media.delete(forwarded)
                await cells.settled()
                await kvctl(cells, "check")
                await kvctl(cells, "media", "delete", forwarded.uri, "--whole-file")
                await assert_deleted(original)
            await cells.settled()
            await kvctl(cells, "check")

    asyncio.run(scenario())


def test_the_shutdown_of_a_relaying_node_is_no_failed_delivery(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with Cells(tmp_path, auth=True) as cells, cells.admin(1) as owner:
            await cells.spread()
            user = await cells.user_in(1)
            await owner.sessions.register_device(user, "worker")
            await owner.messages.send("ann", to=user, text="healthy")
            lease = await owner.lease.grant(600)
            epoch = (await owner.sessions.open(user, "worker", lease_id=lease.lease_id)).session.epoch
            attach = {"user_id": user, "device_id": "worker", "epoch": epoch, "fail_on_disconnect": True}
            async with cells[0].channel(cells[0].endpoints) as channel:
                stream = MessageServiceStub(channel).ReceiveMessages()
                await stream.write(
                    ReceiveMessagesRequest(commands=[{"attach": attach | {"attachment_id": 1}}])
                )
                while b"healthy" not in (await stream.read()).SerializeToString():
                    pass
                cells[0].signal(1, signal.SIGTERM)
                await cells[0].ended(1)
            await owner.messages.send("ann", to=user, text="committed after any failure")
            assert (await owner.messages.pull(user, "worker")).deliveries[0].attempt == 1

    asyncio.run(scenario())
