"""The node: runs the replica's turns on the event loop, and makes its requests awaitable.

Peer messages and completed disk writes cause a turn at once. Client requests are batched first, because a
turn with its messages and fsync costs about as much for one command as for a hundred. The node waits up to a
few milliseconds, in proportion to the number of concurrent callers (adaptive group commit). A lone caller
does not wait, except once right after a burst.

Other cells send many small batches at unrelated times, which a few milliseconds do not merge. While a busy
leader has their commands, requests therefore also wait until its previous entry is applied.
"""

from __future__ import annotations

import asyncio
import contextvars
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from math import exp, inf
from types import MappingProxyType
from typing import Any

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.limits import NUMBER_MAX
from kvraft.api.reasons import Reason
from kvraft.machine.caller import END_USER
from kvraft.machine.results import Answer, Failed
from kvraft.metrics.histogram import REQUEST_SECONDS, STEP_SECONDS, Histogram
from kvraft.node.admission.dispatch import Dispatcher
from kvraft.node.admission.submissions import AT_ONCE, Stages, Submission, Submissions
from kvraft.node.cells.cells import Cells
from kvraft.node.cells.parts import DEFAULT_OPTIONS, ListOptions, Outcome
from kvraft.node.connection_limits import CALLER, CONNECTION, CREDENTIALS, DEADLINE
from kvraft.node.disk.erasures import ErasureProgress
from kvraft.node.pacing import Pacer
from kvraft.node.protocols import levels
from kvraft.node.protocols.forwarding import ChangeRequest
from kvraft.node.reads.pending_reads import OnFresh
from kvraft.node.reads.views import Views
from kvraft.node.replica.alarms import ADVISORY, Alarms
from kvraft.node.replica.replica import Replica
from kvraft.node.replica.status import status_of
from kvraft.node.replica.turn_timer import TurnTimer, count_page_faults
from kvraft.node.scans import Scan, Scans
from kvraft.node.writes.estimate import estimate
from kvraft.node.writes.overload import Overload
from kvraft.node.writes.refusals import request_error
from kvraft.node.writes.stages import STAGES, TRACES
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index, NodeId, Term
from kvraft.storage.errors import DamagedStateError, StorageError
from kvraft.storage.interfaces import LayeredReader, StateReader, StateView
from kvraft.v1 import cluster_pb2

GATHER_S_PER_CALLER = 0.0003
GATHER_S_MAX = 0.005
"""The longest wait for a batch. A longer one gains nothing, because the callers then limit throughput."""
GATHER_SHARE = 0.5
"""Gathering ends early once this share of the callers has arrived. Two batches then alternate, so the
callers prepare one while the cluster commits the other."""
LONE_CALLERS = 2
"""With at most this many concurrent callers, requests are proposed without waiting."""
CONCURRENCY_HALF_LIFE_S = 0.2
"""How fast the estimate of concurrent clients decays. Most of their requests and responses are in buffers at
any time, so the recent peak of waiting requests is the best estimate."""
BUSY_SHARE, BUSY_WINDOW_S = 0.3, 0.5
"""A node is busy if turns have taken this share of the recent time. They are about half of its work. A node
that mostly waits, as for distant followers, is better off with several entries in flight."""
CATCH_UP_FACTOR, CATCH_UP_S_MAX = 3, 0.08
"""A follower with unapplied entries works on them for this multiple of the time that its sockets have taken.
Otherwise refusing a flood of calls would leave it ever further behind the leader."""
CHANGE_TIMEOUT_S = 10.0
"""The timeout of a membership change."""
CONFIRM_TIMEOUT_S = 30.0
_BOOT_CLOCK = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", 0))
"""macOS lacks the first, but its second includes sleep."""


class _Awaited(Submission):
    """A write that a task awaits."""

    __slots__ = ("done", "stages")
    done: asyncio.Future[Answer]
    stages: Stages

    def is_cancelled(self) -> bool:
        return self.done.done()


