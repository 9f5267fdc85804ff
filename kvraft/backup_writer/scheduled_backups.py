"""Scheduled backups.

Each node with a backup directory periodically checks whether one is due. Two leases coordinate them
(`kvraft.backup.schedule`): the node at work holds one, and the other records the last complete backup. So any
node may fail, and the first to notice retries a failed backup. The leader goes last, as it is busiest.

Nodes may share the directory or have one each, so each deletes old backups and keeps the list of erased users
in its own. All times are cluster time, because a node's clock may be wrong.

In a sharded cluster, the nodes of cell 0 back up all cells together. Each cell keeps its own erasure list.
While a cell is unavailable, `partial_backups` covers the others.
"""

from __future__ import annotations

import asyncio
import contextlib
import shlex
import subprocess
from collections.abc import AsyncIterator, Mapping
from datetime import datetime, timedelta
from io import BufferedReader
from pathlib import Path

import structlog

from kvraft.api.errors import RequestError
from kvraft.api.limits import LEASE_TTL_MS_MAX
from kvraft.api.reasons import Reason
from kvraft.backup import cell_set
from kvraft.backup.archive.names import time_of
from kvraft.backup.directory import BackupDirectory, is_foreign
from kvraft.backup.erasures import ErasureList
from kvraft.backup.errors import BackupError
from kvraft.backup.parts import Backup
from kvraft.backup.schedule import AT_WORK, DONE, LOADED
from kvraft.backup_writer import backup_files, blocking, restore_tests
from kvraft.backup_writer.location import LocationError
from kvraft.backup_writer.location_watch import LocationWatch, using
from kvraft.backup_writer.own_history import OwnHistory
from kvraft.backup_writer.partial_backups import PartialBackups
from kvraft.config.settings import ServerConfig
from kvraft.internal.v1 import command_pb2
from kvraft.machine import leases, shards
from kvraft.machine.cells import directory
from kvraft.machine.machine import read_revision
from kvraft.machine.users.auth import audit
from kvraft.node.disk.jobs import Job
from kvraft.node.disk.space import copy_bytes
from kvraft.node.protocols import levels
from kvraft.node.serving import Serving
from kvraft.process import inheritance
from kvraft.process.directories import share_disk
from kvraft.process.tasks import cancel_and_wait
from kvraft.rpc.cluster.backups import encoded_parts
from kvraft.storage.data_directory import BACKUP_SCRATCH
from kvraft.storage.errors import StorageError
from kvraft.storage.interfaces import Identity
from kvraft.v1.admin_pb2 import AuditEntry

logger = structlog.get_logger(__name__)

WORK_TTL_S = 300.0
"""So soon a backup is made again that failed, or whose node died."""
LOOK_S = 30.0
WEEK_S = 7 * 86_400.0
LEADER_LOOKS = 3
"""So often a leader looks away while a backup is due, so that another node may make it."""
_BACKUP, _TEST = "a scheduled backup", "the restore test of a backup"


