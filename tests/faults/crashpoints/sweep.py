"""Injects a fault into each disk system call of one operation in turn.

Runs without faults discover the calls. Each fault is then injected into each call, and SIGKILL into one call
beyond the last, because threads do not always behave the same. After each fault the node is restarted, and
must recover all data without intervention. The whole sweep uses one cluster and its directories, so that the
leftovers of one crash are present in the next.

EIO      The node exits with code 5 without acknowledging the write, or retries background work.
ENOSPC   The node retries. It may exit only after a failed sync or LMDB write, or at startup if a call that
         allocates no space failed.
Restart  Acknowledged writes are present, refused writes are absent, digests match, and no unfinished files
         remain.
"""

from __future__ import annotations

import itertools
import signal
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

from kvraft.process import exit_codes
from kvraft.storage.log import SegmentedLog
from kvraft.storage.state import FIRST_GENERATION, open_state
from tests.cluster.support.harness import Cluster
from tests.faults.crashpoints.operations import Files, Operation, Scene
from tests.faults.crashpoints.strace import DELETIONS, SYNCS, WRITES, Call, Fault, Point, Strace

DISCOVERY_RUNS = 2
"""The first run makes different calls than later ones."""
ATTEMPTS = 3
"""How often to run the operation until a discovered call occurs again."""
_NEED_NO_SPACE_AT_START = {*DELETIONS, "mkdir", "mkdirat", "pwrite64"}
"""The directories exist, and the last record is rewritten in place. `test_full_disk.py` has a real disk."""


@dataclass(slots=True)
class Findings:
    """The results of one operation's sweep."""

    operation: str
    points: list[Point] = field(default_factory=list)
    """Discovered without faults."""
    outcomes: dict[tuple[Point, Fault], list[str]] = field(default_factory=dict)
    """The node's outcome for each injection."""
    failures: list[str] = field(default_factory=list)

    @property
    def missed(self) -> list[str]:
        """The kinds of call into which a fault was never injected."""
        injected = {(replace(point, number=0), fault) for point, fault in self.outcomes}
        seen = {replace(point, number=0) for point in self.points}
        return [
            f"{self.operation}: {fault.name} was never injected into {kind}"
            for kind, fault in itertools.product(sorted(seen), Fault)
            if (kind, fault) not in injected
        ]


class Sweep:
    """A cluster that undergoes a series of faults."""

    def __init__(self, operation: Operation, scene: Scene, directory: Path) -> None:
        """Use `opened`."""
        self.findings = Findings(operation.name)
        self._operation = operation
        self._scene = scene
        self._directory = directory
        self._runs = itertools.count(1)

    @classmethod
    @asynccontextmanager
    async def opened(cls, operation: Operation) -> AsyncIterator[Sweep]:
        """Starts the cluster and traces the operation without faults. On exit, stops the victim and verifies
        its data.
        """
        with tempfile.TemporaryDirectory(prefix="kvraft-crashpoints-") as name:
            directory = Path(name)
            async with Cluster(directory, nodes=operation.nodes, flags=operation.flags) as cluster:
                victim = (await cluster.followers())[0] if operation.nodes > 1 else cluster.node_ids[0]
                sweep = cls(operation, Scene(cluster, victim), directory)
                await sweep._discover()
                yield sweep
                await sweep._verify_stopped()

    async def _discover(self) -> None:
        operation, scene = self._operation, self._scene
        points: set[Point] = set()
        for _ in range(DISCOVERY_RUNS):
            await operation.prepare(scene)
            files = operation.files(scene)
            async with self._strace(itertools.chain(*files.values())) as strace:
                await operation.perform(scene)
                points |= points_of(await strace.settled(), files, scene.process_id)
            assert not scene.has_exited, "the victim exited without a fault"
        self.findings.points = sorted(points)

    async def inject(self, point: Point, fault: Fault) -> bool:
        """Returns whether the call occurred and the fault was injected. Failures go to `findings`."""
        log_start = len(self._log())
        try:
            outcome = await self._inject(point, fault)
            assert "Exception in callback" not in self._log()[log_start:], "unhandled exception"
        except (AssertionError, TimeoutError) as error:
            outcome = "FAILED"
            failure = f"{self._operation.name}, {point}, {fault.name}: {error!r}\n{self._log()[log_start:]}"
            self.findings.failures.append(failure)
            try:
                await self._restart()
            except (AssertionError, TimeoutError) as restart_error:
                raise AssertionError(f"the sweep cannot continue after {failure}") from restart_error
        if outcome is None:
            return False
        self.findings.outcomes.setdefault((point, fault), []).append(outcome)
        return True

    async def _inject(self, point: Point, fault: Fault) -> str | None:
        """Returns the node's outcome, or None if the call did not occur."""
        operation, scene = self._operation, self._scene
        await operation.prepare(scene)
        files = operation.files(scene)[point.file]
        async with self._strace(files, inject=(point, fault)) as strace:
            await operation.perform(scene)
            calls = _from_nth(await strace.settled(), point)
            code = await self._exit_code(point, fault) if calls else None
            if code == exit_codes.STORAGE_FAILURE:
                assert_not_repeated(await strace.settled(), point)
        if not calls:
            await scene.assert_kept()
            return None
        assert fault is Fault.ENOSPC or not (operation.gates_ack(point) and scene.was_last_acknowledged), (
            "a write was acknowledged without this call"
        )
        if code is None:
            await operation.repeat(scene)
            code = await self._exit_code(point, fault)  # a node that stops may need a while to exit
        await self._restart()
        return "survived" if code is None else "killed" if code < 0 else f"exit {code}"

    async def _exit_code(self, point: Point, fault: Fault) -> int | None:
        """Returns the node's exit code, or None if it is still running and is allowed to."""
        cluster, victim = self._scene.cluster, self._scene.victim
        allowed = self._operation.exit_codes(point)
        if fault is Fault.KILL:
            allowed = frozenset({-signal.SIGKILL})
        elif fault is Fault.ENOSPC and point.call in _NEED_NO_SPACE_AT_START and self._has_failed_to_start():
            allowed = frozenset({exit_codes.STORAGE_FAILURE})
        elif fault is Fault.ENOSPC and point.call not in SYNCS and not point.file.endswith("data.mdb"):
            allowed = frozenset({None})  # the call is retried until space is free
        elif fault is Fault.ENOSPC or point.call in DELETIONS:
            allowed |= {None}  # in data.mdb, any write except that of the meta page
        if None in allowed and not self._scene.has_exited:
            return None
        code = await cluster.ended(victim)
        assert code in allowed, f"the node exited with code {code}"
        return code

    def _has_failed_to_start(self) -> bool:
        return self._scene.has_exited and "] serving " not in self._log().rpartition("] starting ")[2]

    def _log(self) -> str:
        return self._scene.cluster.log(self._scene.victim)

    async def _restart(self) -> None:
        scene = self._scene
        if not scene.has_exited:
            await scene.cluster.kill(scene.victim)
        scene.cluster.start(scene.victim)
        await scene.cluster.leader()
        await scene.assert_kept()
        await scene.assert_no_leftovers()

    def _strace(self, files: Iterable[Path], *, inject: tuple[Point, Fault] | None = None) -> Strace:
        output = self._directory / f"strace.{next(self._runs)}"
        return Strace(self._scene.process_id, files, output, inject=inject)

    async def _verify_stopped(self) -> None:
        cluster, victim = self._scene.cluster, self._scene.victim
        cluster.signal(victim, signal.SIGTERM)
        assert await cluster.ended(victim) == exit_codes.OK
        log = SegmentedLog.open(self._scene.log_directory)
        installed = log.recovered.installed_snapshot
        log.close()
        state = open_state(
            self._scene.state_directory, FIRST_GENERATION if installed is None else installed.generation
        )
        state.verify()
        state.close()


