"""Deletes the expired files of the log archive, and rehearses a restore once a week.

Every node does this, in case the nodes do not share the store. The newest base never expires, so a node whose
store gets no new one from the leader replaces it itself. Cell 0 also deletes the files of removed cells.
Only the histories that this one has replaced are deleted: any other may be the only backup of another
cluster.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from dataclasses import replace
from functools import partial

import structlog

from kvraft.api import text_files
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.backup.archive import catalog, histories, lineage
from kvraft.backup.archive.histories import History, Record
from kvraft.backup.archive.names import UNFINISHED, File, Kind
from kvraft.backup.archive.store import Store
from kvraft.backup.errors import BackupError
from kvraft.backup.origin import Origin
from kvraft.backup_writer import restore_tests
from kvraft.backup_writer.location import LocationError
from kvraft.backup_writer.location_watch import LocationWatch, using
from kvraft.backup_writer.own_history import OwnHistory
from kvraft.config.settings import ServerConfig
from kvraft.machine import erased_answers
from kvraft.machine.cells import directory
from kvraft.machine.users.core import calendar_time
from kvraft.media.settings import S3_SCHEME
from kvraft.media.threads import DaemonThreads
from kvraft.node.node import Node
from kvraft.process.children import IncompleteCheckError
from kvraft.storage.data_directory import ARCHIVE_SCRATCH
from kvraft.storage.errors import StorageError
from kvraft.v1.cell_pb2 import CELL_STATE_REMOVED

logger = structlog.get_logger(__name__)

SURVEY_S = 600.0
"""The interval at which the listing is checked for gaps and expired files."""
RECHECK_S = 30.0
"""The interval after a listing or a trial write has failed. A second failure raises the alarm."""
REHEARSAL_MS = 7 * 86_400_000
_UNDELETED_MAX = 100
"""After so many failures, the other expired files wait for the next survey."""
_RETRY_SURVEYS = 6
_LEADER_SURVEYS = 2
"""How long the leader leaves a rehearsal to the followers."""
_BASE_BYTES_PER_MS = 5_000
"""A cautious estimate of how fast a compressed base is written."""
_TEST = "the restore test of the log archive"


class ArchiveMaintenance:
    """One node's care for the files of its cell."""

    def __init__(
        self,
        node: Node,
        own: OwnHistory,
        config: ServerConfig,
        *,
        store: Store,
        threads: DaemonThreads,
        add_base: Callable[[], Awaitable[None]],
        watch: LocationWatch | None = None,
    ) -> None:
        self._node, self._own, self._config, self._watch = node, own, config, watch
        self._store, self._threads, self._add_base = store, threads, add_base
        self._keep_ms = config.backup_archive_keep_ms
        self._scratch = config.data_dir / ARCHIVE_SCRATCH
        self._base_times_ms = [0]
        """Until the store has been listed, it may hold any base."""
        self._retry_s = 0.0
        self.survey_s = min(SURVEY_S, self._keep_ms / 10_000)
        self._failure = ""
        """Why this node's last rehearsal failed."""
        self._listing_errors: list[str] = []
        """Those of the last two listings, unless one has succeeded since. Threads replace it."""
        self._is_write_untried = config.archive_location.startswith(S3_SCHEME)
        """A bucket's credentials may allow only reads. `LocationWatch` checks a directory."""
        self._write_errors: list[str] = []
        """Like `_listing_errors`, for the trial writes."""
        self._undeleted: dict[str, str] = {}
        """The errors of files that could not be deleted, by name. Threads change it."""
        self._leftovers: list[str] = []
        """The folders of related clusters that have written nothing for a whole retention period."""

    @property
    def problem(self) -> str:
        """The end of the alarm's message, or empty."""
        for error in self._listing_errors[1:]:
            return f"cannot be listed on node {self._node.node_id}: {error}"
        for error in self._write_errors[1:]:
            return f"cannot be written on node {self._node.node_id}: {error}"
        if self._failure:
            return f"failed its rehearsal: {self._failure}"
        for name, error in self._undeleted.copy().items():
            return f"keeps expired files, which may hold erased users: cannot delete {name}: {error}"
        for folder in self._leftovers:
            return f"keeps {folder} of another cluster, with erased users: delete it if nobody needs it"
        return ""

    def discard(self, name: str) -> None:
        """Deletes a file, in a thread. A failure only raises the alarm, until a later attempt succeeds."""
        for each in (name, *self._undeleted.copy()):
            if not self._delete(each):
                break

    def _delete(self, name: str) -> bool:
        try:
            self._store.delete(name)
        except OSError as error:
            if len(self._undeleted) < _UNDELETED_MAX:
                self._undeleted[name] = str(error)
            return False
        self._undeleted.pop(name, None)
        return True

    @property
    def is_sound(self) -> bool:
        """An empty, outdated or diverged cell must not replace a good history with its own."""
        node = self._node
        return self._own.is_known and node.refusal is None and node.cells.identity.refusal is None

    def held_until_ms(self, erase_ms: int) -> int:
        """Returns until when the store will hold a user who was erased at a time; 0 if it does not."""
        until_ms = catalog.held_until_ms(self._base_times_ms, erase_ms, self._node.time_ms(), self._keep_ms)
        return until_ms and until_ms + round(1_000 * self.survey_s)

    async def run(self) -> None:
        """Runs until it is cancelled."""
        may_change = False
        while True:
            await asyncio.sleep(await self._survey(may_change=may_change))
            may_change = may_change or not self._listing_errors

    async def _survey(self, *, may_change: bool) -> float:
        """Maintains the store once, and returns the time until the next survey."""
        try:
            if self._own.is_known:
                async with using(self._watch):
                    # Without a leader, the archive may be all that is left of the cell.
                    await self._maintain(may_change=may_change and self._node.leader_id is not None)
        except LocationError:
            pass  # the watch reports it
        except StorageError as error:
            self._node.fail(error)
        except Exception as error:  # noqa: BLE001 - it ends neither the node nor the maintenance
            if not (isinstance(error, RequestError) and self._node.is_stopping):
                logger.error(
                    "maintaining the log archive failed", kind=type(error).__name__, error=str(error)
                )
        usual_s = self.survey_s * random.uniform(0.5, 1)
        return min(usual_s, RECHECK_S) if self._listing_errors or self._write_errors else usual_s

    async def _maintain(self, *, may_change: bool) -> None:
        node, oldest_ms = self._node, self._node.time_ms() - self._keep_ms
        if (origin := await self._own.origin()) is None:
            return
        calendar_ms = calendar_time.at(node.state, oldest_ms)
        times_ms = (oldest_ms, calendar_ms) if may_change else (0, 0)
        history = await self._threads.run(partial(self._prune, origin, *times_ms))
        for cell in directory.read(node.state).cells if may_change and not self._config.cell else ():
            if cell.state == CELL_STATE_REMOVED:
                await self._threads.run(partial(self._prune_removed, cell.cell_id, origin, calendar_ms))
        if not (may_change and self._base_times_ms and self.is_sound):
            return
        if self._write_errors or (self._is_write_untried and not node.leads):
            await self._threads.run(partial(self._try_write, origin))
        if not any(each.time_ms >= oldest_ms for each in catalog.of_kind(history, Kind.BASE)):
            if not node.leads:
                await self._add_base()
        elif self._writes_next_base(history):
            await self._add_base()
        elif self._is_rehearsal_due(history):
            await self._rehearse(history)

    def _try_write(self, origin: Origin) -> None:
        """Shows before an election that this node could continue the archive. The file is named like an
        unfinished one, which readers ignore, and which expires if this node cannot delete it."""
        cell_id, time_ms = self._config.cell, self._node.time_ms()
        file = File(
            cell_id=cell_id, history_id=origin.history_id, kind=Kind.REHEARSAL, time_ms=time_ms, last=0
        )
        try:
            self._store.write(file.name + UNFINISHED, ())
        except OSError as error:
            self._write_errors = [*self._write_errors[-1:], str(error)]
            raise
        self._is_write_untried, self._write_errors = False, []
        self.discard(file.name + UNFINISHED)

    def _writes_next_base(self, history: Sequence[File]) -> bool:
        """Returns whether this follower should spare the leader its next base. It begins so early that the
        leader's survey finds the result in time. If it does not, the leader writes its own."""
        node, now_ms, survey_ms = self._node, self._node.time_ms(), 1_000 * self.survey_s
        if node.node_id != min(set(node.members.voters) - {node.leader_id}, default=None):
            return False
        shares_store = any(each.time_ms > now_ms - survey_ms for each in catalog.of_kind(history, Kind.LOG))
        base = catalog.of_kind(history, Kind.BASE)[-1]
        ahead_ms = min(self._keep_ms / 4, 2 * survey_ms + base.size_bytes / _BASE_BYTES_PER_MS)
        return shares_store and 0 < base.time_ms + self._keep_ms / 2 - now_ms <= ahead_ms

    def _prune(self, origin: Origin, oldest_ms: int, calendar_ms: int) -> list[File]:
        """Returns the files of this history that are left."""
        listing, every = self._list(self._config.cell)
        own = next((each for each in every if each.origin.history_id == origin.history_id), None)
        if own is None:  # this node has its own store, and has not led yet
            own = self._unwritten(origin, every)
            every.append(own)
        past = lineage.of(own, every).past
        replaced = [
            each
            for number, each in enumerate(past, 1)
            if each.origin.deployment_id == own.origin.deployment_id
            and not any(lineage.ran_beside(each, later) for later in past[number:])
        ]
        expired = catalog.expired([each.files for each in replaced], oldest_ms)
        gone = self._delete_all(
            [*(each.name for each in expired), *_unfinished(listing, replaced, oldest_ms)]
        )
        related = [each for each in every if lineage.are_related(each, own, every)]
        self._base_times_ms = [
            base.time_ms for each in related for base in each.bases if base.name not in gone
        ]
        self._leftovers = [
            each.folder
            for each in related
            if each not in replaced and each.has_data and each.end_ms < calendar_ms
        ]
        return [each for each in own.files if each.name not in gone]

    def _unwritten(self, origin: Origin, others: Sequence[History]) -> History:
        cell_id, time_ms = self._config.cell, self._node.time_ms()
        start = File(cell_id=cell_id, history_id=origin.history_id, kind=Kind.START, time_ms=time_ms, last=0)
        record = Record(origin=origin, earlier_end_ms=max((each.end_ms for each in others), default=0))
        return History(cell_id=cell_id, files=[start], record=record)

    def _prune_removed(self, cell_id: int, origin: Origin, oldest_ms: int) -> None:
        listing, every = self._list(cell_id)
        own = [each for each in every if each.origin.deployment_id == origin.deployment_id]
        expired = catalog.expired_after_removal((file for each in own for file in each.files), oldest_ms)
        self._delete_all([*(each.name for each in expired), *_unfinished(listing, own, oldest_ms)])

    def _list(self, cell_id: int) -> tuple[Collection[str], list[History]]:
        keys = []
        with contextlib.suppress(OSError):  # files can be deleted without the key
            keys = [text_files.read_key(self._config.backup_key_file)] if self._config.backup_key_file else []
        try:
            listing = self._store.listing(f"cell{cell_id}")
        except OSError as error:
            self._listing_errors = [*self._listing_errors[-1:], str(error)]
            raise
        self._listing_errors = []
        return listing, histories.read(self._store, listing, keys)

    def _delete_all(self, names: Iterable[str]) -> set[str]:
        """Returns the files that are gone. One that is locked does not keep the others."""
        gone, failures = set(), 0
        for name in dict.fromkeys((*names, *self._undeleted.copy())):
            if self._delete(name):
                gone.add(name)
            elif (failures := failures + 1) == _UNDELETED_MAX:
                break
        return gone

    def _is_rehearsal_due(self, history: Sequence[File]) -> bool:
        node = self._node
        if node.jobs.room is None:
            return False
        if self._retry_s:
            return time.monotonic() >= self._retry_s
        rehearsed = [each.time_ms + REHEARSAL_MS for each in catalog.of_kind(history, Kind.REHEARSAL)]
        due_ms = max(rehearsed, default=min(each.time_ms for each in history))
        has_followers = node.leads and len(node.members.voters) > 1
        return node.time_ms() >= due_ms + (_LEADER_SURVEYS * 1_000 * self.survey_s if has_followers else 0)

    async def _rehearse(self, history: Sequence[File]) -> None:
        jobs = self._node.jobs
        # A base from a bucket is downloaded first.
        size_bytes = jobs.state_copy_bytes + catalog.of_kind(history, Kind.BASE)[-1].size_bytes
        try:
            if not jobs.may_copy(size_bytes):
                return
            await self._replay(history, size_bytes)
        except (RequestError, IncompleteCheckError) as error:
            if isinstance(error, RequestError) and error.reason is not Reason.NO_SPACE:
                raise
            jobs.report(_TEST, error, is_lasting=True)
            self._retry_s = time.monotonic() + _RETRY_SURVEYS * self.survey_s
        except BackupError as error:
            self._failure = str(error)
            self._retry_s = time.monotonic() + _RETRY_SURVEYS * self.survey_s
            logger.error("the rehearsal of the log archive failed; writing a new base", error=self._failure)
            await self._add_base()
        else:
            self._failure, self._retry_s = "", 0.0
            jobs.resolve(_TEST)
            logger.info("the log archive was replayed and checked", archive=str(self._store))

    async def _replay(self, history: Sequence[File], size_bytes: int) -> None:
        node, config = self._node, self._config
        mark = replace(history[0], kind=Kind.REHEARSAL, time_ms=node.time_ms(), first=0, last=0)
        await self._threads.run(partial(self._store.write, mark.name, ()))
        for earlier in catalog.of_kind(history, Kind.REHEARSAL):
            await self._threads.run(partial(self.discard, earlier.name))
        with contextlib.closing(node.jobs.begin()) as job:
            # A base from before the last rewrite would bring back users whom this node has reported as
            # erased.
            is_outdated = (
                catalog.of_kind(history, Kind.BASE)[-1].time_ms <= node.replica.store.cleaned.time_ms
            )
            if is_outdated and erased_answers.erased_before(node.state):
                await self._add_base()
            await restore_tests.run(
                *(job, size_bytes, self._scratch, config.archive_location, config.cluster_name),
                *(config.backup_s3_endpoint or "", config.backup_s3_region or ""),
                *(config.cell, config.backup_key_file, self._scratch, self._own.history_id),
            )


def _unfinished(listing: Iterable[str], of: Iterable[History], oldest_ms: int) -> list[str]:
    ids = {each.origin.history_id for each in of}
    return [
        each.name + UNFINISHED for each in catalog.unfinished(listing, oldest_ms) if each.history_id in ids
    ]
