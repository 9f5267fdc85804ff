"""Schedules a node's scans for damage, and keeps their results across restarts, in three files:

    SCANNED                     its modification time is the start of the last scan that found no damage
    CRASHES                     a traceback for each fatal signal since the last scan
    state/<generation>/DAMAGED  what was found; the node is fenced, or exits, for as long as it has that state

A damaged page can crash the process inside LMDB, but not a scan. After one crash, the node therefore scans at
once. After another, it scans before it uses its state, and resumes that scan if it is interrupted.
"""

from __future__ import annotations

import asyncio
import contextlib
import faulthandler
import math
import os
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

import structlog

from kvraft.api.errors import RequestError
from kvraft.config.settings import ServerConfig
from kvraft.machine.users.core import keys
from kvraft.node.disk_threads import ThreadedDisk
from kvraft.node.node import Node
from kvraft.node.scans import Scan
from kvraft.process.supervisor import Supervisor
from kvraft.storage.data_directory import DataDirectory, write_atomically
from kvraft.storage.errors import CorruptionError, DamagedStateError, DigestMismatchError
from kvraft.storage.state import LayeredState, resumable_scan
from kvraft.storage.state.generations import DAMAGED, generation_path
from kvraft.storage.state.mismatch_file import Mismatch, read_mismatch, write_mismatch

CHECK_S = 1.0
REPORT_S = 5.0
"""How often the scan at start-up reports its progress."""
DELAY_S_MAX = 600.0
"""After a start or a failure, the members resume their overdue scans this far apart."""
SCAN = "scanning the state"

logger = structlog.get_logger(__name__)


