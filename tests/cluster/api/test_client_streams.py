"""The Python client's presence and media streams on a secured cluster, through failovers."""

from __future__ import annotations

import hashlib
import io
import json
import os
import pty
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from kvctl.root import kvctl
from kvraft.client import (
    ContentType,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    PresenceVisibility,
    SyncClient,
)
from kvraft.testing import LocalCluster
from tests.cluster.support.harness import PATIENCE_S, tls_flags
from tests.cluster.support.media_site import MIB, content

FILE_BYTES_MAX = 32 * MIB


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(auth=True, flags=[f"--media-file-bytes-max={FILE_BYTES_MAX}"]) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def service(cluster: LocalCluster) -> Iterator[SyncClient]:
    with connect(cluster, cluster.service_token) as client:
        for user_id in ("ann", "bob", "eve"):
            client.sessions.register_device(user_id, "phone")
        yield client


def connect(cluster: LocalCluster, token: str, first: int = 1) -> SyncClient:
    """Returns a client whose streams start on the given node."""
    endpoints = [cluster.endpoint(each) for each in sorted(cluster.node_ids, key=lambda each: each != first)]
    return SyncClient(endpoints, tls=cluster.tls, token=token, timeout_s=PATIENCE_S)


def restart(cluster: LocalCluster, node_id: int) -> None:
    """Starts a killed node and waits until it serves, so that the next test can kill another."""
    cluster.start(node_id)
    with SyncClient(
        cluster.endpoint(node_id), tls=cluster.tls, token=cluster.service_token, timeout_s=PATIENCE_S
    ) as client:
        client.kv.get(b"config/any")


def test_a_presence_watch_yields_only_changes_across_a_leader_kill(
    cluster: LocalCluster, service: SyncClient
) -> None:
    leader = cluster.leader()
    lease_id = service.lease.grant(600).lease.lease_id
    service.sessions.open("eve", "phone", lease_id)
    with connect(cluster, cluster.user_token("ann"), leader) as ann:
        with pytest.raises(PermissionDenied):
            next(iter(ann.sessions.watch_presence("bob", ["eve"])))
        with ann.sessions.watch_presence("ann", ["bob", "eve"]) as watch:
            watchdog = threading.Timer(PATIENCE_S, watch.close)
            watchdog.daemon = True
            watchdog.start()
            changes = ((each.user_id, each.online) for each in watch)
            assert [next(changes), next(changes)] == [("bob", False), ("eve", True)]
            cluster.kill(leader)
            service.sessions.open("bob", "phone", lease_id)
            assert next(changes) == ("bob", True)
            service.settings.update("eve", presence_visibility=PresenceVisibility.NOBODY)
            assert next(changes) == ("eve", False)
            watchdog.cancel()
    restart(cluster, leader)


def test_transfers_continue_on_another_node(
    cluster: LocalCluster, service: SyncClient, tmp_path: Path
) -> None:
    data, source, copy = content(FILE_BYTES_MAX), tmp_path / "clip.mp4", tmp_path / "copy.mp4"
    source.write_bytes(data)
    victims: list[int] = []
    seen: list[int] = []

    def progress(done_bytes: int, total_bytes: int) -> None:
        seen.append(done_bytes)
        assert total_bytes == len(data)
        assert not copy.exists()
        if victims and done_bytes >= MIB:
            cluster.kill(victims.pop())

    victims.append(first := cluster.leader())
    with connect(cluster, cluster.user_token("ann"), first) as ann:
        media = ann.media.upload("ann", source, progress=progress)
        ann.messages.send("ann", to="bob", content_type=ContentType.VIDEO, media=media)
    assert (media.mime_type, media.sha256) == ("video/mp4", hashlib.sha256(data).digest())
    assert (seen.count(0), seen[-1]) == (2, len(data))
    usage = service.media.list("ann")
    assert ([each.ref for each in usage.files], usage.used_bytes) == ([media], len(data))
    restart(cluster, first)

    seen.clear()
    victims.append(second := cluster.leader())
    with connect(cluster, cluster.user_token("bob"), second) as bob:
        bob.media.download(media, copy, progress=progress)
    assert not victims
    assert seen == sorted(seen)
    assert copy.read_bytes() == data
    assert sorted(tmp_path.iterdir()) == [source, copy]
    restart(cluster, second)
    assert service.media.delete(media).deleted


def test_media_transfers_support_each_source_type_and_byte_ranges(
    cluster: LocalCluster, service: SyncClient
) -> None:
    data = content(MIB + 7)
    with connect(cluster, cluster.user_token("bob")) as bob:
        media = bob.media.upload("bob", data, media_id="same")
        positioned = io.BytesIO(b"head" + data)
        positioned.seek(4)
        assert bob.media.upload("bob", positioned, media_id="same") == media
        with subprocess.Popen(["head", "-c", "300000", "/dev/zero"], stdout=subprocess.PIPE) as pipe:
            assert pipe.stdout is not None
            assert bob.media.read(bob.media.upload("bob", pipe.stdout)) == bytes(300_000)
        for offset, length in ((0, 0), (5, 300_000), (MIB, 100), (len(data), 0)):
            assert bob.media.read(media, offset=offset, length=length) == data[offset:][: length or None]
        with pytest.raises(InvalidArgument) as refused:
            bob.media.upload("bob", bytes(FILE_BYTES_MAX + 1))
        assert refused.value.reason == "MEDIA_TOO_LARGE"
        with pytest.raises(PermissionDenied):
            bob.media.upload("ann", data)
    assert service.media.list("bob").used_files == 2
    gateway = cluster.gateway_url.removeprefix("http://")
    with SyncClient(gateway, token=cluster.user_token("bob"), timeout_s=PATIENCE_S) as bob:
        assert bob.media.read(bob.media.upload("bob", data)) == data
        assert bob.media.upload("bob", data, media_id="same") == media
        with pytest.raises(InvalidArgument, match="MEDIA_TOO_LARGE"):
            bob.media.upload("bob", bytes(FILE_BYTES_MAX + 1))
        with bob.sessions.watch_presence("bob", ["nobody"]) as watch:
            assert not next(iter(watch)).online


