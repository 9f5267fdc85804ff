"""Which directories a node accepts for its backups, and what it does while one hangs."""

from __future__ import annotations

import asyncio
import errno
import os
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from kvraft.backup_writer import blocking, location_watch
from kvraft.backup_writer.location import Evidence, LocationError
from kvraft.backup_writer.location_watch import Locations
from kvraft.backup_writer.scheduled_backups import BackupSettings, ScheduledBackups
from kvraft.config.settings import load_config
from kvraft.internal.v1.raft_pb2 import GetLocationResponse
from kvraft.process import mounts
from tests.unit.backup_writer.test_scheduled_backups import IDENTITY, NOW, Story

MARKER, JOB = ".chat.location", "the check of `backup_directory`"
OLD_RELEASE = GetLocationResponse(is_elsewhere=True)


class Machine(Story):
    """A node whose directory is a link to one of several disks. Disks named `volume*` are mounts."""

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self.root, self.peers, self.created_s = root, list[GetLocationResponse](), 0.0
        (root / "data").mkdir()
        self.folder.rmdir()

    def mount(self, disk: str) -> Path:
        (self.root / disk).mkdir(exist_ok=True)
        os.utime(self.root / disk, (0, 0))
        self.folder.unlink(missing_ok=True)
        self.folder.symlink_to(disk)
        return self.root / disk

    def start(self, **flags: str) -> None:
        own = {"node_id": "1", "cluster_name": "chat", "initial_members": "1=[::1]:1,[::1]:2"}
        paths = {"data_dir": str(self.root / "data"), "backup_directory": str(self.folder)}
        config, _ = load_config(file=None, environment={}, flags=own | paths | flags)

        async def ask_peers(_: bytes) -> dict[int, GetLocationResponse]:
            return dict(enumerate(self.peers, 2))

        self.node.jobs.resolve(JOB)
        self.watch = Locations(self.node, config, self.created_s, ask_peers).backups
        self.backups = ScheduledBackups(self.node, IDENTITY, BackupSettings.of(config), self.watch)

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
    def mount_point(directory: Path) -> Path:
        return directory if directory.resolve().name.startswith("volume") else Path("/")

    monkeypatch.setattr(mounts, "mount_point", mount_point)
    for name in ("MOUNT_TABLE", "FSTAB", "UNITS"):
        monkeypatch.setattr(mounts, name, tmp_path / name)
    mounts.MOUNT_TABLE.write_text("1 1 8:1 / / rw - ext4 /dev/sda1 rw\n")
    return Machine(tmp_path)


def use(machine: Machine, disk: str, **flags: str) -> Path:
    path = machine.mount(disk)
    machine.start(**flags)
    assert machine.refusal() == ""
    return path


@pytest.mark.parametrize(
    ("own", "other", "cause"),
    [
        ("volume", "root", "is not mounted"),
        ("volume", "volume2", "lacks the marker"),
        ("a", "b", "lacks the"),
    ],
)
def test_nothing_is_written_to_another_directory_at_the_same_path(
    machine: Machine, own: str, other: str, cause: str
) -> None:
    use(machine, own)
    machine.mount(other)
    for _ in range(2):
        assert cause in machine.refusal()
        asyncio.run(machine.backups.run_once())
        assert (machine.files, machine.backups.done) == ([], None)
        machine.start()
    machine.mount(own)
    assert machine.refusal() == ""


@pytest.mark.parametrize("other", ["root", "volume2"])
def test_an_operator_adopts_a_directory_with_an_empty_marker(machine: Machine, other: str) -> None:
    use(machine, "volume")
    path = machine.mount(other)
    assert f"truncate -s 0 {machine.folder / MARKER}" in machine.refusal()
    (path / MARKER).touch()
    assert (machine.refusal(), machine.refusal()) == ("", "")
    machine.mount("volume3")
    (machine.folder / MARKER).write_text("adopted-by-another-node\n")
    assert machine.refusal() == ""
    machine.mount(other)
    assert machine.refusal()


@pytest.mark.parametrize("is_copied", [False, True])
def test_a_volume_that_is_mounted_after_the_first_use_replaces_the_disk_below(
    machine: Machine, is_copied: bool
) -> None:
    marker = (use(machine, "root") / MARKER).read_text()
    volume, epoch = machine.mount("volume"), machine.watch.epoch
    if is_copied:
        (volume / MARKER).write_text(marker)
    assert (machine.refusal(), machine.watch.epoch > epoch) == ("", True)
    machine.mount("root")
    assert "is not mounted" in machine.refusal()


def test_a_changed_setting_is_a_first_use(machine: Machine) -> None:
    use(machine, "volume", backup_volume="first-claim")
    asyncio.run(machine.made_elsewhere())
    use(machine, "volume2", backup_volume="second-claim")
    use(machine, "volume", backup_volume="first-claim")
    other = machine.mount("other")
    use(machine, "volume", backup_directory=str(other))
    assert (other / MARKER).read_text()


@pytest.mark.parametrize(
    "name", ["chat.archive", "chat-20261201T000000Z.kvraft", "chat.cell1-erasures.jsonl"]
)
def test_the_directory_of_an_earlier_release_is_known_by_its_files(machine: Machine, name: str) -> None:
    asyncio.run(machine.made_elsewhere())
    (machine.mount("root") / "chat-eu.archive").touch()
    machine.mount("root")
    machine.start()
    assert "none of the cluster's backups" in machine.refusal()
    (machine.mount("volume") / name).touch()
    machine.mount("volume")
    assert machine.refusal() == ""
    assert (machine.folder / MARKER).read_text()


