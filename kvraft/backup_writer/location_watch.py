"""Checks the directories for backups and the log archive, on every node and before every use.

Keys and messages do not need them, so a fault raises an alarm and leaves the node ready.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import TypeVar

import structlog

from kvraft.backup_writer import blocking
from kvraft.backup_writer.location import ARCHIVE_RECORD_FILE, BACKUP_RECORD_FILE, Location, LocationError
from kvraft.config.settings import ServerConfig
from kvraft.media.settings import S3_SCHEME
from kvraft.node.disk.jobs import Jobs
from kvraft.process.mounts import mounts_above

logger = structlog.get_logger(__name__)

T = TypeVar("T")

CHECK_S, RECHECK_S = 10.0, 1.0
"""The intervals after a check that succeeded, and after any other."""
SLOW_S = 15.0
"""A check that takes longer raises the alarm."""
HUNG_S = 120.0
"""One that takes this long also ends the work in the directory, which holds a read snapshot and a lease."""
_JOB = "the check of `backup_directory`"


class LocationWatch:
    """The state of one directory."""

    def __init__(self, location: Location, jobs: Jobs | None = None) -> None:
        """`jobs` receives each new `problem`."""
        self.location, self._jobs = location, jobs
        self.problem = ""
        """What is wrong with the directory, or empty."""
        self.archive_problem = ""
        """The same for the archive's folders in it."""
        self.epoch = 0
        """Changes whenever the path may have led to another directory."""
        self._identity: object = None
        """What identified the directory at the last check that it passed."""
        self._checking: asyncio.Task[bool] | None = None
        self._users = set[asyncio.Timeout]()
        self._is_hung = False

    async def run(self) -> None:
        """Checks until it is cancelled."""
        try:
            while True:
                await self._check()
                await asyncio.sleep(RECHECK_S if self.problem or self.archive_problem else CHECK_S)
        finally:
            if self._checking is not None:
                self._checking.cancel()

    @contextlib.asynccontextmanager
    async def in_use(self) -> AsyncIterator[None]:
        """Checks the directory, and cancels the block if it hangs. Raises LocationError."""
        if self._is_hung:
            raise LocationError(self.problem)
        scope = asyncio.timeout(None)
        try:
            async with scope:
                self._users.add(scope)
                if not await self._check():
                    raise LocationError(self.problem)
                yield
        except TimeoutError:
            if scope.expired():
                raise LocationError(f"{self.location.path} stopped responding") from None
            raise
        finally:
            self._users.discard(scope)

    async def _check(self) -> bool:
        """Returns whether the directory may be used. Callers share one check, so a hang takes one thread."""
        if self._checking is None or self._checking.done():
            self._checking = asyncio.create_task(self._examine())
        return await asyncio.shield(self._checking)

    async def _examine(self) -> bool:
        location = self.location
        try:
            marker = await self._call(location.check)
        except OSError as error:
            self.epoch += 1
            self._note(self._described(error))
            return False
        # These failures forbid nothing: in a full directory, old backups must still be deleted.
        self._note(await self._problem_of(lambda: location.accept(marker)))
        self.archive_problem = await self._problem_of(location.check_archive)
        identity = location.markers, location.real_path, mounts_above(location.real_path)
        if identity != self._identity:
            self.epoch, self._identity = self.epoch + 1, identity
        return True

    async def _problem_of(self, function: Callable[[], object]) -> str:
        try:
            await self._call(function)
        except OSError as error:
            return self._described(error)
        return ""

    async def _call(self, function: Callable[[], T]) -> T:
        """Runs a function in a thread, and raises the alarm while it hangs. Raises LocationError if the
        hung mount is replaced, because the call may then never return."""
        path, real_path = self.location.path, self.location.real_path
        mounted, began_s = mounts_above(path, real_path), time.monotonic()
        calling = asyncio.create_task(blocking.call(function))
        try:
            while not (await asyncio.wait((calling,), timeout=RECHECK_S))[0]:
                if (waited_s := time.monotonic() - began_s) < SLOW_S:
                    continue
                self._note(f"{path} does not respond; check its mount and its file server")
                if mounts_above(path, real_path) != mounted:
                    self._interrupt_users()
                    raise LocationError(self.problem)
                if waited_s >= HUNG_S:
                    self._is_hung = True
                    self._interrupt_users()
            return calling.result()
        finally:
            self._is_hung = False
            calling.cancel()

    def _interrupt_users(self) -> None:
        while self._users:
            self._users.pop().reschedule(0)

    def _described(self, error: OSError) -> str:
        if isinstance(error, LocationError):
            return str(error)
        return f"{self.location.path} cannot be used: {error}"

    def _note(self, problem: str) -> None:
        if problem == self.problem:
            return
        if problem:
            logger.error("the location for backups has failed its check", error=problem)
        else:
            logger.info("the location for backups passes its check again", path=str(self.location.path))
        self.problem = problem
        if self._jobs is not None:
            self._jobs.resolve(_JOB)
            if problem:
                self._jobs.report(_JOB, LocationError(problem), is_lasting=True)


def using(watch: LocationWatch | None) -> contextlib.AbstractAsyncContextManager[None]:
    """Returns `watch.in_use()`. A bucket has no watch: it cannot be unmounted, and its requests time out."""
    return contextlib.nullcontext() if watch is None else watch.in_use()


class Locations:
    """The watches of one node. Backups and the archive have the same if they have the same directory."""

    def __init__(self, jobs: Jobs, config: ServerConfig) -> None:
        self.backups = self.archive = None
        if config.backup_directory is not None:
            self.backups = LocationWatch(Location(config.backup_directory, config, BACKUP_RECORD_FILE), jobs)
        if config.backup_archive_interval_ms and not config.archive_location.startswith(S3_SCHEME):
            if (path := Path(config.archive_location)) == config.backup_directory:
                self.archive = self.backups
            else:
                self.archive = LocationWatch(Location(path, config, ARCHIVE_RECORD_FILE))

    async def run(self) -> None:
        """Checks them until it is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for watch in filter(None, {self.backups, self.archive}):
                tasks.create_task(watch.run())
