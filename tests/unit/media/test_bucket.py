"""Transfers to and from a bucket whose requests fail, through the archive's store and the media store."""

from __future__ import annotations

import asyncio
import itertools
import os
import random
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from kvraft.backup.archive import store as archive
from kvraft.media.settings import MediaSettings
from kvraft.media.store import MediaStore
from tests.unit.backup_writer.bucket import Bucket, serving

DATA = random.Random(1).randbytes(400_000)
CHUNKS = [DATA[start : start + 50_000] for start in range(0, len(DATA), 50_000)]
KEY, RETRY_S = "chat.archive/file", 0.02
STORE_ID, NAME = b"s" * 16, b"n" * 16
TRANSIENT = ["InternalError", "SlowDown", "RequestTimeout", "OperationAborted", "reset", "lose"]


@pytest.fixture
def scale(monkeypatch: pytest.MonkeyPatch):
    def set_times(**seconds: float) -> None:
        for name, value in seconds.items():
            monkeypatch.setattr(f"kvraft.media.bucket.{name}", value)

    return set_times


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch, scale) -> Iterator[Bucket]:
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "test")
    scale(RETRY_S=RETRY_S, BACKOFF_S_MIN=0.001, BACKOFF_S_MAX=0.005, PROBE_S=60)
    monkeypatch.setattr(archive, "_PART_BYTES", 100_000)
    with serving() as server:
        server.part_bytes_min = 100_000
        yield server


@pytest.fixture
def store(bucket: Bucket) -> archive.Store:
    return archive.open_store("s3://bucket", "chat", bucket.endpoint)


@pytest.fixture
def media(bucket: Bucket) -> Iterator[MediaStore]:
    with closing(MediaStore(MediaSettings(location="s3://bucket", s3_endpoint=bucket.endpoint))) as store:
        yield store


def fail(bucket: Bucket, words: str, *faults: str | None) -> list[str | None]:
    """Gives the faults to the next requests with these words, each later than `RETRY_S` after its start.
    Returns the list of those that are still to come."""
    left = list(faults)

    def fault(request: str) -> str | None:
        if words not in request or not left:
            return None
        time.sleep(2 * RETRY_S)
        return left.pop(0)

    bucket.fault = fault
    return left


def test_a_download_resumes_for_as_long_as_it_makes_progress(
    bucket: Bucket, store: archive.Store, tmp_path: Path
) -> None:
    bucket.objects[KEY] = DATA
    left = fail(bucket, "GET", *["cut", "InternalError"] * 8)
    assert store.local_path("file", tmp_path / "copy").read_bytes() == DATA
    assert left == []


def test_a_download_resumes_after_its_connection_stalls(bucket: Bucket, store: archive.Store, scale) -> None:
    scale(TIMEOUT_S=0.5)
    bucket.objects[KEY] = DATA
    fail(bucket, "GET", "stall")
    assert store.read("file", 300_000) == DATA[:300_000]


@pytest.mark.parametrize("other", [DATA[::-1], b"short"], ids=["same size", "shorter"])
def test_an_object_that_changes_is_not_spliced(bucket: Bucket, store: archive.Store, other: bytes) -> None:
    def fault(_: str) -> str | None:
        is_first = bucket.requests["GET"] == 1
        bucket.objects[KEY] = DATA if is_first else other
        return "cut" if is_first else None

    bucket.fault = fault
    with pytest.raises(OSError, match="changed during its download"):
        store.read("file")


def test_an_empty_object_has_an_empty_start(store: archive.Store) -> None:
    store.write("file", ())
    assert store.read("file") == store.read("file", 10) == b""


def test_a_listing_resumes_after_its_last_name(bucket: Bucket, store: archive.Store) -> None:
    sizes = {f"cell0/{number:02}": number for number in range(20)}
    bucket.objects = {f"chat.archive/{name}": bytes(size) for name, size in sizes.items()}
    bucket.page_keys = 3
    fail(bucket, "GET", *[None, "cut"] * 6)
    assert store.listing("cell0") == sizes
    assert bucket.requests["GET"] == 7 + 6


def test_a_long_listing_is_complete_if_continuation_tokens_are_wrong(
    bucket: Bucket, store: archive.Store
) -> None:
    sizes = {f"cell0/history/{number:04}": 0 for number in range(2_001)}
    bucket.objects = {f"chat.archive/{name}": b"" for name in sizes}
    bucket.has_wrong_tokens = True
    assert store.listing("cell0") == sizes
    assert bucket.requests["GET"] == 3


@pytest.mark.parametrize("fault", TRANSIENT)
def test_each_single_request_is_retried(bucket: Bucket, store: archive.Store, fault: str) -> None:
    fail(bucket, "PUT", fault)
    store.write("file", [b"data"])
    fail(bucket, "GET", fault)
    assert store.read("file") == b"data"
    fail(bucket, "GET", fault)
    assert archive.cluster_names("s3://bucket", bucket.endpoint) == ["chat"]
    fail(bucket, "DELETE", fault)
    store.delete("file")
    assert bucket.objects == {}


def test_a_media_part_survives_late_failures(bucket: Bucket, media: MediaStore) -> None:
    fail(bucket, "PUT", "InternalError", "reset")
    asyncio.run(media.put(STORE_ID, NAME, 0, DATA))
    fail(bucket, "GET", "cut", "cut")
    assert asyncio.run(media.read(STORE_ID, NAME, 10, 300_000)) == DATA[10:300_010]
    fail(bucket, "GET", "cut")
    assert asyncio.run(media.names(STORE_ID, NAME[0])) == [NAME]


