"""The log archive in stores that are slow, change during a restore, or refuse requests."""

from __future__ import annotations

import os
import re
import stat
import time
from collections import Counter
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from kvraft.api import errors
from kvraft.backup.archive import catalog, reader, store
from kvraft.backup.archive.names import Kind
from kvraft.backup.errors import BackupError
from kvraft.backup_writer import erasure_files
from kvraft.backup_writer.archive_maintenance import RECHECK_S
from kvraft.machine.users.core.rows import users_after
from kvraft.media import store as media_store
from kvraft.media.settings import MediaSettings
from kvraft.restore import source
from tests.unit.backup_writer.bucket import Bucket, serving
from tests.unit.cli.served import run_at
from tests.unit.restore.sites import KEEP_MS, Site, World, erase, register


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch) -> Iterator[Bucket]:
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    with serving() as bucket:
        yield bucket


@pytest.fixture
def cloud(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, bucket: Bucket) -> Iterator[World]:
    with World(tmp_path, monkeypatch, "s3://bucket", ("backup_s3_endpoint", bucket.endpoint)) as found:
        yield found


def kinds_in(world: World) -> Counter[Kind]:
    return Counter(each.kind for each in catalog.parse(world.store.listing()))


def idle(world: World, site: Site, cycles: int) -> list[int]:
    return [world.tick(10_000) and site.archive() for _ in range(cycles)]


def test_an_idle_cell_leaves_no_pile_of_files_and_every_time_stays_restorable(world: World) -> None:
    site = world.found()
    early = idle(world, site, 20)
    register(site, "ann")
    late = idle(world, site, 20)
    assert kinds_in(world)[Kind.LOG] <= 4
    for time_ms, users in ((early[3], []), (early[-1], []), (late[5], ["ann"]), (late[-1], ["ann"])):
        assert list(users_after(world.restore(time_ms)[0].state, "")) == users


def test_a_restore_reads_each_file_once_and_many_at_a_time(cloud: World, bucket: Bucket) -> None:
    site = cloud.found()
    times_ms = [site.write(put={"key": b"%d" % number}) and site.archive() for number in range(80)]
    bucket.requests.clear()
    bucket.delay_s = 0.05
    cloud.restore(times_ms[-2])
    assert bucket.requests.keys() == {"GET"}
    assert bucket.requests["GET"] < 80 + 10
    assert 4 <= bucket.active_max <= reader.REQUESTS_MAX + 1


