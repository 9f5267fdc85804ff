"""Tests the parsing of strace output, the crash points derived from it, and the check for unsafe retries."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.faults.crashpoints.strace import Call, Point, parse
from tests.faults.crashpoints.sweep import assert_not_repeated, points_of

OUTPUT = """\
11  pwrite64(7</data/log/1.log>, ""..., 320, 448) = 320
12  fdatasync(8</data/log/spare.tmp> <unfinished ...>
11  rename("/data/log/spare.tmp", "/data/log/next.tmp") = 0
12  <... fdatasync resumed>)          = -1 EIO (Input/output error) (INJECTED)
11  pwrite64(9</data/log/1.log>, ""..., 192, 0) = ?
11  +++ killed by SIGKILL +++
12  +++ exited with 0 +++
11  pwrite64(9</da"""
FILES = {
    "segment": [Path("/data/log/1.log")],
    "spare.tmp": [Path("/data/log/spare.tmp")],
}


def test_interleaved_syscalls_are_parsed_in_start_order() -> None:
    calls = parse(OUTPUT.splitlines(keepends=True)[:-1])
    assert [(call.thread_id, call.name) for call in calls] == [
        (11, "pwrite64"),
        (12, "fdatasync"),
        (11, "rename"),
        (11, "pwrite64"),
    ]
    assert [call.is_injected for call in calls] == [False, True, False, False]
    assert calls[2].path == Path("/data/log/spare.tmp")


def test_crash_points_are_counted_per_thread_syscall_and_file() -> None:
    assert points_of(parse(OUTPUT.splitlines()[:-1]), FILES, 11) == {
        Point("segment", "pwrite64", 1, in_loop=True),
        Point("segment", "pwrite64", 2, in_loop=True),
        Point("spare.tmp", "fdatasync", 1, in_loop=False),
        Point("spare.tmp", "rename", 1, in_loop=True),
    }


def test_strace_line_without_a_thread_id_is_parsed() -> None:
    (call,) = parse(['rmdir("/data/state/00000001") = -1 EIO (Input/output error) (INJECTED)\n'])
    assert (call.thread_id, call.name, call.is_injected) == (0, "rmdir", True)


def test_identical_calls_of_worker_threads_share_crash_points() -> None:
    calls = [Call(thread_id, "fsync", "5</data/log/1.log>) = 0") for thread_id in (11, 12, 12)]
    assert points_of(calls, FILES, 10) == {
        Point("segment", "fsync", 1, in_loop=False),
        Point("segment", "fsync", 2, in_loop=False),
    }


def test_retry_of_a_failed_sync_is_detected() -> None:
    failed = Call(11, "fdatasync", "7</data/log/1.log>) = -1 EIO (Input/output error) (INJECTED)")
    retry = Call(11, "fdatasync", "7</data/log/1.log>) = 0")
    other_thread = Call(12, "fdatasync", "7</data/log/1.log>) = 0")
    assert_not_repeated([failed, other_thread], Point("segment", "fdatasync", 1, in_loop=False))
    with pytest.raises(AssertionError, match="after fdatasync failed"):
        assert_not_repeated([failed, retry], Point("segment", "fdatasync", 1, in_loop=False))


def test_lmdb_may_write_back_its_old_root_and_nothing_more() -> None:
    failed = Call(11, "pwrite64", "7</data/data.mdb>, 120, 32) = -1 EIO (Input/output error) (INJECTED)")
    point = Point("data.mdb", "pwrite64", 1, in_loop=False)
    assert_not_repeated([failed, Call(11, "pwrite64", "7</data/data.mdb>, 120, 32) = 120")], point)
    with pytest.raises(AssertionError, match="after pwrite64 failed"):
        assert_not_repeated([failed, Call(11, "fdatasync", "7</data/data.mdb>) = 0")], point)
