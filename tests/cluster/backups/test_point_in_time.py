"""The log archive of real nodes, and `kvraft restore --until`."""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
import socket
import time
import urllib.request
from contextlib import closing
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import product
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from kvraft.api.shards import shard_of
from kvraft.backup.archive import catalog, files
from kvraft.backup.archive.names import File, Kind, format_time
from kvraft.backup.archive.store import Store, open_store
from kvraft.backup.errors import BackupError
from kvraft.client import AlarmKind, Client, KvraftError, NotFound, Unauthenticated
from kvraft.config import reader
from kvraft.config.settings import ServerConfig
from kvraft.local.ports import free_ports
from kvraft.machine import features, shards
from kvraft.machine.users.core.rows import find_user
from kvraft.process import exit_codes
from kvraft.restore import restoring
from kvraft.restore.commands import parse_until, restore
from kvraft.restore.options import Options
from kvraft.restore.repairs import Repairs
from kvraft.restore.replay import replay
from kvraft.restore.source import Source
from kvraft.storage.state import open_received
from tests.cluster.support import seaweed
from tests.cluster.support.archives import newest_history
from tests.cluster.support.cell_admin import kvctl, restore_cell
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import PATIENCE_S, Cluster, eventually
from tests.unit.cli.served import run_at
from tests.unit.media.test_store import NODE

KEY = bytes(range(32))


def archiving(directory: Path, store: object) -> list[str]:
    (directory / "key").write_bytes(KEY)
    key = f"--backup-key-file={directory / 'key'}"
    return [
        key,
        f"--backup-archive-store={store}",
        "--backup-volume=test",
        "--backup-archive-interval-ms=200",
    ]


async def archived(store: Store, cluster: Cluster, cell_id: int = 0) -> File:
    """Waits until the archive can restore all that a cell has applied. Returns the file that completes it."""
    index = (await cluster.status(await cluster.leader())).applied_index
    found: list[File] = []

    async def is_complete() -> bool:
        history = newest_history(store, cell_id)
        bases = catalog.of_kind(history, Kind.BASE)
        reached = catalog.last_index(history, bases[-1]) if bases else 0
        logs = [each for each in history if each.kind is Kind.LOG and index <= each.last <= reached]
        found[:] = sorted(
            (each for each in logs if each.time_ms > bases[-1].time_ms), key=lambda f: f.time_ms
        )
        return len(found) > 1  # the time has passed that of the first

    await eventually(is_complete, "the archive is complete")
    return found[0]


async def texts(client: Client, user_id: str) -> list[str]:
    deliveries = (await client.messages.pull(user_id, "phone")).deliveries
    return [each.message.text for each in deliveries if each.message.event is None]


async def push_devices(client: Client, user_id: str) -> set[str]:
    return {each.device_id for each in (await client.push.tokens(user_id)).tokens}


def periods(location: object, *flags: str) -> list[dict]:
    result = run_at("127.0.0.1:1", "backup", "list", str(location), "-o", "json", *flags)
    assert result.exit_code == 0, result.output
    return [json.loads(line) for line in result.stdout.splitlines()]


async def has_alarm(cluster: Cluster) -> bool:
    return AlarmKind.ARCHIVE_STALLED in [each.kind for each in (await cluster.status(1)).alarms]


@dataclass
class Lost:
    """What is left of a cluster of three nodes."""

    folder: Path
    key: Path
    before_mistake: str
    middle: File

    def restore(self, directory: Path, until: str, *flags: str) -> tuple[Cluster, Result]:
        new = Cluster(directory / "new", nodes=1)
        words = (f"--until={until}", f"--encryption-key={self.key}", *flags)
        return new, restore_cell(self.folder, 0, new, *words)

    def copy(self, directory: Path) -> Lost:
        return replace(self, folder=shutil.copytree(self.folder, directory / "copy"))

    def paths(self, pattern: str) -> list[Path]:
        return sorted(self.folder.glob(f"test.archive/cell0/*/{pattern}"))


@pytest.fixture(scope="module")
def lost(tmp_path_factory: pytest.TempPathFactory) -> Lost:
    directory, folder = tmp_path_factory.mktemp("lost"), tmp_path_factory.mktemp("backups")
    store = open_store(str(folder), "test")

    async def story() -> Lost:
        flags = [*archiving(directory, folder), "--erasure-delay-ms=1h"]
        async with Cluster(directory, flags=flags) as cluster, cluster.client() as client:
            for user_id in ("ann", "bob", "eve", "reused"):
                await client.sessions.register_device(user_id, "phone")
            await archived(store, cluster)
            base = catalog.of_kind(catalog.parse(store.listing()), Kind.BASE)[-1]
            for device_id in ("phone", "laptop", "stolen"):
                await client.sessions.register_device("ann", device_id)
                await client.push.set_token("ann", device_id, f"token of {device_id}", provider="example")
            await client.groups.create("team", "ann", member_ids=["bob", "eve"])
            await client.messages.send("ann", to="bob", text="first secret")
            await archived(store, cluster)
            await client.admin.erase_user("reused")
            await client.sessions.register_device("reused", "phone")
            await client.messages.send("ann", to="reused", text="to the new owner")
            await cluster.kill(await cluster.leader())
            await client.messages.send("ann", group="team", text="after the failover")
            middle = await archived(store, cluster)
            await client.groups.delete("team")
            await client.admin.erase_user("eve")
            await client.sessions.revoke("ann", "laptop")
            await client.sessions.remove_device("ann", "stolen")
            await client.messages.send("ann", to="bob", text="last")
            await archived(store, cluster)
            await cluster.kill(*cluster.node_ids)
        for other in set(catalog.of_kind(catalog.parse(store.listing()), Kind.BASE)) - {base}:
            store.delete(other.name)  # so that every restore replays the leader change
        return Lost(folder, directory / "key", format_time(middle.time_ms), middle)

    return asyncio.run(story())


