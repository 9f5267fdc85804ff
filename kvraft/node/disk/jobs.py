"""The account of a node's background jobs: the disk space that they borrow, and the rows that they hold.

Rewrites, received snapshots, backups, restore tests and read snapshots share one disk with the writes. A copy
begins only if it fits beside the others. Borrowed space does not count toward `NO_SPACE`, because the jobs
give it back first: they are stopped when half of the reserve is left, and writes need a quarter.

A job's files may also hold rows that the state has lost since. An erasure is therefore clean only when the
jobs that began before its rewrite have ended.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from typing import NamedTuple

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.node.disk.space import Room, copy_bytes, megabytes
from kvraft.storage.interfaces import ReadSnapshots

REPORTED_MS = 3_600_000
"""How long the alarm shows a failure that neither recurs nor is resolved."""
READS = "a long read, such as a backup or a snapshot for a follower,"


@dataclass(eq=False, slots=True)
class Job:
    """One job in the account, until it is closed."""

    account: Jobs
    clean_revision: int
    """Its files hold nothing that was erased up to this revision."""
    other_cells_ms: float = math.inf
    """The time of its rows of other cells, whose revisions say nothing here."""
    copy_bytes: int = 0
    """The expected size of its temporary files."""
    keeps_files: bool = False
    """Whether it writes files that stay on the node's disk, and therefore must not use the reserve."""
    stop: Callable[[], None] | None = None

    @contextlib.asynccontextmanager
    async def stoppable(self) -> AsyncIterator[None]:
        """Cancels the block when writes need the job's space. Raises RequestError (NO_SPACE)."""
        if self.account.lacks_space(self):
            raise self.account.no_space()
        scope, error = asyncio.timeout(None), None

        def stop() -> None:
            nonlocal error
            self.stop, error = None, self.account.no_space()
            scope.reschedule(0)

        try:
            async with scope:
                self.stop = stop
                yield
        except TimeoutError:
            if error is None:
                raise
            raise error from None
        finally:
            self.stop = None

    def close(self) -> None:
        """Call it when the files are deleted. Idempotent."""
        self.account.running.discard(self)


class _Generation(NamedTuple):
    clean_revision: int
    snapshots: ReadSnapshots


class _Failure(NamedTuple):
    cause: str
    until_ms: float


class Jobs:
    """The background jobs of one node."""

    def __init__(self) -> None:
        self.room: Room | None = None
        """The last measurement of disk space, or None if there is none."""
        self.running: set[Job] = set()
        self.replaced_directories: list[str] = []
        """Earlier copies of this node that keep erasures incomplete until the operator deletes them."""
        self._generations: list[_Generation] = []
        """The replaced states that read snapshots keep open, and last the current one."""
        self._failures: dict[str, _Failure] = {}
        self._now_ms = 0

    def begin(self) -> Job:
        """Adds a job. It must read its rows afterwards, from a state at least as new as this node's."""
        job = Job(self, self._generations[-1].clean_revision if self._generations else 0)
        self.running.add(job)
        return job

    def note_generation(self, clean_revision: int, snapshots: ReadSnapshots) -> None:
        """Records that the state has new files, which hold nothing that was erased up to a revision."""
        self._generations = [each for each in self._generations if each.snapshots]
        self._generations.append(_Generation(clean_revision, snapshots))

    def may_hold(self, erasure_id: int, remote_ms: int = 0) -> bool:
        """Returns whether a job may have rows that were erased at a revision, or that other cells kept until
        a time."""
        return any(each.snapshots and each.clean_revision < erasure_id for each in self._generations) or any(
            job.clean_revision < erasure_id or job.other_cells_ms <= remote_ms for job in self.running
        )

    # --- space --------------------------------------------------------------------------------

    @property
    def state_copy_bytes(self) -> int:
        """The space for one copy of this node's state."""
        return 0 if self.room is None else copy_bytes(self.room.usage.rows_bytes)

    @property
    def copies_bytes(self) -> int:
        """The size that the running copies will reach."""
        return sum(job.copy_bytes for job in self.running)

    @property
    def borrowed_bytes(self) -> int:
        """The most space that the jobs will give back."""
        return self.copies_bytes + sum(each.snapshots.extra_bytes for each in self._generations)

    def may_copy(self, size_bytes: int) -> bool:
        """Returns whether a copy may begin, or has to wait for another. Raises RequestError (NO_SPACE) if it
        does not fit even alone."""
        if self.room is None or size_bytes + self.copies_bytes < self.room.lendable_bytes:
            return True
        if self.copies_bytes:
            return False
        raise self.no_space(f"a copy of the state needs {megabytes(size_bytes)}")

    def lacks_space(self, job: Job) -> bool:
        """Returns whether a job must stop."""
        if self.room is None:
            return False
        if job.keeps_files:
            return self.room.storable_bytes < 0
        return job.copy_bytes > 0 and self.room.lendable_bytes < 0

    def no_space(self, cause: str = "writes need the remaining disk space") -> RequestError:
        """Returns the error of a job that gives up."""
        detail = "" if self.room is None else f", and the node {self.room.disk_shortage}"
        return RequestError(Reason.NO_SPACE, f"{cause}{detail}; free disk space on that node")

    def measured(self, room: Room, now_ms: int) -> None:
        """Applies a measurement, and stops the jobs whose space the writes need."""
        self.room, self._now_ms = room, now_ms
        for job in self.running:
            if job.stop is not None and self.lacks_space(job):
                job.stop()
        if room.lendable_bytes < 0:
            for _, snapshots in self._generations:
                # Cheap reads continue, so that a full node can still be backed up.
                if snapshots.extra_bytes > room.reserve_bytes // 16 and snapshots.abort(self.no_space()):
                    self.report(READS, self.no_space())

    # --- failures -----------------------------------------------------------------------------

    def report(self, name: str, error: Exception, *, is_lasting: bool = False) -> None:
        """Raises the alarm for a job. A lasting failure stays until it is resolved."""
        cause = str(error) or type(error).__name__
        self._failures[name] = _Failure(cause, math.inf if is_lasting else self._now_ms + REPORTED_MS)

    def resolve(self, name: str) -> None:
        """Ends the alarm for a job."""
        self._failures.pop(name, None)

    @property
    def failures(self) -> list[str]:
        """One clause for each job that has failed."""
        current = {name: each for name, each in self._failures.items() if self._now_ms < each.until_ms}
        return [f"{name} failed: {failure.cause}" for name, failure in current.items()]
