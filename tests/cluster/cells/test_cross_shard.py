"""Features whose participants are in different cells, with mTLS and least privilege, across moves."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path

import pytest

from kvraft.client import Client, KvraftError
from kvraft.client.users.commands import write
from kvraft.v1.push_pb2 import LeasePushEntriesRequest
from tests.cluster.support.cells import Cells
from tests.cluster.support.fronts import front
from tests.cluster.support.harness import eventually, until


async def _assert_consistent(cells: Cells) -> None:
    await cells.settled()
    for cell_id in cells.clusters:
        async with cells.admin(cell_id) as admin:
            assert [finding async for each in admin.admin.check() for finding in each.findings] == []


async def _refusal(call) -> str:
    with pytest.raises(KvraftError) as raised:
        await call
    return raised.value.reason


async def _media(cells: Cells, client, ann: str, ben: str, cat: str) -> None:
    """Ann is in cell 0, Ben in cell 1 and Cat in cell 2."""

    def objects() -> list[Path]:
        return [each for each in (cells.directory / "media").rglob("0") if each.is_file()]

    async def is_empty() -> bool:
        return not objects()

    voice = await client.media.upload(ben, b"voice", mime_type="audio/ogg")
    assert await _refusal(client.messages.send(ann, to=cat, media=voice)) == "MEDIA_NOT_FOUND"
    await client.messages.send(ben, to=ann, media=voice, message_id="voice")
    assert await client.media.read(voice, viewer_id=ann) == b"voice"
    assert await _refusal(client.media.read(voice, viewer_id=cat)) == "MEDIA_NOT_FOUND"
    await client.messages.send(ann, to=cat, media=voice, message_id="forwarded")
    assert await client.media.read(voice, viewer_id=cat) == b"voice"

    await cells.move(ben, 2)
    await cells.move(cat, 1)
    await _assert_consistent(cells)
    await client.messages.delete(ben, "voice", to=ann)
    await cells.settled()
    for viewer in (ann, cat):
        assert await client.media.read(voice, viewer_id=viewer) == b"voice"
    assert len(objects()) == 1
    await client.messages.delete(ann, "forwarded", to=cat)
    await eventually(is_empty, "the file goes with its last reference")

    group = await cells.user_in(1, "album")
    await client.groups.create(group, ann, member_ids=[ben])
    photo = await client.media.upload(ann, b"photo", mime_type="image/png")
    await client.messages.send(ann, group=group, media=photo)
    await client.groups.add(group, [cat])
    assert await client.media.read(photo, viewer_id=ben) == b"photo"
    assert await _refusal(client.media.read(photo, viewer_id=cat)) == "MEDIA_NOT_FOUND"
    async with cells.admin(1) as admin:
        await admin.media.adopt_store()
        assert (await client.media.upload(cat, b"later", ttl_s=1)).size_bytes == 5
        await admin.admin.erase_user(ann)
    await eventually(is_empty, "erased and expired files are deleted")
    await _assert_consistent(cells)


async def _conversations(cells: Cells, client, ann: str, ben: str, cat: str) -> None:
    async def texts(user: str, **conversation: str) -> list[str | None]:
        entries = (await client.history.messages(user, **conversation)).entries
        return [each.message.text for each in reversed(entries)]

    async def unread(user: str) -> list[int]:
        return [each.unread_count for each in (await client.history.conversations(user)).conversations]

    group = await cells.user_in(2, "team")
    await client.push.set_token(ben, "phone", "token")
    await client.groups.create(group, ann, member_ids=[ben])
    await client.messages.send(ann, to=ben, text="one", message_id="one", keep_history=True)
    await cells.settled()
    await client.messages.send(ben, to=ann, text="two", keep_history=True)
    await client.messages.send(ann, group=group, text="before", keep_history=True)
    await client.groups.add(group, [cat])
    for owner, cell_id in ((ben, 0), (group, 1), (ben, 1)):
        await cells.move(owner, cell_id)
    last = await client.messages.send(ben, group=group, text="after", keep_history=True)
    assert (await client.messages.send(ann, to=ben, text="one", message_id="one")).duplicate
    await client.messages.edit(ann, "one", to=ben, text="1")
    await cells.settled()

    assert await texts(ann, peer=ben) == await texts(ben, peer=ann) == ["1", "two"]
    assert (await texts(ann, group=group), await texts(cat, group=group)) == (["before", "after"], ["after"])
    assert await unread(cat) == [1]
    await client.history.mark_read(cat, last.header.revision, group=group)
    assert await unread(cat) == [0]
    await client.messages.send(ann, to=ben, text="three", keep_history=True)
    assert [each.user_id for each in (await client.push.lease(wait_s=10)).entries] == [ben]
    await _assert_consistent(cells)


def test_a_former_owner_removes_a_user_from_its_files_even_after_a_restart(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cells(tmp_path, flags=["--erasure-delay-ms=3000"]) as cells, cells.client() as client:

            async def is_gone() -> bool:
                try:
                    files = (each for each in cells[0].data_directory(1).rglob("*") if each.is_file())
                    return not any(b"her old phone" in each.read_bytes() for each in files)
                except FileNotFoundError:  # being replaced
                    return False

            await client.sessions.register_device("ann", "phone", label="her old phone")
            await cells.move("ann", 1)
            await cells.settled()
            cells[0].signal(1, signal.SIGTERM)  # flushes the state, so that nothing is replayed
            await cells[0].ended(1)
            assert not await is_gone()
            cells[0].start(1)
            await eventually(is_gone, "cell 0 rewrites its files")

    asyncio.run(story())


def test_history_edits_push_and_media_work_across_cells_and_moves(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cells(tmp_path, cells=3, auth=True) as cells, cells.client(2) as client:
            await cells.spread()
            for name, part in (("media", _media), ("chat", _conversations)):
                users = [await cells.user_in(cell_id, f"{name}-{cell_id}-") for cell_id in range(3)]
                for user in users:
                    await client.sessions.register_device(user, "phone")
                await part(cells, client, *users)

    asyncio.run(story())


def test_unknown_files_push_entries_and_alarms_cover_all_cells(tmp_path: Path) -> None:
    (config := tmp_path / "other.toml").write_text("")

    async def unknown_files(cells: Cells, client: Client, *users: str) -> None:
        files = [await client.media.upload(each, each.encode()) for each in users]
        (store,) = (cells.directory / "media").iterdir()
        lost = store / "ab" / ("ab" * 16) / "0"  # as if uploaded after a restored backup
        lost.parent.mkdir(parents=True)
        lost.write_bytes(b"lost")
        adopted = await client.media.adopt_store(delete_unknown=True)
        assert (adopted.deleted_files, lost.exists()) == (1, False)
        assert [(await client.media.read(each)).decode() for each in files] == list(users)

    async def push_entries(cells: Cells, client: Client, ann: str, ben: str) -> None:
        """The Go, Java and TypeScript libraries lease in a pipeline."""
        group = await cells.user_in(0, "team")
        await client.groups.create(group, ann, member_ids=[ben], membership_events=True)
        await client.push.set_token(ben, "phone", "token")
        for name in ("deleted", "kept"):
            await client.messages.send(ann, group=group, text=name, message_id=name, keep_history=True)
        await client.messages.delete(ann, "deleted", group=group)
        await cells.settled()
        _, leased = await write(client._pipeline, "lease_push_entries", LeasePushEntriesRequest())
        assert [(each.unread_count, each.approximate) for each in leased.entries] == [(1, False)]

    async def story() -> None:
        async with Cells(tmp_path, flags=[f"--config={config}"]) as cells, cells.client() as client:
            ann, ben = await cells.user_in(0, "ann"), "ben"
            await cells.move(ben, 1)
            for user in (ann, ben):
                await client.sessions.register_device(user, "phone")
            await unknown_files(cells, client, ann, ben)
            await push_entries(cells, client, ann, ben)
            config.write_text("state_quota_bytes = 1")
            cells[1].signal(1, signal.SIGHUP)
            with front(cells.endpoints, command="console") as console:
                until(lambda: b"no-space</b> cell 1: " in console.ask("GET", "/").body, "the alarm is shown")

    asyncio.run(story())
