"""The restore of one cell while the others keep their data, and the mistakes that an operator can make."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path

import pytest

from kvraft.api.shards import shard_of
from kvraft.client import Client, DeadlineExceeded, NotFound, OutcomeUnknown, Unauthenticated, Unavailable
from kvraft.local.auth import SERVICE
from kvraft.local.child_nodes import loopback_members
from kvraft.restore.terminal import WORDS
from tests.cluster.drills.restore_drill import BACKUP_SCENARIOS, archive_drill, backup_drill
from tests.cluster.support.cell_admin import back_up, kvctl, restore_cell
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import Cluster, eventually, run


async def restore(
    cells: Cells, saved: Path, cell_id: int, *flags: str, same_addresses: bool = False
) -> Cluster:
    new = cells.rebuild(cell_id, same_addresses=same_addresses)
    result = restore_cell(saved, cell_id, new, "--rejoin", "--accept-resurrection", *flags)
    assert result.exit_code == 0, result.output
    await cells.boot(new)
    return new


async def rejoin(cells: Cells, cell_id: int, *flags: str, at: int = 0, exit_code: int = 0) -> str:
    words = ("cell", "rejoin", str(cell_id), *cells.peer_addresses(cell_id), *flags)
    return await kvctl(cells, *words, at=at, exit_code=exit_code)


async def users(cells: Cells, *cell_ids: int) -> list[str]:
    """Registers one user in each of these cells, in different shards."""
    names = [f"user{number}" for number in range(len(cell_ids))]
    assert len(set(map(shard_of, names))) == len(names)
    async with cells.client() as client:
        for name, cell_id in zip(names, cell_ids, strict=True):
            await client.sessions.register_device(name, "phone")
            await cells.move(name, cell_id)
    await cells.settled()
    return names


async def texts(client: Client, user_id: str) -> list[str]:
    deliveries = (await client.messages.pull(user_id, "phone")).deliveries
    return [each.message.text for each in deliveries if each.message.event is None]


async def assert_refuses(cluster: Cluster, user_id: str, cause: str) -> None:
    async def refuses() -> bool:
        async with cluster.admin(timeout_s=1) as client:
            try:
                await client.sessions.register_device(user_id, "phone")
            except (Unavailable, DeadlineExceeded, OutcomeUnknown) as error:
                return cause in str(error)
        return False

    await eventually(refuses, f"the cell says that it {cause}")


@pytest.mark.needs("node")
@pytest.mark.release(covered_by="test_an_empty_cell_is_noticed_serves_nobody_and_can_be_restored_in_place")
def test_lost_cell_rejoins_from_the_log_archive(tmp_path: Path) -> None:
    assert archive_drill(tmp_path, is_long=False).count("has rejoined") == 1 + 3


@pytest.mark.nightly(covered_by="test_lost_cell_rejoins_from_the_log_archive")
@pytest.mark.parametrize("scenario", BACKUP_SCENARIOS)
def test_lost_cell_rejoins_from_a_backup(tmp_path: Path, scenario: str) -> None:
    assert "has rejoined" in backup_drill(tmp_path, scenario)


@pytest.mark.parametrize("lost", [0, pytest.param(1, marks=pytest.mark.release)])
def test_an_empty_cell_is_noticed_serves_nobody_and_can_be_restored_in_place(
    tmp_path: Path, lost: int
) -> None:
    healthy, saved, ops = 1 - lost, tmp_path / "monday", loopback_members(1)[1].client_address

    async def is_ready() -> bool:
        reader, writer = await asyncio.open_connection(*ops.split(":"))
        writer.write(b"GET /readyz HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n")
        line = await reader.readline()
        writer.close()
        return b" 200 " in line

    async def story() -> None:
        async with Cells(tmp_path, auth=True) as cells, cells.admin(healthy) as admin:
            names = await users(cells, 0, 1)
            old_token = cells[0].service_token
            await back_up(cells, saved)
            (revoked,) = (each for each in (await admin.auth.get()).tokens if each.principal == SERVICE)
            await admin.auth.delete_token(revoked.token_id)
            new_token = (await admin.auth.create_token(SERVICE)).token
            async with cells.client(1, token=new_token) as client:
                await client.auth.who_am_i()  # cell 1 has the change
            await cells[lost].kill(1)
            shutil.rmtree(cells[lost].data_directory(1))
            cells[lost].flags.append(f"--ops-address={ops}")
            cells[lost].start(1)
            await assert_refuses(cells[lost], names[lost], "has lost its data")
            assert not await is_ready()
            for words in (("cell", "list"), ("status", "--all-cells", "--check"), ("health",)):
                for at in (healthy, lost):
                    assert "has lost its data" in await kvctl(cells, *words, at=at, exit_code=3), (words, at)
            await rejoin(cells, lost, at=healthy, exit_code=1)

            await cells[lost].kill(1)
            await restore(cells, saved, lost, same_addresses=True)
            await assert_refuses(cells[lost], names[lost], "has not rejoined")
            assert not await is_ready()
            assert "has not rejoined" in await kvctl(cells, "cell", "list", at=healthy, exit_code=3)
            report = await kvctl(cells, "cell", "rejoin", str(lost), at=healthy)
            assert report == await kvctl(cells, "cell", "rejoin", str(lost), at=healthy)
            assert await is_ready()
            async with (
                cells.client(lost, token=old_token) as stale,
                cells.client(lost, token=new_token) as client,
            ):
                with pytest.raises(Unauthenticated):
                    await stale.sessions.list_devices(names[lost])
                await client.messages.send(names[healthy], to=names[lost], text="hello")
                assert await texts(client, names[lost]) == ["hello"]
            await kvctl(cells, "health")

    asyncio.run(story())


def test_mistakes_change_nothing_and_the_replaced_nodes_are_fenced(tmp_path: Path) -> None:
    saved, foreign = tmp_path / "monday", tmp_path / "foreign"

    async def story() -> None:
        async with Cells(tmp_path / "other", auth=True) as other:
            await back_up(other, foreign)
        async with Cells(tmp_path / "cells", auth=True) as cells, cells.client() as client:
            ann, bob = await users(cells, 0, 1)
            await back_up(cells, saved)
            await client.messages.send(ann, to=bob, text="kept")
            old, before = cells[1], await cells.shard_map()
            assert "nothing to rejoin" in await rejoin(cells, 1, exit_code=1)
            assert "no cell 5" in await kvctl(cells, "cell", "rejoin", "5", exit_code=1)
            await restore(cells, foreign, 1)
            assert "another cluster" in await rejoin(cells, 1, exit_code=1)
            await cells[1].kill(1)
            await restore(cells, saved, 1)
            assert "is healthy" in await rejoin(cells, 1, exit_code=1)
            assert await cells.shard_map() == before
            assert await texts(client, bob) == ["kept"]

            await old.kill(1)
            await rejoin(cells, 1)
            old.start(1)
            async with old.admin(timeout_s=10) as stale:
                with pytest.raises((Unavailable, DeadlineExceeded), match="has been replaced"):
                    await stale.sessions.register_device(bob, "laptop")
            await client.messages.send(ann, to=bob, text="new")
            assert await texts(client, bob) == ["new"]

    asyncio.run(story())


@pytest.mark.parametrize(
    "lost",
    [pytest.param(1, marks=pytest.mark.release), 2],
    ids=["an old cell", "a cell added after the backup"],
)
def test_shards_that_moved_after_the_backup_have_one_owner_and_their_data(tmp_path: Path, lost: int) -> None:
    saved, erasures = tmp_path / "monday", tmp_path / "erasures.jsonl"

    async def story() -> None:
        async with Cells(tmp_path, auth=True) as cells, cells.client() as client:
            ann, arrives, leaves, eve = await users(cells, 0, 0, 1, 0)
            await client.groups.create("team", ann, member_ids=[arrives, leaves, eve])
            await client.messages.send(ann, group="team", text="old")
            await cells.settled()
            await back_up(cells, saved)
            await cells.add(2)
            for user_id, cell_id in ((arrives, lost), (eve, lost), (leaves, 0)):
                await cells.move(user_id, cell_id)
            async with cells.admin() as admin:
                await admin.admin.erase_user(eve)
            await client.messages.send(ann, to=leaves, text="moved")
            await cells.settled()
            await kvctl(cells, "audit", "export", "-f", erasures)
            await cells[lost].kill(1)
            taken = ",".join(map(str, sorted(map(shard_of, (arrives, eve)))))
            if lost == 1:
                await restore(cells, saved, lost)
                assert f"--take-shards {taken}" in await rejoin(cells, lost, exit_code=1)
                await cells[lost].kill(1)
            await restore(cells, saved, lost, f"--take-shards={taken}", f"--erasures={erasures}")
            await rejoin(cells, lost)
            await client.messages.send(ann, group="team", text="new")
            await cells.settled()
            assert await texts(client, arrives) == ["old", "new"]
            assert await texts(client, leaves) == ["old", "moved", "new"]
            with pytest.raises(NotFound):
                await client.messages.send(ann, to=eve, text="hello")
            await cells.move(leaves, lost)
            await cells.move(arrives, 0)
            await cells.settled()
            assert await texts(client, leaves) == ["old", "moved", "new"]
            await kvctl(cells, "check")

    asyncio.run(story())


def test_a_cell_whose_disk_went_back_before_a_move_stops_serving_until_it_is_recovered(
    tmp_path: Path,
) -> None:
    async def story() -> None:
        async with Cells(tmp_path, auth=True) as cells, cells.client() as client:
            ann, bob = await users(cells, 0, 1)
            data, copy = cells[1].data_directory(1), tmp_path / "copy"
            await cells[1].kill(1)
            shutil.copytree(data, copy, ignore=shutil.ignore_patterns("admin.sock"))
            cells[1].start(1)
            await cells.move(ann, 1)
            await cells[1].kill(1)
            shutil.rmtree(data)
            copy.rename(data)
            cells[1].start(1)
            await assert_refuses(cells[1], bob, f"about shards {shard_of(ann)}")
            assert "mismatched" in await kvctl(cells, "cell", "list", exit_code=3)
            await cells[1].kill(1)
            assert "cell rejoin 1" in await run(
                "kvraft", "recover", data, "--unsafe-new-cluster", "--yes", WORDS
            )
            cells[1].start(1)
            await cells[1].leader()
            assert "--allow-empty-shards" in await rejoin(cells, 1, exit_code=1)
            assert f"all data of the shards {shard_of(ann)}" in await rejoin(cells, 1, "--allow-empty-shards")
            await client.sessions.register_device(ann, "phone")
            await client.messages.send(bob, to=ann, text="hello")
            assert await texts(client, ann) == ["hello"]

    asyncio.run(story())


def test_all_cells_return_from_a_partial_backup_and_an_older_file(tmp_path: Path) -> None:
    complete, partial = tmp_path / "monday", tmp_path / "tuesday"

    async def story() -> None:
        async with Cells(tmp_path, auth=True) as cells:
            ann, bob, cat = await users(cells, 0, 1, 0)
            await back_up(cells, complete)
            await cells[1].kill(1)
            async with cells.client() as client:
                await client.messages.send(cat, to=ann, text="later")
            await back_up(cells, partial, "--allow-partial", exit_code=10)
            await cells[0].kill(1)
            assert (
                "lacks cell 1"
                in restore_cell(partial, 1, cells[1], "--rejoin", "--accept-resurrection").stderr
            )
            await restore(cells, partial, 0)
            await restore(cells, complete, 1)
            await rejoin(cells, 1, "--no-wait")
            await rejoin(cells, 0)
            await rejoin(cells, 1)
            async with cells.client() as client:
                await client.messages.send(bob, to=ann, text="again")
                assert await texts(client, ann) == ["later", "again"]
            await kvctl(cells, "check")

    asyncio.run(story())
