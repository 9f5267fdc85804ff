"""Writes the log archive of a cell (`kvraft.backup.archive`).

In each cycle the leader stores the entries that the archive lacks. It finds its position in the store's
listing, so nothing is replicated, and a file that has disappeared is written again. If the node no longer
has those entries, it writes a new base. The store is used only from threads, and nothing else waits for it.

A logout or a move starts a cycle at once, so that a restore does not undo it. `archive_maintenance` does the
rest.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from typing import TypeVar

import structlog

from kvraft.api import text_files
from kvraft.api.errors import RequestError
from kvraft.backup.archive import catalog, files, histories
from kvraft.backup.archive.files import Erasure
from kvraft.backup.archive.histories import Record
from kvraft.backup.archive.names import RECORD, File, Kind, folder_of
from kvraft.backup.archive.store import open_store
from kvraft.backup.errors import BackupError
from kvraft.backup.origin import Origin
from kvraft.backup_writer.archive_maintenance import ArchiveMaintenance
from kvraft.backup_writer.backup_files import new_id
from kvraft.backup_writer.erasure_files import ErasureFiles
from kvraft.backup_writer.location_watch import LocationWatch, using
from kvraft.backup_writer.own_history import OwnHistory
from kvraft.backup_writer.recent import RecentEntries
from kvraft.config.settings import ServerConfig
from kvraft.machine import shards
from kvraft.machine.machine import read_memory
from kvraft.machine.users.auth import audit, revocations
from kvraft.machine.users.core import calendar_time, keys
from kvraft.media.threads import DaemonThreads
from kvraft.node.node import Node
from kvraft.process.directories import share_disk
from kvraft.process.tasks import cancel_and_wait
from kvraft.raft.types import Entry, Index, Term
from kvraft.rpc.cluster.backups import encoded_parts
from kvraft.storage.data_directory import FORMAT_VERSION
from kvraft.storage.errors import StorageError
from kvraft.storage.interfaces import Identity, LogStorage, LogWrite, StateReader
from kvraft.storage.log.contents import encode_write
from kvraft.v1 import backup_pb2, cluster_pb2

logger = structlog.get_logger(__name__)

T = TypeVar("T")

LAG_S_MAX = 60.0
"""Beyond this, the alarm is raised even if no call has failed."""
URGENT_S = 2.0
"""The least time between two cycles that do not wait for the interval. It bounds the number of files."""
REPLAY_BYTES_MAX = 512 << 20
"""Of the log files after a base, unless that is larger. It bounds the time of a restore."""
LOG_FILE_BYTES_MAX = 512 << 20
"""A larger backlog is replaced by a base, because a restore holds the entries of one file in memory."""
BASE_BACKOFF_S_MAX = 60.0
STALL_S = 600.0
"""A base is abandoned if the store takes no data for this long, because its read snapshot grows meanwhile."""
STOP_S = 2.0
"""How long a node that stops waits for its last cycle."""
_LOOK_S = 0.25
_THREADS = 64
"""Three are in use at a time, but a mount that was replaced while it hung may never release them."""
_FRAME_BYTES = 1 << 20
_FOREIGN = "foreign"
"""Marks a history as that of another cluster. Below feature level 5, founding one again gives the same ID."""
_MARKERS_KEPT = 2
"""A listing that is made while one marker replaces another may miss both."""


class _GapError(Exception):
    """The node cannot supply the entries that the archive lacks."""


@dataclass(slots=True, kw_only=True)
class _Position:
    """What the leader knows of its history in the store."""

    key: bytes
    base: File | None = None
    """The newest base, if the log files continue it through `index`."""
    index: int | None = None
    """The last archived entry; None if the log files have to begin again."""
    newest_index: int = 0
    """The highest in any file at the survey."""
    new_number: int = 0
    """The number that the history must take, if it has none."""
    start: int = 0
    """The index from which the log files have no gap."""
    replay_bytes: int = 0
    last_files: list[File] = field(default_factory=list)
    """The last of those log files."""
    erasures: ErasureFiles
    erasures_revision: int = 0
    """The revision up to which the audit log has been read."""
    record: Record | None = None
    """As it is stored."""
    origin: Origin | None = None
    earlier_end_ms: int = 0


class Archiver:
    """One node's work for the archive."""

    def __init__(
        self,
        node: Node,
        identity: Identity,
        log: LogStorage,
        config: ServerConfig,
        watch: LocationWatch | None = None,
    ) -> None:
        assert config.backup_key_file is not None
        self._node, self._identity, self._log, self._config = node, identity, log, config
        self._key_file, self._cell_id = config.backup_key_file, config.cell
        self._own = OwnHistory(node, identity.cluster_id, config.cell)
        self._interval_s = config.backup_archive_interval_ms / 1_000
        self._keep_ms = config.backup_archive_keep_ms
        self._store = open_store(
            config.archive_location, identity.cluster_name, config.backup_s3_endpoint, config.backup_s3_region
        )
        self._watch, self._epoch = watch, 0
        self._threads = DaemonThreads(_THREADS, "archive")
        self.maintenance = ArchiveMaintenance(
            node,
            self._own,
            config,
            store=self._store,
            threads=self._threads,
            add_base=self._add_base,
            watch=watch,
        )
        self._recent = RecentEntries()
        self._cycling = asyncio.Lock()
        self._position: _Position | None = None
        self._survey_due_s = self._backoff_s = 0.0
        self._led_s = 0.0
        """The monotonic time at which this node began to lead."""
        self._basing: asyncio.Task[File] | None = None
        self._term = 0
        """The term in which this node archives, or 0."""
        self._has_role = False
        """Whether it has archived or followed since its start. A leader's alarm then comes with its lag."""
        self._restorable_s = 0.0
        """The monotonic time up to which the cell can be restored, or at which this node began to lead."""
        self._problem = ""
        node.replica.applying.on_committed = self._recent.add

    @property
    def lag_s(self) -> float | None:
        """The age of the newest restorable time; None unless this node archives."""
        return time.monotonic() - self._restorable_s if self._term and self._node.leads else None

    def alarms(self) -> Iterator[cluster_pb2.Alarm]:
        """Yields the alarm while it is active."""
        message = self.maintenance.problem
        if self._has_role and (watch := self._watch) and (problem := watch.problem or watch.archive_problem):
            message = f"has failed its check on node {self._node.node_id}: {problem}"
        elif (lag_s := self.lag_s) is not None and (self._problem or lag_s > LAG_S_MAX):
            cause = "a base is being written" if self._basing else "the store does not respond"
            message = f"is at least {lag_s:,.0f} s behind: {self._problem or cause}"
        if message:
            yield cluster_pb2.Alarm(
                kind=cluster_pb2.ALARM_KIND_ARCHIVE_STALLED,
                member_id=self._node.node_id,
                message=f"the log archive {self._store} {message}",
            )

    async def run(self) -> None:
        """Runs until it is cancelled."""
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self.maintenance.run())
                tasks.create_task(self._follow_role(tasks))
        finally:
            self._threads.close()

    async def finish(self) -> None:
        """Archives the last writes of a leader that stops, if the store responds quickly."""
        if self._term and not self._problem:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(STOP_S):
                    await self._attempt()

    async def _follow_role(self, tasks: asyncio.TaskGroup) -> None:
        node, leading = self._node, None
        while True:
            self._recent.expire()
            term = node.term if node.knows_all_committed and self.maintenance.is_sound else 0
            if term != self._term:
                if leading is not None:
                    leading.cancel()
                    await asyncio.wait((leading,))
                self._term, self._position, self._problem = term, None, ""
                self._restorable_s = self._led_s = time.monotonic()
                leading = tasks.create_task(self._lead()) if term else None
            self._has_role |= bool(term) or node.leader_id not in (None, node.node_id)
            await asyncio.sleep(min(_LOOK_S, self._interval_s))

    async def _lead(self) -> None:
        try:
            urgent_s = 0.0
            while True:
                due_s, version = time.monotonic() + self._interval_s, _urgent_version(self._node.state)
                await self._attempt()
                while (now_s := time.monotonic()) < due_s:
                    if now_s >= urgent_s and _urgent_version(self._node.state) != version:
                        urgent_s = now_s + URGENT_S
                        break
                    await asyncio.sleep(min(_LOOK_S, due_s - now_s))
        finally:
            basing, self._basing = self._basing, None
            await cancel_and_wait(basing)

    async def _attempt(self) -> None:
        async with self._cycling:
            try:
                async with using(self._watch):
                    await self._cycle()
            except StorageError as error:
                self._node.fail(error)
            except Exception as error:  # noqa: BLE001 - it ends neither the node nor archiving
                if isinstance(error, RequestError) and self._node.is_stopping:
                    return  # the next leader continues
                if not self._problem:
                    logger.error("archiving the log failed", kind=type(error).__name__, error=str(error))
                self._problem = str(error) or type(error).__name__

    async def _cycle(self) -> None:
        began_s = time.monotonic()
        if self._watch is not None and self._watch.epoch != self._epoch:
            self._epoch, self._position = self._watch.epoch, None
        if self._position is None or (not self._basing and began_s > self._survey_due_s):
            self._position = await self._threads.run(self._survey)
            # The first intervals are short: the previous leader's write may arrive late, with another key.
            self._survey_due_s = began_s + min(self.maintenance.survey_s, URGENT_S + began_s - self._led_s)
        at = self._position
        file, digest = await self._prepare(at)
        await self._write_log(at, file, digest)
        try:
            self._collect_base(at)
        finally:
            if at.base is not None:
                self._restorable_s = began_s
        if self._basing is None and self._needs_base(at, file.time_ms):
            self._basing = asyncio.create_task(self._attempt_base(at.key))
        if at.base is not None:
            while at.erasures.unreadable:
                await self._threads.run(partial(self.maintenance.discard, at.erasures.unreadable.pop().name))
            self._problem = ""

    async def _prepare(self, at: _Position) -> tuple[File, int]:
        """Writes what must precede a base or log file. Returns the next log file, and the state digest."""
        time_ms = self._node.time_ms()
        await self._node.fresh()  # the state now has every write that was acknowledged before that time
        with contextlib.closing(await self._node.moment()) as view:
            applied, (revision, clock_ms) = view.applied, read_memory(view)
            erasures = await asyncio.to_thread(_erasures_after, view, at.erasures_revision)
        if at.newest_index > applied.index:
            self._position = None
            for name in self._foreign_markers()[at.record is not None :]:
                await self._threads.run(partial(self._store.write, name, ()))
            raise self._foreign_history()
        await self._write_record(at)
        file = self._file(Kind.LOG, max(time_ms, clock_ms), applied.index)
        if at.new_number:
            start = replace(file, kind=Kind.START, first=at.new_number)
            await self._threads.run(partial(self._store.write, start.name, ()))
            at.new_number = 0
        # A restore to any time must know every erasure that the archive holds.
        await self._threads.run(partial(at.erasures.add, file, erasures, self.maintenance.discard))
        at.erasures_revision = revision
        return file, applied.digest

    async def _add_base(self) -> None:
        """Writes a base outside the cycles, on any node."""
        async with using(self._watch):
            at = await self._threads.run(self._survey)
            await self._prepare(at)
            await self._write_base(at.key)

    async def _write_record(self, at: _Position) -> None:
        """An added cell archives without a record while cell 0 is down, rather than not at all."""
        if at.origin is None:
            at.origin = await self._own.origin()
        if at.origin is None:
            return
        origin = at.origin
        if at.record is not None and at.record.origin.parent_id and not origin.parent_id:
            origin = at.record.origin  # a leader of release 0.5.0 has dropped it from the configuration
        record = Record(
            origin=origin,
            peer_addresses=self._own.peer_addresses,
            cell_ids=self._own.cell_ids,
            earlier_end_ms=at.earlier_end_ms,
        )
        if record != at.record:
            await self._threads.run(partial(self._store.write, f"{self._folder}/{RECORD}", [record.encode()]))
            at.record = record

    @property
    def _folder(self) -> str:
        return folder_of(self._cell_id, self._own.history_id)

    def _foreign_markers(self) -> list[str]:
        """The first stops every cluster with this ID, so it counts only while no record shows that one has
        outlived release 0.5.0. The others stop only the cluster of these data directories."""
        own = (f"-{each.incarnation:016x}" for each in self._node.members.records if each.incarnation)
        return [f"{self._folder}/{_FOREIGN}{each}" for each in ("", *own)]

    def _foreign_history(self) -> BackupError:
        return BackupError(
            f"another cluster with the same name and members has used {self._folder}. Give each its own "
            f"store. If the folder holds this cluster's data, delete the file {_FOREIGN} in it"
        )

    def _file(self, kind: Kind, time_ms: int, last: int) -> File:
        return File(
            cell_id=self._cell_id,
            history_id=self._own.history_id,
            kind=kind,
            time_ms=time_ms,
            last=last,
            lead_ms=calendar_time.read(self._node.state).lead_ms,
        )

    def _survey(self) -> _Position:
        key, listing = text_files.read_key(self._key_file), self._store.listing(f"cell{self._cell_id}")
        every = histories.read(self._store, listing)
        own = next((each for each in every if each.folder == self._folder), None)
        history, others = own.files if own else [], [each for each in every if each is not own]
        newest = max((each.number for each in others), default=0)
        if own is not None:
            is_expired = 0 < own.number < newest and not (
                own.has_data or own.has_record or self._node.members.origin
            )
            if is_expired or any(each in listing for each in self._foreign_markers()[own.has_record :]):
                raise self._foreign_history()
        horizon_ms = catalog.erasures_horizon_ms(history)
        at = _Position(key=key, erasures=ErasureFiles(self._store, key, history, horizon_ms))
        at.newest_index = max((each.last for each in history), default=0)
        if own is not None and own.has_record:
            at.record, at.earlier_end_ms = own.record, own.record.earlier_end_ms
        if not catalog.of_kind(history, Kind.START):
            at.new_number, at.earlier_end_ms = newest + 1, max((each.end_ms for each in others), default=0)
        if at.erasures.unreadable:  # the key may have changed, and a restore takes only one
            logger.warning("cannot read the log archive; writing a new base", error=at.erasures.problem)
        elif bases := catalog.of_kind(history, Kind.BASE):
            at.base = base = bases[-1]
            logs = catalog.continuation(history, base)[1:]
            at.start, at.index = base.last, catalog.last_index(history, base)
            at.replay_bytes = sum(each.size_bytes for each in logs if each.last > base.last)
            at.last_files = sorted(logs, key=lambda each: (each.last, each.time_ms))[-_MARKERS_KEPT:]
        return at

    async def _write_log(self, at: _Position, file: File, digest: int) -> None:
        if at.index is not None:
            file = replace(file, first=at.index + 1)
            batches = self._batches(file, self._recent.between(file.first, file.last))
            writes = (encode_write(LogWrite(entries=tuple(each)), Term(0)) for each in batches)
            chunks = files.encode(at.key, files.log_frames(file, FORMAT_VERSION, digest, writes))
            try:
                at.replay_bytes += await self._threads.run(partial(self._write, file, chunks))
            except _GapError as error:
                logger.warning("the log archive has a gap; writing a new base", cause=str(error))
            else:
                at.index = file.last
                await self._replace_marker(at, file)
                return
        at.base, at.start, at.index, at.last_files = None, file.last, file.last, []

    async def _replace_marker(self, at: _Position, file: File) -> None:
        """An idle cell writes a marker in each cycle. Later files say the same, unless the lead has
        changed."""
        at.last_files += [file] if file.name not in (each.name for each in at.last_files) else []
        if len(at.last_files) > _MARKERS_KEPT:
            old = at.last_files.pop(0)
            if old.is_marker and old.lead_ms == at.last_files[0].lead_ms:
                await self._threads.run(partial(self.maintenance.discard, old.name))

    def _write(self, file: File, chunks: Iterator[bytes], expected_bytes: int = 0) -> int:
        """Stores a file, and returns its size."""
        size_bytes = 0

        def counted() -> Iterator[bytes]:
            nonlocal size_bytes
            for chunk in chunks:
                size_bytes += len(chunk)
                yield chunk

        self._store.write(file.name, counted(), expected_bytes)
        return size_bytes

    def _batches(self, file: File, recent: Sequence[Entry]) -> Iterator[Sequence[Entry]]:
        """Yields a file's entries, reading from the log those before `recent`. Raises _GapError."""
        index, size_bytes = Index(file.first), 0
        last_logged = Index(recent[0].index - 1 if recent else file.last)
        while index <= last_logged:
            try:
                entries = self._log.entries(index, last_logged, _FRAME_BYTES)
            except LookupError as error:
                raise _GapError(str(error)) from None
            index = Index(entries[-1].index + 1)
            if (size_bytes := size_bytes + sum(each.size_bytes for each in entries)) > LOG_FILE_BYTES_MAX:
                raise _GapError(f"it lacks over {LOG_FILE_BYTES_MAX >> 20} MiB of entries")
            yield entries
        start, size_bytes = 0, 0
        for end, entry in enumerate(recent, 1):
            size_bytes += entry.size_bytes
            if size_bytes >= _FRAME_BYTES or end == len(recent):
                yield recent[start:end]
                start, size_bytes = end, 0

    def _needs_base(self, at: _Position, time_ms: int) -> bool:
        return (
            at.base is None
            or abs(time_ms - at.base.time_ms) >= self._keep_ms // 2
            or at.replay_bytes > max(REPLAY_BYTES_MAX, at.base.size_bytes)
        )

    def _collect_base(self, at: _Position) -> None:
        """Takes a base that has been written, or raises its error."""
        if self._basing is not None and self._basing.done():
            basing, self._basing = self._basing, None
            if (base := basing.result()).last >= at.start:
                at.base, at.replay_bytes = base, 0

    async def _attempt_base(self, key: bytes) -> File:
        """Each retry uploads the whole state, so it waits for as long as the earlier failures took."""
        await asyncio.sleep(self._backoff_s)
        clock = asyncio.get_running_loop().time
        began_s = clock()
        try:
            async with using(self._watch):
                base = await self._write_base(key)
        except Exception:
            self._backoff_s = min(self._backoff_s + clock() - began_s, BASE_BACKOFF_S_MAX)
            raise
        self._backoff_s = 0.0
        return base

    async def _write_base(self, key: bytes) -> File:
        """Runs beside the cycles, because a large state takes many of them."""
        location, data_dir = self._config.archive_location, self._config.data_dir
        with contextlib.closing(self._node.jobs.begin()) as job:
            job.keeps_files = "://" not in location and await self._threads.run(
                partial(share_disk, Path(location), data_dir)
            )
            async with job.stoppable():
                return await self._stream_base(key)

    async def _stream_base(self, key: bytes) -> File:
        """Encrypts a read snapshot into the store, without a local copy. The file's name needs the index and
        time of the snapshot, so its first part, the manifest, is read before the upload begins."""
        time_ms = self._node.time_ms()
        async with contextlib.aclosing(encoded_parts(self._node, self._identity, new_id())) as parts:
            first = await anext(parts)
            manifest = backup_pb2.BackupResponse.FromString(first).manifest
            file = self._file(Kind.BASE, max(time_ms, manifest.clock.ToMilliseconds()), manifest.index)
            state_bytes = self._node.status().state_bytes
            size_bytes = await _feed(
                self._threads, first, parts, lambda it: self._write(file, files.encode(key, it), state_bytes)
            )
        logger.info("archive base written", file=f"{self._store}/{file.name}", revision=manifest.revision)
        return replace(file, size_bytes=size_bytes)


