"""Serializes a replica's work on its files: flushes, log compaction, rewrites and snapshot installation.

The state is in one `Phase` at a time. A flush writes the applied rows. The log may then drop segments or, if
a rewrite (`kvraft.storage.state.rewrite`) has completed its copy of the state, restart after it. A received
snapshot becomes the state when the log's record of it is durable, and never during a flush. While the disk is
too full for a flush, applied rows stay in the log and, up to a limit, in memory.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from typing import Protocol

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.node.core import Core
from kvraft.node.disk.erasures import DELAY_MS, ErasureProgress, Erasures, Pace, cleanable_revision
from kvraft.node.disk.jobs import Job, Jobs
from kvraft.node.disk.space import Room
from kvraft.node.disk.write_admission import WriteAdmission
from kvraft.node.ports import Disk
from kvraft.node.scan_results import ScanResults
from kvraft.raft.events import Compacted, Event
from kvraft.raft.messages import InstallSnapshot
from kvraft.raft.types import Fullness, Index, NodeId, SnapshotMetadata, Standing
from kvraft.storage.errors import CorruptionError
from kvraft.storage.interfaces import Cleaned, DiskSpace, InstalledSnapshot, LogStorage
from kvraft.storage.state.rewrite import COPY_BYTES_PER_FLUSH

OnInstalled = Callable[[bool], None]
"""Called once: whether the received snapshot became the state."""


class Phase(Enum):
    """The operation that is in progress on the state."""

    IDLE = "idle"
    FLUSHING = "flushing"
    INSTALL_WAITS = "flushing, and a received state waits for the end of it"
    INSTALLING = "the log writes that a received state is the state"
    REBASING = "the log writes that the copy is the state, and begins anew after it"


RETRY_MS = 500
"""The delay before retrying a flush that found the disk full."""
POSTPONED_MS_MAX = 600_000
POSTPONED_SHARE = 16
"""A flush is postponed for at most that time, and while the changes are less than this part of the state.
Both bound the error of the sizes in the status, which count flushed rows."""
REWRITE_RETRY_MS_MAX = 1_800_000
"""The delay after a rewrite that ran out of space doubles up to this."""
REWRITE = "rewriting the state"
LAG_MAX = 64
"""A follower that lacks at most this many entries counts as keeping up."""
CATCH_UP_SILENCE_MS = 10_000
"""After so long without a response, no log is kept for a follower that has received a snapshot."""
ALLOWED_TRANSITIONS = {
    Phase.IDLE: {Phase.FLUSHING, Phase.INSTALLING},
    Phase.FLUSHING: {Phase.IDLE, Phase.INSTALL_WAITS, Phase.REBASING},
    Phase.INSTALL_WAITS: {Phase.INSTALLING},
    Phase.INSTALLING: {Phase.IDLE},
    Phase.REBASING: {Phase.IDLE},
}


class MaintenanceReplica(Core, Protocol):
    """The parts of a replica that this module uses."""

    now_ms: int
    growth: WriteAdmission

    @property
    def damage(self) -> str: ...

    @property
    def scan_results(self) -> ScanResults: ...

    @property
    def is_amid_entry(self) -> bool: ...

    def time_ms(self, now_ms: int) -> int: ...

    def enqueue_first(self, event: Event) -> None: ...


class Maintenance:
    """The files of one replica."""

    def __init__(self, replica: MaintenanceReplica, log: LogStorage, disk: Disk, now_ms: int) -> None:
        self._replica = replica
        self._log = log
        self._disk = disk
        self._phase = Phase.IDLE
        self._staged: tuple[InstallSnapshot, int, OnInstalled] | None = None
        """The snapshot that awaits Raft's decision in the next turn, with its generation and callback."""
        self._on_installed: OnInstalled | None = None
        self._rebasing: InstalledSnapshot | None = None
        self._is_compacting = False
        self._is_rewrite_wanted = False
        self._running: Cleaned | None = None
        """The revision and start of the rewrite that this node began last."""
        self._flushed_ms = now_ms
        self.replay_s = 0.0
        """The time that applying the unflushed entries has taken, and that a restart would take again."""
        self._catching_up: set[NodeId] = set()
        """The followers that have received a snapshot, and still lack many of the entries after it."""
        self.jobs = Jobs()
        self._rewrite_job: Job | None = None
        """Lasts until the files of the replaced state, or of the abandoned copy, are deleted."""
        self._rewrite_after_ms, self._rewrite_retry_ms = now_ms, RETRY_MS
        self._held_deadlines: dict[int, int] = {}
        """The deadlines of the rewrites whose erased rows a job may still hold, by revision."""
        self.erasures = Erasures(replica.settings.erasure_delay_ms, replica.settings.erasure_deadline_ms)
        self.reset_erasures()

    @property
    def room(self) -> Room | None:
        """The last measurement of disk space, or None if there is none."""
        return self.jobs.room

    def _become(self, phase: Phase) -> None:
        assert phase in ALLOWED_TRANSITIONS[self._phase], (self._phase, phase)
        self._phase = phase

    # --- flushes, and what follows them -------------------------------------------------------

    def flush_if_due(self, now_ms: int) -> None:
        """Starts a flush if the memory table is old or large enough. It never starts within an entry, because
        recovery replays whole entries from the flushed index."""
        if self._phase is not Phase.IDLE:
            return
        settings, state = self._replica.settings, self._replica.store
        if state.lacks_space:
            # The table stays large while the disk is full, so its size would cause a retry in every turn.
            due = now_ms - self._flushed_ms >= RETRY_MS
        else:
            age_ms = now_ms - self._flushed_ms
            is_old = age_ms >= settings.flush_interval_ms and not self._may_postpone(age_ms)
            due = is_old or state.memory_bytes >= settings.table_bytes_max
        if due and not self._replica.is_amid_entry and not self._replica.damage:
            self.rewrite_if_due(now_ms)  # on a slow disk, no periodic check falls between two flushes
            if state.rewrite is not None:
                state.rewrite.accepts_mismatch = self._replica.scan_results.is_shared
            self._flushed_ms, self.replay_s = now_ms, 0.0
            if state.freeze(trims_history=self._must_trim_history):
                self._become(Phase.FLUSHING)
                self._disk.flush_state(state)
            else:
                # Nothing to flush, but a follower may have kept the last compaction from dropping segments.
                self._compact()

    def _may_postpone(self, age_ms: int) -> bool:
        """Returns whether a periodic flush may wait. LMDB copies the path of pages to each changed row, so a
        larger flush writes far less for each message. Deletions free space only when they are flushed."""
        replica, room = self._replica, self.jobs.room
        return (
            1_000 * self.replay_s < replica.settings.flush_replay_ms
            and age_ms < POSTPONED_MS_MAX
            and replica.growth.measured is Fullness.ROOMY
            and not replica.store.needs_flush
            and (room is None or POSTPONED_SHARE * replica.store.memory_bytes < room.usage.rows_bytes)
        )

    def state_flushed(self) -> None:
        """Handles the end of a flush, and starts what had to wait for it: an installation, the switch to a
        rewritten state, or a compaction."""
        state = self._replica.store
        state.flush_done()
        if state.rewrite is not None and state.rewrite.has_failed:
            self._give_up_rewrite()
        if self._phase is Phase.INSTALL_WAITS:
            self._become(Phase.INSTALLING)
        elif self._may_rebase:
            self._rebase()
            return
        else:
            self._become(Phase.IDLE)
        self._compact()

    def _compact(self) -> None:
        """Starts dropping the log segments that neither recovery nor a follower needs."""
        replica = self._replica
        if self._is_compacting or self._phase is Phase.REBASING:
            return
        retained_bytes = replica.settings.log_retained_bytes
        if self.room is not None:
            retained_bytes = min(retained_bytes, self.room.log_retained_bytes)
            if replica.raft.standing is not Standing.MEMBER or not replica.scan_results.may_copy:
                # It sends no snapshot, so a lagging voter may need all of its log.
                retained_bytes = self.room.log_retained_bytes
        droppable = min(replica.store.flushed_index, replica.raft.compactable_index, self._followed_index)
        droppable = min(droppable, self._catch_up_index())
        base_index = self._log.plan_compaction(Index(droppable), retained_bytes)
        if base_index >= replica.raft.first_log_index:
            self._is_compacting = True
            # Ahead of all other events, which could make Raft read the entries that are being dropped.
            replica.enqueue_first(Compacted(index=base_index))
            self._disk.compact_log(base_index)

    @property
    def _followed_index(self) -> Index:
        """The index that every follower that keeps up has reached. Compacting beyond it would make such a
        follower need a snapshot, possibly again and again, for a few entries that are in flight."""
        replica = self._replica
        applied = replica.raft.applied_index
        heard_after_ms = replica.now_ms - replica.settings.leaderless_timeout_ms
        return min(
            (
                progress.match_index
                for progress in replica.raft.followers.values()
                if progress.last_heard_ms > heard_after_ms and applied - progress.match_index <= LAG_MAX
            ),
            default=applied,
        )

    def snapshot_sent(self, follower: NodeId) -> None:
        """Keeps the entries that a follower needs after its snapshot."""
        self._catching_up.add(follower)

    def _catch_up_index(self) -> Index:
        """Returns the index after which followers that have received a snapshot need the log. A transfer may
        take hours, and dropping the entries of that time would start the next one. They are kept while the
        follower responds, and the log is within its share of the disk."""
        replica, raft = self._replica, self._replica.raft
        heard_after_ms = replica.now_ms - CATCH_UP_SILENCE_MS
        positions = {
            node_id: max(progress.match_index, Index(raft.first_log_index - 1))
            for node_id, progress in raft.followers.items()
            if node_id in self._catching_up
            and progress.last_heard_ms > heard_after_ms
            and raft.applied_index - progress.match_index > LAG_MAX
        }
        self._catching_up = set(positions)
        if self.room is not None and self.room.log_bytes > self.room.log_retained_bytes:
            return raft.applied_index
        return min(positions.values(), default=raft.applied_index)

    def log_compacted(self) -> None:
        """Handles the end of a compaction."""
        self._is_compacting = False

    # --- space --------------------------------------------------------------------------------

    def measured(self, space: DiskSpace, *, reserve_bytes: int, quota_bytes: int) -> None:
        """Applies a measurement of disk space: updates the fullness, and limits the watch history and the
        log."""
        state, growth = self._replica.store, self._replica.growth
        room = Room(
            space=space,
            reserve_bytes=reserve_bytes,
            quota_bytes=quota_bytes,
            usage=state.usage,
            log_bytes=self._log.size_bytes,
            borrowed_bytes=self.jobs.borrowed_bytes,
            was_full=growth.measured >= Fullness.FULL,
        )
        self.jobs.measured(room, self._replica.now_ms)
        growth.measured = room.fullness(growth.measured)
        if self._replica.damage and growth.measured >= Fullness.FULL:
            # Its log cannot be compacted, and a full voter makes the whole cluster reject writes.
            raise CorruptionError(self._replica.damage)
        state.history.limit_bytes(0 if self._lacks_disk else room.history_bytes_max)
        if room.log_retained_bytes < self._replica.settings.log_retained_bytes:
            self._compact()

    @property
    def shortage(self) -> str:
        """The cause of a space alarm, as the rest of a sentence that begins with the node's name."""
        return "is low on space" if self.room is None else self.room.shortage

    @property
    def _lacks_disk(self) -> bool:
        """Whether writes are rejected for lack of disk space, and not because of a quota. Only then does
        dropping the whole watch history help."""
        is_full = self._replica.growth.measured >= Fullness.FULL
        return self.room is not None and is_full and self.room.disk_stays_full

    @property
    def _must_trim_history(self) -> bool:
        """Whether a flush is needed even without new rows, because only a flush deletes watch history."""
        return self.room is not None and self._lacks_disk and self.room.usage.history_bytes > 0

    # --- new files ----------------------------------------------------------------------------

    def want_rewrite(self) -> None:
        """Requests a rewrite, unless one is running. Raises RequestError if there is no space for the
        copy."""
        try:
            self.jobs.may_copy(self.jobs.state_copy_bytes)
        except RequestError:
            raise RequestError.of(
                Reason.NO_SPACE,
                f"node {self._replica.node_id} has too little disk space for a copy of its state",
            ) from None
        self._rewrite_after_ms = self._replica.now_ms
        self._is_rewrite_wanted = self._replica.store.rewrite is None

    @property
    def rewritten_bytes(self) -> int | None:
        """The bytes that the current or requested rewrite has copied, or None if there is none."""
        rewrite = self._replica.store.rewrite
        if rewrite is not None:
            return rewrite.copied_bytes
        return 0 if self._is_rewrite_wanted else None

    def rewrite_if_due(self, now_ms: int) -> None:
        """Starts copying the state to purge erased data, to reclaim free pages when space is low, or on
        request. Waits if there is no space for a copy."""
        replica = self._replica
        if self._phase is not Phase.IDLE:
            return
        if replica.damage:
            self._is_rewrite_wanted = False
            self._disk.abandon_rewrite()
            return
        if (job := self._rewrite_job) is not None:
            if replica.store.rewrite is not None:
                if self.jobs.lacks_space(job):
                    self._give_up_rewrite()
            elif self._disk.is_tidy:
                job.close()
                self._rewrite_job = None
            return
        if not replica.scan_results.may_copy:
            return  # a request waits for the leader's verdict
        time_ms, pace = replica.time_ms(now_ms), self._pace
        is_needed = self._is_rewrite_wanted or self.erasures.are_due(replica.store, time_ms, pace)
        if now_ms < self._rewrite_after_ms or not (is_needed or (self.room and self.room.is_wasteful)):
            return
        try:
            if not self.jobs.may_copy(self.jobs.state_copy_bytes):
                return
        except RequestError as error:
            if is_needed:
                self.jobs.report(REWRITE, error)
            return
        self._is_rewrite_wanted = False
        revision = cleanable_revision(replica.store, replica.machine.revision)
        self._rewrite_job = job = self.jobs.begin()
        job.clean_revision, job.copy_bytes = revision, self.jobs.state_copy_bytes
        # The expected duration counts if the node stops before it has recorded the real one.
        self._running = Cleaned(revision=revision, time_ms=time_ms, duration_ms=pace.duration_ms)
        self._disk.rewrite_state(self._running)

    def _give_up_rewrite(self) -> None:
        self._disk.abandon_rewrite()
        if self._replica.scan_results.may_copy and not self._replica.damage:  # those have their own alarm
            self.jobs.report(REWRITE, self.jobs.no_space())
        self._rewrite_after_ms = self._replica.now_ms + self._rewrite_retry_ms
        self._rewrite_retry_ms = min(2 * self._rewrite_retry_ms, REWRITE_RETRY_MS_MAX)

    @property
    def _pace(self) -> Pace:
        """The inputs of this node's rewrite schedule. Each flush copies `COPY_BYTES_PER_FLUSH`, which gives
        the least duration. The members take turns in the order of their IDs."""
        replica, last = self._replica, self._replica.store.cleaned
        rows_bytes = 0 if self.room is None else self.room.usage.rows_bytes
        copy_ms = rows_bytes * replica.settings.flush_interval_ms // COPY_BYTES_PER_FLUSH
        node_ids = {replica.node_id, *replica.store.applied.configuration.members}
        return Pace(
            last=last,
            duration_ms=max(copy_ms, last.duration_ms),
            position=sorted(node_ids).index(replica.node_id),
            members=len(node_ids),
        )

    @property
    def _may_rebase(self) -> bool:
        """Whether the copy may replace the state. The log then restarts after the flushed index, so Raft must
        no longer need those entries, and no compaction or snapshot may be about to change the log."""
        rewrite = self._replica.store.rewrite
        return (
            rewrite is not None
            and rewrite.is_complete
            and not self._replica.damage
            and self._replica.store.flushed.index <= self._replica.raft.compactable_index
            and self._replica.store.flushed.index <= self._catch_up_index()
            and not self._is_compacting
            and self._staged is None
        )

    def _rebase(self) -> None:
        """Starts the log record that switches to the copy, as if it were a received snapshot."""
        state = self._replica.store
        assert state.rewrite is not None
        flushed = state.flushed
        metadata = SnapshotMetadata(
            index=flushed.index,
            term=flushed.term,
            configuration=flushed.configuration,
        )
        self._become(Phase.REBASING)
        self._rebasing = InstalledSnapshot(metadata=metadata, generation=state.rewrite.generation)
        # Ahead of all other events, which could make Raft read the entries that are being dropped.
        self._replica.enqueue_first(Compacted(index=flushed.index))
        self._disk.rebase_log(self._rebasing)

    def log_rebased(self) -> None:
        """Switches to the rewritten state, once the log's record of it is durable."""
        assert self._rebasing is not None
        generation, self._rebasing = self._rebasing.generation, None
        self._become(Phase.IDLE)
        replica = self._replica
        time_ms = replica.time_ms(replica.now_ms)
        self._disk.exchange_state(generation, replica.machine.revision, time_ms)
        self.reset_erasures()

    def reset_erasures(self) -> None:
        """Restarts erasure tracking after the state or its files were replaced. New files hold nothing that
        was erased before."""
        state, machine = self._replica.store, self._replica.machine
        revision = cleanable_revision(state, machine.revision)
        state.init_cleaned(Cleaned(revision=revision, time_ms=machine.clock_ms))
        self.jobs.note_generation(state.cleaned.revision, state.read_snapshots)
        self.jobs.resolve(REWRITE)
        self._rewrite_retry_ms = RETRY_MS
        if (deadline_ms := self.erasures.deadline_ms) is not None:
            self._held_deadlines.setdefault(state.cleaned.revision, deadline_ms)
        self.erasures.begin(state)

    def overdue_ms(self, time_ms: int) -> int:
        """Returns how long erased data has outlived its deadline, in the state's files or in a job's."""
        held = {revision: ms for revision, ms in self._held_deadlines.items() if self.jobs.may_hold(revision)}
        self._held_deadlines = held
        return max(self.erasures.overdue_ms(time_ms), time_ms - min(held.values(), default=time_ms))

    def erasure(self, erasure_id: int, remote_ms: int = 0) -> ErasureProgress:
        """See `Serving.erasure`."""
        cleaned = self._replica.store.cleaned
        is_copied = cleaned.revision >= erasure_id
        # The user's cell keeps stored responses for up to one more delay.
        delay_ms = self._replica.settings.erasure_delay_ms
        kept_ms = remote_ms and remote_ms + (DELAY_MS if delay_ms is None else delay_ms)
        log_clean = is_copied and self._log.is_tidy
        state_clean = is_copied and self._disk.is_tidy and not self.jobs.may_hold(erasure_id, kept_ms)
        applied, state = self._replica.machine.revision >= erasure_id, self._replica.store
        running = None if state.rewrite is None else self._running
        is_pending = applied and not is_copied
        return ErasureProgress(
            applied=applied,
            log_clean=log_clean,
            state_clean=state_clean,
            clean_ms=cleaned.time_ms if log_clean and state_clean else None,
            rewrite_ms=self.erasures.expected_ms(state, erasure_id, self._pace, running)
            if is_pending
            else None,
        )

    # --- received states ----------------------------------------------------------------------

    def stage(self, message: InstallSnapshot, generation: int, on_installed: OnInstalled) -> bool:
        """Keeps a verified, durable snapshot for Raft's decision. Discards it and returns False if another
        replacement of the state is in progress."""
        if self._staged is not None or self._phase not in (Phase.IDLE, Phase.FLUSHING):
            self._disk.discard_snapshot(generation)
            on_installed(False)
            return False
        self._staged = (message, generation, on_installed)
        return True

    def unstage(self, wanted: SnapshotMetadata | None) -> InstalledSnapshot | None:
        """Returns the log record for the staged snapshot if Raft has accepted it, and otherwise discards
        it."""
        if self._staged is None:
            return None
        (message, generation, on_installed), self._staged = self._staged, None
        if wanted != message.snapshot:
            self._disk.discard_snapshot(generation)
            on_installed(False)
            return None
        self._on_installed = on_installed
        self._become(Phase.INSTALL_WAITS if self._phase is Phase.FLUSHING else Phase.INSTALLING)
        return InstalledSnapshot(metadata=message.snapshot, generation=generation)

    @property
    def holds_back_snapshot(self) -> bool:
        """Whether a snapshot's log record must wait, because a flush is still writing the state that it
        replaces."""
        return self._phase is Phase.INSTALL_WAITS

    def installed(self) -> None:
        """Completes the installation of a received snapshot."""
        self._become(Phase.IDLE)
        self.reset_erasures()
        on_installed, self._on_installed = self._on_installed, None
        assert on_installed is not None
        on_installed(True)
