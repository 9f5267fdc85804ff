"""Applies each command of a write in the cell that owns it. `routed_write` splits the write into parts.

    _prepare    attaches the rows that the commands read in other shards (`foreign_rows`, `sender_rows`)
    _advance    batches the prepared commands of each cell into one list
    _dispatch   proposes that list; refused and lost commands are retried (`retry`)
    _finish     waits for the effects that their callers must see (`arrivals`), and records the results

A command waits only for the cells that it needs, and for earlier commands of the same user or group
(`parts`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.protowire import Writer
from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import fields, shards
from kvraft.machine.results import Answer, Failed, ListResult
from kvraft.machine.shards import FEED
from kvraft.machine.users.changes import recording
from kvraft.machine.users.core import outbox
from kvraft.node.cells import feeds, list_outcome, request_ids, urgent
from kvraft.node.cells.arrivals import Arrivals
from kvraft.node.cells.foreign_rows import ForeignRows
from kvraft.node.cells.forwarder import Forwarder
from kvraft.node.cells.frames import Frames, Stream
from kvraft.node.cells.host import Proposed, RoutingHost
from kvraft.node.cells.local_node import LocalNode
from kvraft.node.cells.parts import ListOptions, Order, Outcome, Part, Stage, has_error, is_send
from kvraft.node.cells.queue_time import QueueTime
from kvraft.node.cells.retry import TRANSIENT, Retries, in_doubt
from kvraft.node.cells.sender_rows import SenderRows
from kvraft.node.writes.refusals import request_error
from kvraft.node.writes.waiter import OnAnswer, Requester, timeout_ms_of

LIST_BYTES_MAX = 1 << 20
"""The limit on one proposal's commands with their foreign rows. A larger command is proposed alone."""
_ELSEWHERE = (Reason.SHARD_MOVED, Reason.SHARD_MOVING)
_OVERTAKABLE = ("open_session", "mark_read")
"""While these wait for another cell, they hold back no later command, such as a send or a logout."""


def answers_of(answer: Answer) -> Sequence[Answer]:
    return answer.result.answers if isinstance(answer.result, ListResult) else (answer,)


def reason_of(answer: Answer) -> Reason | None:
    return answer.result.reason if isinstance(answer.result, Failed) else None


def has_moved(answer: Answer) -> bool:
    """Returns whether a command, or one in its list, was refused because another cell owns it."""
    return any(reason_of(each) in _ELSEWHERE for each in answers_of(answer))


def is_numbered_and_moved(data: bytes, answer: Answer) -> bool:
    """Returns whether a request that was proposed just before the cluster became sharded must be routed."""
    return request_ids.has_id(Command.FromString(data)) and has_moved(answer)


def after_rerouting(first: Answer, routed: Outcome) -> Outcome:
    """Returns the outcome of such a request. Its `first` attempt has applied the commands for cell 0."""
    if all(map(has_moved, answers_of(first))):
        return routed
    if isinstance(routed, RequestError):
        return in_doubt(routed)
    if isinstance(routed.result, Failed):
        return in_doubt(request_error(routed.result))
    answers = [
        earlier if reason_of(earlier) is None else later
        for earlier, later in zip(answers_of(first), answers_of(routed), strict=True)
    ]
    return Answer(routed.revision, ListResult(tuple(answers)))


class Router:
    """What the writes of one node share."""

    def __init__(self, host: RoutingHost, node: LocalNode, frames: Frames) -> None:
        self.host = host
        self.node = node
        self.frames = frames
        self.senders = SenderRows(host, node, frames)
        self.forwarder = Forwarder(host, node.now_ms)
        self.arrivals = Arrivals(host)


