"""Checks the directories for backups and the log archive, on every node and before every use.

Keys and messages do not need them, so a fault raises an alarm and leaves the node ready.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from pathlib import Path
from typing import TypeVar

import structlog

from kvraft.api.errors import RequestError
from kvraft.backup.schedule import DONE
from kvraft.backup_writer import blocking
from kvraft.backup_writer.location import (
    ARCHIVE_RECORD_FILE,
    BACKUP_RECORD_FILE,
    Evidence,
    Location,
    LocationError,
)
from kvraft.config.settings import ServerConfig
from kvraft.internal.v1.raft_pb2 import GetLocationResponse
from kvraft.machine import leases
from kvraft.media.settings import S3_SCHEME
from kvraft.node.serving import Serving
from kvraft.process import mounts
from kvraft.storage.errors import StorageError

logger = structlog.get_logger(__name__)

T = TypeVar("T")
AskPeers = Callable[[bytes], Awaitable[Mapping[int, GetLocationResponse]]]

CHECK_S, RECHECK_S = 10.0, 1.0
"""The intervals after a check that succeeded, and after any other."""
SLOW_S = 15.0
"""A check that takes longer raises the alarm."""
HUNG_S = 120.0
"""One that takes this long also ends the work in the directory, which holds a read snapshot and a lease."""
_JOB = "the check of `backup_directory`"


class LocationWatch:
    """The state of one directory."""

    def __init__(
        self,
        location: Location,
        gather_evidence: Callable[[], Awaitable[Evidence]],
        report: Callable[[str], None] = lambda _: None,
    ) -> None:
        """`gather_evidence` may raise RequestError. `report` receives each new `problem`."""
        self.location, self._gather_evidence, self._report = location, gather_evidence, report
        self.problem = ""
        """What is wrong with the directory, or empty."""
        self.archive_problem = ""
        """The same for the archive's folders in it."""
        self.epoch = 0
        """Changes whenever the path may have led to another directory."""
        self._evidence = Evidence()
        self._checking: asyncio.Task[Exception | None] | None = None
        self._users = set[asyncio.Timeout]()
        self._is_hung = False

    async def run(self) -> None:
        """Checks until it is cancelled."""
        try:
            while True:
                failure = await self._check()
                await asyncio.sleep(RECHECK_S if failure or self.problem or self.archive_problem else CHECK_S)
                with contextlib.suppress(RequestError):
                    self._evidence = await self._gather_evidence()
        finally:
            if self._checking is not None:
                self._checking.cancel()

    @contextlib.asynccontextmanager
    async def in_use(self) -> AsyncIterator[None]:
        """Checks the directory, and cancels the block if it hangs. Raises LocationError, and RequestError if
        a first use has to wait for a leader."""
        if self._is_hung:
            raise LocationError(self.problem)
        scope = asyncio.timeout(None)
        try:
            async with scope:
                self._users.add(scope)
                if (failure := await self._check()) is not None:
                    raise failure
                yield
        except TimeoutError:
            if scope.expired():
                raise LocationError(f"{self.location.path} stopped responding") from None
            raise
        finally:
            self._users.discard(scope)

    async def _check(self) -> Exception | None:
        """Returns why the directory must not be used. Callers share one check, so a hang takes one thread."""
        if self._checking is None or self._checking.done():
            self._checking = asyncio.create_task(self._examine())
        return await asyncio.shield(self._checking)

    async def _examine(self) -> Exception | None:
        location, record = self.location, self.location.record
        try:
            found = await self._call(location.look)
            if location.needs_evidence(found) and found.missing_mount is None:
                self._evidence = await self._gather_evidence()
                found = await self._call(location.look)  # another node may have marked it meanwhile
            await self._call(lambda: location.check(found, self._evidence))
        except RequestError as error:
            return error
        except OSError as error:
            self.epoch += 1
            self._note(self._described(error))
            return LocationError(self.problem)
        # These failures forbid nothing: in a full directory, old backups must still be deleted.
        self._note(await self._problem_of(lambda: location.accept(found)))
        self.archive_problem = await self._problem_of(location.check_archive)
        if location.record != record:
            self.epoch += 1
        return None

    async def _problem_of(self, function: Callable[[], object]) -> str:
        try:
            await self._call(function)
        except OSError as error:
            return self._described(error)
        return ""

    async def _call(self, function: Callable[[], T]) -> T:
        """Waits for as long as the mount stays. A call to one that was replaced may never return."""
        path, record = self.location.path, self.location.record
        paths = (path,) if record is None else (path, Path(record.mount_point))
        mounted, began_s = mounts.mounts_above(*paths), time.monotonic()
        calling = asyncio.create_task(blocking.call(function))
        try:
            while not (await asyncio.wait((calling,), timeout=RECHECK_S))[0]:
                if (waited_s := time.monotonic() - began_s) < SLOW_S:
                    continue
                self._note(f"{path} does not respond; check its mount and its file server")
                if mounts.mounts_above(*paths) != mounted:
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
        self._report(problem)


