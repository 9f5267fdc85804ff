"""What one node does for the backups of its cluster, and what it tells of them."""

from __future__ import annotations

import asyncio
import contextlib
import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from kvraft.api.errors import RequestError, shutting_down
from kvraft.backup import audit_files
from kvraft.backup.erasures import lists_in
from kvraft.backup.origin import Origin
from kvraft.backup.retention import Retention
from kvraft.backup.schedule import DONE
from kvraft.backup_writer.scheduled_backups import ScheduledBackups
from kvraft.config import reader
from kvraft.config.settings import ServerConfig
from kvraft.internal.v1 import command_pb2
from kvraft.machine import leases
from kvraft.machine.users.auth import audit
from kvraft.raft.configuration import Configuration
from kvraft.storage.interfaces import Identity
from tests.unit.node.disk.test_space import room
from tests.unit.rpc.fake_node import FakeNode

DAY = timedelta(days=1)
LAST = Retention(last=1, daily=0, weekly=0)
LIST = "chat-erasures.jsonl"
NOW = datetime(2026, 12, 20, tzinfo=UTC)
IDENTITY = Identity(
    cluster_id=1, cluster_name="chat", node_id=1, incarnation=1, founders=Configuration.of((1,))
)


class Story:
    """A node with a directory for backups."""

    def __init__(
        self,
        tmp_path: Path,
        command: str = "",
        keep: Retention = LAST,
        cell: int = 0,
        key_file: Path | None = None,
    ) -> None:
        self.folder, self.scratch = tmp_path / "backups", tmp_path / "rehearsal"
        self.folder.mkdir()
        self.node = FakeNode()
        self.node.wall_ms = int(NOW.timestamp() * 1_000)
        flags = {"node_id": "1", "cluster_name": "chat", "initial_members": "1=[::1]:1,[::1]:2"}
        config = reader.load(ServerConfig, None, {}, flags | {"data_dir": str(tmp_path)})
        config = replace(
            config,
            backup_directory=self.folder,
            backup_interval_ms=DAY // timedelta(milliseconds=1),
            backup_keep=keep,
            backup_key_file=key_file,
            backup_command=command,
            cell=cell,
        )
        self.backups = ScheduledBackups(self.node, IDENTITY, config)
        self.erased: list[int] = []
        """The revisions of erasures."""

    @property
    def files(self) -> list[str]:
        return sorted(path.name for path in self.folder.iterdir())

    def set_origin(self, origin: Origin) -> None:
        self.node.roster.configuration = replace(self.node.members, origin=origin.encode())
        self.node.state.applied = replace(self.node.state.applied, configuration=self.node.members)

    async def erase(self, user_id: str) -> None:
        device = {"user_id": user_id, "device_id": "phone"}
        await self.write(command_pb2.Command(user_data={"register_device": device}))
        await self.write(command_pb2.Command(user_data={"erase_user": {"user_id": user_id}}))
        self.erased.append(self.node.revision)

    async def expire(self) -> None:
        """What a leader does about leases that are past their time."""
        due = leases.due(self.node.state, self.node.wall_ms)
        await self.write(command_pb2.Command(expire={"term": 1, "lease_ids": due}))

    async def made_elsewhere(self) -> None:
        """What a node does that has just made a backup."""
        with contextlib.suppress(RequestError):
            await self.write(command_pb2.Command(revoke_lease={"lease_id": DONE}))
        await self.write(command_pb2.Command(grant_lease={"lease_id": DONE, "ttl_ms": 1_000_000}))

    async def write(self, command: command_pb2.Command) -> None:
        await self.node.write(command.SerializeToString(), grows_state=True)


def test_a_backup_that_a_shutdown_interrupts_is_no_failure(tmp_path: Path) -> None:
    async def refuse(*_: object, **__: object) -> None:
        at.node.is_stopping = True
        raise shutting_down()

    at = Story(tmp_path)
    at.node.write = refuse
    asyncio.run(at.backups.run_once())
    assert (at.node.is_stopping, at.backups.failures) == (True, 0)


