"""Tracks the commands that this node has accepted, until their results are known.

A command is *waiting* until it is sent to a leader in a group, and then *pending* until one of these happens:

- The group is applied, which gives its results.
- An entry of a later term is applied first. Terms never decrease along the log, so the group never will be.
- The leader refuses it. Its commands wait again, or fail.
- A later group for the same leader is applied. The group or its refusal was lost, and it waits again.
- It times out, and its outcome is unknown.

A group is sent only once, because a second copy could be applied twice. Its commands join another group only
when the first is certain never to be applied.

A later group proves a loss because order is preserved: a term has one leader, which proposes groups as they
arrive and ignores a follower's stream once that follower has opened the next. If no later group is due, an
empty one is sent as a probe.

A command that would overtake a lost or failed one of its `Waiter.stream` fails as not applied,
so that its caller can retry both in order. A follower forwards one group of a stream at a time, because that
group may be lost or refused while the next arrives.

Expensive commands (`kvraft.node.writes.estimate`) have their own queue, and their total work in flight is
limited. A put therefore does not wait behind 1,000 sends to a large group. That reorders only different
streams.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import takewhile
from operator import attrgetter, is_not

from google.protobuf.message import DecodeError

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.limits import REQUEST_BYTES_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.results import Answer
from kvraft.node.settings import NodeSettings
from kvraft.raft.types import NodeId, Term

LOSS_SUSPECTED_MS = 500
"""A group that has been pending for this long may have been lost."""

HEAVY_WORK_MIN = 2_000
"""The work from which a command is expensive: about 6 ms. A batch of plain puts has less."""

COMMAND_BYTES_MAX = 2 * REQUEST_BYTES_MAX
"""A command holds its request in another form, and possibly rows of other shards."""
AUTH_COPY_BYTES_MAX = 15 << 20
"""The auth rows are copied to a cell atomically. At their limits they just fit in a message between peers."""

OnAnswer = Callable[[Answer | RequestError], None]
"""Receives the outcome of a command, once, in the replica's thread."""


def size_refusal(command: bytes) -> RequestError | None:
    """Returns the error for a command that is too large to replicate."""
    if len(command) <= COMMAND_BYTES_MAX:
        return None
    # Only a copy of the auth rows may be larger, because it cannot be split.
    if len(command) <= AUTH_COPY_BYTES_MAX:
        with suppress(DecodeError):
            if any(each.cell.HasField("copy_auth") for each in Command.FromString(command).list.commands):
                return None
    what = f"the command has {len(command):,} bytes; at most {COMMAND_BYTES_MAX:,} are allowed"
    return RequestError.of(Reason.INVALID_ARGUMENT, what)


@dataclass
class Waiter:
    """A command and its callback."""

    command: bytes
    grows_state: bool
    accepted_ms: int
    on_answer: OnAnswer
    work: int = 1
    """Its estimated cost (`kvraft.node.writes.estimate`)."""
    traces: tuple[str, ...] = ()
    """The trace parents of its calls (`kvraft.node.writes.entry_traces`)."""
    stream: object = None
    """Identifies the device or Pipeline stream whose order it keeps, if any."""
    number: int = 0
    """Its position among the commands that `Proposals` has accepted."""


class PendingGroup:
    """A group that a leader of `term` may have proposed."""

    __slots__ = ("commands", "given_ms", "group_id", "grows_state", "heavy_work", "term", "traces", "waiters")

    def __init__(self, group_id: int, term: Term, given_ms: int, waiters: list[Waiter]) -> None:
        self.group_id, self.term, self.given_ms, self.waiters = group_id, term, given_ms, waiters
        self.commands = tuple([waiter.command for waiter in waiters])
        self.grows_state, self.heavy_work = False, 0
        traces: list[str] = []
        for waiter in waiters:
            self.grows_state |= waiter.grows_state
            self.heavy_work += waiter.work if waiter.work >= HEAVY_WORK_MIN else 0
            traces.extend(waiter.traces)
        self.traces = tuple(traces)
        """The trace parents of all of its commands."""


