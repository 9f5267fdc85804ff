"""Which directories a node accepts for its backups, and what it does while one hangs."""

from __future__ import annotations

import asyncio
import errno
import json
import os
import sys
import threading
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvraft.api.invitation import Invitation
from kvraft.backup_writer import blocking, location_watch
from kvraft.backup_writer.location import LocationError
from kvraft.backup_writer.location_watch import Locations
from kvraft.backup_writer.scheduled_backups import ScheduledBackups
from kvraft.config import reader
from kvraft.config.settings import ServerConfig
from kvraft.process import mounts
from tests.unit.backup_writer.test_scheduled_backups import IDENTITY, Story

MARKER, JOB = ".chat.location", "the check of `backup_directory`"


class Machine(Story):
    """A node whose directory is a link to one of several disks."""

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self.root = root
        (root / "data").mkdir()
        self.folder.rmdir()

    def mount(self, disk: str) -> Path:
        (self.root / disk).mkdir(exist_ok=True)
        self.folder.unlink(missing_ok=True)
        self.folder.symlink_to(disk)
        return self.root / disk

    def start(self, *, joins: bool = False, **flags: str) -> None:
        own = {"node_id": "1", "cluster_name": "chat", "initial_members": "1=[::1]:1,[::1]:2"}
        paths = {"data_dir": str(self.root / "data"), "backup_directory": str(self.folder)}
        config = reader.load(ServerConfig, None, {}, own | paths | flags)
        if joins:
            config = replace(config, join=Mock(Invitation))
        self.node.jobs.resolve(JOB)
        self.watch = Locations(self.node.jobs, config).backups
        self.backups = ScheduledBackups(self.node, IDENTITY, config, self.watch)

    def refusal(self) -> str:
        """Checks the directory. The alarm must say the same."""

        async def use() -> None:
            async with self.watch.in_use():
                pass

        refusal = ""
        try:
            asyncio.run(use())
        except LocationError as error:
            refusal = str(error)
        assert self.node.jobs.failures == ([f"{JOB} failed: {refusal}"] if refusal else [])
        return refusal


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    monkeypatch.setattr(mounts, "MOUNT_TABLE", tmp_path / "mountinfo")
    mounts.MOUNT_TABLE.write_text("1 1 8:1 / / rw - ext4 /dev/sda1 rw\n")
    return Machine(tmp_path)


def use(machine: Machine, disk: str, **flags: str) -> Path:
    """Mounts a disk, marks it, and restarts the node."""
    ((path := machine.mount(disk)) / MARKER).write_bytes(b"")
    machine.start(**flags)
    assert machine.refusal() == ""
    return path


def test_nothing_is_written_to_a_directory_until_it_is_marked(machine: Machine) -> None:
    path = machine.mount("root")
    machine.start()
    asyncio.run(machine.backups.run_once())
    assert f"truncate -s 0 {machine.folder / MARKER}" in machine.refusal()
    assert os.listdir(path) == []
    (path / MARKER).touch()
    asyncio.run(machine.backups.run_once())
    assert machine.refusal() == ""
    assert machine.backups.done is not None


def test_a_missing_directory_is_not_created(machine: Machine) -> None:
    machine.start(backup_volume="claim")
    assert "it does not exist" in machine.refusal()
    assert not machine.folder.exists()


@pytest.mark.parametrize("flags", [{}, {"backup_volume": "claim"}])
@pytest.mark.parametrize("stray_files", [[], ["chat.archive"]])
def test_nothing_is_written_below_a_volume_that_is_not_mounted(
    machine: Machine, flags: dict[str, str], stray_files: list[str]
) -> None:
    use(machine, "volume", **flags)
    root = machine.mount("root")
    for name in stray_files:
        (root / name).mkdir()
    for _ in range(2):
        assert "it has no marker" in machine.refusal()
        asyncio.run(machine.backups.run_once())
        assert os.listdir(root) == stray_files
        machine.start(**flags)
    machine.mount("volume")
    assert machine.refusal() == ""


def test_a_marker_that_a_later_volume_has_covered_does_not_count(machine: Machine) -> None:
    use(machine, "root")
    use(machine, "volume")
    machine.mount("root")
    machine.start()
    assert "another directory at this path was marked later" in machine.refusal()
    use(machine, "root")


def test_the_archive_is_surveyed_again_in_a_copy_of_the_directory(machine: Machine) -> None:
    marker, epoch = (use(machine, "root") / MARKER).read_text(), machine.watch.epoch
    assert machine.refusal() == ""
    assert machine.watch.epoch == epoch
    (machine.mount("volume") / MARKER).write_text(marker)
    assert machine.refusal() == ""
    assert machine.watch.epoch > epoch


def test_each_new_name_of_the_volume_marks_the_directory(machine: Machine) -> None:
    for claim in ("first", "second", "first"):
        path = machine.mount(claim)
        machine.start(backup_volume=claim)
        assert machine.refusal() == ""
        assert (path / MARKER).read_text()


def test_a_node_that_joins_does_not_mark_the_volume_of_its_cluster(machine: Machine) -> None:
    machine.mount("root")
    machine.start(joins=True, backup_volume="first")
    assert "it has no marker" in machine.refusal()
    (machine.mount("first") / MARKER).write_text("of-the-cluster\n")
    assert machine.refusal() == ""
    machine.mount("second")
    machine.start(joins=True, backup_volume="second")
    assert machine.refusal() == ""


