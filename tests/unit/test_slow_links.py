"""Catch-up, snapshots, archive bases and imports on a slow or failing link, in virtual time."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Coroutine
from contextlib import suppress
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from kvctl.import_export.message_import import Importer, Plan, Policy
from kvraft.backup_writer.archiver import Archiver
from kvraft.client import DeadlineExceeded
from kvraft.peers import snapshots
from kvraft.peers.network import PeerNetwork
from kvraft.raft.events import Unreachable
from kvraft.raft.messages import AppendEntries
from tests.sim.cells.virtual_loop import VirtualLoop
from tests.unit.raft.harness import Cluster, heartbeat_response


def seconds_of(story: Coroutine) -> float:
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(story)
        return runner.get_loop().time()


def test_a_lagging_follower_gets_one_small_probe_and_catches_up_although_it_is_lost() -> None:
    cluster = Cluster(3)
    cluster.elect(1)
    cluster.isolate(2)
    for _ in range(20):
        cluster.propose(1, bytes(50_000))
    cluster.deliver_all()
    cluster.heal()
    cluster.step(1, Unreachable(peer=2))
    for _ in range(5):
        cluster.receive(heartbeat_response(2, term=1, round=0))
    appends = [each for each in cluster.network if isinstance(each, AppendEntries)]
    assert 50_000 < sum(entry.size_bytes for each in appends for entry in each.entries) < 150_000
    cluster.network.clear()
    cluster.pass_ms(500)
    assert cluster[2].log_terms == cluster[1].log_terms


@pytest.mark.parametrize(("is_connected", "expected_s"), [(True, [25, 50, 75, 85]), (False, [25] * 4)])
def test_failing_snapshots_back_off_unless_the_follower_restarts(
    is_connected: bool, expected_s: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshots, "send", lambda *_, **__: asyncio.sleep(25, False))
    network = Mock(_links={2: Mock(wasted_s=0, append=SimpleNamespace(is_connected=is_connected))})
    taken_s = [seconds_of(PeerNetwork._send_snapshot(network, Mock(target=2), Mock())) for _ in expected_s]
    assert taken_s == pytest.approx(expected_s, abs=0.2)
    assert network.node.replica.snapshot_sent.call_count == len(expected_s)


def test_failing_archive_bases_back_off_until_one_succeeds() -> None:
    async def write_base(key: bytes) -> None:
        await asyncio.sleep(25)
        if not key:
            raise OSError

    async def attempt(key: bytes) -> None:
        with suppress(OSError):
            await Archiver._attempt_base(archiver, key)

    archiver = SimpleNamespace(_backoff_s=0, _watch=None, _write_base=write_base)
    assert [seconds_of(attempt(key)) for key in (b"", b"", b"", b"k", b"k")] == [25, 50, 75, 85, 25]


def test_an_import_makes_smaller_calls_after_a_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    sizes, sent = [], []

    async def send_in_order(messages: list) -> list:
        sizes.append(sum(len(each.payload) for each in messages))
        assert sum(sizes) < 3 * 2_000_000
        if sizes[-1] > 200_000:
            raise DeadlineExceeded("too slow", reason="DEADLINE_EXCEEDED")
        sent.extend(each.message_id for each in messages)
        return [Mock(duplicate=False, device_results=(), queued_devices=1, pending_members=0)] * len(messages)

    monkeypatch.setattr(asyncio, "to_thread", lambda call, *rest: asyncio.sleep(0, call(*rest)))
    plan = Plan(
        name=b"",
        device_id="",
        register=False,
        concurrency=100,
        bad_lines=Policy.SKIP,
        full_queues=Policy.WAIT,
        patience_s=600,
        ignored_fields=(),
    )
    ids, line = (
        [f"m{each}" for each in range(100)],
        {"from": "ann", "to": "bob", "type": "TEXT", "text": "x" * 20_000},
    )
    messages = Mock(send_in_order=send_in_order, queues=AsyncMock(return_value=Mock(queues=[])))
    importer = Importer(Mock(messages=messages), plan, pytest.fail)
    seconds_of(importer.run((json.dumps(line | {"id": each}) for each in ids), 0))
    assert sent == ids