@pytest.mark.parametrize(
    ("words", "fault"),
    [
        *(("?uploads", each) for each in ("InternalError", "cut")),
        *(("partNumber=3", each) for each in ("InternalError", "SlowDown", "reset", "lose")),
        *((f"POST /bucket/{KEY}?uploadId", each) for each in ("InternalError", "lose", "cut")),
    ],
)
def test_a_multipart_upload_survives_a_late_failure_of_each_step(
    bucket: Bucket, store: archive.Store, words: str, fault: str
) -> None:
    left = fail(bucket, words, fault)
    store.write("file", CHUNKS)
    assert left == []
    assert bucket.objects == {KEY: DATA}


@pytest.mark.parametrize("words", ["partNumber=4", f"POST /bucket/{KEY}?uploadId"])
@pytest.mark.parametrize("fault", ["InternalError", "AccessDenied"])
def test_a_failed_upload_leaves_nothing(bucket: Bucket, store: archive.Store, words: str, fault: str) -> None:
    bucket.fault = lambda request: fault if words in request else None
    with pytest.raises(OSError, match=fault):
        store.write("file", CHUNKS)
    assert bucket.objects == {}
    assert bucket.uploads == {}


def test_an_earlier_object_is_not_taken_for_a_failed_upload(bucket: Bucket, store: archive.Store) -> None:
    bucket.objects[KEY] = DATA[::-1]
    fail(bucket, f"POST /bucket/{KEY}?uploadId", "AccessDenied")
    with pytest.raises(OSError, match="AccessDenied"):
        store.write("file", CHUNKS)


@pytest.mark.parametrize("abort_fault", [None, "AccessDenied"])
def test_an_upload_whose_source_fails_raises_that_error_and_stores_nothing(
    bucket: Bucket, store: archive.Store, abort_fault: str | None
) -> None:
    def chunks() -> Iterator[bytes]:
        yield from CHUNKS
        raise LookupError("the source")

    fail(bucket, "DELETE", abort_fault)
    with pytest.raises(LookupError, match="the source"):
        store.write("file", chunks())
    assert bucket.objects == {}


@pytest.mark.parametrize(("fault", "requests_max"), [("AccessDenied", 1), ("InternalError", 8), ("hang", 2)])
def test_a_dead_bucket_fails_after_few_requests(
    bucket: Bucket, store: archive.Store, scale, fault: str, requests_max: int
) -> None:
    if fault == "hang":
        scale(TIMEOUT_S=0.1, PROBE_S=0.1)
    bucket.fault = lambda _: fault
    for call in (store.listing, store.read, store.delete, lambda name: store.write(name, ())):
        with pytest.raises(OSError, match=r"127\.0\.0\.1"):
            call("file")
    assert bucket.requests.total() <= 4 * requests_max


def test_a_multipart_upload_ends_when_the_bucket_hangs(bucket: Bucket, store: archive.Store, scale) -> None:
    scale(TIMEOUT_S=0.2, PROBE_S=0.05)
    bucket.fault = lambda _: "hang" if bucket.uploads else None
    with pytest.raises(OSError, match="has stopped responding"):
        store.write("file", CHUNKS)
    assert bucket.objects == {}


def test_a_multipart_upload_continues_while_small_requests_are_slow(
    bucket: Bucket, store: archive.Store, scale, monkeypatch: pytest.MonkeyPatch
) -> None:
    scale(PROBE_S=0.01)
    clock = SimpleNamespace(monotonic=itertools.count(step=60).__next__, sleep=time.sleep)
    monkeypatch.setattr("kvraft.media.bucket.time", clock)  # each probe seems to take a minute
    probed = threading.Event()

    def delay(request: str) -> None:
        if "PROBE" in request:
            time.sleep(0.05)
            probed.set()
        elif "partNumber=4" in request:
            probed.wait()

    bucket.fault = delay
    store.write("file", CHUNKS)
    assert bucket.objects == {KEY: DATA}


def test_uploads_on_a_slow_link_have_the_long_timeout_until_one_is_quick(
    bucket: Bucket, media: MediaStore, scale
) -> None:
    scale(TIMEOUT_S=0.1)
    bucket.fault = lambda request: time.sleep(0.2) if "PUT" in request else None
    for part in range(2):
        asyncio.run(media.put(STORE_ID, NAME, part, DATA))
    assert bucket.requests["PUT"] <= 3
    scale(TIMEOUT_S=1_000)  # as if the link had recovered
    asyncio.run(media.put(STORE_ID, NAME, 2, DATA))
    scale(TIMEOUT_S=0.1)
    left = fail(bucket, "PUT", "hang")
    asyncio.run(media.put(STORE_ID, NAME, 3, DATA))
    assert left == []


def test_a_part_whose_connection_hangs_is_sent_again(bucket: Bucket, store: archive.Store, scale) -> None:
    scale(SLOW_TIMEOUT_S=0, _UPLOAD_BYTES_PER_S_MIN=200_000)  # 1 s for the 2 parts in flight
    left = fail(bucket, "partNumber=2", "hang")
    store.write("file", CHUNKS)
    assert left == []
    assert bucket.objects == {KEY: DATA}
