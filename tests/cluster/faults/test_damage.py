"""Damage in one node's state file stays on that node, and is found."""

from __future__ import annotations

import asyncio
import json
import re
import signal
import struct
from pathlib import Path

import pytest

from kvraft.api.shards import shard_of
from kvraft.client import STALE, AlarmKind, Client, KeyRange, Unavailable
from kvraft.local.ports import free_ports
from kvraft.process import exit_codes
from tests.cluster.operations.test_ops import get
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import Cluster, eventually
from tests.cluster.support.offline import put_offline
from tests.unit.cli.served import run_at
from tests.unit.storage.damage import flip, hide_last_row, key_offset, live_bytes

FLAGS = ["--flush-interval-ms=100"]
SMALL_LOG = ["--segment-bytes=65536", "--log-retained-bytes=65536"]
KEYS = [b"key/%04d" % number for number in range(600)]


def data_file(cluster: Cluster, node_id: int) -> Path:
    return max((cluster.data_directory(node_id) / "state").rglob("data.mdb"))


async def flushed(cluster: Cluster) -> None:
    """Waits until the files are at rest."""

    async def is_flushed() -> bool:
        statuses = await cluster.statuses()
        return len({index for each in statuses for index in (each.flushed_index, each.last_log_index)}) == 1

    await eventually(is_flushed, "every node has flushed its state")


async def fill(cluster: Cluster, keys: list[bytes] = KEYS) -> None:
    async with cluster.client() as client:
        for first in range(0, len(keys), 100):
            await asyncio.gather(*(client.kv.put(key, bytes(300)) for key in keys[first : first + 100]))
    await flushed(cluster)


async def alarm_of(cluster: Cluster, node_id: int, *, at: int = 0) -> str:
    """Waits until a node, or another one, reports that it is fenced."""
    messages = []

    async def is_raised() -> bool:
        alarms = (alarm for status in await cluster.statuses(at or node_id) for alarm in status.alarms)
        messages.extend(
            each.message for each in alarms if (each.kind, each.member_id) == (AlarmKind.DIVERGED, node_id)
        )
        return bool(messages)

    await eventually(is_raised, f"node {node_id} is fenced")
    return messages[0]


async def kvctl(cluster: Cluster, *words: str, exit_code: int = 0) -> str:
    result = await asyncio.to_thread(run_at, cluster.endpoints, *words)
    assert result.exit_code == exit_code, result.output
    return result.output


async def reseed(cluster: Cluster, client: Client, node_id: int) -> None:
    await cluster.kill(node_id)
    directory = cluster.data_directory(node_id)
    directory.rename(directory.with_name(f"{directory.name}.aside"))
    await client.cluster.reseed_member(node_id)
    cluster.start(node_id)


@pytest.mark.parametrize("damage", ["key", "row count after an earlier move"])
def test_a_move_from_a_damaged_leader_loses_no_row(tmp_path: Path, damage: str) -> None:
    users = [each for number in range(4_000) if shard_of(each := f"user-{number:04}") < 64][:200]

    async def story() -> None:
        async with Cells(tmp_path, cells=1, nodes=3, flags=FLAGS) as cells, cells.client() as client:
            await cells.start(1, nodes=1)
            await cells.add(1)
            await asyncio.gather(*(client.sessions.register_device(each, "phone") for each in users))
            await asyncio.gather(*(client.messages.send("ann", to=each, text=each) for each in users))
            if "earlier move" in damage:
                await cells.move_shards(1_000, 1)
            await flushed(cells[0])
            leader = await cells[0].leader()
            file, part = data_file(cells[0], leader), f"{users[100]}\0".encode()
            if damage == "key":
                flip(file, key_offset(file, part) + 1, 7)
            else:
                hide_last_row(file, part)
            await cells.move_shards(0, 1, 64, wait=False)

            async def is_moved() -> bool:
                return not (await cells.shard_map()).moves and await cells.owner(users[0]) == 1

            await eventually(is_moved, "the move ends")
            assert f"kvctl member reseed {leader}" in await alarm_of(cells[0], leader)
            async with cells.client(1) as moved:
                for user_id in users:
                    pulled = await moved.messages.pull(user_id, "phone")
                    assert [each.message.text for each in pulled.deliveries] == [user_id]

    asyncio.run(story())


