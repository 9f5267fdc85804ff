"""When a node scans its state for damage."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace

import pytest

from kvraft.node import scans as running
from kvraft.node.scan_results import ScanResults
from kvraft.node.scans import Scan, Scans
from kvraft.node.settings import NodeSettings
from kvraft.server import scans
from kvraft.storage.interfaces import Cleaned
from kvraft.storage.shard_digests import ShardDigests
from kvraft.storage.state import FIRST_GENERATION, create_rewrite_target, open_state

HOUR_S, DAY_S, START_S = 3_600, 86_400, 1_800_000_000


def scan_times(monkeypatch: pytest.MonkeyPatch, node_id: int, verified_s: float, uptime_s: int) -> list[int]:
    """Returns when a member of three scans in 3 days, if it is restarted after each `uptime_s`."""
    node = SimpleNamespace(
        node_id=node_id,
        members=SimpleNamespace(members=(1, 2, 3)),
        scans=SimpleNamespace(verified_s=verified_s),
    )
    times, clock = [], SimpleNamespace()
    monkeypatch.setattr(scans, "time", clock)
    for now_s in range(0, 3 * DAY_S, 60):
        clock.time, clock.monotonic = (START_S + now_s).__float__, now_s.__float__
        if scans._is_due(node, DAY_S, 0.4, now_s - now_s % uptime_s):
            node.scans.verified_s = START_S + now_s
            times.append(now_s)
    return times


@pytest.mark.parametrize("uptime_s", [2 * HOUR_S, 10 * DAY_S])
def test_members_scan_daily_and_in_turns(monkeypatch: pytest.MonkeyPatch, uptime_s: int) -> None:
    by_member = [scan_times(monkeypatch, node_id, START_S, uptime_s) for node_id in (1, 2, 3)]
    assert [len(times) for times in by_member] == [3, 3, 3]
    assert all(later - earlier > 7 * HOUR_S for earlier, later in pairwise(sorted(sum(by_member, []))))  # noqa: RUF017


@pytest.mark.parametrize("verified_s", [START_S - 9 * DAY_S, START_S + 9 * DAY_S])
def test_an_outage_or_a_wrong_clock_is_made_up_for_one_by_one(monkeypatch, verified_s: int) -> None:
    firsts = [scan_times(monkeypatch, node_id, verified_s, DAY_S)[0] for node_id in (1, 2, 3)]
    assert max(firsts) < HOUR_S
    assert all(later - earlier >= 600 for earlier, later in pairwise(firsts))


def test_a_scan_releases_replaced_files_and_follows_the_writes(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(running, "SLICE_ROWS", 10)

    def write(count: int) -> None:
        for number in range(count):
            key = b"\x04%c\0row" % number
            store.put(key, b"%d" % store.applied.index, store.get(key))
        store.mark_applied(store.applied.index + 1, 1)
        store.flush_now()

    async def moment(at_that_moment: Callable[[], None]) -> object:
        at_that_moment()
        return store.view()

    async def story() -> None:
        replica = SimpleNamespace(store=store, machine=SimpleNamespace(revision=0))
        replica.scan_results = ScanResults(replica)
        node, scan = (
            SimpleNamespace(
                replica=replica, moment=moment, refusal=None, members=SimpleNamespace(voters=(1, 2))
            ),
            Scan(by_shard=True),
        )
        task, replaced = asyncio.create_task(Scans(node).run(scan)), store.read_snapshots
        await asyncio.sleep(0)
        store.begin_rewrite(lambda: create_rewrite_target(tmp_path), Cleaned(revision=0, time_ms=0))
        write(20)
        store.exchange(0, 0)
        while replaced:
            assert scan.rows < 50, "an erasure waits for the old files"
            await asyncio.sleep(0)
        write(250)
        await task

    with contextlib.closing(open_state(tmp_path, FIRST_GENERATION)) as store:
        store.history.begin(0, NodeSettings().history_limits)
        write(200)
        asyncio.run(story())
        write(30)
        expected = ShardDigests()
        for key, value in store.scan(b"", None):
            expected.replace(key, value, None)
        assert store.shard_digests.of(range(1_024)) == expected.of(range(1_024))
