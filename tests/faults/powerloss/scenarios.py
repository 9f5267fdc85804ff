"""The runs that are recorded."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

from kvraft.api.addresses import MemberAddresses
from kvraft.client import Client, OutcomeUnknown
from kvraft.machine import features
from kvraft.storage.data_directory import DataDirectory
from kvraft.storage.interfaces import Identity
from kvraft.storage.log import SegmentedLog
from tests.cluster.support.absence import AbsenceLoad
from tests.cluster.support.harness import eventually
from tests.cluster.support.paused_backup import paused_backup
from tests.faults.powerloss import strace
from tests.faults.powerloss.checker import Recording, interrupted, write_image
from tests.faults.powerloss.disk import Chosen, Disk, Image
from tests.faults.powerloss.events import Ack, Event, Sync
from tests.faults.powerloss.nodes import (
    PATIENCE_S,
    SEGMENT_BYTES,
    Load,
    TracedNodes,
    compacted,
    leader_known,
    logged,
)
from tests.faults.powerloss.recovery import Model
from tests.faults.powerloss.translation import acks_of, events_of

SEED = 1
ATTEMPTS = 3

T = TypeVar("T")


def recorded(scenario: Callable[[Path], T], directory: Path) -> T:
    """Returns the recording of a run in which every write's outcome is known. On a very busy machine, a
    leader may stall long enough to be deposed during a write; the run is then repeated.
    """
    attempt = 1
    while True:
        attempt_directory = directory / str(attempt)
        attempt_directory.mkdir(parents=True)
        try:
            return scenario(attempt_directory)
        except OutcomeUnknown:
            if attempt == ATTEMPTS:
                raise
            attempt += 1


def one_node(directory: Path, puts: int) -> Recording:
    """One node is created, written to, killed while it flushes and compacts, restarted and stopped."""
    load = Load(SEED)
    with TracedNodes(directory, 1) as nodes:
        # However slow the machine is, some writes in two segments are acknowledged before the first flush.
        nodes.start(1, "--flush-interval-ms=600000")

        async def run() -> None:
            await load.put(nodes.client(), 3, writers=1, large_bytes=70_000)
            nodes.kill(1)
            nodes.start(1)
            await load.put(nodes.client(), puts, large_bytes=70_000)
            nodes.kill(1)
            nodes.start(1)
            await load.put(nodes.client(), puts)
            # Two of these fill a segment. One is too small to trigger the preallocation of a spare, so the
            # previous segment is reused when it is dropped.
            for _ in range(3):
                await load.put(nodes.client(), 1, large_bytes=SEGMENT_BYTES * 4 // 9)
                await compacted(nodes, 1)
            nodes.stop(1)

        asyncio.run(run())
    return _recordings(nodes, load, "one node", [1])[0]


def two_nodes(directory: Path, puts: int) -> list[Recording]:
    """Every quorum needs both nodes. The leader is killed and restarted twice, which covers terms, votes and
    a follower's log.
    """
    load = Load(SEED)
    with TracedNodes(directory, 2) as nodes:
        nodes.start(1)
        nodes.start(2)

        async def run() -> None:
            for _ in range(2):
                await load.put(nodes.client(), puts)
                nodes.kill(load.leader)
                nodes.start(load.leader)
                await leader_known(nodes, load.leader)
            await load.put(nodes.client(), puts)
            nodes.stop(1)
            nodes.stop(2)

        asyncio.run(run())
    return _recordings(nodes, load, "two nodes", [1, 2])


def snapshot(directory: Path, puts: int) -> Recording:
    """A third node is down until the log is compacted, and receives a snapshot. Then one of the other two
    stops, so that every quorum needs the third.
    """
    load = Load(SEED)
    needed_after = 0
    with TracedNodes(directory, 3) as nodes:
        for node_id in (1, 2, 3):
            nodes.start(node_id)

        async def run() -> None:
            nonlocal needed_after
            await load.put(nodes.client(), 1)
            nodes.stop(3)
            await load.put(nodes.client(), 2 * puts, large_bytes=2 * SEGMENT_BYTES)
            await load.put(nodes.client(), puts)
            await compacted(nodes, 1)
            await compacted(nodes, 2)
            nodes.start(3)
            await logged(nodes, 3, "snapshot received")
            await load.put(nodes.client(), puts // 2)
            needed_after = load.revision
            nodes.stop(2 if load.leader == 1 else 1)
            await load.put(nodes.client(), puts)
            nodes.kill(3)
            nodes.start(3)
            await leader_known(nodes, 3)
            await load.put(nodes.client(), puts // 2)
            nodes.stop(3)

        asyncio.run(run())
    return _recordings(nodes, load, "snapshot", [3], needed_after=needed_after, votes=False)[0]


def absent_device(directory: Path) -> Recording:
    """A device becomes absent, misses messages and returns. The chat uses the local socket, whose responses
    are not recorded, so a put after each step acknowledges it."""
    load, chat = Load(SEED), AbsenceLoad()
    with TracedNodes(directory, 1) as nodes, tempfile.TemporaryDirectory() as short_path:
        nodes.start(1, f"--local-socket={short_path}/socket")
        address = f"unix:{short_path}/socket"

        async def run() -> None:
            await load.put(nodes.client(), 1)
            async with Client(address, timeout_s=PATIENCE_S) as client:

                async def has_level() -> bool:
                    return (await client.cluster.status()).feature_level >= features.ABSENT_DEVICES

                await eventually(has_level, "the new cluster has its feature level")
                for _ in range(2):
                    await chat.visit(client, address)
                    await load.put(nodes.client(), 1)
                    await chat.assert_kept(client)
                    await chat.send(client)
                    await load.put(nodes.client(), 1)
            nodes.stop(1)

        asyncio.run(run())
    return _recordings(nodes, load, "absent device", [1], model=chat.problem)[0]


def long_read(directory: Path) -> Recording:
    """Flushes run during a backup. Neither its undo file nor that file's removal is ever synced."""
    load = Load(SEED)
    with TracedNodes(directory, 1) as nodes, tempfile.TemporaryDirectory() as short_path:
        nodes.start(1, f"--local-socket={short_path}/socket")

        async def run() -> None:
            for _ in range(4):  # more than the flow-control window
                await load.put(nodes.client(), 1, large_bytes=300_000)
            async with paused_backup(f"unix:{short_path}/socket"):
                for _ in range(3):
                    await load.put(nodes.client(), 6, large_bytes=SEGMENT_BYTES)
                    await compacted(nodes, 1)
            nodes.stop(1)

        asyncio.run(run())
    return _recordings(nodes, load, "long read", [1], model=load.problem)[0]  # a backup is audited