def test_a_failed_transfer_leaves_nothing_behind(service: SyncClient, tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.write_bytes(content(MIB))
    with pytest.raises(InvalidArgument) as refused:
        service.media.upload("eve", file, progress=lambda *_: file.write_bytes(b"truncated"))
    assert refused.value.reason == "MEDIA_SIZE_MISMATCH"
    assert service.media.list("eve").used_files == 0
    empty = service.media.upload("eve", b"")
    assert (empty.size_bytes, service.media.read(empty)) == (0, b"")
    assert service.media.delete(empty)
    with pytest.raises(TypeError, match="text mode"), file.open() as text:
        service.media.upload("eve", text)  # type: ignore[arg-type]

    media = service.media.upload("eve", content(MIB))
    with pytest.raises(NotFound):
        service.media.download(media, file, viewer_id="bob")
    with pytest.raises(FailedPrecondition, match="MEDIA_CHECKSUM_MISMATCH"):
        service.media.download(replace(media, sha256=bytes(32)), file)
    with pytest.raises(ZeroDivisionError):
        service.media.download(media, file, progress=lambda *_: 1 / 0)
    with pytest.raises(ValueError, match="does not name a file in kvraft"):
        service.media.download("s3://bucket/key", file)
    assert {each: each.read_bytes() for each in tmp_path.iterdir()} == {file: b"truncated"}


def test_kvctl_sends_and_downloads_a_file(cluster: LocalCluster, service: SyncClient, tmp_path: Path) -> None:
    token, picture, copy = tmp_path / "token", tmp_path / "picture.png", tmp_path / "copy"
    token.write_text(cluster.admin_token)
    picture.write_bytes(data := content(MIB))
    service.sessions.register_device("kim", "phone")
    flags = [
        "--endpoints",
        cluster.endpoints,
        "--timeout",
        "60",
        "--token-file",
        str(token),
        *tls_flags(cluster.tls),
    ]

    def run(*words: str | Path, stdin: bytes = b"", exit_code: int = 0) -> Result:
        result = CliRunner().invoke(kvctl, [*flags, *map(str, words)], input=stdin, catch_exceptions=False)
        assert (result.exit_code, bool(result.stderr)) == (exit_code, exit_code != 0), result.stderr
        return result

    send = ("msg", "send", "kim", "eve", "look", "--file", picture, "--id", "m1")
    assert run(*send).stdout == "m1  queued for 1 device\n"
    assert run(*send).stdout == "m1  queued for 1 device (duplicate)\n"
    uri = json.loads(run("media", "list", "kim", "-o", "json").stdout)["ref"]["uri"]
    assert run("msg", "pull", "eve", "phone").stdout.endswith(f"kim: <image {uri}> look\n")
    assert run("media", "download", uri, "--offset", "3", "--length", "5").stdout_bytes == data[3:8]
    assert f"bytes     {MIB}\n" in run("media", "info", uri, "--viewer", "eve").stdout
    assert run("media", "list", "kim", "--usage").stdout.startswith(f"files  1\nbytes  {MIB}\n")
    run("media", "download", uri, "-f", copy, "--viewer", "bob", exit_code=1)
    run("media", "download", uri, "-f", tmp_path / "no" / "folder", exit_code=2)
    run("media", "info", "kim/picture", exit_code=2)
    run("media", "upload", "kim", "-", exit_code=2)
    assert (
        run("media", "upload", "kim", "-", "--id", "note", stdin=b"x").stdout == "kvraft://media/kim/note\n"
    )
    assert not copy.exists()

    shown = on_a_terminal(*flags, "media", "download", uri, "-f", str(copy), "--viewer", "eve")
    assert b"downloading" in shown
    assert b"1.0 of 1.0 MB" in shown
    assert copy.read_bytes() == data
    assert run("media", "delete", uri).stdout == "deleted\n"
    named = run("media", "upload", "kim", "-", "--name", "résumé.txt", stdin=b"x").stdout.strip()
    assert "name      résumé.txt\n" in run("media", "info", named).stdout
    assert run("media", "adopt").stdout == "adopted the media store\n"


def on_a_terminal(*arguments: str) -> bytes:
    """Runs kvctl and returns what it shows."""
    ours, theirs = pty.openpty()
    environment = {**os.environ, "TERM": "xterm", "COLUMNS": "120"}
    with subprocess.Popen(
        [sys.executable, "-m", "kvctl", *arguments], stdout=theirs, stderr=theirs, env=environment
    ):
        os.close(theirs)
        shown = b""
        with suppress(OSError):  # the end of a terminal's output
            while chunk := os.read(ours, 4096):
                shown += chunk
    os.close(ours)
    return shown
