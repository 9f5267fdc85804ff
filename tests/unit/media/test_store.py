"""The object store and its settings, without a server. tests/cluster/messaging/test_media.py has one."""

from __future__ import annotations

import asyncio
import errno
import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from kvraft.config import reader
from kvraft.config.settings import ServerConfig
from kvraft.config.values import ConfigError
from kvraft.local.ports import free_ports
from kvraft.media.settings import MediaSettings
from kvraft.media.store import MediaStore, StoreError

STORE_ID, NAME = bytes(16), bytes(range(16))
NODE = {"node_id": "1", "cluster_name": "c", "data_dir": "/data", "initial_members": "1=[::1]:1,[::1]:2"}


def test_a_directory_finds_and_deletes_an_object_that_has_only_a_temporary_file(tmp_path: Path) -> None:
    with closing(MediaStore(MediaSettings(location=str(tmp_path / "media")))) as store:
        assert asyncio.run(store.marker(STORE_ID)) is None
        asyncio.run(store.put(STORE_ID, NAME, 0, b"content"))
        assert asyncio.run(store.read(STORE_ID, NAME, 1, 3)) == b"ont"
        assert [asyncio.run(store.read(STORE_ID, NAME, start, 3)) for start in (5, 7)] == [None, None]
        (part,) = tmp_path.glob("media/*/*/*/0")
        part.rename(part.with_name("0#1"))
        assert asyncio.run(store.names(STORE_ID, 0)) == [NAME]
        for _ in range(2):
            asyncio.run(store.delete(STORE_ID, NAME))
        assert not part.parent.exists()


def test_a_directory_keeps_its_reserve(tmp_path: Path) -> None:
    for reserve_bytes, has_room in ((0, True), (1 << 60, False)):
        with closing(
            MediaStore(MediaSettings(location=str(tmp_path), disk_reserve_bytes=reserve_bytes))
        ) as store:
            assert asyncio.run(store.has_room(1)) is has_room


def test_an_unreachable_server_is_an_error_and_not_a_missing_object(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "hidden")
    monkeypatch.setattr("kvraft.media.bucket.RETRY_S", 0.1)
    settings = MediaSettings(location="s3://bucket", s3_endpoint=f"http://127.0.0.1:{free_ports(1)[0]}")
    with closing(MediaStore(settings)) as store, pytest.raises(StoreError, match=r"127\.0\.0\.1") as failed:
        asyncio.run(store.marker(STORE_ID))
    assert "hidden" not in str(failed.value)


def test_a_hung_store_does_not_delay_the_exit(tmp_path: Path) -> None:
    (tmp_path / STORE_ID.hex()).mkdir()
    os.mkfifo(tmp_path / STORE_ID.hex() / "OWNER")  # opening it blocks
    code = f"""if True:
        import asyncio
        from kvraft.media.store import MediaSettings, MediaStore
        store = MediaStore(MediaSettings(location={str(tmp_path)!r}))
        try:
            asyncio.run(asyncio.wait_for(store.marker({STORE_ID!r}), 0.2))
        except TimeoutError:
            store.close()
            print("hung")
    """
    ran = subprocess.run([sys.executable, "-c", code], capture_output=True, check=True, timeout=60)
    assert ran.stdout == b"hung\n"


def test_the_probe_accepts_only_a_directory_that_exists_or_can_be_created(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to("unmounted")
    for name in (".", "new/media"):
        with closing(MediaStore(MediaSettings(location=str(tmp_path / name)))) as store:
            asyncio.run(store.probe())
    for name in ("file", "file/media", "link"):
        with (
            closing(MediaStore(MediaSettings(location=str(tmp_path / name)))) as store,
            pytest.raises(StoreError, match="not a writable directory"),
        ):
            asyncio.run(store.probe())
    assert sorted(each.name for each in tmp_path.iterdir()) == ["file", "link"]


def test_the_probe_does_not_take_a_dead_mount_for_a_directory_to_create(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def dead(function):
        def call(path, **options):
            if Path(path).is_relative_to(tmp_path / "nas"):
                raise OSError(errno.ESTALE, "Stale file handle")
            return function(path, **options)

        return call

    for name in ("stat", "lstat"):
        monkeypatch.setattr(os, name, dead(getattr(os, name)))
    store = MediaStore(MediaSettings(location=str(tmp_path / "nas/media")))
    with closing(store), pytest.raises(StoreError, match="Stale file handle"):
        asyncio.run(store.probe())


def test_a_node_does_not_import_obstore_at_its_start() -> None:
    code = "import sys, kvraft.server.main; sys.exit('obstore' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


@pytest.mark.parametrize(
    ("flags", "problem"),
    [
        ({"media_store": "gs://bucket"}, "s3://BUCKET"),
        ({"media_store": "s3://bucket/../other"}, "s3://BUCKET"),
        ({"media_store": "/media", "media_s3_region": "eu"}, "not an s3:// URL"),
    ],
)
def test_invalid_media_store_setting_is_refused(flags: dict[str, str], problem: str) -> None:
    with pytest.raises(ConfigError, match=problem):
        reader.load(ServerConfig, None, {}, NODE | flags)


@pytest.mark.parametrize(
    ("variables", "extra_digit", "cause"),
    [
        ({"AWS_ACCESS_KEY_ID": "key\n"}, "", "AWS_ACCESS_KEY_ID contains a line break"),
        ({"AWS_SECRET_ACCESS_KEY": "hidden\r"}, "", "AWS_SECRET_ACCESS_KEY contains a line break"),
        ({"AWS_SESSION_TOKEN": "hidden\n"}, "", "AWS_SESSION_TOKEN contains a line break"),
        ({}, "0", "check the store's settings: .*InvalidPort"),
    ],
)
def test_a_malformed_credential_or_endpoint_is_a_store_error(
    variables: dict[str, str], extra_digit: str, cause: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    for name, value in ({"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "hidden"} | variables).items():
        monkeypatch.setenv(name, value)
    settings = MediaSettings(
        location="s3://bucket", s3_endpoint=f"http://127.0.0.1:{free_ports(1)[0]}{extra_digit}"
    )
    with closing(MediaStore(settings)) as store, pytest.raises(StoreError, match=cause) as failed:
        asyncio.run(store.probe())
    assert "hidden" not in str(failed.value)