class ScanSchedule:
    """The scheduled scans of one node."""

    def __init__(self, directory: DataDirectory, generation: int) -> None:
        """Runs before the state is used. Raises CorruptionError if the node has crashed even while fenced."""
        self._directory, self._descriptor = directory, -1
        self._state_path: Callable[[], Path] = partial(generation_path, directory.state_directory, generation)
        """Returns the directory of the current generation."""
        self._scanned, self._crashes = directory.path / "SCANNED", directory.path / "CRASHES"
        self._crash_count = _read(self._crashes).count("Fatal Python error")
        self._finding = _read(self._state_path() / DAMAGED)
        self._mismatch: DigestMismatchError | None = None
        """A finding of the scan at start-up that the disk has refused to store."""
        self._on_damage: Callable[[str], None] = self._record_damage
        with contextlib.suppress(OSError):
            self._descriptor = os.open(self._crashes, os.O_WRONLY | os.O_CREAT, 0o600)
            os.lseek(self._descriptor, 0, os.SEEK_END)
            faulthandler.enable(self._descriptor)
        if self._finding and self._crash_count:
            raise CorruptionError(self._finding)
        if self._finding:
            self._record_damage(self._finding)
        elif self._crash_count:
            logger.warning("this node has crashed, so it scans its state", tracebacks=_read(self._crashes))

    @property
    def must_scan_first(self) -> bool:
        """Whether `scan_first` must finish before the state is used."""
        return self._crash_count > 1

    async def scan_first(self, state: LayeredState, supervisor: Supervisor) -> None:
        """Scans at full speed. It reads in the event loop, so that the loop responds to the liveness probe
        exactly as long as the scan advances. Raises StorageError, except for damage."""
        reported_s = -math.inf
        try:
            with contextlib.closing(resumable_scan.verify(state, self._state_path())) as steps:
                for rows in steps:
                    if time.monotonic() - reported_s >= REPORT_S:
                        reported_s = time.monotonic()
                        logger.info("scanning the state before using it", rows=rows)
                        supervisor.notify("WATCHDOG=1")
                        supervisor.notify("EXTEND_TIMEOUT_USEC=90000000")
                    await asyncio.sleep(0)
        except DigestMismatchError as error:
            self._record_mismatch(error)
        except DamagedStateError as error:
            self._record_damage(str(error))
        else:
            self._forget_crashes()  # or every start would scan, until a paced scan has finished

    @contextlib.contextmanager
    def assembling(self, state: LayeredState) -> Iterator[None]:
        """Surrounds the assembly of the node, which is fenced if its first reads meet damage. It must still
        be certain whether auth is enabled."""
        state.tolerate_damage(self._note_damage, vital_key=keys.AUTH)
        yield
        if not self._finding:
            state.stop_tolerating_damage()

    def _note_damage(self, finding: str) -> None:
        if not self._finding:
            self._on_damage(finding)

    def attach(self, node: Node, disk: ThreadedDisk) -> None:
        """Fences the node if its state is known to be damaged, so it must precede the first turn."""
        self._state_path = lambda: disk.state_path
        try:
            node.scans.verified_s = self._scanned.stat().st_mtime
        except FileNotFoundError:
            node.scans.verified_s = self._directory.created_s
        if self._finding:
            node.replica.fence.close_damaged(self._finding)
        node.replica.fence.on_damage = self._record_damage
        self._on_damage = node.replica.fence.close_damaged
        if self._mismatch is not None:
            node.replica.fence.report(self._mismatch)

    def _record_damage(self, finding: str) -> None:
        """Logs a finding, and stores it if the disk allows."""
        logger.critical("stored data is corrupt; this node neither leads nor serves", error=finding)
        with contextlib.suppress(OSError):
            write_atomically(self._state_path() / DAMAGED, finding.encode())
            self._forget_crashes()
        self._finding, self._crash_count = finding, 0

    def _record_mismatch(self, error: DigestMismatchError) -> None:
        """Stores a mismatch for `MismatchRecord`. A known one keeps its first index and its suspension."""
        path = self._state_path()
        try:
            known = read_mismatch(path) or Mismatch(error.index, error.offset, is_suspended=False)
            write_mismatch(path, replace(known, offset=error.offset))
        except OSError:
            self._mismatch = error
        else:
            self._forget_crashes()

    def _forget_crashes(self) -> None:
        with contextlib.suppress(OSError):
            os.ftruncate(self._descriptor, os.lseek(self._descriptor, 0, os.SEEK_SET))

    async def run(self, node: Node, config: ServerConfig, cluster_id: int) -> None:
        """Runs until it is canceled. With an interval of 0, it scans only after a crash."""
        # Multiples of the golden ratio spread any number of cells evenly.
        interval_s, offset = config.scan_interval_ms / 1_000, cluster_id % 1_000 / 1_000 + 1.618 * config.cell
        recorded_s, waits_from_s, has_crashed = node.scans.verified_s, time.monotonic(), self._crash_count > 0
        results, retry_s = node.replica.scan_results, 0.0
        while True:
            is_wanted = has_crashed or (results.is_scan_wanted and time.monotonic() >= retry_s)
            if node.refusal is None and (is_wanted or _is_due(node, interval_s, offset, waits_from_s)):
                try:
                    await node.scans.run(scan := Scan())
                    logger.info("state scanned", rows=scan.rows, size_bytes=scan.size_bytes)
                except RequestError as error:
                    waits_from_s = time.monotonic()
                    if results.own.offset:  # the scan was complete, and its finding has an alarm
                        waits_from_s += interval_s
                    elif node.refusal is None:
                        retry_s = waits_from_s + DELAY_S_MAX
                        node.jobs.report(SCAN, error)
                has_crashed = False
            if node.scans.verified_s != recorded_s:
                recorded_s = node.scans.verified_s
                node.jobs.resolve(SCAN)
                await asyncio.to_thread(self._record_scan, recorded_s)
                self._forget_crashes()
            await asyncio.sleep(CHECK_S)

    def _record_scan(self, time_s: float) -> None:
        with contextlib.suppress(OSError):  # losing it only shifts a scan
            self._scanned.touch(mode=0o600)
            os.utime(self._scanned, (time_s, time_s))


def _is_due(node: Node, interval_s: float, offset: float, waits_from_s: float) -> bool:
    """The members of a cell take turns at equal distances. `offset`, in intervals, sets the cells apart."""
    if not interval_s:
        return False
    node_ids, now_s = sorted({node.node_id, *node.members.members}), time.time()
    position = node_ids.index(node.node_id)
    slot_s = now_s - (now_s - (offset + position / len(node_ids)) * interval_s) % interval_s
    delay_s = (1 + position) * min(DELAY_S_MAX, interval_s / len(node_ids))
    return not slot_s <= node.scans.verified_s <= now_s and time.monotonic() >= waits_from_s + delay_s


def _read(file: Path) -> str:
    try:
        return file.read_text(errors="replace")
    except FileNotFoundError:
        return ""
