"""The backup and restore of a secured, sharded cluster while groups chat across its cells."""

from __future__ import annotations

import asyncio
import itertools
import shutil
from collections.abc import Sequence
from pathlib import Path

import pytest

from kvraft.client import Client, DeadlineExceeded, FailedPrecondition, NotFound, Unauthenticated, Unavailable
from tests.cluster.support.cell_admin import back_up, kvctl, restore_cell
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import Cluster, eventually


async def texts_by_group(client: Client, user_id: str) -> dict[str, list[int]]:
    found: dict[str, list[int]] = {}
    async for received in client.messages.receive(user_id, "phone", until_empty=True):
        found.setdefault(received.message.group_id, []).append(int(received.text))
        received.ack_soon()
    return found


async def chat(client: Client, group_id: str, acknowledged: dict[str, int]) -> None:
    for number in itertools.count(1):
        await client.messages.send("bot", group=group_id, text=str(number))
        acknowledged[group_id] = number


async def back_up_while_chatting(cells: Cells, groups: Sequence[str], *words: str | Path) -> dict[str, int]:
    """Returns how many messages of each group were acknowledged before the backup."""
    acknowledged = dict.fromkeys(groups, 0)

    async def has_traffic() -> bool:
        return min(acknowledged.values()) >= 20

    async with cells.client() as client, asyncio.TaskGroup() as tasks:
        chats = [tasks.create_task(chat(client, group_id, acknowledged)) for group_id in groups]
        await eventually(has_traffic, "every group has messages")
        before = dict(acknowledged)
        await back_up(cells, *words)
        for each in chats:
            each.cancel()
    return before


async def assert_mixtures_are_refused(cells: Cells, saved: Path, new: Cluster, encryption: str) -> None:
    other = saved.with_name("tuesday")
    await back_up(cells, other, encryption)
    shutil.copy(saved / "cell-1.kvraft", other)
    assert "belongs to another backup" in await kvctl(
        cells, "backup", "verify", other, encryption, exit_code=1
    )
    for path, problem in (
        (other, "belongs to another backup"),
        (saved / "cell-1.kvraft", "holds only cell 1"),
    ):
        assert problem in restore_cell(path, 1, new, encryption, "--accept-resurrection").stderr
        assert not new.data_directory(1).exists()
    async with cells.admin() as admin:
        with pytest.raises(FailedPrecondition, match="kvctl backup create"):
            await anext(aiter(admin.cluster.backup()))


def test_a_restore_has_each_acknowledged_group_message_once_and_no_erased_user(tmp_path: Path) -> None:
    saved, key, erasures = tmp_path / "monday", tmp_path / "key", tmp_path / "erasures.jsonl"
    key.write_bytes(bytes(range(32)))
    encryption = f"--encryption-key={key}"

    async def story() -> None:
        old = Cells(tmp_path / "old", cells=3, auth=True)
        new = Cells(tmp_path / "new", cells=3, joined=False)
        async with old, old.client() as client, old.admin() as admin:
            await old.spread()
            members = [await old.user_in(cell_id, "member") for cell_id in range(3)]
            groups = [await old.user_in(cell_id, "group") for cell_id in range(3)]
            eve = await old.user_in(1, "eve")
            for user_id in (*members, "bot", eve):
                await client.sessions.register_device(user_id, "phone")
            for group_id in groups:
                await client.groups.create(group_id, "bot", member_ids=[*members, eve])
            before = await back_up_while_chatting(old, groups, saved, encryption)
            assert (await kvctl(old, "backup", "verify", saved, encryption)).count("\n") == 3
            await assert_mixtures_are_refused(old, saved, new[1], encryption)
            # The cell that records the erasure is not the one whose file holds the user.
            await old.move(eve, 2)
            await admin.admin.erase_user(eve)
            await kvctl(old, "audit", "export", "-f", erasures)
            old_token = old[0].service_token

            # The old cluster keeps running, as during a drill.
            for cell_id, cluster in new.clusters.items():
                cluster.certificates, cluster.auth = old[0].certificates, old[0].auth
                result = restore_cell(saved, cell_id, cluster, encryption, f"--erasures={erasures}")
                assert f"Users erased again: {int(cell_id == 1)}" in result.stdout, result.output
            async with new:
                await verify(new, old, old_token)
                async with new.client() as restored:
                    for group_id in groups:
                        await restored.messages.send("bot", group=group_id, text="0")
                    await new.settled()
                    inboxes = [await texts_by_group(restored, user_id) for user_id in members]
                    assert inboxes[0] == inboxes[1] == inboxes[2]
                    for group_id in groups:
                        texts = inboxes[0][group_id]
                        assert texts == [*range(1, len(texts)), 0]
                        assert len(texts) > before[group_id]
                        assert eve not in [
                            each.user_id for each in (await restored.groups.members(group_id)).members
                        ]
                    with pytest.raises(NotFound):
                        await restored.messages.send("bot", to=eve, text="0")
                assert (await kvctl(new, "check")).count("no violations") == 3

    async def verify(new: Cells, old: Cells, old_token: str) -> None:
        async with new.client(1, token=old_token, timeout_s=0.5) as stale:
            # The node asks cell 0 about a token that it does not know, and cannot reach it yet.
            with pytest.raises((Unauthenticated, Unavailable, DeadlineExceeded)):
                await stale.sessions.list_devices(await old.user_in(1, "member"))
        refused = await kvctl(new, "cell", "add", "1", *old.peer_addresses(1), exit_code=1)
        assert "another cluster" in refused
        for cell_id in (1, 2):
            await kvctl(new, "cell", "add", str(cell_id), *new.peer_addresses(cell_id))
        await new.settled()
        async with new.client(1, token=old_token) as stale:
            with pytest.raises(Unauthenticated):
                await stale.auth.who_am_i()

    asyncio.run(story())


