"""The data directory's lock, format check and atomic initialization."""

from __future__ import annotations

import contextlib
import os
import stat
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from kvraft.storage.data_directory import FORMAT_VERSION, DataDirectory
from kvraft.storage.errors import DataDirectoryError
from kvraft.storage.log import SegmentedLog
from tests.unit.restore.nodes import make_node
from tests.unit.storage.log_samples import IDENTITY, SEGMENT_BYTES, Crash, CrashAt, create

_NOBODY = 65_534


def test_missing_data_directory_is_created_private(tmp_path: Path) -> None:
    path = tmp_path / "var" / "node"
    directory = DataDirectory.open(path)
    assert not directory.is_initialised
    for made in (tmp_path / "var", path, directory.log_directory, directory.state_directory):
        assert stat.S_IMODE(made.stat().st_mode) == 0o700
    for made in (path / "LOCK", path / "FORMAT"):
        assert stat.S_IMODE(made.stat().st_mode) == 0o600
    assert (path / "FORMAT").read_text() == f"{FORMAT_VERSION}\n"
    directory.close()


def test_data_directory_is_initialized_once_its_log_exists(tmp_path: Path) -> None:
    directory = DataDirectory.open(tmp_path / "node")
    create(directory.log_directory).close()
    assert directory.is_initialised
    directory.close()
    directory = DataDirectory.open(tmp_path / "node")
    assert directory.is_initialised
    directory.close()


HOLDER = """
import sys
from pathlib import Path
from kvraft.storage.data_directory import DataDirectory
DataDirectory.open(Path(sys.argv[1]))
print("held", flush=True)
sys.stdin.read()
"""


