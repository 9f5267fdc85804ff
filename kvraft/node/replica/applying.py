"""Applies committed entries, limiting the work per turn so that heartbeats are not delayed.

When a turn ends within an entry, its changes so far are published and readable. Only a single command that
exceeds a turn's work must not be seen partially: until it finishes, reads see the state before it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import Protocol

from kvraft.machine.machine import AppliedGroup
from kvraft.machine.users.core.space import Touched
from kvraft.node.core import Core
from kvraft.node.deliveries.delivery import DeliveryHub
from kvraft.node.deliveries.queue_waiters import QueueWaiters
from kvraft.node.disk.maintenance import Maintenance
from kvraft.node.health.fence import Fence
from kvraft.node.membership.pending_changes import MembershipRequests
from kvraft.node.protocols import levels
from kvraft.node.replica.history_alarm import HistoryAlarm
from kvraft.node.replica.turn_timer import TurnTimer
from kvraft.node.watches.watching import WatchHub
from kvraft.node.writes.entry_traces import EntryTraces
from kvraft.node.writes.proposals import Proposals
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Entry, EntryKind
from kvraft.storage.interfaces import ReadableState, StateView

_COMMAND, _CONFIGURATION = EntryKind.COMMAND, EntryKind.CONFIGURATION


class ApplyingReplica(Core, Protocol):
    """The parts of a replica that are notified of applied entries."""

    state: ReadableState
    proposals: Proposals
    membership: MembershipRequests
    watches: WatchHub
    deliveries: DeliveryHub
    queue_waiters: QueueWaiters
    fence: Fence
    maintenance: Maintenance
    entry_traces: EntryTraces

    @property
    def has_memory(self) -> bool: ...

    def start_broadcasts(self) -> None: ...


class Applying:
    """The committed entries that one replica has yet to apply."""

    def __init__(self, replica: ApplyingReplica) -> None:
        self._replica = replica
        self.timer = TurnTimer()
        """The node replaces it with one that has a clock."""
        self.on_cells_changed: Callable[[Touched], None] = lambda _: None
        self.on_committed: Callable[[Sequence[Entry]], None] = lambda _: None
        self._entries: deque[Entry] = deque()
        """Committed entries, oldest first."""
        self._steps: Iterator[AppliedGroup | None] | None = None
        """The remaining steps of the first entry, if it is partly applied."""
        self._before: StateView | None = None
        """The read snapshot that hides a partly applied command."""
        self._on_views: list[tuple[Callable[[StateView], None], bool]] = []
        self.dropped = self.evicted = 0
        """The sums of these fields of `Touched` since the node started."""
        self.history_alarm = HistoryAlarm()
        self._revocations_before = 0
        """`watches.revocations` when the state was last hidden."""
        self.committed_ms = 0
        """When this node learned of the commit of the current or last entries."""
        self._withheld_ms: int | None = None
        """Since when Raft has had committed entries that are not queued here."""
        self.applied_ms = 0
        """When `apply_some` last ended."""

    def __bool__(self) -> bool:
        """Returns whether any entry waits to be applied."""
        return bool(self._entries)

    @property
    def is_amid_entry(self) -> bool:
        """Whether an entry is partly applied, so that the state matches no log index."""
        return self._steps is not None

    @property
    def may_proceed(self) -> bool:
        """Whether an entry can be applied now. Small entries can fill the memory with the rows that they
        remove, so the next one then waits for a flush, unless a read snapshot waits for it."""
        return bool(self._entries) and (
            self.is_amid_entry or self._replica.has_memory or bool(self._on_views)
        )

    def add(self, committed: Sequence[Entry], now_ms: int) -> None:
        """Queues committed entries. The replica takes none from Raft while earlier ones are queued."""
        if committed:
            self._entries.extend(committed)
            self.committed_ms, self._withheld_ms = self._withheld_ms or now_ms, None
            self.on_committed(committed)

    def withhold(self, now_ms: int) -> None:
        """Notes that committed entries wait for the queued ones, or for a flush."""
        self._withheld_ms = self._withheld_ms or now_ms

    def when_applied(self, on_view: Callable[[StateView], None], *, survives_snapshot: bool = True) -> None:
        """Calls back with a read snapshot once all queued entries are applied, in this turn or a later one.
        The callback must close it. Unless it `survives_snapshot`, it is dropped if a received snapshot
        replaces these entries."""
        self._on_views.append((on_view, survives_snapshot))

    def apply_some(self, now_ms: int) -> None:
        """Applies entries until the turn's work budget is used. The next turn continues an unfinished
        entry."""
        if not self._entries and not self._on_views:
            return
        replica = self._replica
        replica.machine.node_id = replica.node_id
        replica.machine.allowance = replica.settings.turn_work_max
        self.timer.begin(replica.machine, replica.store.take_scan_work)
        while self.may_proceed and replica.machine.allowance > 0:
            was_half_applied = self.is_amid_entry
            self._apply(self._entries[0])
            if was_half_applied and not self.is_amid_entry:
                # A flush needs an entry boundary, and under load every turn may end within an entry.
                replica.maintenance.flush_if_due(now_ms)
        elapsed_s = self.timer.elapsed_s
        replica.maintenance.replay_s += elapsed_s
        self.applied_ms = now_ms + int(1000 * elapsed_s)
        if not self._entries:
            self.hand_out_views()

    def hand_out_views(self) -> None:
        """Runs the callbacks of `when_applied`."""
        waiting, self._on_views = self._on_views, []
        for on_view, _ in waiting:
            on_view(self._replica.store.view())

    def forget(self) -> None:
        """Drops the queued entries, because a snapshot replaces the state or the node stops."""
        self._entries.clear()
        self._on_views = [
            (on_view, True) for on_view, survives_snapshot in self._on_views if survives_snapshot
        ]
        self._steps = self._withheld_ms = None
        self._unhide_state()

    def _apply(self, entry: Entry) -> None:
        """Applies the first queued entry until it ends or the state machine yields None for lack of
        budget."""
        replica = self._replica
        if self._steps is None:
            replica.proposals.term_applied(entry.term)
            self._steps = self._begin(entry)
        groups: list[AppliedGroup] = []
        for group in self._steps:
            if group is None:
                self._pause()
                break
            groups.append(group)
        else:
            self._steps = None
            self._entries.popleft()
            if entry.kind is _COMMAND:
                self._publish()
            members = Configuration.decode(entry.data) if entry.kind is _CONFIGURATION else None
            if members is not None:
                # Stops this node before it applies commands of a feature level that it does not support.
                levels.check(members, replica.settings.build)
                replica.machine.initialize(members.level, replica.store.applied.configuration.level)
            replica.store.mark_applied(entry.index, entry.term, members)
            replica.entry_traces.applied(entry.index)
            replica.membership.applied(entry, replica.store.applied.configuration)
            replica.fence.digests.remember(entry.index, replica.store.applied.digest)
        # Last, so that a caller who has a result also finds its changes published.
        for group in groups:
            if group.origin_id == replica.node_id:
                replica.proposals.applied(group.group_id, group.answers)

    def _begin(self, entry: Entry) -> Iterator[AppliedGroup | None]:
        """Returns the steps of an entry. Only command entries reach the state machine."""
        if entry.kind is not _COMMAND:
            return iter(())
        replica = self._replica
        return replica.machine.apply(entry.data, entry.term, replica.store.applied.configuration.level)

    def _pause(self) -> None:
        """Ends a turn within an entry. Between two commands, the changes so far become visible. Within a
        command, reads are switched to a snapshot of the state before it."""
        if not self._replica.machine.is_amid_command:
            self._unhide_state()
            self._publish()
        elif self._before is None:
            self._revocations_before = self._replica.watches.revocations
            self._publish()
            self._before = self._replica.state = self._replica.store.view(may_abort=False)

    def _unhide_state(self) -> None:
        """Switches reads back to the store after `_pause` has hidden a partly applied command."""
        if self._before is not None:
            self._replica.state = self._replica.store
            # Tokens checked since those revocations were checked against the old state, and need another
            # check.
            if self._replica.watches.revocations != self._revocations_before:
                self._replica.watches.revocations += 1
            self._before.close()
            self._before = None

    def _publish(self) -> None:
        """Publishes the changes to their waiters."""
        replica, machine = self._replica, self._replica.machine
        replica.watches.revocations += machine.touched.revocations
        self.dropped += machine.touched.dropped
        self.evicted += machine.touched.evicted
        if machine.touched.nearly_full:
            self.history_alarm.watch(machine.touched.nearly_full)
        replica.store.history.record(machine.changes, machine.clock_ms)
        replica.watches.publish(machine.changes, machine.revision)
        replica.watches.presence.publish(machine.touched)
        replica.deliveries.publish(machine.touched)
        replica.queue_waiters.wake(machine.touched.queues)
        if machine.touched.lost_shards:
            # Waiters for the users of a shard that has left would get no further event here.
            replica.queue_waiters.wake_all()
            replica.watches.presence.mark_all()
        if (
            machine.touched.cells
            or machine.touched.posted
            or machine.touched.received
            or machine.touched.receipts
        ):
            self.on_cells_changed(machine.touched)
        if machine.touched.cells:
            replica.start_broadcasts()
        if machine.touched.erased:
            replica.maintenance.erasures.applied(machine.touched.erased, machine.clock_ms)
