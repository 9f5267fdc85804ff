"""Retries, probes and garbage collection against a small S3 server. It has no DeleteObjects and refuses to
delete some keys."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from types import SimpleNamespace
from urllib.parse import parse_qs, urlsplit

import pytest

from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import features
from kvraft.machine.results import Answer, UserDataResult
from kvraft.machine.users.media import media_rows
from kvraft.media.settings import MediaSettings
from kvraft.media.store import MediaStore, StoreError
from kvraft.rpc.users.media import media_keeper
from tests.cluster.support.harness import eventually
from tests.unit.machine.plain_state import PlainState

STORE_ID = bytes(16)
NAMES = [bytes([number]) * 16 for number in range(6)]


def part_key(name: bytes, part: int) -> str:
    return f"{STORE_ID.hex()}/{name[:1].hex()}/{name.hex()}/{part}"


class Bucket(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        (prefix,) = parse_qs(urlsplit(self.path).query)["prefix"]
        listed = "".join(
            f"<Contents><Key>{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            for key in sorted(self.server.keys.copy())
            if key.startswith(prefix)
        )
        self.respond(200, f"<ListBucketResult>{listed}</ListBucketResult>".encode())

    def do_PUT(self) -> None:
        status = self.server.put_failures.pop() if self.server.put_failures else 200
        if status == 200:
            self.server.keys.add(self.path.removeprefix("/bucket/"))
        self.respond(status)

    def do_POST(self) -> None:
        self.respond(405)

    def do_DELETE(self) -> None:
        key = self.path.removeprefix("/bucket/")
        self.server.keys.difference_update({key} - self.server.held)
        self.respond(403 if key in self.server.held else 204)

    def respond(self, status: int, body: bytes = b"") -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", "1")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Nothing is logged."""


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch) -> Iterator[ThreadingHTTPServer]:
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "hidden")
    with ThreadingHTTPServer(("127.0.0.1", 0), Bucket) as server:
        server.keys = {part_key(name, part) for name in NAMES for part in range(2)}
        server.held = {part_key(NAMES[0], 0)}
        server.put_failures = []
        Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


def store_of(bucket: ThreadingHTTPServer) -> closing[MediaStore]:
    endpoint = f"http://127.0.0.1:{bucket.server_port}"
    return closing(MediaStore(MediaSettings(location="s3://bucket", s3_endpoint=endpoint)))


def test_garbage_deletion_retries_are_limited_by_time_not_count(bucket: ThreadingHTTPServer) -> None:
    bucket.put_failures = [503] * 5
    with store_of(bucket) as store:
        asyncio.run(store.put(STORE_ID, NAMES[0], 7, b""))
    assert part_key(NAMES[0], 7) in bucket.keys


def test_the_probe_finds_missing_write_access_and_leaves_nothing(bucket: ThreadingHTTPServer) -> None:
    before, bucket.put_failures = set(bucket.keys), [403]
    with store_of(bucket) as store:
        with pytest.raises(StoreError):
            asyncio.run(store.probe())
        asyncio.run(store.probe())
    assert bucket.keys == before


@pytest.mark.parametrize("leads", [True, False])
def test_undeletable_object_does_not_block_other_deletions(
    leads: bool, bucket: ThreadingHTTPServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in (("POLL_S", 0.002), ("RETRY_S", 0.02), ("RETRY_S_MAX", 0.05), ("_BATCH", 2)):
        monkeypatch.setattr(media_keeper, name, value)
    state = PlainState()

    async def write(command: bytes, **_: object) -> Answer:
        for entry in Command.FromString(command).user_data.forget_media.entries:
            state.delete(media_rows.GARBAGE + entry, b"")
        return Answer(1, UserDataResult("forget_media", Command()))

    async def owned_id() -> bytes:
        return STORE_ID

    async def collects(added: range, left: int) -> None:
        async def is_done() -> bool:
            return len(list(media_rows.garbage(state))) == left

        for revision in added:
            state.put(media_rows.garbage_key(revision, NAMES[revision]), b"", None)
        await eventually(is_done, "the garbage is collected", 10)

    async def story() -> None:
        task = asyncio.create_task(keeper.collect_garbage())
        await collects(range(5), 1)
        await collects(range(5, 6), 1)
        assert bucket.keys == bucket.held
        assert (len(keeper.undeletable), keeper.counts["deleted_files"]) == (1, 5)
        assert keeper.counts["store_errors"] > 0
        bucket.held = set()
        await collects(range(0), 0)
        assert (bucket.keys, keeper.undeletable) == (set(), {})
        task.cancel()

    node = SimpleNamespace(
        state=state,
        cells=SimpleNamespace(cell_id=0),
        refusal=None,
        feature_level=features.LATEST,
        leads=leads,
        write=write,
    )
    endpoint = f"http://127.0.0.1:{bucket.server_port}"
    keeper = media_keeper.MediaKeeper(node, MediaSettings(location="s3://bucket", s3_endpoint=endpoint))
    monkeypatch.setattr(keeper, "owned_id", owned_id)
    with closing(keeper.store):
        asyncio.run(story())
