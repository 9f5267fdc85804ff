"""The short path for a write of one command, as end users make them. It needs no task of its own.

    a command of this cell      goes straight to the replica, unless it reads or awaits other shards
    a direct send from here     reads its sender's rows, travels to the recipient's cell in one call with the
                                sends of other users, and waits for the `courier` to bring the sender's copy

Everything else goes to `router`, as does a command that must wait for an earlier one, and a send whose sender
has effects waiting for its recipient.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Protocol

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_peer_pb2 import ProposeAllRequest
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import features
from kvraft.machine.cells import inbox, routing
from kvraft.machine.results import Answer, Failed
from kvraft.machine.users.changes import recording
from kvraft.machine.users.commands import declaration_of
from kvraft.machine.users.core import incarnations, outbox
from kvraft.node.cells import request_ids, router, urgent
from kvraft.node.cells.host import Proposed, RoutingHost
from kvraft.node.cells.local_node import LocalNode
from kvraft.node.cells.parts import ListOptions, Outcome, Part, Stage
from kvraft.node.cells.retry import Retries, in_doubt
from kvraft.node.proposals import OnAnswer
from kvraft.storage.interfaces import StateReader

CALL_COMMANDS_MAX = 1_000
COURIER_S_MIN, COURIER_CALLS = 0.05, 4
"""A send waits this long for the courier, or this many times as long as its own call took."""


class _Host(RoutingHost, Protocol):
    async def propose_all(self, cell_id: int, request: ProposeAllRequest) -> list[Proposed]: ...


class _Write(Part):
    """Its `stage` matters only to later commands of its `Order`."""

    __slots__ = (
        "data",
        "foreign",
        "grows_state",
        "is_send",
        "on_answer",
        "options",
        "retries",
        "sender_id",
        "sender_shard",
        "since_s",
        "traces",
        "work",
    )

    data: bytes
    grows_state: bool
    work: int
    traces: tuple[str, ...]
    options: ListOptions
    on_answer: OnAnswer
    since_s: float

    def __init__(self, command: Command, owner_id: str, *, is_send: bool, sender_id: str) -> None:
        """`sender_id`: of a send that must follow the effects of its sender's shard."""
        super().__init__(command, shard_of(owner_id), owner_id, _nothing)
        self.stage = Stage.BUSY
        self.is_send = is_send
        self.sender_id = sender_id
        self.sender_shard = shard_of(sender_id) if sender_id else self.shard
        self.foreign = b""
        """The encoded fields of `Command` with the sender's rows."""
        self.retries: Retries | None = None

    def leave_order(self) -> None:
        """Lets the later commands of its owner proceed."""
        if self.options.order is not None:
            followers = self.followers() if self.later is not None else ()
            self.options.order.remove(self)
            for follower in followers:
                follower.on_turn()

    def end(self, outcome: Outcome) -> None:
        self.leave_order()
        self.on_answer(outcome)


def _nothing() -> None:
    """A single write never waits for its turn: it has no earlier command."""


def _write_of(state: StateReader, command: Command) -> _Write | None:
    """Returns None for a command that needs the router in any cell."""
    if request_ids.has_id(command) or not (owner_id := routing.owner_of(command.user_data)):
        return None
    declared, request = declaration_of(command.user_data)
    if command.user_data.HasField("send_message"):
        message = request.message
        if message.group_id or message.HasField("media") or request.device_payloads:
            return None
        has_copies = request.keep_history or request.copy_to_sender
        reads_sender = has_copies or recording.follows(state, message.sender_id, owner_id)
        return _Write(command, owner_id, is_send=True, sender_id=message.sender_id if reads_sender else "")
    is_prerequisite = command.user_data.WhichOneof("command") in router.PREREQUISITES
    if is_prerequisite or declared.awaits or (declared.reads and declared.reads(request)):
        return None
    return _Write(command, owner_id, is_send=False, sender_id="")


