"""The entry of every client's write, on every route.

`Submissions.submit` charges a write to its connection and proposes it. The charge ends with its outcome.

Light writes of one caller may be merged into one command list, whose commands succeed or fail independently.
In a sharded cluster each of them ends as soon as its own cell has applied it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Protocol

from kvraft.api import errors
from kvraft.api.limits import BATCH_COMMANDS_MAX
from kvraft.api.protowire import Writer
from kvraft.api.reasons import Reason
from kvraft.machine import fields
from kvraft.machine.caller import END_USER, Caller
from kvraft.machine.results import Answer, Failed, ListResult
from kvraft.machine.send_result import SendResult
from kvraft.node.admission.fairness import EXPENSIVE_WORK_MIN, Lanes
from kvraft.node.cells.parts import DEFAULT_OPTIONS, ListOptions, Outcome
from kvraft.node.connection_limits import ConnectionLimit, Credentials
from kvraft.node.writes.overload import Cause, Overload
from kvraft.node.writes.waiter import NO_DEADLINE_MS, Requester

COMMAND_OVERHEAD_BYTES = 1_024
"""The approximate memory of a pending command, apart from its bytes."""
LIST_BYTES_MAX = 256 << 10
LIST_WORK_MAX = 2_000
LIGHT_WORK_MAX = 200
"""A write with more work is never merged."""

AT_ONCE, NEXT_TURN, MERGED = range(3)
"""How a write is proposed. `Submissions.schedule` must follow the last two."""

Stages = Mapping[str, int]
"""The latency of a write by stage (`kvraft.node.writes.stages`)."""
OnEnded = Callable[[list[Any], Sequence[Outcome | None], Stages], None]
"""Receives submissions that have ended together, and their outcomes: None for one that was cancelled before
it was proposed. It must not raise. Merged submissions must have the same one."""


class Proposer(Protocol):
    """What `Submissions` needs from its node."""

    def propose(
        self,
        command: bytes,
        *,
        caller: Caller,
        grows_state: bool,
        work: int,
        traces: tuple[str, ...],
        options: ListOptions,
        requester: Requester,
        on_outcome: Callable[[Outcome, Stages], None],
    ) -> None:
        """Routes a command to its cell. The callback runs once, possibly at once."""
        ...

    def collect(self, submit: Callable[[], None], *, arrived: int, callers: int) -> None: ...

    def gather(self) -> None: ...

    @staticmethod
    def now_ms() -> int: ...

    @property
    def overload(self) -> Overload: ...

    @property
    def is_full(self) -> bool:
        """Whether new commands wait in the backlog."""
        ...


class Submission(Requester):
    """A client's write. A route adds what it needs for the response."""

    __slots__ = ("caller", "command", "credentials", "grows_state", "on_ended", "options", "traces", "work")

    def __init__(self, connection: str, caller: Caller, traces: tuple[str, ...], on_ended: OnEnded) -> None:
        self.connection, self.deadline_ms = connection, NO_DEADLINE_MS
        self.caller = caller
        self.traces = traces
        self.on_ended = on_ended
        self.command, self.grows_state, self.work = b"", False, 0
        self.options = DEFAULT_OPTIONS
        self.credentials: Credentials | None = None
        """Checked again if `fairness` holds the write."""


class _Merged(Requester):
    """The callers of a list. It has the latest of their deadlines, so that none is refused for another's."""

    __slots__ = ("writes",)

    def __init__(self, writes: list[Submission], deadline_ms: int) -> None:
        self.connection, self.deadline_ms, self.writes = writes[0].connection, deadline_ms, writes

    def is_cancelled(self) -> bool:
        return all([write.is_cancelled() for write in self.writes])  # noqa: C419 - Cython needs a list