def test_second_process_is_refused_with_the_lock_holders_pid(tmp_path: Path) -> None:
    path = tmp_path / "node"
    with subprocess.Popen(
        [sys.executable, "-c", HOLDER, str(path)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"held\n"
        with pytest.raises(DataDirectoryError, match=f"in use by process {holder.pid};"):
            DataDirectory.open(path)
        holder.kill()
    DataDirectory.open(path).close()


def test_removed_marker_persists_until_the_node_is_replaced(tmp_path: Path) -> None:
    with contextlib.closing(DataDirectory.open(tmp_path)) as directory:
        assert not directory.is_removed
        directory.mark_removed()
    with contextlib.closing(DataDirectory.open(tmp_path)) as directory:
        assert directory.is_removed
        directory.begin_exchange()
        directory.exchange()
        assert not directory.is_removed


def test_closing_releases_the_directory_lock(tmp_path: Path) -> None:
    directory = DataDirectory.open(tmp_path)
    with pytest.raises(DataDirectoryError, match=f"in use by process {os.getpid()}"):
        DataDirectory.open(tmp_path)
    directory.close()
    DataDirectory.open(tmp_path).close()


@pytest.mark.parametrize(
    ("version", "advice"),
    [
        (2, "to start the migration"),
        *((unreleased, "never released") for unreleased in (1, 3, 4, 5, 6, 7, 8)),
        (FORMAT_VERSION + 1, "or a newer one$"),
    ],
)
def test_another_format_is_refused_and_left_alone(tmp_path: Path, version: int, advice: str) -> None:
    (tmp_path / "FORMAT").write_text(f"{version}\n")
    with pytest.raises(
        DataDirectoryError,
        match=rf"has format {version}, .* format {FORMAT_VERSION}\. Nothing was changed\. .* {advice}",
    ):
        DataDirectory.open(tmp_path)
    assert sorted(path.name for path in tmp_path.iterdir()) == ["FORMAT", "LOCK"]


@pytest.mark.parametrize("text", ["", "one", "-1", "1\n2", "²"])
def test_an_unreadable_format_is_refused(tmp_path: Path, text: str) -> None:
    (tmp_path / "FORMAT").write_text(text)
    with pytest.raises(DataDirectoryError, match="not a format number"):
        DataDirectory.open(tmp_path)


def test_directory_with_foreign_files_is_refused(tmp_path: Path) -> None:
    (tmp_path / "thesis.tex").touch()
    with pytest.raises(DataDirectoryError, match=r"holds thesis\.tex but no FORMAT"):
        DataDirectory.open(tmp_path)


def test_a_node_without_its_log_is_refused(tmp_path: Path) -> None:
    """It could vote a second time in a term."""
    directory = DataDirectory.open(tmp_path)
    create(directory.log_directory).close()
    (directory.state_directory / "1").mkdir()
    directory.close()
    DataDirectory.open(tmp_path).close()
    next(directory.log_directory.iterdir()).unlink()
    with pytest.raises(DataDirectoryError, match="has a state but no log"):
        DataDirectory.open(tmp_path)


def test_root_of_an_empty_file_system_is_accepted(tmp_path: Path) -> None:
    (tmp_path / "lost+found").mkdir()
    DataDirectory.open(tmp_path).close()


def test_file_at_the_data_directory_path_is_refused(tmp_path: Path) -> None:
    (tmp_path / "node").touch()
    with pytest.raises(DataDirectoryError, match="cannot be used"):
        DataDirectory.open(tmp_path / "node")


def test_unlistable_log_is_not_treated_as_missing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A new log would replace it and lose the recorded votes."""
    monkeypatch.chdir(tmp_path)
    tmp_path.chmod(0o755)
    directory = DataDirectory.open(Path("node"))
    create(directory.log_directory).close()
    directory.close()
    directory.log_directory.chmod(stat.S_IWUSR | stat.S_IXUSR)
    with (
        without_privileges(directory.path),
        pytest.raises(DataDirectoryError, match="Permission denied: 'node/log'"),
    ):
        DataDirectory.open(directory.path)


@contextmanager
def without_privileges(path: Path) -> Iterator[None]:
    """Gives the tree at a relative path to an unprivileged user, and runs as that user. A process that is
    already unprivileged keeps its user."""
    if os.geteuid() != 0:
        yield
        return
    for each in (path, *path.rglob("*")):
        os.chown(each, _NOBODY, _NOBODY)
    os.seteuid(_NOBODY)
    try:
        yield
    finally:
        os.seteuid(0)


@pytest.mark.parametrize("name", ["log/*.log", "state", "state/*", "state/*/data.mdb"])
def test_permission_error_is_not_reported_as_a_disk_failure(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    tmp_path.chmod(0o755)
    path = make_node(Path("node"))
    next(path.glob(name)).chmod(0)
    with without_privileges(path):
        for take in (DataDirectory.open, DataDirectory.examine):
            with pytest.raises(
                DataDirectoryError, match=r"Permission denied|and writable by this user.*chown -R"
            ):
                take(path)


def test_disk_space_matches_the_file_system(tmp_path: Path) -> None:
    directory = DataDirectory.open(tmp_path)
    statistics = os.statvfs(tmp_path)
    assert abs(directory.space().free_bytes - statistics.f_bavail * statistics.f_frsize) < 1 << 30
    directory.close()


def test_data_directory_initialization_is_crash_atomic(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    outcomes = set()
    for nth in range(100):
        path = tmp_path / str(nth) / "node"
        with monkeypatch.context() as patch:
            crash = CrashAt(patch, nth)
            try:
                directory = DataDirectory.open(path)
                create(directory.log_directory).close()
            except Crash:
                pass
            else:
                directory.close()
        _release_locks(path)
        directory = DataDirectory.open(path)
        outcomes.add(directory.is_initialised)
        if directory.is_initialised:
            log = SegmentedLog.open(directory.log_directory, segment_bytes=SEGMENT_BYTES)
        else:
            log = create(directory.log_directory)
        assert log.identity == IDENTITY
        log.close()
        directory.close()
        if not crash.reached:
            assert nth > 15
            assert outcomes == {False, True}
            return
    raise AssertionError("the first start never ended")


def test_a_crash_during_an_exchange_leaves_the_old_node_or_the_new_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    outcomes = []
    for nth in range(100):
        path = tmp_path / str(nth)
        directory = DataDirectory.open(path)
        target = directory.begin_exchange()
        (target / "log").mkdir()
        (target / "state").mkdir()
        for node, name in ((path, "old"), (target, "new")):
            (node / "log" / f"{1:016x}.log").write_text(name)
            (node / "state" / name).touch()
        with monkeypatch.context() as patch:
            crash = CrashAt(patch, nth)
            with contextlib.suppress(Crash):
                directory.exchange()
        directory.close()
        DataDirectory.open(path).close()
        is_new = (path / "state" / "new").exists()
        assert (path / "log" / f"{1:016x}.log").read_text() == ("new" if is_new else "old")
        assert (path / "replaced" / "state" / "old").exists() is is_new
        assert not (path / "new.tmp").exists()
        outcomes.append(is_new)
        if not crash.reached:
            assert outcomes == sorted(outcomes), "from one change of the disk on it counts"
            assert {*outcomes} == {False, True}
            return
    raise AssertionError("the exchange never ended")


def _release_locks(path: Path) -> None:
    """Closes the LOCK file that a simulated crash has left open."""
    for name in os.listdir("/proc/self/fd"):
        try:
            target = os.readlink(f"/proc/self/fd/{name}")
        except FileNotFoundError:
            continue
        if target == str(path / "LOCK"):
            os.close(int(name))