def using(watch: LocationWatch | None) -> contextlib.AbstractAsyncContextManager[None]:
    """Like `in_use`. A bucket has no watch, because it cannot be unmounted, and its requests time out."""
    return contextlib.nullcontext() if watch is None else watch.in_use()


class Locations:
    """The watches of one node. Backups and the archive have the same if they have the same directory."""

    def __init__(self, node: Serving, config: ServerConfig, created_s: float, ask_peers: AskPeers) -> None:
        """`created_s` is when the data directory was created."""
        self._node, self._config, self._created_s, self._ask_peers = node, config, created_s, ask_peers
        self._watches: dict[Path, LocationWatch] = {}
        self.backups = self.archive = None
        if config.backup_directory is not None:
            self.backups = self._watch(config.backup_directory, BACKUP_RECORD_FILE, self._report)
        if config.backup_archive_interval_ms and not config.archive_location.startswith(S3_SCHEME):
            path = Path(config.archive_location)
            self.archive = self._watches.get(path) or self._watch(path, ARCHIVE_RECORD_FILE, lambda _: None)

    async def run(self) -> None:
        """Checks them until it is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for watch in self._watches.values():
                tasks.create_task(watch.run())

    def describe(self, path: bytes) -> GetLocationResponse:
        """Returns the response to a peer that asks about its own directory."""
        if (watch := self._watches.get(Path(os.fsdecode(path)))) is None:
            return GetLocationResponse(is_elsewhere=self.backups is not None)
        if (record := watch.location.record) is None:
            return GetLocationResponse()
        return GetLocationResponse(marker=record.marker, mount_point=os.fsencode(record.mount_point))

    def _watch(self, path: Path, record_name: str, report: Callable[[str], None]) -> LocationWatch:
        config = self._config
        location = Location(
            path,
            cluster_name=config.cluster_name,
            cell_id=config.cell,
            volume=config.backup_volume,
            record_file=config.data_dir / record_name,
        )
        self._watches[path] = LocationWatch(location, lambda: self._evidence(location), report)
        return self._watches[path]

    def _report(self, problem: str) -> None:
        if problem:
            self._node.jobs.report(_JOB, LocationError(problem), is_lasting=True)
        else:
            self._node.jobs.resolve(_JOB)

    async def _evidence(self, location: Location) -> Evidence:
        """Raises RequestError."""
        if location.record is None:
            await self._node.fresh()
        responses = await self._ask_peers(os.fsencode(location.path))
        peers = {
            peer: (each.marker, Path(os.fsdecode(each.mount_point)))
            for peer, each in responses.items()
            if each.marker
        }
        if location.record or peers or any(each.is_elsewhere for each in responses.values()):
            return Evidence(peers=peers)
        return Evidence(unlocated_backup_s=self._last_backup_s(location.path))

    def _last_backup_s(self, path: Path) -> float:
        """Returns when the last backup was made, or 0 unless it should still be at that path on some node. A
        command may have moved it away, and one from before the data directory was made at another site."""
        config, lease = self._config, None
        try:
            lease = leases.get(self._node.state, DONE)
        except StorageError as error:
            self._node.fail(error)
        if lease is None or path != config.backup_directory or config.backup_command or config.backup_volume:
            return 0
        done_s = (lease.expires_ms - lease.ttl_ms) / 1_000
        return done_s if done_s > self._created_s else 0
