"""Killed clusters and backups of every release open with all their data."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import signal
import subprocess
import sys
from dataclasses import astuple
from pathlib import Path

import pytest

from kvraft.client import Client
from kvraft.machine import features
from kvraft.process import exit_codes
from kvraft.storage.log.segmented_log import SegmentedLog
from tests.cluster.programs.changed_layout import LAYOUTS
from tests.cluster.support.harness import Cluster, eventually
from tests.compat.golden import record
from tests.compat.golden.recorded import LEVELS, RELEASES, Recorded, assert_same
from tests.compat.golden.story import GOLDEN
from tests.compat.releases import unless_first_or_last, unless_last
from tests.compat.upgrading import finalize, finalize_unless_served

BACKUPS = sorted(GOLDEN.glob("clusters/*/*.backup"))
DEFAULT_QUOTAS = dict.fromkeys(
    ["0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0", "1.0.0"], (25, 1 << 30, 1 << 30, 256 << 20)
)
"""For the releases that have quotas. Finalization raises their default for history from 64 MiB."""


def test_released_data_is_frozen() -> None:
    """If this fails, restore the files from git. A format change needs a migration, not new golden data."""
    pinned = dict(line.split()[::-1] for line in (GOLDEN / "SHA256SUMS").read_text().splitlines())
    files = [file for file in GOLDEN.glob("*/**/*") if file.is_file()]
    found = {str(file.relative_to(GOLDEN)): hashlib.sha256(file.read_bytes()).hexdigest() for file in files}
    assert found == pinned


def test_the_promises_of_lease_reads_are_kept(tmp_path: Path) -> None:
    """The recorded followers have promised half of their election timeout of 3 s."""
    golden = Recorded("0.7.0")
    golden.unpack(tmp_path)
    for node_id in (golden.current, golden.behind):
        with contextlib.closing(SegmentedLog.examine(tmp_path / f"node{node_id}" / "log")) as log:
            assert log.recovered.hard_state.promise_ms == 1_500


async def assert_consistent(client: Client) -> None:
    assert [finding async for progress in client.admin.check() for finding in progress.findings] == []


async def use_old_rows(client: Client) -> None:
    """Changes recorded rows through their indexes and reference counts."""
    assert (await client.messages.redrive("bob-b", "phone")).redriven == 2
    await client.messages.send("ann-b", to="bob-b", text="elsewhere", collapse_key="location")
    assert (await client.messages.queue("bob-b", "phone")).queue.collapsed == 2
    await client.groups.remove("bob-b", ["zoë 日本-b"])
    await client.lease.revoke((await client.kv.get(b"b/leased")).kv.lease_id)
    assert not (await client.sessions.list(user_id="bob-b")).sessions
    await client.admin.erase_user("bob-c")
    await assert_consistent(client)


@pytest.mark.parametrize("version", RELEASES)
def test_a_majority_serves_everything_and_a_late_node_drops_its_tail(version: str, tmp_path: Path) -> None:
    async def scenario() -> None:
        golden = Recorded(version)
        golden.unpack(tmp_path)
        async with golden.cluster(tmp_path) as cluster:
            await golden.start_majority(cluster)
            await golden.assert_responses(cluster, golden.behind)
            async with cluster.client(golden.current) as client:
                assert (
                    await record.history(client, golden.answers["history_start"]) == golden.answers["history"]
                )
                assert_same(await record.exports(client), golden.answers["exports"], "exports")
                await use_old_rows(client)
            if golden.is_served:
                cluster.start(golden.ahead)
            await cluster.assert_equal_states()
            async with cluster.client(golden.ahead) as client:
                assert (await client.kv.get(b"uncommitted")).kv is None
                # A rolling upgrade must not raise the level: that would prevent a rollback.
                level = LEVELS[version] if golden.is_served else features.LATEST
                assert (await client.cluster.status()).feature_level == level

    asyncio.run(scenario())


@pytest.mark.sampled
@pytest.mark.parametrize("version", RELEASES)
def test_an_uncommitted_tail_that_wins_is_on_all_nodes(version: str, tmp_path: Path) -> None:
    async def scenario() -> None:
        golden = Recorded(version)
        golden.unpack(tmp_path)
        async with golden.cluster(tmp_path) as cluster:
            cluster.start(golden.behind)
            cluster.start(golden.ahead)
            leader = await cluster.leader(among=[golden.behind, golden.ahead])
            # The migration from format 2 gives both nodes the longer log, so either can win.
            assert leader == golden.ahead or version == "0.1.0"
            cluster.start(golden.current)
            await finalize_unless_served(cluster)
            async with cluster.client() as client:
                await client.kv.put(b"new", b"")
            await cluster.assert_equal_states()
            async with cluster.client(golden.current) as client:
                for key in (b"acknowledged", b"uncommitted", b"new"):
                    assert (await client.kv.get(key)).kv is not None

    asyncio.run(scenario())


@pytest.mark.sampled
@pytest.mark.parametrize("line", ["convert rows", "verify", "fetch state", "migration finished"])
def test_migration_to_mtls_survives_a_cluster_kill(line: str, tmp_path: Path) -> None:
    async def scenario() -> None:
        Recorded("0.1.0").unpack(tmp_path)
        cluster = Cluster(tmp_path, auth=True)

        async def is_reached() -> bool:
            return any(line in cluster.log(node_id) for node_id in cluster.node_ids)

        try:
            for node_id in cluster.node_ids:
                (tmp_path / f"node{node_id}.log").touch()
                cluster.start(node_id)
            await eventually(is_reached, line)
        finally:
            await cluster.kill(*cluster.processes)
        async with contextlib.AsyncExitStack() as stack, cluster.admin() as client:
            stack.push_async_exit(cluster)
            for node_id in cluster.node_ids:
                cluster.start(node_id)
            await finalize(cluster)
            await cluster.provision()
            assert (await client.kv.get(b"acknowledged")).kv is not None
            await assert_consistent(client)
            await cluster.assert_equal_states()

    asyncio.run(scenario())


def contents(directory: Path) -> dict[Path, bytes]:
    found = {}
    for file in filter(Path.is_file, directory.rglob("*")):
        with contextlib.suppress(FileNotFoundError):
            found[file] = b"" if file.name == "LOCK" else file.read_bytes()
    return found


def test_a_node_that_is_upgraded_alone_waits_and_can_be_rolled_back(tmp_path: Path) -> None:
    async def scenario() -> None:
        golden = Recorded("0.1.0")
        golden.unpack(tmp_path)
        async with golden.cluster(tmp_path) as cluster:
            before = contents(cluster.data_directory(golden.behind))
            cluster.start(golden.behind)
            await cluster.said(golden.behind, "wait for a majority")
            cluster.signal(golden.behind, signal.SIGTERM)
            assert await cluster.ended(golden.behind) == exit_codes.OK
            assert contents(cluster.data_directory(golden.behind)) == before

    asyncio.run(scenario())


def test_time_and_erasure_act_on_migrated_data(tmp_path: Path) -> None:
    async def scenario() -> None:
        golden = Recorded("0.1.0")
        golden.unpack(tmp_path, "single")
        golden.program[1] = str(int(golden.program[1]) + 3 * 86_400)
        flags = ["--erasure-delay-ms=0", "--flush-interval-ms=100"]
        async with golden.cluster(tmp_path, nodes=1, flags=flags) as cluster, cluster.client() as client:

            async def is_delivered() -> bool:
                queue = (await client.messages.queue("zoë 日本-a", "phone")).queue
                return (queue.scheduled, queue.expired) == (0, 1)

            async def is_erased() -> bool:
                with contextlib.suppress(FileNotFoundError):
                    return not any(record.SECRET.encode() in data for data in contents(tmp_path).values())
                return False

            cluster.start(1)
            await finalize(cluster)
            await eventually(is_delivered, "scheduled messages are queued and one expires")
            assert not (
                await client.messages.send("ann-a", to="bob-a", text="once", message_id="id1")
            ).duplicate
            assert not await is_erased()
            for user_id in ("zoë 日本-a", "zoë 日本-b"):
                await client.admin.erase_user(user_id)
            await eventually(is_erased, "no file contains the erased message")

    asyncio.run(scenario())


def marks_of(backup: Path) -> list[pytest.MarkDecorator]:
    """The landing gate restores the plain backup of every release, and the first and last encrypted one."""
    return [] if backup.stem == "plain" else unless_first_or_last(backup.parent.name, BACKUPS[0].parent.name)


@pytest.mark.parametrize(
    "backup",
    [pytest.param(each, id=f"{each.parent.name}-{each.stem}", marks=marks_of(each)) for each in BACKUPS],
)
def test_backup_of_a_release_is_restored(backup: Path, tmp_path: Path) -> None:
    """A restore revokes leases, sessions and tokens, and renumbers revisions and queues, by design."""
    kept = {
        "Contact.ListBlockedUsers",
        "Group.GetGroup",
        "Group.ListGroupMembers",
        "Group.ListUserGroups",
        "Kv.ListOwnedKeys",
        "Message.PullMessages",
        "Message.ListDeadLetters",
        "Auth.GetAuth",
    }
    renumbered = frozenset(
        {
            "header",
            "tokens",
            "seq",
            "next_seq",
            "ack_floor",
            "create_revision",
            "device_set_revision",
            "device_create_revision",
        }
    )

    def lasting(lines: list[dict[str, object]]) -> list[dict[str, object]]:
        return [
            line
            for line in lines
            if line["kind"] not in ("session", "end") and "prekey" not in str(line["kind"])
        ]

    async def scenario() -> None:
        golden = Recorded(backup.parent.name)
        async with golden.cluster(tmp_path, nodes=1) as cluster:
            await asyncio.to_thread(restore, golden, backup, cluster)
            cluster.start(1)
            await finalize_unless_served(cluster)
            await golden.assert_responses(cluster, 1, only=kept, ignored=renumbered)
            async with cluster.client() as client:
                found = await record.exports(client)
                assert_same(lasting(found), lasting(golden.answers["exports"]), "exports", renumbered)
                await client.messages.send("ann-a", group="bob-a", text="after the restore")
                await assert_quotas_are_kept(client, backup.parent.name)
                await assert_consistent(client)
            keys = next(response for method, _, response in golden.answers["calls"] if method == "Kv.Range")
            keys["kvs"] = [kv for kv in keys["kvs"] if kv["lease_id"] == "0"]
            await golden.assert_responses(cluster, 1, only={"Kv.Range"}, ignored={"header", "count"})

    asyncio.run(scenario())


async def assert_quotas_are_kept(client: Client, version: str) -> None:
    await client.cluster.finalize_upgrade()
    found = await client.admin.quotas()
    assert all(astuple(found.defaults))
    if version in DEFAULT_QUOTAS:
        assert astuple(found.quotas) == DEFAULT_QUOTAS[version]
    else:
        assert not any(astuple(found.quotas))


@pytest.mark.parametrize("version", [pytest.param(each, marks=unless_last(each)) for each in RELEASES])
def test_an_upgrade_neither_adds_nor_lowers_quotas(version: str, tmp_path: Path) -> None:
    async def scenario() -> None:
        golden = Recorded(version)
        golden.unpack(tmp_path)
        async with golden.cluster(tmp_path) as cluster:
            for node_id in cluster.node_ids:
                cluster.start(node_id)
            await cluster.leader()
            await finalize(cluster)
            async with cluster.client(await cluster.leader()) as client:
                await assert_quotas_are_kept(client, version)
                await assert_consistent(client)

    asyncio.run(scenario())


def restore(golden: Recorded, backup: Path, cluster: Cluster) -> None:
    script, offset = golden.program
    member, key_file = cluster.members[1], cluster.directory / "key"
    key_file.write_bytes(record.BACKUP_KEY)
    command = [
        sys.executable,
        Path(__file__).parents[2] / "cluster" / "programs" / script,
        offset,
        "restore",
        backup,
    ]
    command += ["--accept-resurrection", "--node-id=1", "--cluster-name=test"]
    command += [f"--data-dir={cluster.data_directory(1)}"]
    command += [f"--initial-member=1={member.client_address},{member.peer_address}"]
    subprocess.run(
        [*command, *([f"--encryption-key={key_file}"] if backup.stem == "encrypted" else [])], check=True
    )


@pytest.mark.parametrize(
    "layout",
    [LAYOUTS[2], *(pytest.param(each, marks=pytest.mark.nightly) for each in LAYOUTS if each != LAYOUTS[2])],
)
def test_a_changed_row_layout_is_detected(layout: str, tmp_path: Path) -> None:
    async def scenario() -> None:
        golden = Recorded("0.2.0")
        golden.unpack(tmp_path)
        golden.program[:1] = ["changed_layout.py", layout]
        async with golden.cluster(tmp_path) as cluster:
            await golden.start_majority(cluster)
            with pytest.raises(AssertionError, match="differs"):
                await golden.assert_responses(cluster, golden.current)

    asyncio.run(scenario())