def test_new_backup_is_kept_despite_future_dated_files(tmp_path: Path) -> None:
    async def story() -> None:
        at = Story(tmp_path)
        (at.folder / "chat-20300101T000000Z.kvraft").touch()
        (at.folder / "chat-20261201T000000Z.kvraft").touch()
        await at.backups.run_once()
        assert at.files == ["chat-20261220T000000Z.kvraft", "chat-20300101T000000Z.kvraft", LIST]
        assert (at.backups.done, at.backups.failures) == (NOW, 0)

    asyncio.run(story())


@pytest.mark.parametrize("has_other_key", [False, True])
def test_the_backups_of_another_deployment_stay(tmp_path: Path, has_other_key: bool) -> None:
    async def story() -> None:
        for name in ("original", "rehearsal"):
            (tmp_path / name).mkdir()
        (key := tmp_path / "key").write_bytes(bytes(32))
        original = Story(tmp_path / "original", key_file=key if has_other_key else None)
        rehearsal = Story(tmp_path / "rehearsal")
        origin = Origin(history_id=7, deployment_id=7).encode()
        rehearsal.node.roster.configuration = replace(rehearsal.node.members, origin=origin)
        original.node.wall_ms -= 3_600_000
        await original.backups.run_once()
        (original.folder / original.files[0]).rename(rehearsal.folder / original.files[0])
        await rehearsal.backups.run_once()
        assert rehearsal.files == ["chat-20261219T230000Z.kvraft", "chat-20261220T000000Z.kvraft", LIST]

    asyncio.run(story())


@pytest.mark.parametrize(
    ("parent_id", "other_days"),
    [(0, [-9]), (1, [-9, 0.5]), (1, [-9])],
    ids=["an original after a rehearsal", "a successor that overlapped", "a successor"],
)
def test_overdue_backups_of_another_deployment_are_deleted(
    tmp_path: Path, parent_id: int, other_days: list[float]
) -> None:
    """They may hold users who have been erased since."""

    async def story() -> None:
        (tmp_path / "other").mkdir()
        own, other = Story(tmp_path, keep=replace(LAST, last=3)), Story(tmp_path / "other")
        own.set_origin(Origin(history_id=7, deployment_id=7, parent_id=parent_id))
        for site, days in ((other, other_days), (own, [0, 1, 2])):
            for day in days:
                site.node.wall_ms = int((NOW + day * DAY).timestamp() * 1_000)
                await site.backups.run_once()
                for name in other.files:
                    (other.folder / name).rename(own.folder / name)
        assert "chat-20261211T000000Z.kvraft" not in own.files

    asyncio.run(story())


def test_an_overdue_backup_under_an_earlier_key_is_deleted(tmp_path: Path) -> None:
    async def story() -> None:
        at = Story(tmp_path, key_file=tmp_path / "key")
        at.set_origin(Origin(history_id=7, deployment_id=7))
        for key in "abbb":
            (tmp_path / "key").write_text(key * 32)
            await at.backups.run_once()
            at.node.wall_ms += 86_400_000
        assert at.files == ["chat-20261223T000000Z.kvraft", LIST]

    asyncio.run(story())


def test_a_sharded_cluster_postpones_its_backup_during_a_move_but_keeps_the_erasure_list(
    tmp_path: Path,
) -> None:
    async def story() -> None:
        at = Story(tmp_path)
        await at.write(command_pb2.Command(cell={"join": {"secret": b"secret"}}))
        for change in (
            {"put_cell": {"cell_id": 1, "members": [{"node_id": 1, "peer_address": "cell1:7002"}]}},
            {"begin": {"first_shard": 0, "shard_count": 1, "destination": 1}},
        ):
            await at.write(command_pb2.Command(cell={"change_map": change}))
        await at.backups.run_once()
        assert (at.files, at.backups.done, at.backups.failures) == (["chat.cell0-erasures.jsonl"], None, 0)
        await at.erase("eve")
        await at.backups.run_once()
        assert "erase-user" in (at.folder / at.files[0]).read_text()

    asyncio.run(story())