def test_restore_to_latest_has_every_message_across_a_leader_change(lost: Lost, tmp_path: Path) -> None:
    new, result = lost.restore(tmp_path, "latest", "--delete-push-tokens")
    assert result.exit_code == 0, result.output
    (period,) = periods(lost.folder)
    end, age = re.search(r"The archive ends at (\S+), (\S+) ago", result.stdout).groups()
    assert datetime.fromisoformat(end) == datetime.fromisoformat(period["last_time"]).replace(microsecond=0)
    assert re.fullmatch(r"0:\d\d:\d\d", age)

    async def story() -> None:
        async with new, new.client() as client:
            assert await push_devices(client, "ann") == set()
            assert await texts(client, "bob") == ["first secret", "after the failover", "last"]
            with pytest.raises(NotFound):
                await client.groups.members("team")
            assert not (await client.admin.erase_user("eve")).existed

    asyncio.run(story())


def test_restore_to_an_earlier_time_undoes_a_mistake_but_no_erasure_or_logout(
    lost: Lost, tmp_path: Path
) -> None:
    new, result = lost.restore(tmp_path, lost.before_mistake)
    assert "Users erased again: 1" in result.stdout, result.output

    async def story() -> None:
        async with new, new.client() as client:
            assert [each.user_id for each in (await client.groups.members("team")).members] == ["ann", "bob"]
            assert await texts(client, "bob") == ["first secret", "after the failover"]
            assert await texts(client, "reused") == ["to the new owner"]
            assert await push_devices(client, "ann") == {"phone"}
            assert {each.device_id for each in (await client.sessions.list_devices("ann")).devices} == {
                "phone",
                "laptop",
            }
            assert not (await client.admin.erase_user("eve")).existed

    asyncio.run(story())


@pytest.mark.parametrize("fault", ["missing", "flipped", "truncated", "empty"])
def test_a_gap_or_damage_names_the_last_reachable_time_and_changes_nothing(
    lost: Lost, tmp_path: Path, fault: str
) -> None:
    lost = lost.copy(tmp_path)
    wanted = lost.middle.last + 1
    history = catalog.parse(open_store(str(lost.folder), "test").listing())
    for file in catalog.of_kind(history, Kind.LOG):
        if file.first <= wanted <= file.last:
            path = lost.folder / "test.archive" / file.name
            data = path.read_bytes()
            damaged = {"flipped": data[:-40] + bytes([data[-40] ^ 1]) + data[-39:], "truncated": data[:-9]}
            path.write_bytes(damaged.get(fault, b""))
            if fault == "missing":
                path.unlink()
    new, result = lost.restore(tmp_path, "latest")
    assert result.exit_code == exit_codes.CORRUPTION
    assert ("are missing" if fault == "missing" else ".log is unusable") in result.stderr
    assert "nothing was changed" in result.stderr
    assert [
        each for each in new.data_directory(1).rglob("*") if each.is_file() and each.stat().st_size > 64
    ] == []
    reachable = re.search(r"The last reachable time is (\S+)", result.stderr)[1]
    assert reachable >= lost.before_mistake
    _, result = lost.restore(tmp_path, reachable)
    assert result.exit_code == 0, result.output


@pytest.mark.parametrize(
    ("until", "problem"),
    [
        ("2020-01-01T00:00:00Z", "the earliest reachable time is 20"),
        ("2199-01-01T00:00:00+02:00", "it ends before 2198-12-31T22:00:00.000Z. The last reachable time is"),
        ("2026-12-20T14:05:00", "a time with a zone"),
        ("yesterday", "a time with a zone"),
    ],
)
def test_restore_to_an_unreachable_time_is_refused(
    lost: Lost, tmp_path: Path, until: str, problem: str
) -> None:
    _, result = lost.restore(tmp_path, until)
    assert result.exit_code
    assert problem in result.stderr