@pytest.mark.parametrize(
    "name", ["chat.archive", "chat-20261201T000000Z.kvraft", "chat.cell1-erasures.jsonl"]
)
def test_the_directory_of_an_earlier_release_is_known_by_its_files(machine: Machine, name: str) -> None:
    (machine.mount("root") / "chat-eu.archive").touch()
    machine.start()
    assert "it has no marker" in machine.refusal()
    (machine.mount("volume") / name).touch()
    assert machine.refusal() == ""
    assert (machine.folder / MARKER).read_text()


def test_the_record_and_the_marker_of_0_9_0_stay_as_they_are_for_a_rollback(machine: Machine) -> None:
    (machine.mount("volume") / MARKER).write_text("b\n")
    record = {"path": str(machine.folder), "volume": "", "marker": "b", "former_markers": ["a"]}
    record |= {"mount_point": "/mnt", "real_path": "/mnt/backups", "inode": 7}
    (file := machine.root / "data/BACKUP_LOCATION").write_text(json.dumps(record))
    machine.start()
    assert machine.refusal() == ""
    assert json.loads(file.read_text()) == record
    assert (machine.folder / MARKER).read_text() == "b\n"


def test_a_directory_whose_files_have_all_vanished_raises_the_alarm(machine: Machine) -> None:
    directory = use(machine, "a")
    asyncio.run(machine.backups.run_once())
    for file in directory.iterdir():
        file.unlink()
    assert "it has no marker" in machine.refusal()


@pytest.mark.parametrize("number", [errno.ESTALE, errno.ENOTCONN])
def test_a_dead_mount_is_reported(machine: Machine, monkeypatch: pytest.MonkeyPatch, number: int) -> None:
    def fail(_: Path) -> None:
        raise OSError(number, os.strerror(number))

    use(machine, "volume")
    with monkeypatch.context() as patch:
        patch.setattr(os, "statvfs", fail)
        assert os.strerror(number) in machine.refusal()
    assert machine.refusal() == ""


def test_folders_of_another_user_are_reported(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    use(machine, "volume")
    (history := machine.folder / "chat.archive/cell0/history").mkdir(parents=True)
    monkeypatch.setattr(os, "access", lambda path, _: path != history)
    assert machine.refusal() == ""
    assert f"cannot write to {history}, which has owner" in machine.watch.archive_problem
    monkeypatch.setattr(os, "access", lambda *_: False)
    assert f"cannot write to {machine.folder}, which has owner" in machine.refusal()


def test_private_files_in_a_shared_directory_are_repaired(machine: Machine) -> None:
    (history := machine.mount("volume") / "chat.archive/cell0/history").mkdir(0o700, parents=True)
    for file in (history / "base", machine.folder / "unrelated"):
        file.touch(0o600)
    use(machine, "volume")
    assert (history / "base").stat().st_mode & 0o7777 == 0o600
    machine.folder.chmod(0o2770)
    assert machine.refusal() == ""
    paths = (history.parent, history, history / "base", machine.folder / "unrelated")
    assert [each.stat().st_mode & 0o7777 for each in paths] == [0o2770, 0o2770, 0o660, 0o600]


@pytest.fixture
def hang(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., None]]:
    """Returns a function that blocks until the test has ended."""
    for name in ("CHECK_S", "RECHECK_S", "SLOW_S"):
        monkeypatch.setattr(location_watch, name, 0.01)
    monkeypatch.setattr(blocking, "CLEANUP_S", 0.01)
    ended = threading.Event()
    yield lambda *_: ended.wait()
    ended.set()


async def until(condition: Callable[[], object]) -> None:
    while not condition():  # noqa: ASYNC110
        await asyncio.sleep(0.005)


def test_a_backup_to_a_hung_mount_ends_and_a_new_mount_is_used(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, hang: Callable[..., None]
) -> None:
    use(machine, "volume")

    async def story() -> None:
        watching = asyncio.create_task(machine.watch.run())
        with monkeypatch.context() as patch:

            def check_hangs(_: object) -> None:
                patch.setattr(location_watch, "HUNG_S", 0)  # any earlier, a slow check would count as hung
                hang()

            def write_hangs(_: int) -> None:
                patch.setattr(os, "unlink", hang)
                patch.setattr(os, "statvfs", check_hangs)
                hang()

            patch.setattr(os, "fsync", write_hangs)
            await machine.backups.run_once()
            assert "does not respond" in machine.node.jobs.failures[0]
            assert (machine.backups.done, machine.node.jobs.running) == (None, set())
        mounts.MOUNT_TABLE.write_text("2 1 8:1 / / rw - ext4 /dev/sda1 rw\n")
        await until(lambda: not machine.node.jobs.failures)
        watching.cancel()

    asyncio.run(story())


def test_a_cancelled_command_is_killed(tmp_path: Path) -> None:
    code = "import os, sys, time; os.symlink(str(os.getpid()), sys.argv[1]); time.sleep(600)"

    async def story() -> None:
        running = asyncio.create_task(blocking.run_child([sys.executable, "-c", code, str(tmp_path / "pid")]))
        await until((tmp_path / "pid").is_symlink)
        running.cancel()
        await asyncio.wait((running,))

    asyncio.run(story())
    with pytest.raises(ProcessLookupError):
        os.kill(int((tmp_path / "pid").readlink().name), 0)