def test_scheduled_backups_cover_every_cell_and_can_be_restored(tmp_path: Path) -> None:
    (shelf := tmp_path / "backups").mkdir()
    (copies := tmp_path / "copies").mkdir()
    (key := tmp_path / "key").write_bytes(bytes(range(32)))
    flags = [
        f"--backup-directory={shelf}",
        "--backup-volume=test",
        "--backup-interval-ms=5000",
        "--backup-keep=last=1",
        f"--backup-key-file={key}",
        f"--backup-command=cp -r -t {copies}",
    ]

    async def next_backup() -> Path:
        """Waits until a backup that began after this call is the only one, and returns its copy."""
        earlier = {each.name.removesuffix(".part") for each in shelf.glob("test-2*")}
        found: list[Path] = []

        async def is_there() -> bool:
            found[:] = [copies / each.name for each in shelf.glob("test-2*") if each.suffix != ".part"]
            if len(found) != 1 or found[0].name in earlier or not found[0].is_dir():
                return False
            sizes = [
                {each.name: each.stat().st_size for each in place.iterdir()}
                for place in (found[0], shelf / found[0].name)
            ]
            return sizes[0] == sizes[1]

        await eventually(is_there, "a new backup replaces the older ones")
        return found[0]

    async def story() -> None:
        old = Cells(tmp_path / "old", auth=True, flags=flags)
        new = Cells(tmp_path / "new", joined=False)
        async with old, old.client() as client, old.admin() as admin:
            for user_id in ("ann", "bob", "eve"):
                await client.sessions.register_device(user_id, "phone")
            await client.groups.create("team", "ann", member_ids=["bob"])
            for user_id in ("bob", "eve"):
                await old.move(user_id, 1)
            await client.messages.send("ann", group="team", text="1")
            saved = await next_backup()
            await admin.admin.erase_user("eve")
            lists = [shelf / f"test.cell{cell_id}-erasures.jsonl" for cell_id in range(2)]

            async def is_listed() -> bool:
                return "erase-user" in lists[1].read_text()

            await eventually(is_listed, "the erasure is listed")
        for cell_id, cluster in new.clusters.items():
            cluster.certificates, cluster.auth = old[0].certificates, old[0].auth
            partial = restore_cell(
                saved, cell_id, cluster, f"--encryption-key={key}", f"--erasures={lists[0]}"
            )
            assert "does not cover cell 1" in partial.stderr
            assert not cluster.data_directory(1).exists()
            result = restore_cell(saved, cell_id, cluster, f"--encryption-key={key}", f"--erasures={shelf}")
            assert f"Users erased again: {cell_id}" in result.stdout, result.output
        async with new, new.client() as restored:
            await new.add(1)
            await new.settled()
            assert await texts_by_group(restored, "bob") == {"team": [1]}

    asyncio.run(story())


def test_a_move_waits_for_a_short_hold(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cells(tmp_path) as cells:
            await cells.call("HoldCells", hold_id=1, duration={"nanos": 500_000_000})
            await cells.move_shards(7, 1)
            assert (await cells.shard_map()).owners[7] == 1

    asyncio.run(story())