def _urgent_version(state: StateReader) -> object:
    """Returns a value that changes with each logout, erasure, change of auth, and step of a move."""
    return revocations.last_change(state), state.get(keys.AUTH), state.get(shards.TABLE)


def _erasures_after(state: StateReader, revision: int) -> set[Erasure]:
    entries = audit.erasures_after(state, revision)
    return {(each.time.ToMilliseconds(), each.revision, each.user_id_sha256) for each in entries}


async def _feed(
    threads: DaemonThreads, first: bytes, rest: AsyncIterator[bytes], consume: Callable[[Iterator[bytes]], T]
) -> T:
    """Runs `consume` in a thread, on items that this task produces one at a time. If the task fails or is
    cancelled, the iterator raises, so that the thread never takes a part for the whole."""
    loop, wanted, items = asyncio.get_running_loop(), asyncio.Event(), SimpleQueue[bytes | Exception | None]()

    def pull() -> Iterator[bytes]:
        yield first
        while True:
            loop.call_soon_threadsafe(wanted.set)
            if (item := items.get()) is None:
                return
            if isinstance(item, Exception):
                raise item
            yield item

    consuming = asyncio.create_task(threads.run(partial(consume, pull())))
    consuming.add_done_callback(lambda _: wanted.set())
    part: bytes | None = first
    try:
        while True:
            try:
                await asyncio.wait_for(wanted.wait(), None if part is None else STALL_S)
            except TimeoutError:
                raise BackupError("the store does not respond") from None
            if consuming.done():
                return consuming.result()
            wanted.clear()
            items.put(part := await anext(rest, None))
    finally:
        items.put(BackupError("the base was abandoned"))
        consuming.cancel()