def test_a_move_waits_until_a_majority_confirms_the_source(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cells(tmp_path, cells=1, nodes=2) as cells, cells.client() as client:
            await cells.start(1, nodes=1)
            await cells.add(1)
            await client.sessions.register_device("ann", "phone")
            cells[0].signal(1, signal.SIGTERM)
            await cells[0].ended(1)
            put_offline(cells[0].data_directory(1), b"\xff a row that no command wrote", b"here only")
            cells[0].start(1)
            await cells.move("ann", 1, wait=False)

            async def is_copied() -> bool:
                return any(each.rows for each in (await cells.statuses())[1].moves)

            await eventually(is_copied, "the destination has the rows")
            await asyncio.sleep(1)
            assert await cells.owner("ann") == 0

    asyncio.run(story())


def test_a_scheduled_backup_fences_the_damaged_node_of_another_cell(tmp_path: Path) -> None:
    async def story() -> None:
        (tmp_path / "backups").mkdir()
        async with Cells(tmp_path, flags=FLAGS) as cells, cells.client() as client:
            await cells.move("ann", 1)
            await client.sessions.register_device("ann", "phone")
            for text in ("first", "second", "nobody reads this", "fourth", "fifth"):
                await client.messages.send("bob", to="ann", text=text)
            await flushed(cells[1])
            file = data_file(cells[1], 1)
            for found in re.finditer(b"nobody reads this", file.read_bytes()):
                flip(file, found.start())
            await cells[0].kill(1)
            cells[0].own_flags[1] = [
                f"--backup-directory={tmp_path / 'backups'}",
                "--backup-volume=test",
                "--backup-interval-ms=5000",
            ]
            cells[0].start(1)
            await alarm_of(cells[1], 1)

    asyncio.run(story())


def test_a_damaged_node_keeps_running_with_an_alarm_also_after_a_restart(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, nodes=1, flags=FLAGS) as cluster:
            await fill(cluster)
            hide_last_row(data_file(cluster, 1), KEYS[300])
            assert "1 of 1 scanned nodes cannot serve" in await kvctl(cluster, "scrub", exit_code=1)
            await alarm_of(cluster, 1)
            await cluster.kill(1)
            cluster.start(1)
            await alarm_of(cluster, 1)

    asyncio.run(story())


def test_a_node_starts_fenced_if_its_first_reads_meet_a_damaged_key_value_pair(tmp_path: Path) -> None:
    """The first pair is next to rows that a node looks for when it starts."""

    async def story() -> None:
        async with Cluster(tmp_path, nodes=1, flags=FLAGS) as cluster:
            await fill(cluster, KEYS[:3])
            await cluster.kill(1)
            file = data_file(cluster, 1)
            flip(file, key_offset(file, KEYS[0]) + 20, 0)
            for _ in range(2):
                cluster.start(1)
                assert "is damaged" in await alarm_of(cluster, 1)
                await cluster.said(1, "checksum mismatch")
                await cluster.kill(1)

    asyncio.run(story())


def test_a_requested_scan_fences_a_node_that_keeps_voting(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, flags=FLAGS) as cluster, cluster.client() as client:
            await fill(cluster)
            assert len(re.findall(r"node \d: 6\d\d rows, no damage", await kvctl(cluster, "scrub"))) == 3
            assert "no member 9" in await kvctl(cluster, "scrub", "9", exit_code=1)
            victim, other = await cluster.leader(), (await cluster.followers())[0]
            hide_last_row(data_file(cluster, victim), KEYS[300])
            lines = (await kvctl(cluster, "scrub", "-o", "json", exit_code=1)).splitlines()[:3]
            problems = {each["member_id"]: each["problem"] for each in map(json.loads, lines)}
            assert f"kvctl member reseed {victim}" in problems.pop(victim)
            assert set(problems.values()) == {""}
            leader = await cluster.leader(among=set(cluster.node_ids) - {victim})
            await client.kv.put(b"after", b"the damage")
            await alarm_of(cluster, victim, at=leader)

            async def are_logs_equal() -> bool:
                return len({each.last_log_index for each in await cluster.statuses()}) == 1

            # A voter refuses a candidate whose log is shorter than its own.
            await eventually(are_logs_equal, "every node has the last entry")
            await cluster.kill(victim, other)
            cluster.start(victim)
            assert "is damaged" in await alarm_of(cluster, victim)
            await client.kv.put(b"with", b"the vote of the damaged node")
            assert "not scanned" in await kvctl(cluster, "scrub", str(other), exit_code=3)
            async with cluster.client(victim, timeout_s=0.5) as fenced:
                with pytest.raises(Unavailable, match="reseeded"):
                    await fenced.kv.get(KEYS[0], consistency=STALE)

            cluster.start(other)
            await reseed(cluster, client, victim)
            await cluster.assert_equal_states()
            await kvctl(cluster, "scrub", str(victim))

    asyncio.run(story())


@pytest.mark.parametrize("operation", ["get", "range", "put", "export", "compact", "backup"])
def test_an_operation_that_meets_damage_fences_only_that_node(tmp_path: Path, operation: str) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, flags=FLAGS) as cluster:
            await fill(cluster)
            victim, *others = await cluster.leader(), *await cluster.followers()
            file = data_file(cluster, victim)
            if operation in ("export", "compact", "backup"):
                hide_last_row(file, KEYS[300])
            else:
                flip(file, key_offset(file, KEYS[300]) + 1)
            async with cluster.client(victim, *others) as client:
                if operation == "get":
                    assert (await client.kv.get(KEYS[300])).kv is not None
                elif operation == "range":
                    assert len((await client.kv.range(page_size=1_000)).kvs) == len(KEYS)
                elif operation == "put":
                    await client.kv.put(KEYS[300], b"new")
                elif operation == "export":
                    part = client.kv.stream_range(KeyRange(KEYS[290], KEYS[320]))
                    assert [each.key async for each in part] == KEYS[290:320]
                elif operation == "compact":
                    assert "is damaged" in await kvctl(cluster, "compact", str(victim), exit_code=1)
                else:
                    with pytest.raises(Unavailable):
                        async for _ in client.cluster.backup():
                            pass
                await alarm_of(cluster, victim)
                await client.kv.put(b"the others", b"go on")
            assert await cluster.leader(among=others)

    asyncio.run(story())