class Submissions:
    """The pending writes of one node's clients."""

    __slots__ = ("_arrived", "_lanes", "_merged", "_node", "_single", "pending_bytes")

    def __init__(self, node: Proposer, bytes_max: int) -> None:
        self._node = node
        self.pending_bytes = ConnectionLimit(bytes_max)
        self._single: list[Submission] = []
        self._merged: list[Submission] = []
        self._arrived = 0
        self._lanes = Lanes(self._propose_held)

    def submit(self, write: Submission, mode: int) -> None:
        """Accepts a write. Raises RequestError if its connection has too many pending bytes."""
        if not self.pending_bytes.take(write.connection, len(write.command) + COMMAND_OVERHEAD_BYTES):
            what = self.pending_bytes.refusal(write.connection, "bytes of pending commands")
            raise self._node.overload.refuse(Cause.MEMORY, what)
        if mode == AT_ONCE:
            if self._may_propose(write):
                self._route([write], write.work)
            return
        self._arrived += 1
        if mode == MERGED and write.work <= LIGHT_WORK_MAX:
            self._merged.append(write)
        else:
            self._single.append(write)

    def schedule(self, callers: int) -> None:
        """Arranges for the new writes to be proposed in the next turn. The node waits longer for more
        `callers`."""
        arrived, self._arrived = self._arrived, 0
        if arrived:
            self._node.collect(self._propose_collected, arrived=arrived, callers=callers)

    def _propose_collected(self) -> None:
        merged, single, self._merged, self._single = self._merged, self._single, [], []
        for write in single:
            self._propose_lists([write])
        if merged:
            for writes in self._mergeable(merged):
                self._propose_lists(writes)

    def _mergeable(self, writes: list[Submission]) -> Iterable[list[Submission]]:
        """Groups the writes that may share a list. It has one principal, and is refused as a whole: by a full
        disk if it grows the state, or by the backlog, for its connection and deadline."""
        now_ms, is_full = self._node.now_ms(), self._node.is_full
        groups: dict[object, list[Submission]] = {}
        for write in writes:
            urgency = _rounded(write.deadline_ms - now_ms)
            kind = write.caller, write.grows_state, urgency, write.connection if is_full else ""
            groups.setdefault(kind, []).append(write)
        return groups.values()

    def _propose_lists(self, writes: list[Submission]) -> None:
        """Proposes one caller's writes in as few lists as the limits on count, bytes and work allow."""
        taken: list[Submission] = []
        work = size_bytes = 0
        for write in writes:
            if write.is_cancelled():
                self._end([write], [None], {})
                continue
            if not self._may_propose(write):
                continue
            is_full = len(taken) == BATCH_COMMANDS_MAX or size_bytes >= LIST_BYTES_MAX
            if taken and (is_full or work + write.work >= LIST_WORK_MAX):
                self._route(taken, work)
                taken, work, size_bytes = [], 0, 0
            taken.append(write)
            work += write.work
            size_bytes += len(write.command)
        if taken:
            self._route(taken, work)

    def _may_propose(self, write: Submission) -> bool:
        """Returns False if `fairness` holds the write. A cheap write of a user with a lane is checked too,
        because it must not overtake a held write of its stream."""
        if write.work < EXPENSIVE_WORK_MIN and write.caller.name not in self._lanes.by_user:
            return True
        return not self._is_paced(write) or self._lanes.admit(write)

    def _is_paced(self, write: Submission) -> bool:
        return write.caller.name.startswith(END_USER)

    def _propose_held(self, write: Submission) -> None:
        """Proposes a write that `fairness` has released. Its credentials are checked again, because a logout
        or an expiry must also stop a write that was admitted before it."""
        if write.is_cancelled():
            self._end([write], [None], {})
        elif write.credentials is not None and write.credentials.is_lapsed():
            self._end([write], [errors.not_applied()], {})  # each route reports the lapse instead
        else:
            self._route([write], write.work)
            self._node.gather()

    def _route(self, writes: list[Submission], work: int) -> None:
        """Proposes one write as it is, or several as a list. The list is built from their encoded bytes,
        which avoids parsing them."""
        first = writes[0]
        requester: Requester = first
        if len(writes) == 1:
            command, traces, options = first.command, first.traces, first.options
            on_outcome = partial(self._on_outcome, writes)
        else:
            writer, traces, deadline_ms = Writer(), (), first.deadline_ms
            for write in writes:
                writer.data(fields.CommandList_commands, write.command)
                traces += write.traces
                deadline_ms = max(deadline_ms, write.deadline_ms)
            requester = _Merged(writes, deadline_ms)
            commands = writer.take()
            writer.data(fields.Command_list, commands)
            command = writer.take()
            waiting: list[Submission | None] = list(writes)
            options = ListOptions(is_unordered=True, on_progress=partial(self._on_progress, waiting, {}))
            on_outcome = partial(self._on_list_outcome, waiting)
        self._node.propose(
            command,
            caller=first.caller,
            grows_state=first.grows_state,
            work=work,
            traces=traces,
            options=options,
            requester=requester,
            on_outcome=on_outcome,
        )

    def _on_outcome(self, writes: list[Submission], outcome: Outcome, stages: Stages) -> None:
        self._end(writes, [outcome], stages)

    def _on_list_outcome(self, waiting: list[Submission | None], outcome: Outcome, stages: Stages) -> None:
        """Distributes a list's outcome to its writes. A failure of the whole list applies to each."""
        if isinstance(outcome, Answer) and isinstance(outcome.result, ListResult):
            self._on_progress(waiting, stages, outcome.result.answers)
        else:
            self._on_progress(waiting, stages, [outcome] * len(waiting))

    def _on_progress(
        self, waiting: list[Submission | None], stages: Stages, outcomes: Sequence[Outcome | None]
    ) -> None:
        """Ends the writes of a list that have an outcome. Those that exceeded the list's budget were not
        applied, and are proposed again alone. They probably cost as much as those that used it up."""
        ended: list[Submission] = []
        their_outcomes = []
        for position, outcome in enumerate(outcomes):
            write = waiting[position]
            if write is None or outcome is None:
                continue
            waiting[position] = None
            if isinstance(outcome, Answer) and _is_skipped(outcome):
                write.work = max(write.work, LIST_WORK_MAX // max(1, len(ended)))
                self._single.append(write)
                self._arrived += 1
            else:
                ended.append(write)
                their_outcomes.append(outcome)
        self.schedule(0)
        if ended:
            self._end(ended, their_outcomes, stages)

    def _end(self, writes: list[Submission], outcomes: Sequence[Outcome | None], stages: Stages) -> None:
        """Releases the connection's bytes, settles the `fairness` charges and reports the outcomes. Held
        writes that must not overtake a failed one fail too, so that the client can retry them in order."""
        followers: list[Submission] = []
        for position, write in enumerate(writes):
            self.pending_bytes.give_back(write.connection, len(write.command) + COMMAND_OVERHEAD_BYTES)
            outcome = outcomes[position]
            work = _work_of(outcome) if isinstance(outcome, Answer) else 0
            if write.caller.name in self._lanes.by_user or (
                work >= EXPENSIVE_WORK_MIN and self._is_paced(write)
            ):
                self._lanes.ended(write, outcome.revision if isinstance(outcome, Answer) else 0, work)
                if isinstance(outcome, errors.RequestError):
                    followers += self._lanes.take_followers(write)
        writes[0].on_ended(writes, outcomes, stages)
        for write in followers:
            self._end([write], [errors.not_applied()], {})


def _rounded(timeout_ms: int) -> int:
    """Rounds a timeout down to four significant bits, which changes it by at most an eighth."""
    shift = 0
    while timeout_ms >> shift > 0b1111:
        shift += 1
    return max(0, timeout_ms) >> shift << shift


def _work_of(answer: Answer) -> int:
    """Returns the actual work of the sends in a result. The estimate cannot know the size of a group in
    another cell."""
    result, work = answer.result, 0
    if isinstance(result, SendResult):
        return result.work()
    for each in result.answers if isinstance(result, ListResult) else ():
        work += _work_of(each)
    return work


def _is_skipped(answer: Answer) -> bool:
    """Returns whether a command was not applied because its list had used up its work budget."""
    return type(answer.result) is Failed and answer.result.reason is Reason.TOO_MUCH_WORK
