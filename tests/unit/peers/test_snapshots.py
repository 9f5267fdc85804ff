"""The time limit of a snapshot transfer."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from concurrent.futures import Executor, Future
from types import SimpleNamespace
from typing import Any

import pytest

from kvraft.internal.v1 import raft_pb2
from kvraft.peers import snapshots
from kvraft.raft.ready import SendSnapshot
from kvraft.raft.types import NodeId, SnapshotMetadata, Term
from kvraft.storage.chunks import CHUNK_BYTES
from tests.support.fakes.skipping_loop import SkippingLoop
from tests.unit.rpc.fake_node import Rows


class Inline(Executor):
    def submit(self, work: Any, /, *arguments: Any, **_: Any) -> Future[Any]:
        future: Future[Any] = Future()
        future.set_result(work(*arguments))
        return future


@pytest.mark.parametrize(("part_s", "is_installed"), [(400, True), (86_400, False)])
def test_a_transfer_may_take_hours_unless_it_stalls(part_s: int, is_installed: bool) -> None:
    view = Rows()
    view.rows.update({b"%02d" % number: bytes(CHUNK_BYTES) for number in range(20)})

    async def install(parts: AsyncIterator[object], timeout: float | None = None) -> None:  # noqa: ASYNC109
        async with asyncio.timeout(timeout):
            async for _ in parts:
                await asyncio.sleep(part_s)

    applied = view.applied
    metadata = SnapshotMetadata(index=applied.index, term=applied.term, configuration=applied.configuration)
    order = SendSnapshot(target=NodeId(2), term=Term(2), snapshot=metadata)
    stub = SimpleNamespace(InstallSnapshot=install)
    with asyncio.Runner(loop_factory=SkippingLoop) as runner:
        assert runner.run(snapshots.send(stub, order, view, raft_pb2.Envelope(), Inline())) is is_installed