def one_node_again(directory: Path, first: Recording, scratch: Path, puts: int) -> Recording:
    """Starts on an image from a power cut in another single-node recording, to test a second power cut during
    recovery.
    """
    image, promise, revision = interrupted(first, scratch, seed=SEED)
    load = Load(SEED + 1, first.history[:revision])
    with TracedNodes(directory, 1) as nodes:
        write_image(image, nodes.data_directory(1).parent)
        nodes.start(1)

        async def run() -> None:
            await load.put(nodes.client(), puts)
            nodes.stop(1)

        asyncio.run(run())
    promised = Ack(moment=-1, revision=promise.revision, term=promise.term, leader=promise.leader)
    (recording,) = _recordings(nodes, load, "one node again", [1], initial=image)
    return replace(recording, before=[*recording.before, promised])


def _recordings(
    nodes: TracedNodes,
    load: Load,
    name: str,
    node_ids: Iterable[int],
    *,
    needed_after: int = 0,
    votes: bool = True,
    initial: Image | None = None,
    model: Model | None = None,
) -> list[Recording]:
    with nodes.trace.open(encoding="ascii") as lines:
        calls = list(strace.read(lines))
    acks = acks_of(calls, {_port(member) for member in nodes.members.values()})
    assert sorted(ack.revision for ack in acks) == load.acknowledged, (
        "the recorded acknowledgements differ from those that the client received"
    )
    recordings = []
    for node_id in node_ids:
        directory = nodes.data_directory(node_id)
        before, events = events_of(calls, directory, initial)
        _assert_complete([*before, *events], directory)
        recordings.append(
            Recording(
                name=name if len(nodes.members) == 1 else f"{name}, node {node_id}",
                identity=_identity(directory),
                before=before,
                events=sorted([*events, *acks], key=lambda event: event.moment),
                history=[] if model else load.history(),
                model=model,
                needed_after=needed_after,
                votes=votes,
            )
        )
    return recordings


def _assert_complete(events: list[Event], data_directory: Path) -> None:
    """Checks that the disk model, with every effect applied, equals the real directory byte for byte. LMDB's
    lock file is exempt: it is written through mmap, and is meaningless after a restart.
    """
    disk = Disk()
    for event in events:
        if not isinstance(event, Sync):
            disk.apply(event)
    for number in list(disk.directories):
        disk.apply(Sync(moment=0, began=events[-1].moment + 2, inode=number))
    for number in list(disk.files):
        disk.apply(Sync(moment=0, began=events[-1].moment + 2, inode=number))
    rebuilt = disk.image(Chosen())
    top = data_directory.parent
    found = {
        str(path.relative_to(top)): None if path.is_dir() else path.read_bytes()
        for path in top.rglob("*")
        if not path.is_socket()
    }
    assert rebuilt.keys() == found.keys(), (sorted(rebuilt), sorted(found))
    for path, contents in found.items():
        assert path.endswith("lock.mdb") or rebuilt[path] == contents, f"{path} differs from the recording"


def _identity(data_directory: Path) -> Identity:
    directory = DataDirectory.open(data_directory)
    try:
        log = SegmentedLog.open(directory.log_directory, segment_bytes=SEGMENT_BYTES)
        log.close()
        return log.identity
    finally:
        directory.close()


def _port(member: MemberAddresses) -> int:
    return int(member.client_address.rpartition(":")[2])