class RoutedParts:
    """The commands of one write, until each has an outcome.

    Each cell has at most one list of them in flight, and a command's first outcome is final."""

    def __init__(  # noqa: PLR0917 - keywords would cost every write a dictionary
        self,
        router: Router,
        data: bytes,
        grows_state: bool,
        work: int,
        traces: tuple[str, ...],
        options: ListOptions,
        on_answer: OnAnswer,
    ) -> None:
        self._router, self._host = router, router.host
        self._data = data
        self._parsed: Command | None = None
        self._is_list = self._has_id = False
        self._grows_state, self._work, self._traces = grows_state, work, traces
        self._options, self._order = options, options.order or Order()
        self._on_answer: OnAnswer | None = on_answer
        self._requester: Requester | None = None
        self._queue_time: QueueTime | None = None
        self._started_s = self._host.now_s()
        self._is_starting = True  # within `start`, whose caller schedules the turn
        self._parts: list[Part] = []
        self._open: list[Part] = []  # those without an outcome, as of the last `_advance`
        self._at_home: list[Part] = []  # those whose result comes from cell 0, or may
        self._holds = 0  # running steps that precede the first proposal
        self._is_stalled = options.is_unordered  # the commands no longer wait for each other
        self._timers: list[asyncio.TimerHandle] = []
        self._has_proposed = False
        self._answered_s = 0.0  # when a cell last applied one of its lists
        self._busy_cells: set[int] = set()  # one list in flight to each cell keeps the order
        self._reported_open = -1
        self._turns: dict[Callable[[], None], None] = {}
        """The `_advance` of other writes whose commands may have been waiting for ours."""

    @property
    def _request(self) -> Command:
        if self._parsed is None:
            self._parsed = Command.FromString(self._data)
        return self._parsed

    @property
    def _retries(self) -> Retries:
        return Retries(self._host, since_s=self._started_s)  # all steps share one time limit

    # --- prepare --------------------------------------------------------------------------------

    async def _prepare(self, parts: list[Part]) -> None:
        """Makes commands ready for `_dispatch`, or fails them."""
        await ForeignRows(self._host, self._retries, self._on_attached, self._on_unprepared).attach(parts)

    def _on_attached(self, parts: list[Part]) -> None:
        for part in parts:
            part.stage, part.may_be_overtaken = Stage.READY, False
        self._advance()

    def _on_unprepared(self, parts: list[Part], error: RequestError, cell_id: int) -> None:
        self._fail(parts, error, cell_id)
        self._advance()

    def _prepare_send(self, part: Part) -> None:
        """Prepares each attempt of a lone send."""
        host, state, sender = self._host, self._router.node.state, shards.of_owner(part.sender_id)
        part.stage, part.foreign, part.after_seq = Stage.PREPARING, b"", 0
        if part.is_to_group or not (
            part.has_effects or recording.follows(state, part.sender_id, part.owner_id)
        ):
            part.stage = Stage.READY
        elif part.prerequisites or not (host.is_leading and host.serves_shard(sender)):
            self._prepare_listed(part)
        elif not host.serves_shard(part.shard):
            self._router.senders.when_fresh(partial(self._step, self._attach_sender, part))
        elif outbox.is_empty(state, sender, part.shard):  # both users are here, and no effect must go first
            part.stage = Stage.READY
        else:
            self._prepare_listed(part)

    def _attach_sender(self, part: Part, error: RequestError | None) -> None:
        if error is not None:
            self._retry(self._host.cell_id, [part], error)
        elif self._router.senders.attach(part):
            part.stage = Stage.READY
        else:  # the sender has moved, or has effects that must be delivered first
            self._prepare_listed(part)

    def _prepare_listed(self, part: Part) -> None:
        part.drop_encoding()  # leaves the fast path: `ForeignRows` changes the parsed command
        self._spawn(partial(self._prepare, [part]))

    # --- propose --------------------------------------------------------------------------------

    def _advance(self) -> None:
        """Proposes what is due, and responds when nothing is left. Runs after every change."""
        self._open = [part for part in self._open if part.outcome is None]
        if self._on_answer is not None and not self._open:
            if self._options.is_unordered and has_error(self._parts):
                self._report()  # a result cannot hold the whole error
            self._respond(self._result())
        elif self._on_answer is not None and (self._is_stalled or not self._holds):
            due = self._due()
            self._busy_cells.update(due)
            for cell_id, parts in due.items():
                self._has_proposed = True
                self._dispatch(cell_id, parts)
            self._report()
        if self._turns:
            turns, self._turns = self._turns, {}
            for turn in turns:
                turn()

    def _due(self) -> dict[int, list[Part]]:
        """Takes the next list for each cell that has none in flight."""
        host = self._host
        due: dict[int, list[Part]] = {}
        sizes: dict[int, int] = {}
        taken: set[Part] = set()
        owners: Sequence[int] = ()
        for part in self._open:
            if part.stage is not Stage.READY:
                self._let_overtake(part)
                continue
            if part.shard == FEED:  # every cell has a part of a feed
                part.stage, self._has_proposed = Stage.BUSY, True
                self._spawn(partial(self._in_feeds, part))
                continue
            if not (is_local := host.serves_shard(part.shard)):
                owners = owners or host.shard_map().owners
            cell_id, blocker = host.cell_id if is_local else owners[part.shard], part.blocker()
            is_next = blocker is None or blocker in taken or (is_local and blocker.stage is Stage.LOCAL)
            if cell_id in self._busy_cells or not is_next:
                if not is_local:
                    self._note_queued()
                continue
            sizes[cell_id] = sizes.get(cell_id, 0) + (len(part.encoded) or part.command.ByteSize())
            if cell_id not in due or sizes[cell_id] <= LIST_BYTES_MAX:
                # A list that runs out of work may skip any command but its first.
                part.stage = Stage.LOCAL if is_local and cell_id not in due else Stage.BUSY
                due.setdefault(cell_id, []).append(part)
                taken.add(part)
                if part.later is not None and part.stage is Stage.LOCAL:
                    self._wake_followers(part)
        return due

    def _note_queued(self) -> None:
        if self._queue_time is None and self._requester is not None:
            age_s = self._host.now_s() - self._started_s
            self._queue_time = QueueTime(self._router.node, self._requester, age_s)

    def _refusal(self, cell_id: int) -> RequestError | None:
        """Returns the error for a list that has waited too long. This cell has its backlog for that, and a
        wait for a failing cell is no overload."""
        if self._queue_time is None or cell_id == self._host.cell_id or self._host.is_failing(cell_id):
            return None
        return self._queue_time.refusal()

    def _let_overtake(self, part: Part) -> None:  # see `_OVERTAKABLE`
        if part.stage is Stage.PREPARING and not (part.may_be_overtaken or part.sender_id):
            part.may_be_overtaken = part.command.user_data.WhichOneof("command") in _OVERTAKABLE
            if part.may_be_overtaken:
                self._wake_followers(part)

    def _dispatch(self, cell_id: int, parts: list[Part]) -> None:
        """Makes one attempt, whose outcome goes to `_finish`."""
        node, first, stream = self._router.node, parts[0], self._router.frames.streams.get(cell_id)
        if (refusal := self._refusal(cell_id)) is not None:
            self._retry(cell_id, parts, refusal)  # fails them, and keeps the doubt of an earlier attempt
            self._busy_cells.remove(cell_id)
            return
        if stream is not None and not self._is_list and self._stream(stream, first):
            return
        if first.after_seq:  # only a frame can make it wait for that entry
            self._retry(cell_id, parts, errors.not_applied())
            self._busy_cells.remove(cell_id)
        elif cell_id == self._host.cell_id:
            node.replica.submit(
                first.encoded + first.foreign if first.encoded else self._list_of(parts),
                grows_state=self._grows_state,
                now_ms=node.now_ms(),
                on_answer=partial(self._step, self._on_proposed, cell_id, parts),
                work=self._work * len(parts) // len(self._parts),
                traces=self._traces,
                stream=self._options.order,
                requester=self._requester,
            )
            if not self._is_starting:
                node.gather()
        elif first.sender_id:  # a send without a frame shares a call with others
            on_result = partial(self._step, self._on_forwarded, cell_id, first)
            self._router.forwarder.add(cell_id, first, self._traces, self._requester, on_result)
        else:
            first.drop_encoding()
            self._spawn(partial(self._in_cell, cell_id, parts))

    def _stream(self, stream: Stream, part: Part) -> bool:
        """Sends a lone command in a frame, if the stream has room."""
        if not part.sender_id:
            part.drop_encoding()
        data = part.encoded + part.foreign if part.sender_id else self._list_of([part])
        if not stream.has_room(len(data)):
            return False
        self._host.proxied["write"] += 1
        stream.forward(
            data,
            partial(self._step, self._on_forwarded, stream.cell_id, part),
            grows_state=self._grows_state,
            work=self._work if part.sender_id and not part.is_to_group else 0,  # its cell knows the size
            trace_parents=self._traces,
            source=part.shard,
            destination=shards.of_owner(part.sender_id) if part.sender_id else 0,
            after_seq=part.after_seq,
            timeout_ms=timeout_ms_of(self._requester, self._router.node.now_ms()),
        )
        return True

    async def _in_cell(self, cell_id: int, parts: list[Part]) -> None:
        outcome: Outcome
        try:
            outcome = await self._call(cell_id, self._list_of(parts), len(parts))
        except RequestError as error:
            outcome = error
        self._on_proposed(cell_id, parts, outcome)

    def _on_proposed(self, cell_id: int, parts: list[Part], outcome: Outcome) -> None:
        if awaiting := self._finish(cell_id, parts, outcome):
            on_arrived = partial(self._step, self._on_arrived, awaiting)
            self._router.arrivals.deliver(dict.fromkeys(awaiting, on_arrived))

    def _on_forwarded(self, cell_id: int, part: Part, result: Proposed, sent_s: float) -> None:
        """Finishes a forwarded write. If the result names the entry to await, no urgent delivery is
        needed."""
        if result.last_entry is None or not part.sender_id:
            self._on_proposed(cell_id, [part], result.outcome)
        elif awaiting := self._finish(cell_id, [part], result.outcome):
            on_arrived = partial(self._step, self._on_arrived, awaiting)
            self._router.arrivals.expect(part, result.last_entry, sent_s, on_arrived)

    def _list_of(self, parts: list[Part]) -> bytes:
        """Encodes commands as a list with the caller's identity, but without the ID: they have
        `shard_key`s."""
        request, writer = self._request, Writer()
        start = writer.begin(fields.Command_list)
        for part in parts:
            writer.data(fields.CommandList_commands, part.command.SerializeToString())
        writer.end(start)
        caller = Command(
            principal=request.principal,
            is_operator=request.is_operator,
            rights_revision=request.rights_revision,
        )
        return writer.take() + caller.SerializeToString()

    async def _call(self, cell_id: int, data: bytes, commands: int) -> Answer:
        host, work = self._host, self._work * commands // len(self._parts)
        host.proxied["write"] += cell_id != host.cell_id
        return await host.propose(
            cell_id,
            data,
            grows_state=self._grows_state,
            work=work,
            traces=self._traces,
            requester=self._requester,
        )

    def _retry(self, cell_id: int, parts: list[Part], error: RequestError) -> None:
        """Makes commands ready again after a backoff, or fails them."""

        async def back_off() -> None:
            try:
                await self._retries.back_off(error)
            except RequestError as final:
                self._fail(retried, final, cell_id)
            else:
                for part in retried:
                    if part.sender_id:  # its attached rows or its route may be out of date
                        self._prepare_send(part)
                    elif part.is_to_group:  # the marker may need the group's rows by now
                        part.stage, part.is_to_group = Stage.PREPARING, False
                        self._prepare_listed(part)
                    else:
                        part.stage = Stage.READY

        retried = []
        for part in parts:
            part.stage = Stage.BUSY
            part.is_in_doubt |= error.applied == "unknown"
            if part.is_in_doubt and not part.is_idempotent:
                self._fail([part], error, cell_id)
            else:
                retried.append(part)
        if retried:
            self._spawn(back_off)

    async def _in_feeds(self, part: Part) -> None:
        try:
            self._settle(part, await feeds.apply(self._host, part.command, partial(self._in_feed, part)))
        except RequestError as error:
            self._settle(part, error)

    async def _in_feed(self, part: Part, cell_id: int) -> Answer:
        attempt = partial(self._try_in_feed, part, cell_id)
        return await self._retries.run(attempt, is_idempotent=part.is_idempotent)

    async def _try_in_feed(self, part: Part, cell_id: int) -> Answer:
        answer = await self._call(cell_id, self._list_of([part]), 1)
        if isinstance(answer.result, Failed):  # the list failed as a whole, so `Retries` decides
            raise request_error(answer.result)
        return answers_of(answer)[0]

    # --- finish ---------------------------------------------------------------------------------

    def _finish(self, cell_id: int, parts: list[Part], outcome: Outcome) -> dict[Part, Answer]:
        """Settles or retries the commands of an attempt. Returns those that must wait for their effects."""
        self._busy_cells.remove(cell_id)
        if self._queue_time is not None:
            self._queue_time.note(outcome)
        awaiting: dict[Part, Answer] = {}
        if not isinstance(outcome, Answer):
            self._retry(cell_id, parts, outcome)
            return awaiting
        result, moved = outcome.result, []
        if isinstance(result, Failed) and (not parts[0].encoded or result.reason is Reason.CALLER_CHANGED):
            self._retry(cell_id, parts, request_error(result))  # the request was refused as a whole
            return awaiting
        if self._options.partial_after_s is not None:
            self._answered_s = self._host.now_s()
        answers = answers_of(outcome)
        for position, part in enumerate(parts):
            answer = answers[position]
            reason = reason_of(answer)
            if reason is None and part.has_effects and self._may_await(part):
                awaiting[part], part.may_be_overtaken = answer, True  # it is applied, so order is safe
                self._wake_followers(part)
            elif reason in _ELSEWHERE:
                moved.append(part)
            elif reason is Reason.TOO_MUCH_WORK and not part.encoded:
                part.stage = Stage.READY  # skipped by its list, so it joins the next one
                self._note_queued()
            elif part.is_in_doubt and isinstance(answer.result, Failed) and is_send(part):
                # The refusal of a send is not stored, so an attempt that is still in flight may succeed.
                self._fail([part], request_error(answer.result), cell_id)
            else:
                self._settle(part, answer)
        if moved:
            self._retry(cell_id, moved, RequestError.of(Reason.SHARD_MOVED))
        return awaiting

    def _may_await(self, part: Part) -> bool:
        """Returns whether an applied command may have left effects in the outbox that its caller must see."""
        if not part.sender_id:
            return urgent.may_await(part.command)
        is_local = part.stage is Stage.LOCAL and self._host.serves_shard(part.shard)
        sender = shards.of_owner(part.sender_id)
        return not (is_local and outbox.is_empty(self._router.node.state, part.shard, sender))

    def _on_arrived(self, answers: dict[Part, Answer], parts: list[Part]) -> None:
        for part in parts:
            self._settle(part, answers[part])

    def _fail(self, parts: list[Part], error: RequestError, cell_id: int) -> None:
        for part in parts:
            part.unavailable_cell = cell_id if error.reason in TRANSIENT else None
            self._settle(part, in_doubt(error) if part.is_in_doubt else error)

    def _settle(self, part: Part, outcome: Outcome) -> None:
        if part.outcome is None:  # the first outcome stands, as after `_give_up`
            part.outcome, part.stage = outcome, Stage.DONE
            if part.later is not None:
                self._wake_followers(part)
            self._order.remove(part)
            part.on_turn = no_step  # breaks the reference cycle, because nodes rarely collect garbage

    def _wake_followers(self, part: Part) -> None:
        for follower in part.followers():
            if follower.on_turn is not part.on_turn:  # this write advances anyway
                self._turns[follower.on_turn] = None

    def _report(self) -> None:
        on_progress, open_count, own_cell = self._options.on_progress, len(self._open), self._host.cell_id
        if on_progress is None or self._on_answer is None:
            return
        if not self._is_stalled or open_count == self._reported_open:  # reports changes, once stalled
            return
        waiting = set(self._open)
        if open_count == len(self._parts) and (
            own_cell in self._busy_cells
            or (self._at_home and not own_cell)
            or all(self._host.serves_shard(each.shard) and each.follows_proposal(waiting) for each in waiting)
        ):
            return  # this cell is merely busy, and the caller should not send more
        self._reported_open = open_count
        on_progress([part.outcome for part in self._parts])

    def _result(self) -> Outcome:
        if self._is_list:
            return list_outcome.of_list(self._host, self._parts, self._options, has_id=self._has_id)
        outcome = self._parts[0].outcome
        assert outcome is not None, "every command has ended"
        return outcome

    def _respond(self, outcome: Outcome) -> None:
        on_answer, self._on_answer = self._on_answer, None  # only the first call responds
        for timer in self._timers:
            timer.cancel()
        if on_answer is not None:
            for part in self._open:
                self._settle(part, outcome)
            on_answer(outcome)
            self._requester = None  # it refers to its call, which can refer to this write

    # --- tasks ----------------------------------------------------------------------------------

    def _spawn(self, step: Callable[[], Awaitable[None]]) -> None:
        async def run() -> None:
            try:
                await step()
            except Exception as error:  # noqa: BLE001 - fails this write only
                self._abort(error)
            self._step(no_step)  # proposes what the step has made ready

        self._host.spawn(run())

    def _step(self, step: Callable[..., None], *arguments: object) -> None:
        """Runs a callback, and then whatever has become due."""
        try:
            step(*arguments)
            self._advance()
        except Exception as error:  # noqa: BLE001 - fails this write only
            self._abort(error)
            self._advance()

    def _abort(self, error: Exception) -> None:
        failure = self._host.report(error)
        self._respond(in_doubt(failure) if self._has_proposed else failure)


def no_step() -> None: ...
