"""The log's writer, with its thread in C and without."""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from kvraft.node.disk import log_writer, worker
from kvraft.node.disk.log_writer import LogWriter
from kvraft.storage.errors import StorageError
from kvraft.storage.interfaces import LogWrite
from kvraft.storage.log import SegmentedLog
from kvraft.storage.log.segment import Segment
from tests.unit.storage.log_samples import IDENTITY, SEGMENT_BYTES, entry, hard_state, snapshot, write

EXTENSION = "kvraft.storage.write_thread"
PATIENCE_S = 20


@pytest.fixture(params=["in C", "in Python"], autouse=True)
def has_extension(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> bool:
    monkeypatch.setattr(worker, "RETRY_S", 0.01)
    if request.param == "in C":
        pytest.importorskip(EXTENSION, reason="the C extensions are not built")
        return True
    monkeypatch.setattr(log_writer, "HAS_WRITE_THREAD", False)
    return False


class Writing:
    """A log, and its writer."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.log = SegmentedLog.create(directory, IDENTITY, segment_bytes=SEGMENT_BYTES)
        self.failed = asyncio.get_running_loop().create_future()
        self.writer = LogWriter(self.log, asyncio.get_running_loop(), self.failed.set_result)

    def append(self, what: LogWrite) -> asyncio.Future:
        done = asyncio.get_running_loop().create_future()
        self.writer.append(what, lambda: done.set_result(None))
        return done

    @contextmanager
    def writing_to(self, path: str, flags: int) -> Iterator[None]:
        """Points the descriptor of the log's writes at another file."""
        descriptor = self.log._catalog.segments[-1]._writer._descriptor
        saved, other = os.dup(descriptor), os.open(path, flags)
        os.dup2(other, descriptor)
        yield
        os.dup2(saved, descriptor)
        os.close(saved)
        os.close(other)

    def recovered_entries(self, first: int = 1) -> list:
        self.writer.stop()
        self.log.close()
        log = SegmentedLog.open(self.directory, segment_bytes=SEGMENT_BYTES)
        try:
            assert log.recovered.torn_bytes == 0
            return log.entries(first, log.recovered.last_index, 1 << 30)
        finally:
            log.close()


def run(story, directory: Path) -> None:
    async def whole() -> None:
        async with asyncio.timeout(60):
            await story(Writing(directory))

    asyncio.run(whole())


def test_appends_are_recovered_across_segments(
    tmp_path: Path, has_extension: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    in_python, pwrite = [], os.pwrite
    monkeypatch.setattr(os, "pwrite", lambda *arguments: in_python.append(None) or pwrite(*arguments))

    async def story(writing: Writing) -> None:
        await writing.append(LogWrite(hard_state=hard_state(2)))
        for index in range(1, 101):
            await writing.append(write(index, index))
        await writing.append(write(100, 101, term=2))
        assert writing.recovered_entries() == [*map(entry, range(1, 100)), entry(100, 2), entry(101, 2)]

    run(story, tmp_path)
    assert len(in_python) < 30 if has_extension else len(in_python) > 100


def test_a_job_does_not_overtake_the_append_in_flight_and_the_next_append_waits_for_it(
    tmp_path: Path,
) -> None:
    async def story(writing: Writing) -> None:
        await writing.append(write(1, 1))
        second = writing.append(write(2, 2))
        writing.writer.run(lambda: writing.log.rebase(snapshot(1, 1)), lambda: None)
        await second
        await writing.append(write(3, 3))
        assert writing.log._catalog.base_index == 1
        assert writing.recovered_entries(2) == [entry(2), entry(3)]

    run(story, tmp_path)


@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="there is no /dev/full")
def test_an_append_waits_for_disk_space(tmp_path: Path) -> None:
    async def story(writing: Writing) -> None:
        await writing.append(write(1, 1))
        with writing.writing_to("/dev/full", os.O_WRONLY):
            second = writing.append(write(2, 2))
            while not writing.writer.is_stalled:  # noqa: ASYNC110
                await asyncio.sleep(0.001)
            assert not second.done()
        await second
        await writing.append(write(3, 3))
        assert not writing.failed.done()
        assert writing.recovered_entries() == [entry(1), entry(2), entry(3)]

    run(story, tmp_path)


def test_a_failed_append_is_neither_acknowledged_nor_retried(tmp_path: Path) -> None:
    async def story(writing: Writing) -> None:
        await writing.append(write(1, 1))
        with writing.writing_to(os.devnull, os.O_RDONLY):
            second = writing.append(write(2, 2))
            assert isinstance(await writing.failed, StorageError)
        with pytest.raises(StorageError, match="writes are disabled"):
            writing.log.append(write(2, 2))
        assert not second.done()
        assert writing.recovered_entries() == [entry(1)]

    run(story, tmp_path)


def test_stopping_waits_for_the_append_in_flight(tmp_path: Path) -> None:
    async def story(writing: Writing) -> None:
        await writing.append(write(1, 1))
        writing.append(write(2, 2))
        assert writing.recovered_entries() == [entry(1), entry(2)]

    run(story, tmp_path)


def test_a_stalled_read_in_another_thread_does_not_block_the_event_loop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_reading, may_end, read = threading.Event(), threading.Event(), Segment.read

    def stalled_read(segment: Segment, offset: int, length: int) -> bytes:
        is_reading.set()
        assert may_end.wait(PATIENCE_S), "the event loop has waited for the read"
        return read(segment, offset, length)

    async def story(writing: Writing) -> None:
        await writing.append(write(1, 1))
        with monkeypatch.context() as patch:
            patch.setattr(Segment, "read", stalled_read)
            reading = asyncio.create_task(asyncio.to_thread(writing.log.entries, 1, 1, 1 << 20))
            await asyncio.to_thread(is_reading.wait)
            await writing.append(write(2, 2))
            assert writing.log.size_bytes
            may_end.set()
            assert await reading == [entry(1)]
        assert writing.recovered_entries() == [entry(1), entry(2)]

    run(story, tmp_path)
