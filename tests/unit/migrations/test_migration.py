"""The migration of one node that release 0.1.0 wrote: crashes, disk errors and refusals."""

from __future__ import annotations

import asyncio
import errno
import io
import itertools
import os
import random
import shutil
import tarfile
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from kvraft.api.addresses import MemberAddresses
from kvraft.api.digest import MASK, row_hash
from kvraft.backup.errors import BackupError
from kvraft.backup.frames import FrameWriter
from kvraft.config.settings import ServerConfig
from kvraft.machine.users.core import keys
from kvraft.migrations import startup
from kvraft.migrations.format2 import replay, rows
from kvraft.migrations.progress import Progress
from kvraft.migrations.sorting import Sorter
from kvraft.migrations.steps import STEPS
from kvraft.process.supervisor import Supervisor
from kvraft.restore.restoring import rehearse
from kvraft.server.tls import NodeTls
from kvraft.storage.data_directory import FORMAT_VERSION, MIGRATED_FORMATS, DataDirectory
from kvraft.storage.errors import CorruptionError, DataDirectoryError, StorageError
from kvraft.storage.log import SegmentedLog
from kvraft.storage.state import examine_state
from kvraft.v1.backup_pb2 import BackupResponse

ARCHIVE = Path(__file__).parents[2] / "data/golden/clusters/0.1.0/single.tar.xz"
DIGEST = 13106880718280489269
"""Of the migrated state. Nodes migrate independently, so it must be the same in every version."""
ADDRESSES = MemberAddresses("127.0.0.1:7001", "127.0.0.1:7002")


@pytest.fixture
def node(tmp_path: Path) -> Path:
    with tarfile.open(ARCHIVE) as archive:
        archive.extractall(tmp_path, filter="data")
    return tmp_path / "node1"


def migrate(path: Path, **changes: Any) -> None:
    config = ServerConfig(
        node_id=1,
        cluster_name="test",
        data_dir=path,
        client_address=ADDRESSES.client_address,
        peer_address=ADDRESSES.peer_address,
        initial_members={1: ADDRESSES},
    )
    if (directory := DataDirectory.open_to_migrate(path)) is not None:
        with closing(directory):
            asyncio.run(startup.migrate(replace(config, **changes), directory, Supervisor(), NodeTls(config)))


def assert_migrates(path: Path) -> None:
    migrate(path)
    with closing(DataDirectory.open(path)), closing(SegmentedLog.examine(path / "log")) as log:
        snapshot = log.recovered.installed_snapshot
        with closing(examine_state(path / "state", snapshot.generation)) as state:
            state.verify()
            assert (state.applied.index, state.applied.digest) == (log.recovered.last_index, DIGEST)
    assert sorted(os.listdir(path)) == ["FORMAT", "LOCK", "log", "state"]
    assert os.listdir(path / "state") == [f"{snapshot.generation:08}"]
    assert not any(b"ann-a" in file.read_bytes() for file in (path / "log").iterdir())


def files(path: Path) -> dict[Path, bytes]:
    return {file: file.read_bytes() for file in path.rglob("*") if file.is_file() and file.name != "LOCK"}


@contextmanager
def before_disk_calls(hook: Callable[[], None]) -> Iterator[None]:
    """Runs `hook` before each call that changes names or durability, except the hook's own calls."""
    lock, in_hook = threading.RLock(), False

    def wrap(original: Callable[..., Any]) -> Callable[..., Any]:
        def wrapper(*args: Any, **kwargs: Any) -> Any:
            nonlocal in_hook
            with lock:
                if not in_hook:
                    in_hook = True
                    try:
                        hook()
                    finally:
                        in_hook = False
                return original(*args, **kwargs)

        return wrapper

    with pytest.MonkeyPatch.context() as patch:
        for name in ("fsync", "rename", "unlink", "rmdir", "mkdir"):
            patch.setattr(os, name, wrap(getattr(os, name)))
        yield


def test_the_steps_lead_from_every_released_format_to_the_current_one() -> None:
    assert tuple(step.source for step in STEPS) == MIGRATED_FORMATS
    assert tuple(step.target for step in STEPS) == (*MIGRATED_FORMATS[1:], FORMAT_VERSION)


@pytest.mark.acceptance
def test_a_crash_before_any_disk_call_is_survived(node: Path, tmp_path: Path) -> None:
    original, images, phases = files(node), {}, set()

    def take_image() -> None:
        found = files(node)
        phases.add(phase := found[node / "FORMAT"].decode().strip())
        assert phase != "2" or original.items() <= found.items()
        fingerprint = hash((frozenset(found.items()), frozenset(node.rglob("*"))))
        if fingerprint not in images:
            images[fingerprint] = shutil.copytree(node, tmp_path / f"crash{len(images)}")

    with before_disk_calls(take_image):
        migrate(node)
    assert phases == {"2", "9 deleting", "9 moving", "9"}
    for image in images.values():
        assert_migrates(image)
        shutil.rmtree(image)