def test_a_damaged_leader_resigns_instead_of_sending_its_snapshot(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, flags=[*FLAGS, *SMALL_LOG]) as cluster, cluster.client() as client:
            await fill(cluster)
            leader, (new, _) = await cluster.leader(), await cluster.followers()

            async def is_compacted() -> bool:
                return all(each.first_log_index > 1 for each in await cluster.statuses())

            await eventually(is_compacted, "a new node needs a snapshot")
            hide_last_row(data_file(cluster, leader), KEYS[300])
            await reseed(cluster, client, new)
            await alarm_of(cluster, leader)
            await cluster.said(new, "snapshot received")
            await cluster.said(leader, "sending snapshot")
            assert cluster.log(leader).count("sending snapshot") == 1
            async with cluster.client(new) as reader:
                assert len((await reader.kv.range(page_size=1_000)).kvs) == len(KEYS)
            assert AlarmKind.PEER_REFUSED not in {each.kind for each in (await cluster.status(new)).alarms}

    asyncio.run(story())


def test_a_single_node_scans_on_schedule_and_names_its_remedy(tmp_path: Path) -> None:
    ops = f"127.0.0.1:{free_ports(1)[0]}"

    async def age_s() -> float:
        metrics = await asyncio.to_thread(get, ops, "/metrics")
        return float(re.search(r"^kvraft_state_scan_age_seconds (\S+)", metrics, re.MULTILINE)[1])

    async def restart(cluster: Cluster, interval: str) -> None:
        cluster.signal(1, signal.SIGTERM)
        assert await cluster.ended(1) == exit_codes.OK
        cluster.own_flags[1] = [f"--scan-interval-ms={interval}"]
        cluster.start(1)

    async def story() -> None:
        async with Cluster(tmp_path, nodes=1, flags=[*FLAGS, f"--ops-address={ops}"]) as cluster:
            await fill(cluster)
            await asyncio.sleep(1)
            before_s = await age_s()
            await restart(cluster, "0")
            await cluster.leader()
            assert await age_s() > before_s >= 1, "the age survives a restart"
            await restart(cluster, "500")
            await cluster.said(1, "state scanned")
            block = next(data_file(cluster, 1).with_name("history").iterdir())
            flip(block, 100)
            assert "no damage" in await kvctl(cluster, "scrub"), "it can serve without its watch history"
            flip(data_file(cluster, 1), key_offset(data_file(cluster, 1), KEYS[300]) + len(KEYS[300]))
            assert "restore a backup" in await alarm_of(cluster, 1)

            # Without a backup, the manual's last resort serves the rest.
            data_file(cluster, 1).with_name("DAMAGED").unlink()
            await restart(cluster, "0")
            async with cluster.client() as client:
                assert (await client.kv.get(KEYS[0])).kv is not None

    asyncio.run(story())


def test_a_node_that_crashes_on_a_damaged_page_restarts_fenced(tmp_path: Path) -> None:
    """LMDB aborts at a branch with one child. The writes stay in the log, so each replay would too."""
    keys = [key + bytes(200) for key in KEYS]

    async def story() -> None:
        async with Cluster(tmp_path, flags=FLAGS) as cluster:
            await fill(cluster, keys)
            victim, *others = *await cluster.followers(), await cluster.leader()
            file = data_file(cluster, victim)
            branches = live_bytes(file.read_bytes(), tables=(b"rows",))["branch row count"]
            with file.open("r+b") as opened:
                opened.seek(branches[len(branches) // 2].start)
                opened.write(struct.pack("<H", 18))
            async with cluster.client(*others) as client:
                await asyncio.gather(*(client.kv.put(key, b"new") for key in keys[::10]))
            assert await cluster.ended(victim) == -signal.SIGABRT
            starts = 0

            async def is_fenced() -> bool:
                nonlocal starts
                if cluster.processes[victim].poll() is not None:
                    starts += 1
                    cluster.start(victim)
                return "neither leads nor serves" in cluster.log(victim)

            await eventually(is_fenced, "the node finds the cause")
            assert starts <= 2
            assert f"kvctl member reseed {victim}" in await alarm_of(cluster, victim)

    asyncio.run(story())