@pytest.mark.acceptance
def test_a_transfer_may_outlast_the_timeout_while_it_makes_progress(
    cloud: World, bucket: Bucket, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr("kvraft.media.bucket.TIMEOUT_S", 1.0)
    data, bucket.bytes_per_s = os.urandom(1_500_000), 1e6
    cloud.store.write("large", [data])
    assert cloud.store.local_path("large", tmp_path / "copy").read_bytes() == data
    monkeypatch.setattr("kvraft.media.bucket.PROBE_S", 0.1)
    bucket.delay_s = 3
    with pytest.raises(OSError, match=r"(?i)error"):
        store.open_store("s3://bucket", "chat", bucket.endpoint).read("large")


def test_a_bucket_with_object_lock_gets_checksums(cloud: World, bucket: Bucket) -> None:
    bucket.is_locked = True
    site = cloud.found()
    register(site, "ann")
    site.archive()
    assert list(users_after(cloud.restore()[0].state, "")) == ["ann"]
    site.archiver._store.write("parts", large := [os.urandom(1 << 20)] * 17)
    assert bucket.objects["chat.archive/parts"] == b"".join(large)


def test_a_media_store_with_object_lock_gets_checksums(cloud: World, bucket: Bucket) -> None:
    bucket.is_locked = True
    media = media_store.MediaStore(MediaSettings(location="s3://bucket", s3_endpoint=bucket.endpoint))
    cloud.callback(media.close)
    cloud.run(media.probe())
    cloud.run(media.put(b"s", b"n", 0, memoryview(b"photo")))
    assert [cloud.run(media.read(b"s", b"n", offset, 2)) for offset in (1, 5)] == [b"ho", None]


def test_an_error_has_its_cause_and_no_credentials(
    cloud: World, bucket: Bucket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWS_SESSION_TOKEN", "private")
    with pytest.raises(OSError, match=r"^.*NoSuchBucket: The specified bucket does not exist$"):
        store.open_store("s3://other", "chat", bucket.endpoint).write("a", ())
    bucket.has_expired_token = True
    for call in (cloud.store.listing, cloud.store.read, cloud.store.delete):
        with pytest.raises(OSError, match=r"^[^<\n]*ExpiredToken: The provided token has expired\.$"):
            call("a")


def test_a_missing_bucket_raises_the_alarm_until_it_exists(cloud: World, bucket: Bucket) -> None:
    archiver = cloud.found().archiver
    archiver._term, archiver._restorable_s = 1, time.monotonic()
    bucket.name = "deleted"
    cloud.tick()
    cloud.run(archiver._attempt())
    (alarm,) = archiver.alarms()
    assert "NoSuchBucket" in alarm.message
    bucket.name = "bucket"
    cloud.run(archiver._attempt())
    assert list(archiver.alarms()) == []


def test_a_follower_that_cannot_list_the_store_raises_the_alarm(cloud: World, bucket: Bucket) -> None:
    site = cloud.found()
    site.leads, bucket.has_expired_token = False, True
    survey = partial(site.archiver.maintenance._survey, may_change=False)
    assert (cloud.run(survey()), list(site.archiver.alarms())) == (RECHECK_S, [])
    cloud.run(survey())
    (alarm,) = site.archiver.alarms()
    assert re.search("cannot be listed on node 1: .*ExpiredToken", alarm.message)
    bucket.has_expired_token = False
    assert (cloud.run(survey()) > RECHECK_S, list(site.archiver.alarms())) == (True, [])


def test_a_follower_that_cannot_write_to_the_bucket_raises_the_alarm(cloud: World, bucket: Bucket) -> None:
    site = cloud.found()
    site.archive()
    site.leads, bucket.forbids_writes = False, True
    site.leader_id = 2
    survey, before = partial(site.archiver.maintenance._survey, may_change=True), set(bucket.objects)
    assert (cloud.run(survey()), list(site.archiver.alarms())) == (RECHECK_S, [])
    cloud.run(survey())
    (alarm,) = site.archiver.alarms()
    assert re.search("cannot be written on node 1: .*AccessDenied", alarm.message)
    bucket.forbids_writes = False
    assert (cloud.run(survey()) > RECHECK_S, list(site.archiver.alarms())) == (True, [])
    assert not [name for name in bucket.objects.keys() - before if name.endswith(".part")]


@pytest.mark.parametrize("command", ["list", "verify"])
def test_kvctl_tells_a_missing_bucket_from_an_unreadable_one(
    cloud: World, bucket: Bucket, command: str
) -> None:
    flags = [f"--s3-endpoint={bucket.endpoint}"]
    flags += [f"--encryption-key={cloud.root / 'key'}"] if command == "verify" else []
    assert run_at("127.0.0.1:1", "backup", command, "s3://other", *flags).exit_code == 1
    bucket.has_expired_token = True
    assert run_at("127.0.0.1:1", "backup", command, "s3://bucket", *flags).exit_code == 2


@pytest.mark.parametrize("is_stopping", [False, True])
def test_a_refused_read_is_a_failure_unless_the_node_is_stopping(world: World, *, is_stopping: bool) -> None:
    async def refuse() -> None:
        raise errors.shutting_down()

    site = world.found()
    site.fresh, site.is_stopping = refuse, is_stopping
    with capture_logs() as logs:
        world.run(site.archiver._attempt())
    assert [each["event"] for each in logs] == ([] if is_stopping else ["archiving the log failed"])


def test_the_start_of_an_empty_object_is_empty(cloud: World) -> None:
    cloud.store.write("a", ())
    assert cloud.store.read("a", 100) == b""


@pytest.mark.parametrize("is_locked", [False, True])
def test_a_large_base_stays_within_the_limit_of_parts(
    cloud: World, bucket: Bucket, monkeypatch: pytest.MonkeyPatch, is_locked: bool
) -> None:
    """Sizes and counts are a thousandth of the real ones, so this stands for 500 GB."""
    for owner, name in (
        *((store, each) for each in ("_PART_BYTES", "_PARTS_PLANNED")),
        *((bucket, each) for each in ("part_bytes_min", "parts_max")),
    ):
        monkeypatch.setattr(owner, name, getattr(owner, name) // 1_000)
    bucket.is_locked = is_locked
    site = cloud.found()
    for number in range(10):
        site.write(put={"key": b"%d" % number, "value": Random(number).randbytes(50_000)})
        site.archive()
    site.status = lambda: SimpleNamespace(state_bytes=500_000)
    cloud.tick(KEEP_MS)
    site.archive()
    assert max(cloud.store.listing().values()) > 500_000
    assert not cloud.restore()[1].warnings
    with pytest.raises(OSError, match="Part number must be"):
        site.archiver._store.write("unexpected", [bytes(50_000)] * 10)


def test_files_that_cannot_be_deleted_raise_the_alarm_and_stop_nothing(cloud: World, bucket: Bucket) -> None:
    site, bucket.forbids_deletion = cloud.found(), True
    for _ in range(3):
        cloud.tick(KEEP_MS)
        register(site, "ann")
        erase(site, "ann")
        site.archive()
        site.prune()
        idle(cloud, site, 3)
        (alarm,) = site.archiver.alarms()
        assert "may hold erased users: cannot delete cell0/" in alarm.message
    assert cloud.restore()[1].archive_end.timestamp() * 1_000 == pytest.approx(cloud.now_ms, abs=100)
    bucket.forbids_deletion = False
    site.prune()
    assert (list(site.archiver.alarms()), kinds_in(cloud)[Kind.BASE]) == ([], 2)


def test_the_remains_of_a_rehearsal_raise_the_alarm_and_are_kept(world: World) -> None:
    site = world.found()
    rehearsal, _ = world.restore(port=8001)
    rehearsal.archive()
    stranger = world.found(9001)
    before = set(world.store.listing())
    for _ in range(3):
        world.tick(KEEP_MS)
        site.archive()
        site.prune()
    (alarm,) = site.archiver.alarms()
    assert f"{rehearsal.origin.history_id:016x} of another cluster" in alarm.message
    others = tuple(f"cell0/{each.origin.history_id:016x}" for each in (rehearsal, stranger))
    assert {name for name in before if name.startswith(others)} <= set(world.store.listing())


def erase_many(site: Site, numbers: range) -> None:
    for number in numbers:
        erase(site, f"user{number}")
        site.archive()


@pytest.mark.parametrize("place", ["world", "cloud"])
def test_a_restore_outlasts_the_merging_of_erasures_files(
    place: str, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(erasure_files, "FILES_MAX", 3)
    found = request.getfixturevalue(place)
    site, read = found.found(), source.histories.read
    for number in range(9):
        register(site, f"user{number}")
    before_ms, pending = site.archive(), [range(2, 5), range(5, 8)]
    erase_many(site, range(2))

    def list_and_erase(*arguments):
        listed = read(*arguments)
        if pending and len(arguments) == 3:  # only the restore passes keys
            erase_many(site, pending.pop(0))
        return listed

    monkeypatch.setattr(source.histories, "read", list_and_erase)
    assert list(users_after(found.restore(before_ms)[0].state, "")) == ["user8"]
    assert kinds_in(found)[Kind.ERASURES] <= 4


def test_a_missing_erasures_file_is_noticed(world: World) -> None:
    site = world.found()
    for number in range(3):
        register(site, f"user{number}")
    before_ms = site.archive()
    erase_many(site, range(3))
    world.store.delete(catalog.of_kind(catalog.parse(world.store.listing()), Kind.ERASURES)[-2].name)
    with pytest.raises(BackupError, match="lacks the erasures of cell 0"):
        world.restore(before_ms)


def test_erasures_are_dropped_long_after_the_last_base_with_their_users(
    world: World,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(erasure_files, "FILES_MAX", 0)
    site = world.found()
    for user_id in ("old", "new"):
        register(site, user_id)
    erase(site, "old")
    site.archive()
    for step_ms in (91 * 86_400_000, 2 * KEEP_MS):
        world.tick(step_ms)
        site.archive()
        site.prune()
    site.archiver._position = None  # as after a survey
    erase_ms = erase(site, "new")
    site.archive()
    archived = source.Source(world.store, [(world.root / "key").read_bytes()])
    assert [time_ms for time_ms, _, _ in archived.erasures(archived.histories)] == [erase_ms]


def test_a_wrong_key_is_named_instead_of_a_gap(world: World) -> None:
    site = world.found()
    (key := world.root / "key").write_bytes(key.read_bytes()[::-1])
    site.archiver._position = None
    register(site, "ann")
    site.archive()
    with pytest.raises(BackupError, match="base is unusable: the backup was encrypted with another key"):
        world.restore()


@pytest.mark.parametrize(("mode", "expected"), [(0o755, {0o700, 0o600}), (0o2770, {0o2770, 0o660})])
def test_only_a_shared_directory_gives_its_group_access(world: World, mode: int, expected: set[int]) -> None:
    Path(world.location).chmod(mode)
    world.found()
    assert {stat.S_IMODE(each.stat().st_mode) for each in Path(world.location).rglob("*")} == expected


def test_the_archive_and_media_are_shared_although_the_unit_forbids_the_setgid_bit(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    def restricted(path: Path, mode: int, **options: bool) -> None:
        if mode & stat.S_ISGID:
            raise PermissionError("RestrictSUIDSGID")
        chmod(path, mode, **options)

    location, chmod = Path(world.location), os.chmod
    location.chmod(0o2770)
    monkeypatch.setattr(os, "chmod", restricted)
    monkeypatch.delattr(os, "chown")  # the unit forbids it too
    world.found()
    media = media_store.MediaStore(MediaSettings(location=str(location / "media")))
    world.callback(media.close)
    world.run(media.put(b"s", b"n", 0, b"photo"))
    assert {stat.S_IMODE(each.stat().st_mode) for each in location.rglob("*")} == {0o2770, 0o660}