class ScheduledBackups:
    """One node's part in its cluster's scheduled backups."""

    def __init__(
        self, node: Serving, identity: Identity, config: ServerConfig, watch: LocationWatch | None = None
    ) -> None:
        assert config.backup_directory is not None
        self._node, self._watch = node, watch
        self.testing: asyncio.Task[None] | None = None
        """The last restore test. It runs beside later backups."""
        self._identity = identity
        self._config, self._directory = config, config.backup_directory
        self._scratch = config.data_dir / BACKUP_SCRATCH
        """Where the weekly test restores a backup."""
        self._own = OwnHistory(node, identity.cluster_id, config.cell)
        self.interval = timedelta(milliseconds=config.backup_interval_ms)
        # The cells of a cluster share its name. Only cell 0 has backups.
        self._cell_shelf = BackupDirectory(self._directory, f"{identity.cluster_name}.cell{config.cell}")
        self._shelf = (
            self._cell_shelf if config.cell else BackupDirectory(self._directory, identity.cluster_name)
        )
        self.makes_backups = not config.cell
        interval_s = self.interval.total_seconds()
        self._look_s, self._work_ttl_s = min(LOOK_S, interval_s / 10), min(WORK_TTL_S, interval_s)
        self._looked_away = 0
        self._erasures = ErasureList(self._shelf.erasures, identity.node_id)
        self._noted = 0
        """The revision up to which erasures are in the list ..."""
        self._noted_in: tuple[int, ...] | None = None
        """... when it was this version, which was handed on."""
        self._copied: int | None = None
        """The revision up to which erasures were handed on in this node's copy of the list."""
        self._last: datetime | None = None
        """When `done` was last time, by which one that is overdue may go for each that is made."""
        self._ahead: set[Path] = set()
        """Backups dated in the future that were already logged."""
        self.failures = 0
        self.partial = PartialBackups(
            node,
            identity,
            BackupDirectory(self._directory, identity.cluster_name),
            interval=self.interval,
            retention=config.backup_keep,
            retry_s=self._work_ttl_s,
            read_key=self._readable_key,
        )
        self._partial_to_hand_on: Path | None = None

    async def run(self) -> None:
        """Looks after them until it is cancelled."""
        try:
            while True:
                await self.run_once()
                await asyncio.sleep(self._look_s)
        finally:
            if self.testing is not None:
                self.testing.cancel()
                await asyncio.wait((self.testing,))

    async def run_once(self) -> None:
        """Does what is due. A failure is logged and retried, and blocks nothing else; only a failure of the
        node's disk stops the node."""
        # A fenced node, or an empty or outdated cell, must not replace good backups with its own.
        if not self._node.leader_id or self._node.refusal or self._node.cells.identity.refusal is not None:
            return
        if not levels.is_served(self._node.feature_level):
            return
        for duty, do in (
            ("updating the erasure list", self._note_erasures),
            ("deleting old backups", self._prune),
            (_BACKUP, self._back_up),
            ("a partial backup", self._back_up_partially),
            ("deleting old partial backups", self.partial.prune),
        ):
            try:
                async with using(self._watch):
                    await do()
            except LocationError:  # the watch reports it
                self.failures += 1
                return
            except StorageError as error:
                self._node.fail(error)
            except Exception as error:  # noqa: BLE001 - whatever it is, it neither ends the node nor the backups
                self._note_failure(duty, error)
            else:
                # Until the retry is due, `_back_up` succeeds by doing nothing.
                if duty != _BACKUP or self._is_new_enough:
                    self._node.jobs.resolve(duty)
        if leases.get(self._node.state, LOADED) is not None:
            self._node.jobs.resolve(_TEST)

    def _note_failure(self, duty: str, error: Exception) -> None:
        if isinstance(error, RequestError) and self._node.is_stopping:
            return
        self.failures += 1
        logger.error(f"{duty} failed", kind=type(error).__name__, error=str(error))
        # An outage has its own alarms, and an election needs none.
        if not isinstance(error, RequestError) or error.reason is Reason.NO_SPACE:
            self._node.jobs.report(duty, error, is_lasting=duty == _TEST)

    @contextlib.asynccontextmanager
    async def _writing(self) -> AsyncIterator[None]:
        """Stops a backup before it fills the node's own disk."""
        with contextlib.closing(self._node.jobs.begin()) as job:
            job.keeps_files = await blocking.call(share_disk, self._directory, self._scratch)
            async with job.stoppable():
                yield

    @property
    def done(self) -> datetime | None:
        """Returns when the last backup had passed every step, on whichever node; None: there is none."""
        lease = leases.get(self._node.state, DONE)
        return None if lease is None else time_of(lease.expires_ms - lease.ttl_ms)

    async def _back_up(self) -> None:
        """Makes a backup if one is due and no other node does."""
        if not self.makes_backups or self._is_new_enough or directory.read(self._node.state).moves:
            return
        if self._node.leads and len(self._node.members.voters) > 1 and self._looked_away < LEADER_LOOKS:
            self._looked_away += 1
            return
        self._looked_away = 0
        if not await self._grant(AT_WORK, self._work_ttl_s):
            return
        if not self._is_new_enough:  # another node may have just finished one
            async with self._at_work():
                await self._make()
            await self._renew(DONE, LEASE_TTL_MS_MAX / 1_000)
        await self._write(command_pb2.Command(revoke_lease={"lease_id": AT_WORK}))

    async def _back_up_partially(self) -> None:
        if missing := await self.partial.due():
            async with self._writing():
                self._partial_to_hand_on = await self.partial.make(missing, await self._key())
        path, command = self._partial_to_hand_on, self._config.backup_partial_command
        if path is not None and command:
            await _run([*shlex.split(command), str(path)])
        self._partial_to_hand_on = None

    async def _key(self) -> bytes | None:
        key_file = self._config.backup_key_file
        return None if key_file is None else await blocking.call(key_file.read_bytes)

    async def _readable_key(self) -> bytes | None:
        with contextlib.suppress(OSError):  # old backups are deleted even if no new one can be written
            return await self._key()
        return None

    @property
    def _is_sharded(self) -> bool:
        return bool(self._config.cell) or shards.cell(self._node.state) is not None

    @property
    def _is_new_enough(self) -> bool:
        return self.done is not None and time_of(self._node.time_ms()) - self.done < self.interval

    async def _make(self) -> None:
        """Writes and verifies a backup, deletes old ones, starts the weekly test, and runs the command."""
        with contextlib.ExitStack() as stack:
            # Before the rows are read, so that the test brings back no user who was reported as erased.
            job = stack.enter_context(contextlib.closing(self._node.jobs.begin()))
            if self._is_sharded:
                job.other_cells_ms = self._node.time_ms()
            async with self._writing():
                path, files = await self._save()
            for file, backup in files.items():
                logger.info("backup created", file=str(file), revision=backup.revision, rows=backup.row_count)
            # Before whatever may fail: a backup that is tried again and again must not fill the disk.
            await self._prune()
            if leases.get(self._node.state, LOADED) is None and (not self.testing or self.testing.done()):
                # The command may move the files away, and a later backup may delete them.
                opened = await blocking.call(lambda: {file.open("rb"): each for file, each in files.items()})
                stack.callback(blocking.close_later, list(opened))
                self.testing, resources = asyncio.create_task(self._test(job, path, opened)), stack.pop_all()
                self.testing.add_done_callback(lambda _: resources.close())
        await self._hand_on(path)
        if await blocking.call(self._erasures.version) is None:
            await self._note_erasures(follows_backup=True)

    async def _save(self) -> tuple[Path, dict[Path, Backup]]:
        key = await self._key()
        time, parts = time_of(self._node.clock_ms), encoded_parts(self._node, self._identity)
        if not self._is_sharded:
            path, made = await backup_files.save(self._shelf, time, key, parts)
            return path, {path: made}
        path, saved = await backup_files.save_cells(self._shelf, time, key, parts, self._node.cells)
        return path, {path / cell_set.file_name(cell_id): backup for cell_id, backup in saved.items()}

    async def _test(self, job: Job, path: Path, files: Mapping[BufferedReader, Backup]) -> None:
        """Restores each file and checks its state. After a failure, the next backup is tested too."""
        scratch, key_file = self._scratch, self._config.backup_key_file or ""
        try:
            for file, backup in files.items():
                arguments = "--backup", file, key_file, scratch
                async with using(self._watch):
                    await restore_tests.run(job, copy_bytes(backup.state_bytes), scratch, *arguments)
            await self._renew(LOADED, WEEK_S)
        except (BackupError, OSError, RequestError) as error:
            self._note_failure(_TEST, error)
        else:
            logger.info("backup loaded", file=str(path))

    async def _hand_on(self, path: Path) -> None:
        if self._config.backup_command:
            await _run([*shlex.split(self._config.backup_command), str(path)])

    async def _prune(self) -> None:
        """Deletes the backups here that are not to be kept any more."""
        await self._node.fresh()  # so that no backup of this cluster is newer than the time this node knows
        if not self._node.clock_ms:
            return  # the cluster has just begun, and knows none
        backups = await blocking.call(self._shelf.backups)
        now, done, retention = time_of(self._node.time_ms()), self.done, self._config.backup_keep
        # Those of another deployment, such as the original of a rehearsal, go only when they are overdue.
        origin, key = await self._own.origin(), await self._readable_key()
        own = await blocking.call(
            lambda: [
                t for t, path in backups.items() if origin and not is_foreign(path, key, origin.deployment_id)
            ]
        )
        gone = retention.outdated(own, now=now, done=done)
        overdue = retention.overdue(backups.keys() - gone, now=now, interval=self.interval)
        if overdue is not None and done is not None and self._last not in (None, done):
            gone.append(overdue)
        self._last = done
        for time in gone:
            await blocking.call(self._shelf.delete, backups[time])
            logger.info("old backup deleted", file=str(backups[time]))
        ahead = {path for time, path in backups.items() if time > now}
        for path in ahead - self._ahead:
            logger.warning("backup has a future timestamp and is retained until then", file=str(path))
        self._ahead = ahead

    async def _note_erasures(self, *, follows_backup: bool = False) -> None:
        """Keeps the list of erased users beside the backups, which still have them, and hands it on."""
        if self._is_sharded:
            self._erasures = ErasureList(self._cell_shelf.erasures, self._identity.node_id)
        before, origin = await blocking.call(self._erasures.version), await self._own.origin()
        with contextlib.closing(await self._node.moment()) as view:
            # One that is not as it was left may lack what this node has noted: another disk, or another node.
            after = self._noted if before == self._noted_in else 0
            entries = await asyncio.to_thread(lambda: list(audit.erasures_after(view, after)))
            noted, is_complete = read_revision(view), audit.is_complete(view)
            # Well before the log drops an entry, because this node may be gone by then.
            needs_copy = bool(self._config.backup_command) and audit.is_half_full(view)
        # A restore needs the list of every cell, even an empty one, so that a missing one is noticed.
        # A trimmed log does not show that nobody was erased, and an empty list could replace a true copy.
        creates = self._is_sharded or (follows_backup and is_complete)
        deployment_id = origin.deployment_id if origin else 0
        damaged = await blocking.call(self._erasures.note, entries, deployment_id, creates=creates)
        if damaged:
            logger.warning("skipped truncated lines in the erasure list", lines=damaged)
        if needs_copy and (self._copied is None or (entries and entries[-1].revision > self._copied)):
            try:
                await self._hand_on_copy(entries, deployment_id)
            except (BackupError, OSError):
                await self._hand_on_list()  # the command may refuse only the copy's name
                raise
            self._copied = noted
        self._noted, self._noted_in = noted, await self._hand_on_list()

    async def _hand_on_list(self) -> tuple[int, ...] | None:
        """Hands on the list if it has changed, and returns its version."""
        version = await blocking.call(self._erasures.version)
        if version is not None and version != self._noted_in:
            await self._hand_on(self._erasures.path)
        return version

    async def _hand_on_copy(self, entries: list[AuditEntry], deployment_id: int) -> None:
        """Hands on the list under a name that no list with fewer erasures can have."""
        copy = await blocking.call(self._erasures.own_copy)
        await blocking.call(copy.note, entries, deployment_id, source=self._erasures.path)
        if await blocking.call(copy.version) is None:
            return
        text = await blocking.call(copy.path.read_bytes)
        await self._hand_on(copy.path)
        if await blocking.call(copy.version) is None:  # the command has moved it, but it must be continued
            await blocking.call(copy.write, text)

    # --- leases -------------------------------------------------------------------------------

    async def _grant(self, lease_id: int, ttl_s: float) -> bool:
        """Returns whether the lease is this node's; no: there is one."""
        command = command_pb2.Command(grant_lease={"lease_id": lease_id, "ttl_ms": int(1000 * ttl_s)})
        try:
            await self._write(command)
        except RequestError as error:
            if error.reason is Reason.LEASE_EXISTS:
                return False
            raise
        return True

    async def _renew(self, lease_id: int, ttl_s: float) -> None:
        """Lets a lease live its full time from now on, whether there is one or not."""
        if not await self._grant(lease_id, ttl_s):
            await self._write(command_pb2.Command(renew_leases={"lease_ids": [lease_id]}))

    @contextlib.asynccontextmanager
    async def _at_work(self) -> AsyncIterator[None]:
        """Keeps the work lease alive. If the work fails, the lease expires and some node retries."""

        async def keep() -> None:
            while True:
                await asyncio.sleep(self._work_ttl_s / 4)
                with contextlib.suppress(RequestError):
                    await self._write(command_pb2.Command(renew_leases={"lease_ids": [AT_WORK]}))

        keeping = asyncio.create_task(keep())
        try:
            yield
        finally:
            await cancel_and_wait(keeping)

    async def _write(self, command: command_pb2.Command) -> None:
        await self._node.write(command.SerializeToString(), grows_state=False)


async def _run(command: list[str]) -> None:
    """Raises BackupError if the command fails."""
    code, _ = await blocking.run_child(
        command, stdin=subprocess.DEVNULL, env=inheritance.environment(), pass_fds=inheritance.descriptors()
    )
    if code:
        raise BackupError(f"backup_command {command[0]} failed with exit code {code} for {command[-1]}")