def _on_ended(writes: list[_Awaited], outcomes: Sequence[Outcome | None], stages: Stages) -> None:
    write, answer = writes[0], outcomes[0]
    write.stages, done = stages, write.done
    if done.done() or answer is None:
        return
    if isinstance(answer, RequestError):
        done.set_exception(answer)
    elif isinstance(answer.result, Failed):
        done.set_exception(request_error(answer.result))
    else:
        done.set_result(answer)


class Node:
    """A replica with a clock and an event loop. Implements `kvraft.node.serving.Serving`."""

    def __init__(
        self,
        make_replica: Callable[[int], Replica],
        certificates: Mapping[cluster_pb2.AlarmKind, str] = MappingProxyType({}),
    ) -> None:
        """`make_replica(now_ms)` is called once, with this node's clock. `certificates`: see `Alarms`."""
        self._loop = asyncio.get_running_loop()
        self.replica = replica = make_replica(self.now_ms())
        self.node_id = replica.node_id
        self._lease_reads = replica.raft.lease_reads
        self.watches = replica.watches
        self.watches.on_added = self.schedule  # a watch ends the wait for a follower's batch
        self.deliveries = replica.deliveries
        self.queue_waiters = replica.queue_waiters
        replica.applying.timer = TurnTimer(time.perf_counter, count_page_faults)
        self.jobs = replica.maintenance.jobs
        self.views = Views(lambda: replica.machine.reader(replica.state.view()))
        self._stopped: asyncio.Future[None] | None = None
        """Exists while `run` runs, and is done when turns must end."""
        self._is_turn_due = False
        self._is_steady = False
        """Whether the next turn may be a short one, because `wake` has not been called since the last."""
        self._context = contextvars.Context()
        """An empty context for turns, which must not inherit the caller or connection of the task that woke
        them."""
        self.pacer, self._read_pacer = replica.pacer, Pacer()
        """One read index can release 30,000 calls. They do not wait for the wakeups of a fan-out."""
        for pacer in (self.pacer, self._read_pacer):
            pacer.start(partial(self._loop.call_soon, self._resume, pacer, context=self._context))
        self._collectors: dict[Callable[[], None], None] = {}
        """An ordered set of the `collect` callbacks for the next turn that takes requests."""
        self._timer: asyncio.TimerHandle | None = None
        """Kept when another event causes a turn, so it may fire before anything is due. One for each turn
        would cost more."""
        self._timer_s = inf
        self._failure: BaseException | None = None
        self.alarms = Alarms(replica, certificates)
        self.command_seconds = Histogram(REQUEST_SECONDS)
        """The latency of commands, from acceptance until they are applied."""
        self.turn_seconds = Histogram(STEP_SECONDS)
        """The duration of turns, each of which blocks the event loop."""
        self._concurrency = 0.0
        """The estimated number of concurrent callers, as of the loop time `_concurrency_s`."""
        self._concurrency_s = 0.0
        self._gathering: asyncio.TimerHandle | None = None
        """The timer that ends the wait for a batch. Turns take requests only while it is None."""
        self._arrived = 0
        """Requests since the last turn that took them."""
        self._turn_share = self._turn_ended_s = 0.0
        """The share of the recent time that turns have taken, and when the last one ended."""
        self._is_behind_entry = False
        """Whether requests may be waiting because of `_awaits_entry`."""
        self.scans = Scans(self)
        self.cells = Cells(self)
        self.propose = Dispatcher(replica, self.cells, self.command_seconds, self.gather).propose
        self.submissions = Submissions(self, replica.settings.waiting_bytes_max)

    @staticmethod
    def now_ms() -> int:
        """Returns the milliseconds of the monotonic clock."""
        return _to_ms(time.monotonic_ns())

    @staticmethod
    def boot_ms() -> int:
        """Returns the milliseconds of a monotonic clock that also runs while the machine is suspended."""
        return time.clock_gettime_ns(_BOOT_CLOCK) // 1_000_000

    def wake(self) -> None:
        """Schedules a turn after the sockets that are ready now have been read."""
        self._is_steady = False
        self.advance()

    def advance(self) -> None:
        """Like `wake`, after an event for which `Replica.short_turn` is enough."""
        if not self._is_turn_due:
            self._is_turn_due = True
            self._loop.call_soon(self._turn, context=self._context)

    def fail(self, failure: BaseException) -> None:
        """Stops the node like `stop`, or only fences it if its state is damaged."""
        if isinstance(failure, DamagedStateError):
            # Later, because the caller may be a callback of a turn.
            self._loop.call_soon(self._fence, failure, context=self._context)
        else:
            self.stop(failure)

    def stop(self, failure: BaseException) -> None:
        """Stops the node; `run` raises `failure`. Idempotent: the first failure counts."""
        if self._failure is None:
            self._failure = failure
        self.wake()

    def _fence(self, damage: DamagedStateError) -> None:
        self.replica.fence.report(damage)
        self.wake()

    def _resume(self, pacer: Pacer) -> None:
        try:
            pacer.resume()
        except StorageError as error:
            self.fail(error)
        if pacer is self.pacer:
            self.schedule()  # ending an attachment may have left a failed delivery to propose

    def _release(self, done: asyncio.Future[None], error: RequestError | None) -> None:
        self._read_pacer.wake(partial(_resolve, done, error))

    async def write(
        self, command: bytes, *, grows_state: bool, work: int = 0, options: ListOptions = DEFAULT_OPTIONS
    ) -> Answer:
        """Proposes a command and returns its result. Raises RequestError, also if the command itself fails;
        the error says whether it was applied. Cancellation withdraws a write only while it is queued.
        `work` is the estimated cost, or 0 to have it estimated."""
        done: asyncio.Future[Answer] = self._loop.create_future()
        write = _Awaited(CONNECTION.get(), CALLER.get(), TRACES.get(), _on_ended)
        write.done, write.stages, write.credentials = done, {}, CREDENTIALS.get()
        owner, deadline_ms = DEADLINE.get()
        # A cancelled call writes only to clean up.
        if owner and (task := asyncio.current_task()) and task is owner() and not task.cancelling():
            write.deadline_ms = deadline_ms
        # `fairness` needs an end user's estimate before the write is proposed.
        if not work and write.caller.name.startswith(END_USER):
            work = estimate(self.state, command)
        write.command, write.grows_state, write.work, write.options = command, grows_state, work, options
        self.submissions.submit(write, AT_ONCE)
        # The router schedules a turn for what it submits later. An earlier turn would split the batch.
        if self.replica.proposals.has_waiting or not self.cells.is_sharded:
            self.gather()
        try:
            return await done
        finally:
            STAGES.set(write.stages)

    def is_fresh(self) -> bool:
        return self._lease_reads and self.replica.is_fresh(self.boot_ms())

    def when_fresh(self, on_fresh: OnFresh) -> None:
        self.replica.read(now_ms=self.now_ms(), on_fresh=on_fresh)

    def collect(self, submit: Callable[[], None], *, arrived: int, callers: int) -> None:
        self._collectors[submit] = None
        self.gather(arrived=arrived, callers=callers)

    async def fresh(self) -> None:
        """Waits until the state may be read linearizably. Raises RequestError."""
        if self.is_fresh():
            STAGES.set({"fresh_ms": 0})
            await asyncio.sleep(0)  # a caller that retries in a loop must not starve the turns
            return
        done: asyncio.Future[None] = self._loop.create_future()
        accepted_ms = self.now_ms()
        self.replica.read(now_ms=accepted_ms, on_fresh=partial(self._release, done))
        self.gather()
        try:
            await done
        finally:
            STAGES.set({"fresh_ms": self.now_ms() - accepted_ms})

    async def at_least(self, revision: int) -> None:
        """Waits until the state has `revision`. Raises RequestError."""
        done: asyncio.Future[None] = self._loop.create_future()
        self.replica.read_at_least(revision, now_ms=self.now_ms(), on_fresh=partial(self._release, done))
        # Otherwise the turn that applies the revision completes the read.
        if not done.done() and self.replica.has_work:
            self.advance()
        await done

    async def moment(self, at_that_moment: Callable[[], None] = lambda: None) -> StateView:
        """Returns a read snapshot at the end of a log entry, which the caller must close. `at_that_moment`
        runs before any later entry is applied. Raises StorageError, and RequestError if the state is
        damaged."""
        if self.replica.fence.damage:
            raise errors.diverged()
        done: asyncio.Future[StateView] = self._loop.create_future()
        self.replica.applying.when_applied(partial(self._on_moment, done, at_that_moment))
        self.wake()
        try:
            return await done
        except asyncio.CancelledError:
            # The snapshot arrived just before the cancellation, so nobody else would close it.
            if done.done() and not done.cancelled() and not done.exception():
                done.result().close()
            raise

    def _on_moment(
        self, done: asyncio.Future[StateView], at_that_moment: Callable[[], None], view: StateView
    ) -> None:
        if done.done():
            view.close()
        elif self.replica.fence.damage:
            view.close()
            done.set_exception(errors.diverged())
        else:
            at_that_moment()
            done.set_result(view)

    async def digest_shards(self) -> None:
        """Establishes `StateStore.shard_digests` with a scan. Raises RequestError."""
        self.check_no_mismatch()
        await self.scans.run(Scan(by_shard=True))

    def check_no_mismatch(self) -> None:
        if self.replica.scan_results.own.offset:
            raise RequestError(
                Reason.DIVERGED,
                "the rows of this node do not match their digest, so it neither backs them up nor moves "
                "them; see `kvctl alarm list`",
            )

    async def confirm_state(self) -> None:
        """Waits until a majority of the voters has reported this leader's digest. Raises RequestError."""
        replica, deadline_s = self.replica, self._loop.time() + CONFIRM_TIMEOUT_S
        replica.fence.compare_if_due(self.now_ms(), is_wanted=True)
        while not (
            replica.leads and replica.fence.digests.is_confirmed(self.node_id, replica.raft.configuration)
        ):
            if not replica.leads or self._loop.time() > deadline_s:
                raise RequestError.of(Reason.CELL_CHANGE_REFUSED, "no majority confirms the source's state")
            await asyncio.sleep(0.005)

    async def change_members(self, request: ChangeRequest) -> Configuration:
        """Has the leader change the membership, and returns the resulting configuration. A leadership
        transfer is only started. Raises RequestError."""
        await self.fresh()  # ensures that a leader exists and is known here
        done: asyncio.Future[Configuration] = self._loop.create_future()
        change_id = self.replica.members.request_change(request, partial(_resolve, done))
        self.wake()
        try:
            async with asyncio.timeout(CHANGE_TIMEOUT_S + self.slack_s):
                return await done
        except TimeoutError:
            raise errors.outcome_unknown("timed out waiting for the result of the change") from None
        finally:
            self.replica.members.forget(change_id)

    # --- state for the services ---------------------------------------------------------------

    @property
    def state(self) -> StateReader:
        return self.replica.machine.reader(self.replica.state)

    @property
    def stored(self) -> LayeredReader:
        return self.replica.state

    @property
    def revision(self) -> int:
        return self.replica.machine.revision

    @property
    def clock_ms(self) -> int:
        return self.replica.machine.clock_ms

    def time_ms(self) -> int:
        return self.replica.time_ms(self.now_ms())

    @property
    def term(self) -> Term:
        return self.replica.raft.term

    @property
    def leader_id(self) -> NodeId | None:
        return self.replica.raft.leader_id

    @property
    def leads(self) -> bool:
        return self.replica.raft.leads

    @property
    def is_amid_entry(self) -> bool:
        return self.replica.is_amid_entry

    @property
    def knows_all_committed(self) -> bool:
        return self.replica.knows_all_committed

    @property
    def members(self) -> Configuration:
        return self.replica.store.applied.configuration

    @property
    def feature_level(self) -> int:
        return levels.reached(self.replica.store.applied.configuration, self.replica.settings.build)

    @property
    def refusal(self) -> RequestError | None:
        return self.replica.fence.refusal

    @property
    def is_full(self) -> bool:
        return self.replica.proposals.is_full

    @property
    def is_stopping(self) -> bool:
        return self.replica.stopping

    @property
    def election_timeout_s(self) -> float:
        return self.replica.settings.leaderless_timeout_ms / 1000

    @property
    def slack_s(self) -> float:
        return self.replica.health.latency.slack_ms / 1000

    @property
    def overload(self) -> Overload:
        return self.replica.proposals.overload

    def compact_state(self) -> None:
        self.replica.maintenance.want_rewrite()
        self.wake()

    def status(self) -> cluster_pb2.StatusResponse:
        status = status_of(self.replica, self.now_ms())
        for alarm in self.active_alarms():
            (status.advisory_alarms if alarm.kind in ADVISORY else status.alarms).append(alarm)
        return status

    def active_alarms(self) -> list[cluster_pb2.Alarm]:
        """Returns the active alarms. Must be called periodically, because that dates their start."""
        return self.alarms.evaluate(self.now_ms(), _to_ms(time.time_ns()))

    def digest_at(self, index: Index) -> int | None:
        digest = self.replica.fence.digest_at(index)
        # Truncated like `StatusResponse.state_digest`, to fit a JavaScript number.
        return None if digest is None else digest & NUMBER_MAX

    def erasure(self, erasure_id: int, remote_ms: int = 0) -> ErasureProgress:
        return self.replica.maintenance.erasure(erasure_id, remote_ms)

    # --- turns --------------------------------------------------------------------------------

    async def run(self) -> None:
        """Runs turns until it is cancelled. Raises the failure that stops the node: a storage error, an
        unknown format or a broken invariant."""
        self._stopped = self._loop.create_future()
        self.wake()
        try:
            await self._stopped
        finally:
            self._stopped = None
            if self._timer is not None:
                self._timer.cancel()
        assert self._failure is not None
        raise self._failure

    def _turn(self) -> None:
        """Runs one turn and schedules the next. It is a callback, because waking a task through a future
        would cost every hop another iteration of the event loop."""
        self._is_turn_due = False
        if self._stopped is None or self._stopped.done():
            return
        if self._failure is not None:
            self._stopped.set_result(None)
            return
        replica, began_s = self.replica, time.perf_counter()
        is_behind = bool(replica.applying) and not replica.leads
        try:
            self._is_behind_entry = self._awaits_entry()
            if take_requests := self._gathering is None and not self._is_behind_entry:
                collectors, self._collectors, self._arrived = self._collectors, {}, 0
                for submit in collectors:
                    submit()
            if self._lease_reads:
                replica.raft.set_boot_clock(self.boot_ms())
            is_steady, self._is_steady = self._is_steady, True
            now_ms, wall_ms = self.now_ms(), _to_ms(time.time_ns())
            if is_steady:
                replica.short_turn(now_ms, wall_ms, take_requests)
            else:
                replica.turn(now_ms, wall_ms, take_requests)
            if is_behind:
                self._catch_up(
                    began_s + min(CATCH_UP_S_MAX, CATCH_UP_FACTOR * (began_s - self._turn_ended_s))
                )
        except Exception as error:  # noqa: BLE001 - `run` raises it
            if not replica.fence.survives(error):
                self.stop(error)
            self.wake()
            return
        self._note_turn(began_s, time.perf_counter())
        if self._is_behind_entry and not self._awaits_entry():
            self.advance()
        else:
            self.schedule()

    def schedule(self) -> None:
        """Schedules a turn at once if the replica has work, and otherwise for its deadline."""
        if self.replica.has_work:
            self.advance()
        elif (deadline_s := self.replica.deadline_ms / 1000) < self._timer_s:
            if self._timer is not None:
                self._timer.cancel()
            self._timer = self._loop.call_at(deadline_s, self._on_timer, context=self._context)
            self._timer_s = deadline_s

    def _catch_up(self, until_s: float) -> None:
        while self.replica.has_work and time.perf_counter() < until_s:
            self.replica.turn(self.now_ms(), _to_ms(time.time_ns()), take_requests=False)

    def _note_turn(self, began_s: float, ended_s: float) -> None:
        """Updates the exponential moving average of the time spent in turns: it decays over the idle time
        since the last turn, and rises toward 1 over this turn."""
        self.turn_seconds.note(ended_s - began_s)
        share = self._turn_share * exp((self._turn_ended_s - began_s) / BUSY_WINDOW_S)
        self._turn_share = 1 - (1 - share) * exp((began_s - ended_s) / BUSY_WINDOW_S)
        self._turn_ended_s = ended_s

    @property
    def is_busy(self) -> bool:
        """See `BUSY_SHARE`."""
        return self._turn_share > BUSY_SHARE

    def _awaits_entry(self) -> bool:
        """Returns whether requests gather until this leader's previous entry is applied. If that cannot be
        committed, the node soon stops being busy, which the turn of a heartbeat notices."""
        return (
            self.cells.endpoint.remote_writes > 0
            and self.is_busy
            and self.replica.proposals.has_pending
            and self.replica.leads
        )

    def gather(self, *, arrived: int = 1, callers: int = 0) -> None:
        """Schedules a turn for requests that were just submitted to the replica, after a short wait for more
        if there are many callers. `arrived` counts the new requests, and `callers` those in flight outside
        the replica."""
        self._arrived += arrived
        if self._gathering is None or callers > self._concurrency:
            self._estimate_concurrency(callers)
        if self._concurrency <= LONE_CALLERS or self._arrived >= self._concurrency * GATHER_SHARE:
            self._end_gathering()
        elif self._gathering is None:
            delay_s = min(GATHER_S_MAX, self._concurrency * GATHER_S_PER_CALLER)
            self._gathering = self._loop.call_later(
                delay_s, self._on_gathering_timeout, context=self._context
            )

    def _estimate_concurrency(self, callers: int = 0) -> None:
        """Updates the decaying peak of concurrent requests (`CONCURRENCY_HALF_LIFE_S`)."""
        waiting = max(callers, self.replica.proposals.in_flight + self.replica.reads.in_flight)
        now = self._loop.time()
        forgotten = 0.5 ** ((now - self._concurrency_s) / CONCURRENCY_HALF_LIFE_S)
        self._concurrency, self._concurrency_s = max(waiting, self._concurrency * forgotten), now

    def _end_gathering(self) -> None:
        """Ends the wait for a batch. If it must still wait for the previous entry, the turn that applies that
        entry schedules the next one."""
        if self._gathering is not None:
            self._gathering.cancel()
            self._gathering = None
            self._estimate_concurrency()
        if self._awaits_entry():
            self._is_behind_entry = True
        else:
            self.advance()

    def _on_gathering_timeout(self) -> None:
        """Also forgets the recent peak of callers if they have left, so that the remaining ones stop
        waiting."""
        replica = self.replica
        if self._arrived + replica.proposals.in_flight + replica.reads.in_flight <= LONE_CALLERS:
            self._concurrency = 0.0
        self._end_gathering()

    def _on_timer(self) -> None:
        self._timer, self._timer_s = None, inf
        self.wake()


def _to_ms(time_ns: int) -> int:
    return time_ns // 1_000_000


def _resolve(done: asyncio.Future[Any], outcome: object) -> None:
    """Completes a future with a result or an error, unless its caller was cancelled."""
    if done.done():
        return
    if isinstance(outcome, RequestError):
        done.set_exception(outcome)
    else:
        done.set_result(outcome)