class SingleWrites:
    """Those of one node."""

    def __init__(self, host: _Host, node: LocalNode) -> None:
        self._host = host
        self._node = node
        self._unread: list[_Write] = []
        """The sends that wait for the next linearizable read."""
        self._queues: dict[int, deque[_Write]] = {}
        """The sends that wait for the next call, by each cell that has one in flight."""
        self._arrivals: dict[tuple[int, int], dict[_Write, tuple[int, Answer]]] = {}
        """The accepted sends that wait for an outbox entry, by its channel, with its sequence number."""

    def submit(
        self,
        data: bytes,
        *,
        grows_state: bool,
        work: int,
        traces: tuple[str, ...],
        options: ListOptions,
        on_answer: OnAnswer,
    ) -> bool:
        """Takes an encoded `Command`, or returns False if it is for the router."""
        if options.on_progress or (write := _write_of(self._host.state, Command.FromString(data))) is None:
            return False
        if (order := options.order) is not None:
            if order.may_hold_back(write.owner_id):
                return False
            order.append(write)
        write.data, write.grows_state, write.work, write.traces = data, grows_state, work, traces
        write.options, write.on_answer, write.since_s = options, on_answer, self._host.now_s()
        self._guarded(write, partial(self._route, write))
        return True

    def _route(self, write: _Write) -> None:
        host = self._host
        is_local = host.serves_shard(write.shard)
        if not write.sender_id:
            if is_local:
                self._propose_here(write)
            elif write.is_send and host.feature_level >= features.BATCHED_PROPOSALS:
                self._queue(write)
            else:
                self._to_router(write)
        elif not (
            host.is_leading
            and host.feature_level >= features.BATCHED_PROPOSALS
            and host.serves_shard(write.sender_shard)
        ):
            self._to_router(write)
        elif not is_local:
            self._unread.append(write)
            if len(self._unread) == 1:
                host.spawn(self._read_senders())
        elif outbox.is_empty(host.state, write.sender_shard, write.shard):
            self._propose_here(write)
        else:
            self._to_router(write)

    def _to_router(self, write: _Write) -> None:
        router.Write(
            self._host,
            write.data,
            grows_state=write.grows_state,
            work=write.work,
            traces=write.traces,
            options=write.options,
            on_answer=write.on_answer,
        ).resume(write, write.since_s)

    # --- in this cell ---------------------------------------------------------------------------

    def _propose_here(self, write: _Write) -> None:
        """As in an unsharded cluster, whoever submits a write also schedules the turn."""
        node, write.stage = self._node, Stage.LOCAL
        node.replica.submit(
            write.data,
            grows_state=write.grows_state,
            now_ms=node.now_ms(),
            on_answer=partial(self._on_applied_here, write),
            work=write.work,
            traces=write.traces,
        )

    def _on_applied_here(self, write: _Write, outcome: Outcome) -> None:
        if (answer := self._accepted(write, outcome)) is None:
            return
        host = self._host
        if write.sender_id and not (
            host.serves_shard(write.shard) and outbox.is_empty(host.state, write.shard, write.sender_shard)
        ):
            self._deliver_urgently([(write, answer)])
        else:
            write.on_answer(answer)

    # --- in another cell ------------------------------------------------------------------------

    async def _read_senders(self) -> None:
        """Attaches what `foreign_rows` would: the sender's incarnation, and this cell's revision."""
        host, writes, self._unread = self._host, self._unread, []
        try:
            await self._node.fresh()
            if (refusal := self._node.refusal) is not None:
                raise refusal
        except RequestError as error:
            for write in writes:
                self._retry(write, error)
            return
        state, revision = host.state, Command(foreign_revision=host.revision).SerializeToString()

        def attach(write: _Write) -> None:
            if not (
                host.serves_shard(write.sender_shard)
                and outbox.is_empty(state, write.sender_shard, write.shard)
            ):
                self._to_router(write)
                return
            write.foreign, key = revision, incarnations.key(write.sender_id)
            if (row := state.get(key)) is not None:
                write.foreign += Command(foreign_rows=[{"key": key, "value": row}]).SerializeToString()
            self._queue(write)

        for write in writes:
            self._guarded(write, partial(attach, write))

    def _queue(self, write: _Write) -> None:
        cell_id = self._host.shard_map().owners[write.shard]
        if cell_id == self._host.cell_id:  # the shard is frozen or arriving
            self._to_router(write)
        elif cell_id in self._queues:
            self._queues[cell_id].append(write)
        else:
            self._queues[cell_id] = deque((write,))
            self._host.spawn(self._forward(cell_id))

    async def _forward(self, cell_id: int) -> None:
        """Makes one call at a time, so the busier a cell is, the larger the calls are."""
        host, queue = self._host, self._queues[cell_id]
        while queue:
            request, writes, size_bytes = ProposeAllRequest(), list[_Write](), 0
            while queue and len(writes) < CALL_COMMANDS_MAX and size_bytes < router.LIST_BYTES_MAX:
                writes.append(write := queue.popleft())
                size_bytes += len(write.data)
                request.proposals.add(
                    command=write.data + write.foreign,
                    grows_state=write.grows_state,
                    trace_parents=write.traces,
                    source=write.shard,
                    destination=write.sender_shard,
                )
            host.proxied["write"] += len(writes)
            started_s = host.now_s()
            try:
                results = await host.propose_all(cell_id, request)
            except Exception as error:  # noqa: BLE001 - fails these writes only
                results = [Proposed(host.report(error), None)] * len(writes)
            for write, result in zip(writes, results, strict=True):
                self._guarded(write, partial(self._on_applied_elsewhere, write, result))
            if waiting := [each for each in writes if each in self._arrivals.get(_channel_of(each), ())]:
                patience_s = max(COURIER_S_MIN, COURIER_CALLS * (host.now_s() - started_s))
                asyncio.get_running_loop().call_later(patience_s, self._stop_waiting, waiting)
        del self._queues[cell_id]

    def _on_applied_elsewhere(self, write: _Write, result: Proposed) -> None:
        if (answer := self._accepted(write, result.outcome)) is None:
            return
        if not write.sender_id:
            write.on_answer(answer)
        elif result.last_entry is None or not self._host.serves_shard(write.sender_shard):
            self._deliver_urgently([(write, answer)])
        elif result.last_entry <= inbox.position(self._host.state, *_channel_of(write)).received:
            write.on_answer(answer)
        else:
            self._arrivals.setdefault(_channel_of(write), {})[write] = result.last_entry, answer

    def on_received(self, received: dict[tuple[int, int], int]) -> None:
        """Answers the sends whose copies this node has just applied."""
        for channel, last in received.items():
            for write, (seq, _) in list(self._arrivals[channel].items()) if channel in self._arrivals else ():
                if seq <= last:
                    write.on_answer(self._take(write))

    def _take(self, write: _Write) -> Answer:
        waiting = self._arrivals[channel := _channel_of(write)]
        _, answer = waiting.pop(write)
        if not waiting:
            del self._arrivals[channel]
        return answer

    def _stop_waiting(self, writes: list[_Write]) -> None:
        if late := [each for each in writes if each in self._arrivals.get(_channel_of(each), ())]:
            self._deliver_urgently([(each, self._take(each)) for each in late])

    def _deliver_urgently(self, accepted: list[tuple[_Write, Answer]]) -> None:
        waiting: dict[Part, tuple[_Write, Answer]] = {each[0]: each for each in accepted}

        def on_delivered(parts: list[Part]) -> None:
            for part in parts:
                write, answer = waiting.pop(part)
                write.on_answer(answer)

        async def deliver() -> None:
            try:
                await urgent.deliver_effects(self._host, list(waiting), on_delivered)
            finally:
                on_delivered(list(waiting))

        self._host.spawn(deliver())

    # --- failures -------------------------------------------------------------------------------

    def _accepted(self, write: _Write, outcome: Outcome) -> Answer | None:
        """Returns the result of a command that has succeeded. Otherwise retries or fails the write."""
        if isinstance(outcome, RequestError):
            self._retry(write, outcome)
        elif not isinstance(outcome.result, Failed):
            write.leave_order()
            return outcome
        elif router.has_moved(outcome):
            self._retry(write, RequestError.of(Reason.SHARD_MOVED))
        elif write.is_in_doubt and outcome.result.reason is Reason.CALLER_CHANGED:
            write.end(in_doubt(RequestError.of(Reason.CALLER_CHANGED)))
        else:
            write.end(outcome)
        return None

    def _retry(self, write: _Write, error: RequestError) -> None:
        async def back_off(retries: Retries) -> None:
            try:
                await retries.back_off(error)
            except RequestError as final:
                write.end(in_doubt(final) if write.is_in_doubt else final)
            else:
                self._guarded(write, partial(self._route, write))
                self._node.gather()

        write.stage = Stage.BUSY
        write.is_in_doubt |= error.applied == "unknown"
        if write.is_in_doubt and not write.is_send:
            write.end(error)
        else:
            write.retries = write.retries or Retries(self._host, since_s=write.since_s)
            self._host.spawn(back_off(write.retries))

    def _guarded(self, write: _Write, step: Callable[[], None]) -> None:
        try:
            step()
        except Exception as error:  # noqa: BLE001 - fails this write only
            write.end(self._host.report(error))


def _channel_of(write: _Write) -> tuple[int, int]:
    return write.shard, write.sender_shard