@pytest.mark.sampled
@pytest.mark.acceptance
@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EIO])
def test_a_failure_of_any_disk_call_is_survived(node: Path, tmp_path: Path, code: int) -> None:
    remaining = failures = 0

    def fail() -> None:
        nonlocal remaining
        remaining -= 1
        if not remaining:
            raise OSError(code, os.strerror(code))

    for failing in itertools.count(1):
        copy, remaining = shutil.copytree(node, tmp_path / "copy"), failing
        try:
            with before_disk_calls(fail):
                migrate(copy)
        except (DataDirectoryError, StorageError):
            failures += 1
        assert_migrates(copy)
        shutil.rmtree(copy)
        if remaining > 0:
            break
    assert failures > 40


def test_a_replay_that_spills_to_disk_has_the_same_result(
    node: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replay, "FLUSH_BYTES", 2_000)
    assert_migrates(node)


def test_a_replay_of_the_whole_log_has_the_same_result(node: Path) -> None:
    """The frozen state machine reproduces the rows that the release flushed."""
    shutil.rmtree(node / "state/00000001")
    assert_migrates(node)


def test_a_symlinked_log_directory_stays_where_it_is(node: Path, tmp_path: Path) -> None:
    (node / "log").symlink_to((node / "log").rename(tmp_path / "other disk"))
    assert_migrates(node)
    assert (node / "log").is_symlink()


def test_a_directory_without_a_log_becomes_a_new_one(tmp_path: Path) -> None:
    (tmp_path / "FORMAT").write_text("2\n")
    migrate(tmp_path)
    with closing(DataDirectory.open(tmp_path)) as directory:
        assert not directory.is_initialised


def assert_refused(node: Path, error: type[Exception], message: str, **changes: Any) -> None:
    before = files(node)
    with pytest.raises(error, match=message):
        migrate(node, **changes)
    assert files(node) == before


def test_migration_is_refused_with_too_little_space(node: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=3 << 20))
    assert_refused(node, DataDirectoryError, "needs 17 MiB of free disk space, but only 3 MiB")


@pytest.mark.parametrize(
    "changes", [{"node_id": 2}, {"cluster_name": "other"}, {"initial_members": {1: ADDRESSES, 2: ADDRESSES}}]
)
def test_migration_refuses_a_different_configuration(node: Path, changes: dict[str, Any]) -> None:
    assert_refused(node, DataDirectoryError, "belongs to node 1 of cluster 'test'", **changes)


@pytest.mark.parametrize("name", ["log/0000000000000001.log", "state/00000001/data.mdb"])
def test_migration_refuses_corrupt_data(node: Path, name: str) -> None:
    (node / name).write_bytes((node / name).read_bytes().replace(b"own expiry", b"own expirx"))
    assert_refused(node, CorruptionError, name)


def test_migration_refuses_a_truncated_state(node: Path) -> None:
    os.truncate(node / "state/00000001/data.mdb", 12_288)
    with pytest.raises(CorruptionError, match=r"data\.mdb"):
        migrate(node)


def test_a_wrong_result_fails_verification(node: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rows, "_due", lambda _: iter(()))
    assert_refused(node, CorruptionError, "violates an invariant")


def test_rows_are_sorted_across_runs() -> None:
    rng, sorter = random.Random(1), Sorter(io.BytesIO(), run_bytes=200_000)
    unsorted = [(rng.randbytes(8), bytes(rng.choice((0, 10, 70_000)))) for _ in range(200)]
    for row in unsorted:
        sorter.add(*row)
    assert list(sorter.sorted()) == sorted(unsorted)


def test_session_events_stay_watchable(node: Path) -> None:
    migrate(node)
    with closing(examine_state(node / "state", 2)) as state:
        watched = {key for _, changes in state.read_history(1) for key, _, _ in changes}
    assert {keys.session_key("ann-a", "phone"), keys.session_key("ann-b", "phone")} <= watched


def test_backup_is_migrated_by_the_same_steps(node: Path, tmp_path: Path) -> None:
    """Release 0.1.0 had no backups, so this one is built from its rows."""
    with (
        closing(DataDirectory.open_to_migrate(node)) as directory,
        closing(replay.Format2Source(directory)) as source,
        source.replay(tmp_path / "replay", Progress()) as old,
    ):
        found = dict(old.state.scan(b"", None))
    digest = sum(itertools.starmap(row_hash, found.items())) & MASK

    def rehearse_as(data_format: int) -> None:
        writer = FrameWriter(None)
        parts = (
            BackupResponse(manifest={"data_format": data_format, "index": 1, "term": 1}),
            BackupResponse(rows={"keys": list(found), "values": list(found.values())}),
            BackupResponse(summary={"row_count": len(found), "state_digest": digest}),
        )
        frames = [writer.frame(part.SerializeToString()) for part in parts]
        (tmp_path / "backup").write_bytes(b"".join([writer.head, *frames]))
        rehearse(tmp_path / "backup", None, tmp_path / "scratch")

    rehearse_as(2)
    with pytest.raises(BackupError, match="violates a state invariant"):
        rehearse_as(FORMAT_VERSION)  # unconverted rows violate the invariants
    with pytest.raises(BackupError, match="an unreleased build"):
        rehearse_as(8)