def test_verify_finds_a_damaged_file_and_lists_only_what_is_intact(lost: Lost, tmp_path: Path) -> None:
    def verify(archive: Lost, key: Path) -> Result:
        return run_at(
            "127.0.0.1:1", "backup", "verify", str(archive.folder), f"--encryption-key={key}", "-o", "json"
        )

    copy, whole = lost.copy(tmp_path), verify(lost, lost.key)
    assert (whole.exit_code, [json.loads(whole.stdout)]) == (0, periods(lost.folder))
    data = bytearray((damaged := copy.folder / "test.archive" / lost.middle.name).read_bytes())
    data[len(data) // 2] ^= 1
    damaged.write_bytes(data)
    result = verify(copy, lost.key)
    assert (result.exit_code, damaged.name in result.output) == (1, True)
    assert json.loads(result.stdout.splitlines()[0])["last_time"] < json.loads(whole.stdout)["last_time"]
    (tmp_path / "other").write_bytes(bytes(32))
    result = verify(lost, tmp_path / "other")
    assert (result.exit_code, "key" in result.output, '"archive"' in result.stdout) == (1, True, False)


def test_a_dry_run_prints_the_plan_and_leaves_nothing(lost: Lost, tmp_path: Path) -> None:
    new, result = lost.restore(tmp_path, lost.before_mistake, "--dry-run")
    assert result.exit_code == 0, result.output
    assert f"History {lost.middle.history_id:016x} up to {lost.before_mistake[:-1]}" in result.stdout
    assert "Lost: the writes after that time" in result.stdout
    assert not list(new.data_directory(1).glob("*"))


def test_the_archive_is_useless_without_its_key(lost: Lost, tmp_path: Path) -> None:
    for path in lost.paths("*.log") + lost.paths("*.erasures"):
        file = File.parse(path.relative_to(lost.folder / "test.archive").as_posix())
        with pytest.raises(BackupError, match="another key"):
            files.read_log(file, path.read_bytes(), bytes(32))
    (tmp_path / "other").write_bytes(bytes(32))
    _, result = replace(lost, key=tmp_path / "other").restore(tmp_path, "latest")
    assert "encrypted with another key" in result.stderr


@pytest.mark.parametrize("fault", ["missing", "damaged"])
def test_a_restore_without_the_erasures_needs_consent(lost: Lost, tmp_path: Path, fault: str) -> None:
    lost = lost.copy(tmp_path)
    for path in lost.paths("*.erasures"):
        path.write_bytes(path.read_bytes()[:-1])
        if fault == "missing":
            path.unlink()
    _, result = lost.restore(tmp_path, lost.before_mistake)
    assert result.exit_code == exit_codes.CORRUPTION
    assert "--accept-resurrection" in result.stderr
    _, result = lost.restore(tmp_path, lost.before_mistake, "--accept-resurrection")
    assert "Users erased again: 1" in result.stdout, result.output  # the log has this erasure too


def test_a_failed_store_raises_the_alarm_and_the_archive_catches_up_and_stays_bounded(tmp_path: Path) -> None:
    folder, ops = tmp_path / "unmounted", f"127.0.0.1:{free_ports(1)[0]}"
    store = open_store(str(folder), "test")
    flags = [*archiving(tmp_path, folder), f"--ops-address={ops}", "--backup-archive-keep-ms=5000"]

    async def story() -> None:
        async with Cluster(tmp_path / "old", nodes=1, flags=flags) as old, old.client() as client:
            await client.kv.put(b"during the outage", b"1")
            await eventually(lambda: has_alarm(old), "the alarm is raised")
            with urllib.request.urlopen(f"http://{ops}/metrics") as response:  # noqa: ASYNC210
                assert re.search(r"^kvraft_backup_archive_lag_seconds\S* \d", response.read().decode(), re.M)
            folder.mkdir()
            await archived(store, old)
            first = {each.name for each in catalog.parse(store.listing()) if each.has_data}

            async def has_recovered() -> bool:
                return not await has_alarm(old) and first.isdisjoint(store.listing())

            await eventually(has_recovered, "the alarm ends and the first files expire")
            await client.kv.put(b"later", b"2")
            await archived(store, old)
        new, result = Lost(folder, tmp_path / "key", "", None).restore(tmp_path, "latest")
        assert result.exit_code == 0, result.output
        async with new, new.client() as client:
            assert (await client.kv.get(b"during the outage")).kv.value == b"1"
            assert (await client.kv.get(b"later")).kv.value == b"2"

    asyncio.run(story())


def test_a_rewrite_during_an_outage_leaves_no_gap_and_a_real_gap_ends_with_a_new_base(tmp_path: Path) -> None:
    folder, away = tmp_path / "backups", tmp_path / "away"
    folder.mkdir()
    store, lost = open_store(str(folder), "test"), Lost(folder, tmp_path / "key", "", None)
    flags = [*archiving(tmp_path, folder), "--erasure-delay-ms=0", "--flush-interval-ms=100"]

    async def send_and_rewrite(client: Client, text: str) -> None:
        await client.messages.send("ann", to="bob", text=text)
        await client.sessions.register_device("eve", "phone")
        erasure_id = (await client.admin.erase_user("eve")).erasure_id

        async def is_clean() -> bool:
            return all(each.is_clean for each in (await client.admin.erasure(erasure_id)).values())

        await eventually(is_clean, "the log is emptied while the store is away")

    async def interrupt(cluster: Cluster) -> None:
        folder.rename(away)
        await eventually(lambda: has_alarm(cluster), "the alarm is raised")

    async def story() -> None:
        async with Cluster(tmp_path / "old", nodes=1, flags=flags) as old, old.client() as client:
            await client.sessions.register_device("bob", "phone")
            await archived(store, old)
            await interrupt(old)
            await send_and_rewrite(client, "1")
            await client.messages.send("ann", to="bob", text="2")
            away.rename(folder)
            await archived(store, old)
            assert len(lost.paths("*.base")) == 1

            await interrupt(old)
            await send_and_rewrite(client, "3")
            await old.kill(1)
            away.rename(folder)
            old.start(1)
            await archived(store, old)
            assert len(lost.paths("*.base")) == len(periods(folder)) == 2
            times = [each.accept_time for each in (await client.messages.pull("bob", "phone")).deliveries]
        for number, (until, expected) in enumerate(
            [(times[0].isoformat(), ["1"]), ("latest", ["1", "2", "3"])]
        ):
            (tmp_path / str(number)).mkdir()
            new, result = lost.restore(tmp_path / str(number), until)  # the first is inside a file
            assert result.exit_code == 0, result.output
            async with new, new.client() as client:
                assert await texts(client, "bob") == expected
        assert (
            "are missing. The last reachable time" in lost.restore(tmp_path, times[2].isoformat())[1].stderr
        )
        lost.paths("*.base")[-1].write_bytes(b"")
        assert "The last reachable time" in lost.restore(tmp_path, "latest")[1].stderr

    asyncio.run(story())


def test_restore_times_are_wall_clock_times_after_a_fast_clock(tmp_path: Path) -> None:
    folder = tmp_path / "backups"
    folder.mkdir()
    store, lost = open_store(str(folder), "test"), Lost(folder, tmp_path / "key", "", None)

    async def is_dated_right() -> bool:
        return datetime.fromisoformat(periods(folder)[-1]["last_time"]) <= datetime.now(UTC)

    async def story() -> None:
        old = Cluster(tmp_path / "old", nodes=1, flags=archiving(tmp_path, folder))
        old.programs[1] = ["wrong_clock.py", "7200"]
        async with old, old.client() as client:
            await client.kv.put(b"key", b"under the fast clock")
            await archived(store, old)
            await old.kill(1)
            del old.programs[1]
            old.start(1)
            await eventually(is_dated_right, "the idle cell archives under the corrected time")
            await client.kv.put(b"key", b"wanted")
            await asyncio.sleep(1)  # a time is exact to a second while the lead shrinks
            before_mistake = datetime.now(UTC)
            await asyncio.sleep(1)
            await client.kv.delete(b"key")
            await archived(store, old)
        period, slack = periods(folder)[-1], timedelta(seconds=1)
        first, last = (datetime.fromisoformat(period[each]) for each in ("first_time", "last_time"))
        assert first <= before_mistake + slack
        assert before_mistake < last < datetime.now(UTC) + slack

        _, result = lost.restore(tmp_path, (before_mistake + timedelta(hours=1)).isoformat())
        assert datetime.fromisoformat(re.search(r"last reachable time is (\S+)", result.stderr)[1]) == last
        new, result = lost.restore(tmp_path, before_mistake.isoformat())
        assert result.exit_code == 0, result.output
        async with new, new.client() as client:
            assert (await client.kv.get(b"key")).kv.value == b"wanted"

    asyncio.run(story())


def test_an_archive_that_is_stalled_for_good_keeps_its_last_point_and_says_so(tmp_path: Path) -> None:
    folder = tmp_path / "backups"
    folder.mkdir()
    store, lost = open_store(str(folder), "test"), Lost(folder, tmp_path / "key", "", None)

    async def story() -> None:
        flags = [*archiving(tmp_path, folder), "--backup-archive-keep-ms=5000"]
        async with Cluster(tmp_path / "old", nodes=1, flags=flags) as old, old.client() as client:
            await client.sessions.register_device("eve", "phone")
            last = await archived(store, old)
            lost.key.unlink()  # nothing can be written, but files can be deleted
            await eventually(lambda: has_alarm(old), "the alarm is raised")
            erasure_id = (await client.admin.erase_user("eve")).erasure_id

            async def is_postponed() -> bool:
                (erasure,) = (await client.admin.erasure(erasure_id)).values()
                return erasure.backups_until > erasure.erase_time + timedelta(seconds=12)

            await eventually(is_postponed, "the date follows the files that are kept")
            assert time.time() > last.time_ms / 1_000 + 6
            assert (
                datetime.fromisoformat(periods(folder)[-1]["last_time"]).timestamp() >= last.time_ms // 1_000
            )
        lost.key.write_bytes(KEY)
        assert lost.restore(tmp_path, "latest")[1].exit_code == 0

    asyncio.run(story())


def test_a_former_leader_with_its_own_directory_replaces_its_old_base(tmp_path: Path) -> None:
    async def story() -> None:
        cluster = Cluster(tmp_path / "cluster", nodes=2)
        for node_id in cluster.node_ids:
            (tmp_path / str(node_id)).mkdir()
            flags = archiving(tmp_path, tmp_path / str(node_id))
            cluster.own_flags[node_id] = [*flags, "--backup-archive-keep-ms=5000"]
        async with cluster, cluster.client() as client:
            first = await cluster.leader()
            store = open_store(str(tmp_path / str(first)), "test")
            await client.kv.put(b"key", b"value")
            await archived(store, cluster)
            await client.cluster.transfer_leadership(3 - first)
            now_ms = time.time() * 1_000

            async def is_replaced() -> bool:
                bases = catalog.of_kind(catalog.parse(store.listing()), Kind.BASE)
                return bool(bases) and all(each.time_ms > now_ms for each in bases)

            await eventually(is_replaced, "only newer bases are left")

    asyncio.run(story())


def test_a_logout_is_archived_at_once_and_a_rehearsal_finds_a_damaged_file(tmp_path: Path) -> None:
    folder = tmp_path / "backups"
    folder.mkdir()
    lost = Lost(folder, tmp_path / "key", "", None)
    old = Cluster(tmp_path / "old", nodes=1, auth=True, flags=archiving(tmp_path, folder)[:3])

    async def has(pattern: str, count: int) -> None:
        async def has_them() -> bool:
            return len(lost.paths(pattern)) >= count

        await eventually(has_them, f"the archive has {count} {pattern}")

    async def story() -> None:
        old.own_flags[1] = ["--backup-archive-interval-ms=30s"]
        async with old, old.client() as client:
            await client.sessions.register_device("ann", "phone")
            await has("*.base", 1)
            await client.sessions.revoke("ann", "phone")
            index = (await old.status(1)).applied_index

            async def has_logout() -> bool:
                return any(
                    each.last >= index for each in catalog.parse(open_store(str(folder), "test").listing())
                )

            await eventually(has_logout, "the logout is archived")
            times_ms = [each.time_ms for each in catalog.parse(open_store(str(folder), "test").listing())]
            assert max(times_ms) - min(times_ms) < 29_000, "it has waited for the interval"
            await old.kill(1)
            for path in lost.paths("*.log"):
                path.write_bytes(path.read_bytes()[:-1])
            # The first rehearsal is within a tenth of this period, and the next base after half of it.
            old.own_flags[1] = ["--backup-archive-interval-ms=200", "--backup-archive-keep-ms=120s"]
            old.start(1)
            await old.said(1, "the rehearsal of the log archive failed")
            assert ".log is unusable" in " ".join(each.message for each in (await old.status(1)).alarms)
            await has("*.base", 2)
        assert lost.restore(tmp_path, "latest")[1].exit_code == 0

    asyncio.run(story())


def test_leaders_with_the_old_and_the_new_key_leave_a_restorable_archive(tmp_path: Path) -> None:
    folder = tmp_path / "backups"
    folder.mkdir()
    store, cluster = open_store(str(folder), "test"), Cluster(tmp_path / "old", nodes=2)
    keys = {node_id: tmp_path / f"key{node_id}" for node_id in cluster.node_ids}
    for node_id, key in keys.items():
        key.write_bytes(bytes([node_id]) * 32)
        cluster.own_flags[node_id] = [*archiving(tmp_path, folder)[1:], f"--backup-key-file={key}"]

    async def is_readable(node_id: int) -> bool:
        """Whether the leader has written a base with its key, and then dropped the other's erasures."""
        found = catalog.of_kind(catalog.parse(store.listing()), Kind.ERASURES)
        try:
            return all(
                files.read_erasures(each, store.read(each.name), bytes([node_id]) * 32) for each in found
            )
        except (BackupError, OSError):
            return False

    async def story() -> None:
        async with cluster, cluster.client() as client:
            await client.sessions.register_device("bob", "phone")
            for text in ("1", "2", "3"):
                leader = 3 - await cluster.leader()
                await client.cluster.transfer_leadership(leader)
                await client.sessions.register_device(f"eve{text}", "phone")
                await client.admin.erase_user(f"eve{text}")
                await client.messages.send("ann", to="bob", text=text)
                if text == "1":  # the previous leader's last write arrives late
                    late = replace(await archived(store, cluster), kind=Kind.ERASURES, time_ms=1)
                    store.write(
                        late.name, files.encode(keys[3 - leader].read_bytes(), files.erasure_frames(late, []))
                    )
                if text != "2":  # this leader is replaced while it changes the key
                    await eventually(partial(is_readable, leader), "the archive has the leader's key")
                    await archived(store, cluster)
            await cluster.kill(1, 2)
        new, result = Lost(folder, keys[leader], "", None).restore(tmp_path, "latest")
        assert result.exit_code == 0, result.output
        async with new, new.client() as client:
            assert await texts(client, "bob") == ["1", "2", "3"]

    asyncio.run(story())


@pytest.mark.parametrize(
    "level", [*(pytest.param(each, marks=pytest.mark.release) for each in (4, 5)), features.LATEST]
)
def test_a_cluster_that_is_founded_again_leaves_the_archive_alone(tmp_path: Path, level: int) -> None:
    """Below level 5 it has the same ID, and archives nothing."""
    folder = tmp_path / "backups"
    folder.mkdir()
    store, flags = open_store(str(folder), "test"), archiving(tmp_path, folder)
    old, new = (Cluster(tmp_path / name, nodes=1, flags=flags) for name in ("old", "new"))
    new.members = old.members
    old.programs[1] = new.programs[1] = ["version.py", str(level)]

    async def write(cluster: Cluster, count: int) -> None:
        async with cluster.client() as client:
            for number in range(count):
                await client.kv.put(b"key", b"%d" % number)

    async def story() -> None:
        async with old:
            await write(old, 50)
            await archived(store, old)
        before = set(catalog.parse(store.listing()))
        (history_id,) = {each.history_id for each in before}
        async with new:
            await write(new, 1)
            if level == 4:
                await eventually(lambda: has_alarm(new), "the alarm is raised")
            await write(new, 100)
            await new.kill(1)
            new.start(1)
            await new.leader()
            if level == 4:
                await eventually(lambda: has_alarm(new), "the alarm stays although the index has caught up")
                assert set(catalog.parse(store.listing())) == before
                (folder / "test.archive").rename(tmp_path / "earlier")
            await archived(store, new)
        if level == 4:
            return
        assert before <= set(catalog.parse(store.listing()))
        lost = Lost(folder, tmp_path / "key", "", None)
        result = lost.restore(tmp_path / "refused", "latest")[1]
        assert result.exit_code == exit_codes.USAGE
        assert f"{history_id:016x}" in result.stderr
        restored, result = lost.restore(tmp_path / "chosen", "latest", f"--history={history_id:016x}")
        async with restored, restored.client() as client:
            assert (await client.kv.get(b"key")).kv.value == b"49"

    for name in ("refused", "chosen"):
        (tmp_path / name).mkdir()
    asyncio.run(story())


def test_both_keys_restore_their_times_without_an_erased_user(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder, old_key = tmp_path / "backups", tmp_path / "old.key"
    folder.mkdir()
    old_key.write_bytes(KEY)
    store, flags = open_store(str(folder), "test"), archiving(tmp_path, folder)
    lost = Lost(folder, tmp_path / "key", "", None)

    async def has_new_base() -> bool:
        return len(lost.paths("*.base")) > 1

    async def story() -> str:
        async with Cluster(tmp_path / "old", nodes=1, flags=flags) as old, old.client() as client:
            await client.sessions.register_device("eve", "phone")
            earlier = await archived(store, old)
            await old.kill(1)
            lost.key.write_bytes(KEY[::-1])
            old.start(1)
            await eventually(has_new_base, "a base is written under the new key")
            await client.admin.erase_user("eve")
            await archived(store, old)
        return format_time(earlier.time_ms)

    earlier = asyncio.run(story())
    for name in ("latest", "earlier"):
        (tmp_path / name).mkdir()
    result = lost.restore(tmp_path / "latest", "latest")[1]
    assert result.exit_code == 0, result.output
    monkeypatch.setenv("KVRAFT_BACKUP_KEY_FILE", str(lost.key))
    result = replace(lost, key=old_key).restore(tmp_path / "earlier", earlier)[1]
    assert "Users erased again: 1" in result.stdout, result.output


def assert_erases_in_a_frozen_shard(store: Store, until: str, target: Path) -> None:
    """A move has frozen the shard of eve at the restored time. It may be aborted, so the cell keeps it."""
    target.mkdir()
    source = Source(store, [KEY], "cell0")
    (history,) = source.histories
    with source.downloading(target / "downloads"):
        replayed = replay(source, history, KEY, catalog.point_at(history.files, parse_until(until)), target)
    with closing(open_received(target / "state", replayed.generation)) as state:
        assert find_user(state, "eve") is not None
        table = bytearray(before := state.get(shards.TABLE))
        table[shard_of("eve")] = shards.FROZEN
        state.put(shards.TABLE, bytes(table), before)
        state.mark_applied(state.applied.index, state.applied.term)
        state.flush_now()
    config = reader.load(ServerConfig, None, {}, NODE)
    arguments = target, replayed.generation, config, replayed.backup, Repairs(erasures={"eve": 0})
    options = Options(rejoin=True)
    restoring.begin(
        *arguments, origin=restoring.new_origin(replayed.backup, 0, options), rejoins=True, options=options
    )
    with closing(open_received(target / "state", replayed.generation)) as state:
        assert find_user(state, "eve") is None


def test_all_cells_are_restored_to_one_time(tmp_path: Path) -> None:
    folder = tmp_path / "backups"
    folder.mkdir()
    store, key = open_store(str(folder), "test"), f"--encryption-key={tmp_path / 'key'}"

    async def all_archived(cells: Cells) -> str:
        await cells.settled()
        times = [(await archived(store, cells[each], each)).time_ms for each in (0, 1)]

        async def has_passed() -> bool:
            logs = catalog.of_kind(catalog.parse(store.listing()), Kind.LOG)
            return {each.cell_id for each in logs if each.time_ms > max(times)} == {0, 1}

        await eventually(has_passed, "both archives reach that time")
        return format_time(max(times))

    async def story() -> None:
        async with Cells(tmp_path / "cells", auth=True, flags=archiving(tmp_path, folder)) as cells:
            async with cells.client() as client, cells.admin() as admin:
                for user_id in ("ann", "bob", "eve"):
                    await client.sessions.register_device(user_id, "phone")
                await cells.move("bob", 1)
                await cells.move("cyd", 1)
                for user_id, device_id in product(("ann", "cyd"), ("phone", "laptop")):
                    await client.sessions.register_device(user_id, device_id)
                    await client.push.set_token(user_id, device_id, user_id + device_id, provider="example")
                await admin.auth.update_principal("former", ["service"])
                await client.groups.create("team", "ann", member_ids=["bob", "eve"])
                await client.messages.send("ann", group="team", text="before")
                until = await all_archived(cells)
                await client.groups.delete("team")
                await cells.move("eve", 1)  # the cell that records the erasure is not the one that had her
                await admin.admin.erase_user("eve")
                await admin.auth.delete_principal("former")
                await admin.auth.update_principal("intruder", ["admin"])
                await admin.admin.suspend_user("cyd", datetime.now(UTC) + timedelta(hours=1))
                await client.sessions.revoke("ann", "laptop")
                await cells.move("cyd", 0)
                await client.sessions.remove_device("cyd", "laptop")
                await all_archived(cells)
            # The archive cannot tell whether these were revoked in the last moment.
            tokens = [cells[0].service_token, cells[0].user_token("ann"), cells[0].user_token("bob")]
            for cell in cells:
                await cell.kill(1)

            spare, flags = Cluster(tmp_path / "spare", nodes=1), (key, f"--until={until}")
            taking = restore_cell(folder, 1, spare, *flags, f"--take-shards={shard_of('eve')}")
            assert "Users erased again: 1" in taking.stdout, taking.output
            assert_erases_in_a_frozen_shard(store, until, tmp_path / "frozen")

            for cell_id in (0, 1):
                new = cells.rebuild(cell_id)
                result = restore_cell(folder, cell_id, new, *flags)
                assert result.exit_code == 0, result.output
                await cells.boot(new)
            await kvctl(cells, "cell", "rejoin", "1", *cells.peer_addresses(1), "--no-wait")
            await kvctl(cells, "cell", "rejoin", "0", *cells.peer_addresses(0))
            await kvctl(cells, "cell", "rejoin", "1", *cells.peer_addresses(1))
            for token, cell in product(tokens, cells):
                async with cell.client(token=token) as client:
                    with pytest.raises(Unauthenticated):
                        await client.auth.who_am_i()
            await asyncio.to_thread(cells[0].auth.provision, cells.endpoints, timeout_s=PATIENCE_S)
            async with cells.client(token=cells[0].user_token("cyd")) as client:
                with pytest.raises(KvraftError, match="suspended"):
                    await client.sessions.list_devices("cyd")
            async with cells.client() as client, cells.admin() as admin:
                assert {"former", "intruder"}.isdisjoint(
                    each.name for each in (await admin.auth.get()).principals
                )
                assert [await push_devices(client, each) for each in ("ann", "cyd")] == [{"phone"}, {"phone"}]
                assert len((await client.sessions.list_devices("cyd")).devices) == 1
                await client.messages.send("ann", group="team", text="after")
                await cells.settled()
                assert await texts(client, "bob") == ["before", "after"]
                members = (await client.groups.members("team")).members
                assert [each.user_id for each in members] == ["ann", "bob"]

            # Now one cell is lost, and is restored from the history that the first restore began.
            await all_archived(cells)
            await cells[1].kill(1)
            new = cells.rebuild(1)
            result = restore_cell(folder, 1, new, key, "--until=latest", "--rejoin")
            assert result.exit_code == 0, result.output
            await cells.boot(new)
            await kvctl(cells, "cell", "rejoin", "1", *cells.peer_addresses(1))
            async with cells.client() as client:
                assert await texts(client, "bob") == ["before", "after"]
            await kvctl(cells, "check")

    asyncio.run(story())


@pytest.mark.release(
    covered_by="unit/restore/test_common_point.py::test_no_cell_keeps_what_depends_on_a_lost_entry"
)
def test_the_cells_agree_although_one_archive_ends_earlier_and_a_cell_is_restored_during_erasures(
    tmp_path: Path,
) -> None:
    (folder := tmp_path / "backups").mkdir()
    store, flags = open_store(str(folder), "test"), (f"--encryption-key={tmp_path / 'key'}", "--until=latest")

    async def history(client: Client, user_id: str, peer_id: str) -> list[tuple[str, bool]]:
        page = await client.history.messages(user_id, peer=peer_id)
        return sorted((each.message.message_id, each.deleted) for each in page.entries)

    async def keep_erasing(client: Client) -> None:
        while True:
            await client.sessions.register_device("eve", "phone")
            await client.admin.erase_user("eve")
            await asyncio.sleep(0.1)

    async def restore_at_its_address(cells: Cells, cell_id: int, *more: str) -> None:
        shutil.rmtree(cells[cell_id].data_directory(1))
        result = await asyncio.to_thread(restore_cell, folder, cell_id, cells[cell_id], *flags, *more)
        assert result.exit_code == 0, result.output
        cells[cell_id].start(1)

    async def story() -> None:
        async with Cells(tmp_path / "cells", auth=True, flags=archiving(tmp_path, folder)) as cells:
            async with cells.client() as client:
                for user_id in ("ann", "bob"):
                    await client.sessions.register_device(user_id, "phone")
                await cells.move("bob", 1)
                send = partial(client.messages.send, "ann", to="bob", text="hello", keep_history=True)
                await send(message_id="m1")
                await cells.settled()
                end = await archived(store, cells[1], 1)
                await client.messages.delete("ann", "m1", to="bob")
                await send(message_id="m2")
                await cells.settled()
                await archived(store, cells[0])
            for cell in cells:
                await cell.kill(1)
            for file in catalog.of_kind(newest_history(store, 1), Kind.LOG):
                if file.last > end.last:
                    store.delete(file.name)
            for cell_id in (0, 1):
                await restore_at_its_address(cells, cell_id)
            await kvctl(cells, "cell", "rejoin", "0,1")
            await cells[0].provision()
            await cells.settled()
            async with cells.admin() as client:
                assert (agreed := await history(client, "ann", "bob")) == await history(client, "bob", "ann")
                assert agreed == [("m1", False)]

                await archived(store, cells[1], 1)
                await cells[1].kill(1)
                erasing = asyncio.create_task(keep_erasing(client))
                await asyncio.sleep(0.5)
                await restore_at_its_address(cells, 1, "--rejoin")
                await kvctl(cells, "cell", "rejoin", "1")
                assert erasing.cancel()
                assert await history(client, "bob", "ann") == agreed

    asyncio.run(story())


@pytest.fixture
def credentials(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    for name, value in seaweed.CREDENTIALS.items():
        monkeypatch.setenv(name, value)


@pytest.mark.usefixtures("credentials")
def test_a_store_that_never_responds_holds_up_no_write_erasure_or_stop(tmp_path: Path) -> None:
    ops = f"127.0.0.1:{free_ports(1)[0]}"

    def lag_s() -> float:
        """Returns 0 until the node has begun to archive."""
        with urllib.request.urlopen(f"http://{ops}/metrics") as response:
            found = re.search(r"^kvraft_backup_archive_lag_seconds\S* (.+)", response.read().decode(), re.M)
        return float(found[1]) if found else 0.0

    async def story(silent: socket.socket) -> None:
        flags = [
            f"--ops-address={ops}",
            *archiving(tmp_path, "s3://bucket"),
            f"--backup-s3-endpoint=http://127.0.0.1:{silent.getsockname()[1]}",
        ]
        async with Cluster(tmp_path, nodes=1, flags=flags) as cluster, cluster.client() as client:
            await client.sessions.register_device("eve", "phone")
            connection, _ = await asyncio.get_running_loop().sock_accept(silent)
            with connection:
                for number in range(50):
                    await client.kv.put(b"key", b"%d" % number)
                assert (await client.kv.get(b"key")).kv.value == b"49"
                assert (await client.admin.erase_user("eve")).existed
                # The alert's test in deploy/prometheus assumes that the lag grows with the time.
                await eventually(lambda: asyncio.to_thread(lag_s), "the node archives")
                first_s, read_s = lag_s(), time.monotonic()
                await asyncio.sleep(1)
                assert time.monotonic() - read_s <= lag_s() - first_s
                cluster.processes[1].terminate()
                assert await cluster.ended(1) == 0

    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.setblocking(False)
        asyncio.run(story(silent))


@pytest.mark.needs("seaweedfs")
@pytest.mark.usefixtures("credentials")
def test_a_bucket_alone_restores_with_the_configuration_of_the_node(tmp_path: Path) -> None:
    async def story(endpoint: str) -> None:
        url = f"s3://{seaweed.BUCKET}/backups"
        store = open_store(url, "test", endpoint)
        flags = [*archiving(tmp_path, url), f"--backup-s3-endpoint={endpoint}"]
        async with Cluster(tmp_path / "old", nodes=1, flags=flags) as old, old.client() as client:
            await client.sessions.register_device("bob", "phone")
            await archived(store, old)
            await client.messages.send("ann", to="bob", text="hello")
            await archived(store, old)
        assert [each["kind"] for each in periods(url, f"--s3-endpoint={endpoint}")] == ["archive"]
        new = Cluster(tmp_path / "new", nodes=1)
        member = new.members[1]
        (tmp_path / "kvraft.toml").write_text(f"""
cluster_name = "test"
data_dir = "{new.data_directory(1)}"
initial_members = [{{id=1, client_address="{member.client_address}", peer_address="{member.peer_address}"}}]
backup_archive_store = "{url}"
backup_s3_endpoint = "{endpoint}"
backup_key_file = "{tmp_path / "key"}"
""")
        result = CliRunner().invoke(
            restore, ["--until=latest", f"--config={tmp_path / 'kvraft.toml'}", "--node-id=1"]
        )
        assert result.exit_code == 0, result.output
        async with new, new.client() as client:
            assert await texts(client, "bob") == ["hello"]

        def failing():
            yield from large
            raise LookupError

        large = [os.urandom(1 << 20)] * 18  # more than one part
        with pytest.raises(LookupError):
            await asyncio.to_thread(store.write, "other/failed", failing())
        await asyncio.to_thread(store.write, "other/large", large)
        assert list(store.listing("other")) == ["other/large"]
        assert store.local_path("other/large", tmp_path / "download").read_bytes() == b"".join(large)
        store.delete("other/large")
        assert store.listing("other") == {}

    (tmp_path / "s3").mkdir()
    with seaweed.seaweed(tmp_path / "s3") as server:
        asyncio.run(story(server.endpoint))
