"""The disk operations of a node, each isolated so that any of its system calls can be made to fail.

An operation defines its setup (`prepare`), the files that it changes (`files`), its trigger (`perform`), and
whether a failed call may, must or must not stop the node (`exit_codes`).
"""

from __future__ import annotations

import asyncio
import shutil
import signal
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from pathlib import Path

import grpc

from kvraft.client import KeyRange, KvraftError
from kvraft.process import exit_codes
from tests.cluster.support.absence import AbsenceLoad
from tests.cluster.support.harness import Cluster, eventually
from tests.cluster.support.paused_backup import BALLAST, paused_backup
from tests.cluster.support.unary import UnaryClient
from tests.faults.crashpoints.strace import Point

Files = dict[str, list[Path]]
"""The files of an operation, by their label in the report."""

PATIENCE_S = 60.0
_NEVER_MS = 600_000
_ONE_NODE = ("--election-timeout-ms=50", "--heartbeat-interval-ms=10")
_SMALL_SEGMENT = "--segment-bytes=65536"
_VALUE_BYTES = 16_000
"""Four writes fill a small segment."""
_STOPS = frozenset({exit_codes.STORAGE_FAILURE})
_CONTINUES = frozenset({None})


class Scene:
    """A cluster, the node whose disk fails (the victim), and the outcome of every write."""

    def __init__(self, cluster: Cluster, victim: int) -> None:
        self.cluster = cluster
        self.victim = victim
        self.acknowledged: dict[bytes, bytes] = {}
        self.refused: set[bytes] = set()
        """Keys of writes that were reported as not applied."""
        self.was_last_acknowledged = False
        self.absence: AbsenceLoad | None = None
        self._write_count = 0

    @property
    def others(self) -> list[int]:
        return [each for each in self.cluster.node_ids if each != self.victim]

    @property
    def process_id(self) -> int:
        return self.cluster.processes[self.victim].pid

    @property
    def has_exited(self) -> bool:
        return self.cluster.processes[self.victim].poll() is not None

    @property
    def log_directory(self) -> Path:
        return self.cluster.data_directory(self.victim) / "log"

    @property
    def state_directory(self) -> Path:
        return self.cluster.data_directory(self.victim) / "state"

    def segments(self) -> list[Path]:
        """The victim's log segments, with the active one last."""
        return sorted(self.log_directory.glob("*.log"))

    async def is_flushed(self) -> bool:
        """Whether the victim's state on disk includes its whole log."""
        statuses = await self.cluster.statuses(self.victim)
        return any(status.flushed_index == status.last_log_index for status in statuses)

    async def fill(self, size_bytes: int, *node_ids: int) -> None:
        """Writes before any fault is injected. Retries with another key after an election or a timeout."""
        await eventually(lambda: self.put(size_bytes, *node_ids), "a write before any fault")

    async def put(self, size_bytes: int, *node_ids: int) -> bool:
        """Writes a new key through these nodes, or any node. Returns whether it was acknowledged."""
        self.was_last_acknowledged = False
        self._write_count += 1
        key = b"key/%06d" % self._write_count
        value = (b"%06d" % self._write_count) * (size_bytes // 6)
        members = self.cluster.members
        endpoints = ",".join(members[each].client_address for each in node_ids or self.cluster.node_ids)
        async with UnaryClient(endpoints, timeout_s=2.0) as client:
            try:
                await client.put(key, value)
            except KvraftError as error:
                if error.applied == "no":
                    self.refused.add(key)
                return False
        self.acknowledged[key] = value
        self.was_last_acknowledged = True
        return True

    async def until(self, condition: Callable[[], Awaitable[bool]], what: str) -> None:
        """Waits until the condition holds or the victim has exited."""

        async def is_over() -> bool:
            return self.has_exited or await condition()

        await eventually(is_over, what, PATIENCE_S)

    async def assert_kept(self) -> None:
        """Checks that the victim has every acknowledged write, no refused one, and its peers' state."""
        async with self.cluster.client(self.victim) as client:
            found = {kv.key: kv.value async for kv in client.kv.stream_range(KeyRange.prefix(b"key/"))}
            if self.absence is not None:
                await self.absence.assert_kept(client)
        lost = [key for key, value in self.acknowledged.items() if found.get(key) != value]
        assert not lost, f"{len(lost)} of {len(self.acknowledged)} acknowledged writes are lost: {lost[:5]}"
        present = sorted(self.refused & found.keys())
        assert not present, f"writes reported as not applied are present: {present[:5]}"
        await self.cluster.assert_equal_states()

    async def assert_no_leftovers(self) -> None:
        """Checks that no temporary or unfinished files remain."""

        async def tidy() -> bool:
            log = {file.name for file in self.log_directory.iterdir() if file.suffix != ".log"}
            (state, *more_states) = self.state_directory.iterdir()
            return (
                log <= {"spare.tmp"}
                and not more_states
                and len(state.name) == 8
                and {file.name for file in state.iterdir()} == {"data.mdb", "lock.mdb", "history"}
                and {file.suffix for file in (state / "history").iterdir()} <= {".blocks"}
                and {file.name for file in self.log_directory.parent.iterdir()}
                - {"CRASHES", "SCANNED", "admin.sock"}
                == {"LOCK", "FORMAT", "log", "state"}
            )

        try:
            await eventually(tidy, "no leftover files", PATIENCE_S)
        except AssertionError:
            left = sorted(map(str, self.log_directory.parent.rglob("*")))
            raise AssertionError(f"leftover files: {left}") from None


class Operation(ABC):
    """A disk operation; see the module docstring."""

    name: str
    nodes = 1
    flags: tuple[str, ...] = ()

    async def prepare(self, scene: Scene) -> None:  # noqa: B027 - most operations need no setup
        """Sets up the operation before fault injection. Afterwards the victim runs, but may not serve yet."""

    @abstractmethod
    def files(self, scene: Scene) -> Files:
        """The files that the operation will write, create, rename or delete."""

    @abstractmethod
    async def perform(self, scene: Scene) -> None:
        """Triggers the operation, and waits until it ends or the victim exits. AssertionError on timeout."""

    async def repeat(self, scene: Scene) -> None:
        """Checks that a node that survived a fault accepts writes, and completes the operation. After
        ENOSPC, it refuses writes until it has retried the failed call."""
        await scene.until(lambda: scene.put(300), "writes resume")
        if not scene.has_exited:
            await self.prepare(scene)
            await self.perform(scene)

    @abstractmethod
    def exit_codes(self, point: Point) -> frozenset[int | None]:
        """The allowed exit codes when this call fails. None means that the node keeps running and retries."""

    def gates_ack(self, point: Point) -> bool:
        """Whether this call must succeed before a write is acknowledged."""
        return False


class Commit(Operation):
    """A single write, which appends one log record."""

    name = "commit"
    flags = (*_ONE_NODE, "--segment-bytes=1048576", f"--flush-interval-ms={_NEVER_MS}")

    def files(self, scene: Scene) -> Files:
        return {"segment": scene.segments()[-1:]}

    async def perform(self, scene: Scene) -> None:
        await scene.put(300)

    def exit_codes(self, point: Point) -> frozenset[int | None]:
        return _STOPS

    def gates_ack(self, point: Point) -> bool:
        return True


class Flush(Operation):
    """Applied changes are flushed from memory to LMDB."""

    name = "flush"
    flags = (*_ONE_NODE, "--segment-bytes=1048576", "--flush-interval-ms=100")

    def files(self, scene: Scene) -> Files:
        (state,) = scene.state_directory.iterdir()
        return {"data.mdb": [state / "data.mdb"], "lock.mdb": [state / "lock.mdb"], "generation": [state]}

    async def perform(self, scene: Scene) -> None:
        await scene.put(_VALUE_BYTES)
        await scene.until(scene.is_flushed, "the state is flushed")

    def exit_codes(self, point: Point) -> frozenset[int | None]:
        return _STOPS


class LongRead(Operation):
    """A flush creates the undo file of a backup, which must still match its digest if that fails."""

    name = "long read"
    flags = Flush.flags

    async def prepare(self, scene: Scene) -> None:
        async with scene.cluster.client() as client:
            for key, value in BALLAST.items():
                await client.kv.put(key, value)
        await eventually(scene.is_flushed, "the state is flushed")

    def files(self, scene: Scene) -> Files:
        (state,) = scene.state_directory.iterdir()
        return {"undo": [state / f"undo-{number}.mdb" for number in range(1, 32)]}

    async def perform(self, scene: Scene) -> None:
        try:
            async with paused_backup(scene.cluster.endpoints):
                for _ in range(2):
                    if await scene.put(_VALUE_BYTES):
                        await scene.until(scene.is_flushed, "the state is flushed")
        except grpc.aio.AioRpcError:
            await scene.cluster.ended(scene.victim)

    def exit_codes(self, point: Point) -> frozenset[int | None]:
        return _CONTINUES


class Pruning(Flush):
    """A device becomes absent, and its pruned queue is flushed."""

    name = "pruning"

    async def prepare(self, scene: Scene) -> None:
        scene.absence = scene.absence or AbsenceLoad()
        async with scene.cluster.client() as client:
            await scene.absence.visit(client, scene.cluster.endpoints)
        await eventually(scene.is_flushed, "the state is flushed")

    async def perform(self, scene: Scene) -> None:
        await asyncio.sleep(1)  # the policy's period
        await super().perform(scene)


class HistoryChange(Operation):
    """After a restart, the history continues in a new file. The previous file soon holds no retained
    revision, and is deleted.
    """

    name = "history change"
    flags = (*Flush.flags, "--history-revisions-max=1")

    async def prepare(self, scene: Scene) -> None:
        for _ in range(2):  # otherwise the first flush after the kill creates the file
            await scene.fill(300)
            await eventually(scene.is_flushed, "the state is flushed")
        await scene.cluster.kill(scene.victim)
        scene.cluster.start(scene.victim)
        await scene.cluster.leader()

    def files(self, scene: Scene) -> Files:
        (state,) = scene.state_directory.iterdir()
        present = [int(file.stem) for file in (state / "history").iterdir()]
        return {
            "history/": [state / "history"],
            "old blocks": [state / "history" / f"{number:08}.blocks" for number in present],
            "new blocks": [state / "history" / f"{max(present) + 1:08}.blocks"],
        }

    async def perform(self, scene: Scene) -> None:
        for _ in range(3):
            if await scene.put(300):
                await scene.until(scene.is_flushed, "the state is flushed")

    def exit_codes(self, point: Point) -> frozenset[int | None]:
        return _STOPS


class SegmentChange(Operation):
    """The log rotates to three kinds of file: one for an oversized record, one created on demand, and one
    preallocated.
    """

    name = "segment change"
    flags = (*_ONE_NODE, _SMALL_SEGMENT, f"--flush-interval-ms={_NEVER_MS}")

    def files(self, scene: Scene) -> Files:
        directory = scene.log_directory
        newest = int(scene.segments()[-1].stem, 16)  # a segment's name is its first record number
        return {
            "next.tmp": [directory / "next.tmp"],
            "log/": [directory],
            "spare.tmp": [directory / "spare.tmp"],
            "new segments": [directory / f"{newest + ahead:016x}.log" for ahead in range(1, 64)],
        }

    async def perform(self, scene: Scene) -> None:
        succeeded = await scene.put(100_000)
        for _ in range(2):
            active = scene.segments()[-1]
            while succeeded and scene.segments()[-1] == active:
                succeeded = await scene.put(_VALUE_BYTES)

    def exit_codes(self, point: Point) -> frozenset[int | None]:
        return _STOPS if self.gates_ack(point) else _CONTINUES

    def gates_ack(self, point: Point) -> bool:
        return point.file != "spare.tmp" or point.call.startswith("rename")


class Compaction(Operation):
    """Segments covered by the flushed state are removed: the first becomes a spare, the rest are deleted."""

    name = "compaction"
    flags = (*_ONE_NODE, _SMALL_SEGMENT, "--log-retained-bytes=65536", "--flush-interval-ms=500")

    async def prepare(self, scene: Scene) -> None:
        spare, rotations = scene.log_directory / "spare.tmp", 0
        while rotations < 3 or len(scene.segments()) < 4 or spare.exists():
            active = scene.segments()[-1]
            while scene.segments()[-1] == active:
                await scene.fill(_VALUE_BYTES)
            rotations += 1

    def files(self, scene: Scene) -> Files:
        directory = scene.log_directory
        return {
            "segments": scene.segments()[:-1],
            "log/": [directory],
            "spare.tmp": [directory / "spare.tmp"],
        }

    async def perform(self, scene: Scene) -> None:
        """If the triggering flush has already happened, no compaction is left to do."""
        await scene.put(300)
        await scene.until(scene.is_flushed, "the state is flushed")

    async def repeat(self, scene: Scene) -> None:
        oldest = scene.segments()[0]
        await self.prepare(scene)
        await self.perform(scene)

        async def gone() -> bool:
            return not oldest.exists()

        await scene.until(gone, "the oldest segment is gone")

    def exit_codes(self, point: Point) -> frozenset[int | None]:
        return _CONTINUES


class Erasure(Operation):
    """A user is erased, and the files are rewritten: the state is copied to a new generation, the log
    restarts with a record that installs the copy, and the old files are deleted. `SegmentChange` and
    `Compaction` cover the creation and deletion of segments.
    """

    name = "erasure"
    flags = (*_ONE_NODE, _SMALL_SEGMENT, "--flush-interval-ms=100", "--erasure-delay-ms=300")
    _user = "erin"

    async def prepare(self, scene: Scene) -> None:
        """First waits for erasures that an earlier fault delayed."""
        async with scene.cluster.client(scene.victim) as client:
            await client.sessions.register_device(self._user, "phone")
        await scene.fill(_VALUE_BYTES)

        async def settled() -> bool:
            return await self._is_clean(scene)

        await eventually(settled, "the files hold nothing of earlier erasures", PATIENCE_S)
        await scene.assert_no_leftovers()

    async def _is_clean(self, scene: Scene) -> bool:
        """Whether the victim's files hold nothing that was erased."""
        async with scene.cluster.client(scene.victim, timeout_s=2.0) as client:
            try:
                newest = (await client.admin.audit(page_size=1, with_deletions=False)).entries
                if not newest:
                    return True
                (progress,) = (await client.admin.erasure(newest[0].revision)).values()
            except KvraftError:
                return False
        return not isinstance(progress, KvraftError) and progress.is_clean

    def files(self, scene: Scene) -> Files:
        (present,) = scene.state_directory.iterdir()
        copy = scene.state_directory / f"{int(present.name) + 1:08}"
        newest = int(scene.segments()[-1].stem, 16)
        directory = scene.log_directory
        return {
            "new data.mdb": [copy / "data.mdb"],
            "new lock.mdb": [copy / "lock.mdb"],
            "new generation": [copy],
            "new history/": [copy / "history"],
            "state/": [scene.state_directory],
            "old generation": [present],
            "new segments": [directory / f"{newest + ahead:016x}.log" for ahead in range(1, 16)],
            "log/": [directory],
        }

    async def perform(self, scene: Scene) -> None:
        # Files are rewritten only when no client can still retry an earlier request. A registered client that
        # lost its node could do so for an hour.
        address = scene.cluster.members[scene.victim].client_address
        async with UnaryClient(address, timeout_s=2.0) as client:
            try:
                await client.erase_user(self._user)
            except KvraftError:
                return
        await scene.until(lambda: self._is_clean(scene), "the files hold nothing that was erased")

    async def repeat(self, scene: Scene) -> None:
        """An erasure that a fault delayed must eventually complete."""
        await self.prepare(scene)

    def exit_codes(self, point: Point) -> frozenset[int | None]:
        """Old segments only take up space, and their deletion is retried as the log advances."""
        return _STOPS | _CONTINUES if point.file == "log/" else _STOPS


class SnapshotInstall(Operation):
    """A follower starts after its log position was compacted. It receives a snapshot, logs its installation,
    and deletes the old state.
    """

    name = "snapshot install"
    nodes = 3
    flags = (_SMALL_SEGMENT, "--log-retained-bytes=65536", "--flush-interval-ms=100")

    async def prepare(self, scene: Scene) -> None:
        cluster = scene.cluster
        await scene.assert_no_leftovers()  # the previous state may still await deletion
        before = await cluster.status(scene.victim)
        await cluster.kill(scene.victim)
        # If the last fault lost the response to a snapshot, the leader may just have been sending it again.
        for unfinished in sorted(scene.state_directory.iterdir())[1:]:
            shutil.rmtree(unfinished)
        await cluster.leader(among=scene.others)
        await asyncio.gather(*(scene.put(_VALUE_BYTES, *scene.others) for _ in range(24)))

        async def gone() -> bool:
            if any(
                s.first_log_index <= before.last_log_index + 1 for s in await cluster.statuses(*scene.others)
            ):
                await scene.fill(_VALUE_BYTES, *scene.others)
                return False
            return True

        await eventually(gone, "the others drop the log that the victim needs")
        cluster.start(scene.victim)
        cluster.signal(scene.victim, signal.SIGSTOP)  # or it may install the snapshot before strace attaches

    def files(self, scene: Scene) -> Files:
        (present,) = scene.state_directory.iterdir()
        received = scene.state_directory / f"{int(present.name) + 1:08}"
        directory = scene.log_directory
        return {
            "new data.mdb": [received / "data.mdb"],
            "new lock.mdb": [received / "lock.mdb"],
            "new generation": [received],
            "new history/": [received / "history"],
            "state/": [scene.state_directory],
            "old generation": [present],
            "segments": scene.segments(),
            "log/": [directory],
            "spare.tmp": [directory / "spare.tmp"],
            "next.tmp": [directory / "next.tmp"],
        }

    async def perform(self, scene: Scene) -> None:
        async def caught_up() -> bool:
            statuses = await scene.cluster.statuses()
            return len(statuses) == self.nodes and len({s.applied_index for s in statuses}) == 1

        scene.cluster.signal(scene.victim, signal.SIGCONT)
        await scene.until(caught_up, "the follower has caught up")

    async def repeat(self, scene: Scene) -> None:
        """The follower has already caught up. It must not keep the files of a failed transfer."""
        await scene.assert_no_leftovers()

    def exit_codes(self, point: Point) -> frozenset[int | None]:
        """Segments from before the snapshot only take up space, and may remain."""
        return _STOPS | _CONTINUES if point.file in ("segments", "log/", "spare.tmp") else _STOPS


OPERATIONS: tuple[Operation, ...] = (
    Commit(),
    Flush(),
    Pruning(),
    HistoryChange(),
    SegmentChange(),
    LongRead(),
    Compaction(),
    Erasure(),
    SnapshotInstall(),
)