def points_of(calls: Iterable[Call], files: Files, loop_thread_id: int) -> set[Point]:
    """Returns the points at which faults can be injected."""
    names = {path: name for name, paths in files.items() for path in paths}
    counts: Counter[tuple[str, str, int]] = Counter()
    for call in calls:
        if call.path in names:
            counts[names[call.path], call.name, call.thread_id] += 1
    return {
        Point(file, call, number, in_loop=thread_id == loop_thread_id)
        for (file, call, thread_id), count in counts.items()
        for number in range(1, count + 1)
    }


def _beyond(points: Iterable[Point]) -> list[Point]:
    """Returns, for each kind of call, the point after the last discovered one."""
    last: dict[tuple[str, str, bool], Point] = {}
    for point in sorted(points):
        kind = (point.file, point.call, point.in_loop)
        if kind not in last or last[kind].number < point.number:
            last[kind] = point
    return [replace(point, number=point.number + 1) for point in last.values()]


def _from_nth(calls: list[Call], point: Point) -> list[Call]:
    """Returns the point's call and its thread's later calls, or nothing if the point was not reached."""
    counts: Counter[int] = Counter()
    for position, call in enumerate(calls):
        if call.name == point.call:
            counts[call.thread_id] += 1
            if counts[call.thread_id] == point.number:
                return [each for each in calls[position:] if each.thread_id == call.thread_id]
    return []


def assert_not_repeated(calls: list[Call], point: Point) -> None:
    """After a failed write or sync, the kernel marks unwritten pages as clean, so a retry succeeds without
    making them durable. LMDB may still write back the previous contents.
    """
    failed, *later = _from_nth(calls, point)
    assert failed.is_injected, failed
    if failed.name in WRITES | SYNCS:
        useless = SYNCS if point.file.endswith("data.mdb") else WRITES | SYNCS
        retries = [call for call in later if call.name in useless]
        assert not retries, f"after {failed.name} failed: {retries}"


async def sweep(operation: Operation) -> Findings:
    """Injects every fault at every point, and SIGKILL one call beyond the last."""
    async with Sweep.opened(operation) as opened:
        points = opened.findings.points
        await _inject_all(opened, itertools.product(points, Fault))
        await _inject_all(opened, ((point, Fault.KILL) for point in _beyond(points)), attempts=1)
    return opened.findings


async def sample(operation: Operation, size: int) -> Findings:
    """Injects faults in rotation at up to `size` evenly spaced points."""
    async with Sweep.opened(operation) as opened:
        points = [point for point in opened.findings.points if point.number == 1]
        chosen = [points[number * len(points) // size] for number in range(size)]
        await _inject_all(opened, zip(chosen, itertools.cycle(Fault), strict=False))
    return opened.findings


async def _inject_all(sweep: Sweep, faults: Iterable[tuple[Point, Fault]], attempts: int = ATTEMPTS) -> None:
    for point, fault in faults:
        for _ in range(attempts):
            if await sweep.inject(point, fault):
                break