def test_other_cells_make_no_backup_and_keep_the_files_of_cell_0(tmp_path: Path) -> None:
    async def story() -> None:
        at = Story(tmp_path, cell=2)
        others = [f"chat-202612{day}T000000Z.kvraft" for day in (17, 18, 19)]
        for name in others:
            (at.folder / name).touch()
        await at.made_elsewhere()
        await at.erase("eve")
        await at.backups.run_once()
        assert at.files == [*others, "chat.cell2-erasures.jsonl"]

    asyncio.run(story())


def test_new_cluster_deletes_no_backups(tmp_path: Path) -> None:
    async def story() -> None:
        at = Story(tmp_path)
        left = [f"chat-202612{day}T000000Z.kvraft" for day in (17, 18, 19)]
        for name in left:
            (at.folder / name).touch()
        at.node.leader_id = None
        await at.backups.run_once()
        at.node.lead()  # leaves it to others at first
        await at.backups.run_once()
        assert at.files == left

    asyncio.run(story())


def test_each_backup_on_another_node_prunes_one_expired_local_backup(tmp_path: Path) -> None:
    async def story() -> None:
        at = Story(tmp_path, keep=Retention(last=3, daily=0, weekly=0))
        old = [f"chat-202601{day}T000000Z.kvraft" for day in (11, 12)]
        for name in old:
            (at.folder / name).touch()
        left = []
        for _ in range(3):
            await at.made_elsewhere()
            for _ in range(2):
                await at.backups.run_once()
            left.append(at.files)
            at.node.wall_ms += 1_000
        assert left == [old, old[1:], []]

    asyncio.run(story())


def test_backups_of_another_cluster_are_kept(tmp_path: Path) -> None:
    async def story() -> None:
        at = Story(tmp_path)
        for name in ("chat-eu", "chat"):
            (at.folder / f"{name}-20261220T000000Z.kvraft.part").touch()
        at.node.wall_ms += 1_000
        await at.backups.run_once()
        assert at.files == ["chat-20261220T000001Z.kvraft", LIST, "chat-eu-20261220T000000Z.kvraft.part"]

    asyncio.run(story())


def test_a_backup_counts_only_if_its_command_succeeds(tmp_path: Path) -> None:
    async def story() -> None:
        at = Story(tmp_path, command="false")
        for failures in (1, 2):
            await at.backups.run_once()
            await at.backups.run_once()  # before the retry is due
            assert (at.backups.done, at.backups.failures, len(at.files)) == (None, failures, 1)
            assert "backup_command false failed" in at.node.jobs.failures[0]
            at.node.wall_ms += 400_000
            await at.expire()
        await at.made_elsewhere()
        await at.backups.run_once()
        assert at.node.jobs.failures == []

    asyncio.run(story())


def test_a_restore_test_delays_no_backup_and_raises_the_alarm_until_one_passes(tmp_path: Path) -> None:
    async def story() -> None:
        at = Story(tmp_path, command="rm")  # like a command that moves the file away
        at.scratch.touch()
        await at.backups.run_once()
        assert (at.backups.done, at.backups.testing.done()) == (NOW, False)
        await at.backups.testing
        await at.backups.run_once()
        assert at.node.jobs.failures[0].startswith("the restore test of a backup failed: ")
        at.scratch.unlink()
        at.node.wall_ms += 86_400_000
        await at.backups.run_once()
        assert at.node.jobs.may_hold(1)
        await at.backups.testing
        await at.backups.run_once()
        assert (at.node.jobs.failures, at.backups.failures) == ([], 1)
        assert (at.scratch.exists(), at.node.jobs.may_hold(1)) == (False, False)

    asyncio.run(story())


def test_a_backup_does_not_fill_the_disk_of_its_node(tmp_path: Path) -> None:
    async def story() -> None:
        at = Story(tmp_path)
        at.node.jobs.measured(room(free=300), 0)
        await at.backups.run_once()
        assert (at.backups.done, at.files) == (None, [])
        assert "writes need the remaining disk space" in at.node.jobs.failures[0]

    asyncio.run(story())


