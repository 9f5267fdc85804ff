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
group may be lost or refused while the next arrives. A command that is refused for its deadline has no time
for a retry, so its stream continues without it.

The work of the waiting and pending commands is limited (`window`). Further commands wait in the `backlog`,
where they can still be refused.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import suppress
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
from kvraft.node.writes.backlog import Backlog
from kvraft.node.writes.overload import Cause, Overload
from kvraft.node.writes.waiter import NO_DEADLINE_MS, Waiter
from kvraft.node.writes.window import Window
from kvraft.raft.types import NodeId, Term

LOSS_SUSPECTED_MS = 500
"""A group that has been pending for this long may have been lost."""

COMMAND_BYTES_MAX = 2 * REQUEST_BYTES_MAX
"""A command holds its request in another form, and possibly rows of other shards."""
AUTH_COPY_BYTES_MAX = 15 << 20
"""The auth rows are copied to a cell atomically. At their limits they just fit in a message between peers."""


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


class PendingGroup:
    """A group that a leader of `term` may have proposed."""

    __slots__ = ("commands", "given_ms", "group_id", "grows_state", "term", "traces", "waiters", "work")

    def __init__(self, group_id: int, term: Term, given_ms: int, waiters: list[Waiter], work: int) -> None:
        self.group_id, self.term, self.given_ms, self.waiters = group_id, term, given_ms, waiters
        self.work = work
        """The work of this group, and of those that were pending before it."""
        self.commands = tuple([waiter.command for waiter in waiters])
        self.grows_state = False
        traces: list[str] = []
        for waiter in waiters:
            self.grows_state |= waiter.grows_state
            traces.extend(waiter.traces)
        self.traces = tuple(traces)
        """The trace parents of all of its commands."""