class Proposals:
    """The waiting and pending commands of one node."""

    __slots__ = (
        "_accepted",
        "_applied_term",
        "_heavy",
        "_held",
        "_last_heavy",
        "_next_group_id",
        "_pending",
        "_pending_work",
        "_probed_ms",
        "_settings",
        "_waiting",
        "_waiting_bytes",
        "given_ms",
        "in_flight",
        "slack_ms",
    )

    def __init__(self, settings: NodeSettings, first_group_id: int) -> None:
        """`first_group_id` must differ at every start, so that entries from before a restart are not mistaken
        for new groups."""
        self._settings = settings
        self._waiting: deque[Waiter] = deque()
        self._heavy: deque[Waiter] = deque()
        """The expensive waiting commands, and later ones of their streams. `_waiting` has the others."""
        self._last_heavy: dict[object, int] = {}
        """By stream, the number of the last command that joined `_heavy`."""
        self._held: list[Waiter] = []
        """Those that wait for a pending group of their stream, and are in neither queue."""
        self._accepted = self._waiting_bytes = 0
        self._pending: dict[int, PendingGroup] = {}
        self._pending_work = 0
        """The total work of the expensive pending commands."""
        self._next_group_id = first_group_id
        self._applied_term = Term(0)
        self._probed_ms: int | None = None
        """When the last empty group was sent."""
        self.in_flight = 0
        """The number of waiting and pending commands."""
        self.given_ms = -1
        """When the group whose callbacks are running was sent to the leader; -1 if none are."""
        self.slack_ms = 0
        """Extends the timeouts on slow disks (`kvraft.node.health.latency`)."""

    @property
    def has_waiting(self) -> bool:
        """Whether a command can be sent now."""
        return bool(self._waiting) or self._may_take_heavy()

    @property
    def has_pending(self) -> bool:
        """Whether a group has been sent to a leader and has no outcome yet."""
        return bool(self._pending)

    @property
    def has_held(self) -> bool:
        """Whether a command waits for a pending group of its stream."""
        return bool(self._held)

    def _may_take_heavy(self) -> bool:
        """Returns whether the next expensive command fits the work limit. One always does, or a command above
        the limit would never be proposed."""
        if not self._heavy:
            return False
        return (
            not self._pending_work
            or self._pending_work + self._heavy[0].work <= self._settings.heavy_work_max
        )

    def accept(self, waiter: Waiter) -> None:
        """Queues a command, or fails it with OVERLOADED."""
        if (
            self.in_flight >= self._settings.waiting_commands_max
            or self._waiting_bytes + len(waiter.command) > self._settings.waiting_bytes_max
        ):
            waiter.on_answer(errors.overloaded(f"{self.in_flight} commands are already pending on this node"))
            return
        self.in_flight += 1
        self._accepted = waiter.number = self._accepted + 1
        self._waiting_bytes += len(waiter.command)
        self._queue_of(waiter).append(waiter)

    def _queue_of(self, waiter: Waiter) -> deque[Waiter]:
        """Returns the queue for a command. A cheap one joins `_heavy` while an earlier command of its stream
        is still there, so that it cannot overtake that one."""
        is_behind = self._heavy and self._last_heavy.get(waiter.stream, 0) >= self._heavy[0].number
        if not is_behind and waiter.work < HEAVY_WORK_MIN:
            return self._waiting
        if waiter.stream is not None:
            self._last_heavy[waiter.stream] = waiter.number
        return self._heavy

    def must_forward(self, term: Term, now_ms: int) -> bool:
        """Returns whether a follower has a group to send. Holds back the streams that have a pending one."""
        if self._pending and self.has_waiting:
            self._held += self._take_followers(_commands_of(self._pending.values()))
        return self.has_waiting or self.suspects_loss(term, now_ms)

    def suspects_loss(self, term: Term, now_ms: int) -> bool:
        """Returns whether a probe is due, because a group for the leader of `term` may have been lost."""
        # No command is pending.
        if self.in_flight == len(self._waiting) + len(self._heavy):
            return False
        last = next(reversed(self._pending.values()))
        # A refused probe is no longer pending, but still delays the next one.
        since_ms = last.given_ms if self._probed_ms is None else max(last.given_ms, self._probed_ms)
        return last.term == term and now_ms - since_ms >= LOSS_SUSPECTED_MS + self.slack_ms

    def take_group(self, term: Term, now_ms: int) -> PendingGroup:
        """Returns the next group for the leader of `term`, and makes it pending. It is empty if no command is
        waiting."""
        waiters: list[Waiter] = []
        size_bytes = 0
        # Groups of earlier terms may never be applied, and later commands of their streams must not overtake
        # them.
        if term != self._applied_term:
            self._fail_followers(_commands_of(self._before(term)), errors.not_applied())
        while self._waiting or self._may_take_heavy():
            queue = self._waiting or self._heavy
            size_bytes += len(queue[0].command)
            if waiters and size_bytes > self._settings.batch_bytes_max:
                break
            waiter = queue.popleft()
            waiters.append(waiter)
            if waiter.work >= HEAVY_WORK_MIN:
                self._pending_work += waiter.work
        if not waiters:
            self._probed_ms = now_ms
        group = PendingGroup(self._next_group_id, term, now_ms, waiters)
        self._next_group_id = (self._next_group_id + 1) % (1 << 64)
        self._pending[group.group_id] = group
        return group

    def put_back(self, group_id: int) -> None:
        """Requeues the commands of a group that will never be applied."""
        group = self._pending.get(group_id)
        if group is not None:
            self._requeue(group, group.waiters)

    def refused(self, group_id: int, reason: Reason, full_voter: NodeId | None = None) -> None:
        """Handles a leader's refusal of a group. With `full_voter`, only the commands that grow the state
        fail."""
        group = self._pending.get(group_id)
        match reason:
            case Reason.OVERLOADED if group is not None:
                self._finish(group, errors.overloaded("the leader has too many uncommitted bytes"))
            case Reason.INVALID_ARGUMENT if group is not None:
                self._finish(group, errors.refused_by_leader())
            case Reason.NO_SPACE if group is not None and full_voter is None:
                self._finish(group, errors.no_space_to_commit())
            case Reason.NO_SPACE if group is not None and full_voter is not None:
                self._requeue(group, [waiter for waiter in group.waiters if not waiter.grows_state])
                for waiter in group.waiters:
                    if waiter.grows_state:
                        self._answer(waiter, errors.no_space(full_voter))
            case _:
                self.put_back(group_id)

    def applied(self, group_id: int, answers: Sequence[Answer]) -> None:
        """Delivers the results of a group, and requeues the earlier groups, which were lost. An unknown ID is
        from before a restart."""
        group = self._pending.get(group_id)
        if group is None:
            return
        # `_pending` is in the order of sending, which the leader preserves.
        lost = list(takewhile(partial(is_not, group), self._pending.values()))
        self._forget(group)
        self.given_ms = group.given_ms
        for waiter, answer in zip(group.waiters, answers, strict=True):
            self._answer(waiter, answer)
        self.given_ms = -1
        for earlier in lost:
            self.put_back(earlier.group_id)

    def term_applied(self, term: Term) -> None:
        """Fails the groups of earlier terms as not applied, once an entry of `term` has been applied."""
        if term == self._applied_term:
            return
        self._applied_term = term
        for group in self._before(term):
            self._finish(group, errors.not_applied())

    def _before(self, term: Term) -> list[PendingGroup]:
        return [group for group in self._pending.values() if group.term < term]

    def _fail_followers(self, earlier: Sequence[Waiter], error: RequestError) -> None:
        """Fails the waiting commands in the streams of `earlier`, which they would otherwise overtake."""
        while followers := self._take_followers(earlier):
            for waiter in followers:  # a callback may submit the next
                self._answer(waiter, error)

    def _take_followers(self, earlier: Sequence[Waiter]) -> list[Waiter]:
        """Removes and returns the waiting commands in the streams of `earlier`."""
        if not (streams := {each.stream for each in earlier} - {None}):
            return []
        followers = [each for each in (*self._waiting, *self._heavy) if each.stream in streams]
        if followers:
            self._waiting = deque(each for each in self._waiting if each.stream not in streams)
            self._heavy = deque(each for each in self._heavy if each.stream not in streams)
        return followers

    def skipped(self) -> None:
        """Handles the installation of a snapshot, which may contain pending groups."""
        self.give_up("this node fell behind and received a snapshot")

    def give_up(self, why: str) -> None:
        """Fails every pending command with an unknown outcome."""
        for group in list(self._pending.values()):
            self._finish(group, errors.outcome_unknown(why))

    def expire(self, now_ms: int, leaderless_ms: int) -> None:
        """Fails the commands that have timed out. `leaderless_ms`: for how long no leader has been known."""
        limit_ms = self._settings.admission_timeout_ms + self.slack_ms
        expired: list[Waiter] = []
        leaderless = leaderless_ms >= self._settings.leaderless_timeout_ms + self.slack_ms
        while self._waiting and (leaderless or now_ms - self._waiting[0].accepted_ms >= limit_ms):
            waiter = self._waiting.popleft()
            expired.append(waiter)
            self._answer(waiter, errors.no_leader(now_ms - waiter.accepted_ms))
        while self._heavy and (leaderless or now_ms - self._heavy[0].accepted_ms >= limit_ms):
            waiter = self._heavy.popleft()
            expired.append(waiter)
            waited_ms = now_ms - waiter.accepted_ms
            # With expensive commands in flight, it has waited for those and not for a leader.
            self._answer(
                waiter, errors.no_leader(waited_ms) if not self._pending_work else _too_busy(waited_ms)
            )
        if expired:
            self._fail_followers(expired, errors.not_applied())
        if leaderless:
            self.give_up("no leader was found in time")
        limit_ms = self._settings.outcome_timeout_ms + self.slack_ms
        for group in [group for group in self._pending.values() if now_ms - group.given_ms >= limit_ms]:
            self._finish(group, errors.outcome_unknown(f"no response within {limit_ms} ms"))

    def fail_waiting(self, error: RequestError) -> None:
        """Fails every command that has not been sent to a leader."""
        self._release()
        for queue in (self._waiting, self._heavy):
            while queue:
                self._answer(queue.popleft(), error)

    def _requeue(self, group: PendingGroup, waiters: Sequence[Waiter]) -> None:
        """Forgets a group, and requeues these of its commands."""
        self._held += waiters
        self._forget(group)

    def _forget(self, group: PendingGroup) -> None:
        """Ends a pending group, which releases the commands that were held behind it."""
        del self._pending[group.group_id]
        self._pending_work -= group.heavy_work
        if self._held:
            self._release()

    def _release(self) -> None:
        """Returns the held commands to the queues, in the order in which they were accepted."""
        waiters = sorted((*self._held, *self._waiting, *self._heavy), key=attrgetter("number"))
        for each in (self._held, self._waiting, self._heavy, self._last_heavy):
            each.clear()
        for waiter in waiters:
            self._queue_of(waiter).append(waiter)

    def _finish(self, group: PendingGroup, error: RequestError) -> None:
        """Fails a pending group, and the waiting commands of its streams."""
        self._forget(group)
        for waiter in group.waiters:
            self._answer(waiter, error)
        # Those were never sent and may be valid, so they get neither an unknown outcome nor INVALID_ARGUMENT.
        is_shared = error.applied == "no" and error.reason is not Reason.INVALID_ARGUMENT
        self._fail_followers(group.waiters, error if is_shared else errors.not_applied())

    def _answer(self, waiter: Waiter, answer: Answer | RequestError) -> None:
        """Ends a command's accounting and calls its callback."""
        if self._last_heavy and self._last_heavy.get(waiter.stream) == waiter.number:
            del self._last_heavy[waiter.stream]
        self.in_flight -= 1
        self._waiting_bytes -= len(waiter.command)
        waiter.on_answer(answer)


def _commands_of(groups: Iterable[PendingGroup]) -> list[Waiter]:
    return [waiter for group in groups for waiter in group.waiters]


def _too_busy(waited_ms: int) -> RequestError:
    return errors.overloaded(f"this expensive command waited {waited_ms} ms behind other expensive commands")