def test_missing_backup_directory_is_reported(tmp_path: Path) -> None:
    async def story() -> None:
        at = Story(tmp_path)
        at.folder.rmdir()
        await at.backups.run_once()
        assert at.backups.done is None
        assert at.backups.failures > 0
        at.folder.mkdir()
        at.node.wall_ms += 400_000
        await at.expire()
        await at.backups.run_once()
        assert at.backups.done is not None

    asyncio.run(story())


def test_a_backup_gets_an_erasure_list_although_nobody_was_erased(tmp_path: Path) -> None:
    async def story() -> None:
        at = Story(tmp_path)
        await at.backups.run_once()
        (listed,) = lists_in([at.folder], "chat")
        assert [line.action for _, line in audit_files.read(listed)].count(audit_files.ERASURE) == 0

        listed.unlink()  # as by a command that moves the files away
        await at.backups.run_once()
        assert not listed.exists()

    asyncio.run(story())


def test_no_empty_list_follows_an_erasure_that_the_audit_log_has_dropped(tmp_path: Path) -> None:
    async def story() -> None:
        at = Story(tmp_path)
        await at.erase("ann")
        await at.write(command_pb2.Command(user_data={"record_operation": {"subject": "Backup"}}))
        assert list(audit.erasures_after(at.node.state, 0)) == []
        await at.backups.run_once()
        assert at.files == ["chat-20261220T000000Z.kvraft"]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(audit, "ENTRIES_MAX", 1)
        asyncio.run(story())


def test_a_follower_keeps_the_list_of_erased_users_and_hands_it_on(tmp_path: Path) -> None:
    async def story() -> None:
        taken = tmp_path / "taken"
        taken.mkdir()
        at = Story(tmp_path, command=f"cp --target-directory {taken}")
        await at.erase("dora")
        await at.backups.run_once()
        await at.erase("eve")
        await at.backups.run_once()
        for folder in (taken, at.folder):
            lines = (folder / "chat-erasures.jsonl").read_text().splitlines()
            assert [json.loads(line)["revision"] for line in lines] == at.erased

        (at.folder / "chat-erasures.jsonl").unlink()  # another disk is there now
        await at.backups.run_once()
        assert (at.folder / "chat-erasures.jsonl").read_text().splitlines() == lines

    asyncio.run(story())


@pytest.mark.parametrize("cell", [0, 2])
@pytest.mark.parametrize("program", ["cp", "mv"])
def test_a_partial_list_removes_no_erasure_from_the_remote_storage(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, program: str, cell: int
) -> None:
    async def story() -> None:
        (remote := tmp_path / "remote").mkdir()
        at = Story(tmp_path, command=f"{program} --target-directory '{remote}'", cell=cell)
        await at.made_elsewhere()
        for user_id in ("ann", "bob", "cleo", "dora", "eve"):
            if user_id == "eve":  # a new disk
                for path in at.folder.iterdir():
                    path.unlink()
            await at.erase(user_id)
            await at.backups.run_once()
        assert at.backups.failures == 0
        for given in (remote, remote / ("chat.cell2-erasures.jsonl" if cell else LIST)):
            lines = [line for file in lists_in([given], "chat") for _, line in audit_files.read(file)]
            assert sorted({line.revision for line in lines}) == at.erased
        assert len(list(remote.iterdir())) == 3  # the list, and a copy for each disk

    monkeypatch.setattr(audit, "ENTRIES_MAX", 2)
    asyncio.run(story())


def test_a_command_that_refuses_copies_gets_the_list_and_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        (remote := tmp_path / "remote").mkdir()
        at = Story(tmp_path, command=f"""sh -c 'test "${{0##*/}}" = {LIST} && cp "$0" "{remote}"'""")
        await at.made_elsewhere()
        for failures, user_id in enumerate(("ann", "bob"), 1):
            await at.erase(user_id)
            await at.backups.run_once()
            assert [line.revision for _, line in audit_files.read(remote / LIST)] == at.erased
            assert at.backups.failures == failures

    monkeypatch.setattr(audit, "ENTRIES_MAX", 2)
    asyncio.run(story())