class Proposals:
    """The waiting and pending commands of one node."""

    __slots__ = (
        "_accepted",
        "_applied",
        "_applied_term",
        "_deadline_ms",
        "_held",
        "_next_group_id",
        "_pending",
        "_pending_work",
        "_probed_ms",
        "_settings",
        "_waiting",
        "_waiting_bytes",
        "_work",
        "backlog",
        "given_ms",
        "in_flight",
        "overload",
        "slack_ms",
        "window",
    )

    def __init__(self, settings: NodeSettings, first_group_id: int) -> None:
        """`first_group_id` must differ at every start, so that entries from before a restart are not mistaken
        for new groups."""
        self._settings = settings
        self.window = Window(settings)
        self.overload = Overload()
        self.backlog = Backlog(settings, self.window, self.overload)
        self._waiting: deque[Waiter] = deque()
        self._held: list[Waiter] = []
        """Those that wait for a pending group of their stream, and are not in `_waiting`."""
        self._deadline_ms = NO_DEADLINE_MS
        """No later than the earliest deadline in `_waiting`."""
        self._accepted = self._waiting_bytes = 0
        self._pending: dict[int, PendingGroup] = {}
        self._work = self._pending_work = 0
        """The work of all commands, including the backlog, and of the pending ones."""
        self._applied: PendingGroup | None = None
        """The last group that was applied since `advance`."""
        self._next_group_id = first_group_id
        self._applied_term = Term(0)
        self._probed_ms: int | None = None
        """When the last empty group was sent."""
        self.in_flight = 0
        """The number of commands that have no outcome yet."""
        self.given_ms = -1
        """When the group whose callbacks are running was sent to the leader; -1 if none are."""
        self.slack_ms = 0
        """Extends the timeouts on slow disks (`kvraft.node.health.latency`)."""

    @property
    def has_waiting(self) -> bool:
        """Whether a command can be sent now."""
        return bool(self._waiting)

    @property
    def has_pending(self) -> bool:
        """Whether a group has been sent to a leader and has no outcome yet."""
        return bool(self._pending)

    @property
    def has_held(self) -> bool:
        """Whether a command waits for a pending group of its stream."""
        return bool(self._held)

    @property
    def is_full(self) -> bool:
        """Whether commands wait for room in the window."""
        return self.backlog.work > 0

    @property
    def is_overloaded(self) -> bool:
        """Whether many writes are refused, or one has been queued for long."""
        return self.overload.is_refusing or self.backlog.is_long

    def accept(self, waiter: Waiter) -> None:
        """Queues a command, or fails it with OVERLOADED."""
        if (
            self.in_flight >= self._settings.waiting_commands_max
            or self._waiting_bytes + len(waiter.command) > self._settings.waiting_bytes_max
        ):
            what = f"{self.in_flight} commands are already pending on this node"
            waiter.on_answer(self.overload.refuse(Cause.MEMORY, what))
            return
        waiter.timeout_ms = waiter.left_ms(waiter.accepted_ms)
        is_queued = self.window.is_full(self._work, waiter.accepted_ms) or self.backlog.work > 0
        is_urgent = waiter.timeout_ms < 2 * self.window.latency_ms
        if (is_queued or is_urgent) and (refusal := self.backlog.refusal(waiter)) is not None:
            waiter.on_answer(refusal)
            return
        self.in_flight += 1
        self._accepted = waiter.number = self._accepted + 1
        self._waiting_bytes += len(waiter.command)
        self._work += waiter.work
        if is_queued:
            self.backlog.add(waiter)
        else:
            self._enqueue(waiter)

    def _enqueue(self, waiter: Waiter) -> None:
        self._waiting.append(waiter)
        self._deadline_ms = min(self._deadline_ms, waiter.deadline_ms())

    def advance(self, now_ms: int, committed_ms: int, leader_lag_ms: int) -> bool:
        """Ends a turn: adapts the window to what was applied, and fills it from the backlog. Returns whether
        that has released a command.

        `committed_ms` is when the last applied entry could have been applied."""
        group, self._applied = self._applied, None
        if group is not None:
            commit_ms = max(0, committed_ms - group.given_ms)
            apply_ms = now_ms - group.given_ms - commit_ms
            self.window.note(group.work, commit_ms, max(apply_ms, leader_lag_ms), now_ms)
            if group.waiters and group.waiters[0].left_ms(now_ms) <= 0:
                self.backlog.note_late(group.waiters[0], now_ms)
            self.window.await_leader(leader_lag_ms - apply_ms, now_ms)
        backlog, has_released = self.backlog, False
        while backlog.work and self.window.admits(backlog.next_work, self._work - backlog.work, now_ms):
            if backlog.is_late(waiter := backlog.pop(), now_ms):
                self._refuse([waiter], now_ms)
            else:
                waiter.accepted_ms, has_released = now_ms, True
                self._enqueue(waiter)
        return has_released

    def _refuse(self, late: list[Waiter], now_ms: int) -> None:
        """Fails commands that have left their queue, and those that would overtake a retry of them."""
        # Those are removed first, because a callback may submit the next.
        followers = self._take_later([each for each in late if _may_be_retried(each)])
        for waiter in late + followers:
            self._answer(waiter, self.backlog.refuse(waiter, now_ms, now_ms - waiter.accepted_ms))

    def must_forward(self, term: Term, now_ms: int) -> bool:
        """Returns whether a follower has a group to send. Holds back the streams that have a pending one."""
        if self._pending and self.has_waiting:
            self._held += self._take_followers(_commands_of(self._pending.values()))
        return self.has_waiting or self.suspects_loss(term, now_ms)

    def suspects_loss(self, term: Term, now_ms: int) -> bool:
        """Returns whether a probe is due, because a group for the leader of `term` may have been lost."""
        if not self._pending_work:  # at most probes are pending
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
        if now_ms >= self._deadline_ms:
            late = [each for each in self._waiting if each.left_ms(now_ms) <= 0]
            self._refill([each for each in self._waiting if each.left_ms(now_ms) > 0])
            self._refuse(late, now_ms)
        # The window holds several groups, so that one is committed while another is applied.
        work_max = self._pending_work + self.window.work // 2
        while self._waiting:
            waiter = self._waiting[0]
            size_bytes += len(waiter.command)
            if waiters and (size_bytes > self._settings.batch_bytes_max or self._pending_work >= work_max):
                break
            waiters.append(self._waiting.popleft())
            self._pending_work += waiter.work
        else:
            self._deadline_ms = NO_DEADLINE_MS
        if not waiters:
            self._probed_ms = now_ms
        group = PendingGroup(self._next_group_id, term, now_ms, waiters, self._pending_work)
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
                self.overload.count(Cause.MEMORY, len(group.waiters))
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
        self.given_ms, self._applied = group.given_ms, group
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
        while followers := self._take_later(earlier):
            for waiter in followers:  # a callback may submit the next
                self._answer(waiter, error)

    def _take_later(self, earlier: Sequence[Waiter]) -> list[Waiter]:
        """Removes and returns the commands that follow `earlier` in their streams, and are not pending."""
        followers = self._take_followers(earlier)
        if numbers := {each.stream: each.number for each in earlier[::-1] if self.backlog.has_later(each)}:
            followers += self.backlog.take(partial(_follows, numbers))
        return followers

    def _take_followers(self, earlier: Sequence[Waiter]) -> list[Waiter]:
        """Like `_take_later`, without the backlog."""
        if not (numbers := {each.stream: each.number for each in earlier[::-1] if each.stream is not None}):
            return []
        followers = [each for each in self._waiting if _follows(numbers, each)]
        if followers:
            self._waiting = deque([each for each in self._waiting if not _follows(numbers, each)])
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
        self.overload.tick(now_ms, self._accepted)
        self.backlog.tick(now_ms)
        if self.backlog.work and leaderless:
            for waiter in self.backlog.take(bool):
                self._answer(waiter, errors.no_leader(now_ms - waiter.accepted_ms))
        elif late := self.backlog.take_late(now_ms):
            self._refuse(late, now_ms)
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
        while self._waiting or self.backlog.work:
            self._answer(self._waiting.popleft() if self._waiting else self.backlog.pop(), error)

    def _requeue(self, group: PendingGroup, waiters: Sequence[Waiter]) -> None:
        """Forgets a group, and requeues these of its commands."""
        self._held += waiters
        self._forget(group)

    def _forget(self, group: PendingGroup) -> None:
        """Ends a pending group, which releases the commands that were held behind it."""
        del self._pending[group.group_id]
        for waiter in group.waiters:
            self._pending_work -= waiter.work
        if self._held:
            self._release()

    def _release(self) -> None:
        """Returns the held commands to the queue, in the order in which they were accepted."""
        held, self._held = self._held, []
        self._refill(sorted((*held, *self._waiting), key=attrgetter("number")))

    def _refill(self, waiters: list[Waiter]) -> None:
        self._waiting, self._deadline_ms = deque(), NO_DEADLINE_MS
        for waiter in waiters:
            self._enqueue(waiter)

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
        self._work -= waiter.work
        self.in_flight -= 1
        self._waiting_bytes -= len(waiter.command)
        waiter.on_answer(answer)


def _commands_of(groups: Iterable[PendingGroup]) -> list[Waiter]:
    return [waiter for group in groups for waiter in group.waiters]


def _may_be_retried(waiter: Waiter) -> bool:
    """Returns whether a late command has left its queue for another cause than its deadline."""
    requester = waiter.requester
    return requester is None or requester.deadline_ms >= NO_DEADLINE_MS or requester.is_cancelled()


def _follows(numbers: dict[object, int], waiter: Waiter) -> bool:
    """Returns whether a command comes after the given number of its stream."""
    return waiter.number > numbers.get(waiter.stream, waiter.number)