@pytest.mark.parametrize("case", ["own directories", "old peer", "moved", "restored", "new directory"])
def test_an_empty_directory_is_accepted_if_the_backups_can_be_elsewhere(machine: Machine, case: str) -> None:
    asyncio.run(machine.made_elsewhere())
    own = [GetLocationResponse(marker=each, mount_point=os.fsencode(machine.folder)) for each in "ab"]
    machine.peers = {"own directories": own, "old peer": [OLD_RELEASE]}.get(case, [GetLocationResponse()])
    later_s = NOW.timestamp() + 60
    machine.created_s = later_s if case == "restored" else 0
    path = machine.mount("root")
    if case == "new directory":
        os.utime(path, (later_s, later_s))
    machine.start(**{"backup_command": "mv"} if case == "moved" else {})
    assert machine.refusal() == ""


def test_a_new_node_learns_from_its_peers_that_a_volume_is_missing(machine: Machine) -> None:
    machine.peers = [GetLocationResponse(marker="a", mount_point=os.fsencode(machine.folder))] * 2
    machine.mount("root")
    machine.start()
    assert ("other nodes share a volume" in machine.refusal(), machine.files) == (True, [])
    machine.mount("volume")
    assert machine.refusal() == ""


@pytest.mark.parametrize("source", ["fstab", "unit"])
def test_a_declared_mount_must_be_mounted_even_for_the_first_use(machine: Machine, source: str) -> None:
    (machine.mount("root") / "chat.archive").mkdir()  # an earlier release has written to the root disk
    escaped = str(machine.root).replace(" ", r"\040")
    if source == "fstab":
        mounts.FSTAB.write_text(f"/dev/sda1 / ext4\n#old {escaped}/backups nfs\nnas:/ {escaped} nfs nofail\n")
    else:
        (enabled := mounts.UNITS / "remote-fs.target.wants").mkdir(parents=True)
        (enabled / "nas.mount").write_text(f"[Mount]\nWhere={machine.root}\n")
    machine.start()
    assert f"{machine.root} is not mounted" in machine.refusal()
    mounts.MOUNT_TABLE.write_text(f"2 1 0:50 / {escaped} rw - nfs nas:/ rw\n")
    assert machine.refusal() == ""


def test_a_writable_path_of_the_sandbox_is_not_the_declared_mount(machine: Machine) -> None:
    """systemd mounts each of `ReadWritePaths`, which units had before 0.9.0, on itself."""
    escaped = str(machine.root).replace(" ", r"\040")
    table = "1 1 8:1 /@ / ro - btrfs /dev/sda1 rw\n2 1 8:1 {} {} rw - btrfs /dev/sda1 rw\n"
    mounts.FSTAB.write_text(f"/srv/backups {escaped} none bind,nofail\n")
    mounts.MOUNT_TABLE.write_text(table.format(f"/@{escaped}", escaped))
    machine.mount("root")
    machine.start()
    assert f"{machine.root} is not mounted" in machine.refusal()
    mounts.MOUNT_TABLE.write_text(table.format("/@/srv/backups", escaped))
    assert machine.refusal() == ""
    mounts.FSTAB.write_text(f"{escaped} {escaped} none bind,noexec\n")
    mounts.MOUNT_TABLE.write_text(table.format(f"/@{escaped}", escaped))
    assert machine.refusal() == ""


def test_a_missing_mount_above_a_mounted_volume_is_irrelevant(machine: Machine) -> None:
    """Cloud images declare a scratch disk at /mnt, which many machines lack."""
    escaped = str(machine.root).replace(" ", r"\040")
    mounts.FSTAB.write_text(f"/dev/xvdb {escaped} auto nofail\nnas:/ {escaped}/volume nfs nofail\n")
    mounts.MOUNT_TABLE.write_text(f"2 1 0:50 / {escaped}/volume rw - nfs nas:/ rw\n")
    use(machine, "volume")


def test_a_mount_that_no_boot_would_mount_is_not_missing(machine: Machine) -> None:
    escaped = str(machine.root).replace(" ", r"\040")
    mounts.FSTAB.write_text(f"/dev/sdb1 {escaped} ext4 user,noauto 0 0\n")
    mounts.UNITS.mkdir()
    (mounts.UNITS / "disabled.mount").write_text(f"[Mount]\nWhere={machine.root}\n")
    use(machine, "root")


def test_a_node_may_be_the_file_server_of_its_peers(machine: Machine) -> None:
    (machine.mount("root") / MARKER).write_text("a\n")
    machine.peers = [GetLocationResponse(marker="a", mount_point=os.fsencode(machine.folder))] * 2
    use(machine, "root")
    location = machine.watch.location
    location.check(location.look(), Evidence(peers=dict.fromkeys((2, 3), ("a", machine.folder))))
    with pytest.raises(LocationError, match="other nodes share"):
        location.check(location.look(), Evidence(peers=dict.fromkeys((2, 3), ("b", machine.folder))))


def test_a_directory_whose_files_have_all_vanished_raises_the_alarm(machine: Machine) -> None:
    directory = use(machine, "a")
    asyncio.run(machine.backups.run_once())
    for file in directory.iterdir():
        file.unlink()
    assert "lacks the marker" in machine.refusal()


@pytest.mark.parametrize("was_adopted", [False, True])
def test_a_volume_that_is_not_mounted_is_refused(machine: Machine, was_adopted: bool) -> None:
    if was_adopted:
        (machine.mount("root") / MARKER).touch()
        use(machine, "root")
    use(machine, "volume")
    machine.mount("root")
    assert "is not mounted" in machine.refusal()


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
