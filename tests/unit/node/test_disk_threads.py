"""The disk in threads: what takes long never runs in the loop's."""

from __future__ import annotations

import asyncio
import threading
from pathlib import Path

import pytest

from kvraft.node.disk_threads import ThreadedDisk
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index, NodeId, SnapshotMetadata, Term
from kvraft.storage.interfaces import Identity
from kvraft.storage.state import FIRST_GENERATION, LayeredState, open_state, receive_state
from tests.support.fakes.memory_engine import MemoryEngine
from tests.support.fakes.memory_log import MemoryLog

METADATA = SnapshotMetadata(index=Index(7), term=Term(3), configuration=Configuration.of((NodeId(1),)))
IDENTITY = Identity(
    cluster_id=1, cluster_name="test", node_id=1, incarnation=1, founders=Configuration.of((1,))
)


class BusyState(LayeredState):
    """Its flush takes until it is let go."""

    def __init__(self) -> None:
        super().__init__(MemoryEngine(), configuration=Configuration.of((1,)))
        self.may_end = threading.Event()

    def flush(self) -> None:
        self.may_end.wait()


def test_a_superseded_state_is_deleted_behind_the_flush_in_flight(tmp_path: Path) -> None:
    state = open_state(tmp_path, FIRST_GENERATION, configuration=Configuration.of((1,)))
    receiver = receive_state(tmp_path)
    receiver.finish(METADATA, 0)
    busy = BusyState()
    with asyncio.Runner() as runner:
        disk = ThreadedDisk(
            log=MemoryLog(IDENTITY),
            state=state,
            state_directory=tmp_path,
            loop=runner.get_loop(),
            on_failure=pytest.fail,
        )
        disk.flush_state(busy)
        received = disk.open_state(receiver.generation)
        assert received.applied.index == 7
        assert sorted(path.name for path in tmp_path.iterdir()) == ["00000001", "00000002"]
        busy.may_end.set()
        disk.close(flush=False)
    assert [path.name for path in tmp_path.iterdir()] == ["00000002"]
