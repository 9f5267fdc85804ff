"""Unary writes of all connections that are proposed together.

Light writes of one caller become one command list, whose commands succeed or fail independently. A write with
a request ID is a command of its own, so that it is deduplicated on its own; it still shares the log entry.
In a sharded cluster each write is answered as soon as its own cell has applied it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.limits import BATCH_COMMANDS_MAX
from kvraft.api.operations import Operation
from kvraft.api.reasons import Reason
from kvraft.machine.caller import Caller
from kvraft.machine.protowire import Writer
from kvraft.machine.results import Answer, Failed, ListResult, PutResult
from kvraft.machine.send_result import SendResult
from kvraft.node.cells.parts import DEFAULT_OPTIONS, ListOptions, Outcome
from kvraft.node.estimate import estimate
from kvraft.node.proposals import HEAVY_WORK_MIN
from kvraft.node.refusals import request_error
from kvraft.node.serving import COMMAND_OVERHEAD_BYTES, Serving
from kvraft.rpc import gate
from kvraft.rpc.call_group import CallGroup
from kvraft.rpc.header import ResponseHeaders
from kvraft.rpc.writes import TRANSLATIONS
from kvraft.v1.message_pb2 import SEND_VIEW_SERVICE

if TYPE_CHECKING:
    from kvraft.transport.nghttp2 import Stream

LIST_BYTES_MAX = 256 << 10
LIGHT_WORK_MAX = 200
"""A write with more work is proposed alone. A list stays below `HEAVY_WORK_MIN`, so none waits for a heavy
write of another connection."""


class _Write:
    __slots__ = ("command", "group", "request", "stream", "work")

    def __init__(self, group: CallGroup, stream: Stream, request: Any, command: bytes, work: int) -> None:
        self.group = group
        self.stream = stream
        self.request = request
        self.command = command
        self.work = work


class BatchedWrites:
    """Collects writes until the node's next turn."""

    __slots__ = ("_headers", "_in_flight", "_listed", "_node", "_single")

    def __init__(self, node: Serving, headers: ResponseHeaders) -> None:
        self._node = node
        self._headers = headers
        self._listed: dict[tuple[Caller, bool], list[_Write]] = {}
        """By caller, and by whether a full disk forbids them."""
        self._single: list[tuple[_Write, bool]] = []
        self._in_flight = 0

    def accept(self, operation: Operation, group: CallGroup, requests: list[tuple[Stream, Any]]) -> None:
        """Admits and validates each write. An invalid one fails alone."""
        node, call = self._node, group.call
        to_command, pending = TRANSLATIONS[type(requests[0][1])].to_command, node.pending_bytes
        growing = self._listed.setdefault((call.caller, True), [])
        accepted, room_bytes = 0, pending.room(call.connection)
        taken_bytes = 0
        for stream, request in requests:
            try:
                gate.admit(operation, request, call)
                command, grows_state, work = to_command(request)
                work = work or estimate(node.state, command)
                size_bytes = len(command) + COMMAND_OVERHEAD_BYTES
                if taken_bytes + size_bytes > room_bytes:
                    raise errors.overloaded(pending.refusal(call.connection, "bytes of pending commands"))
            except Exception as error:  # noqa: BLE001 - becomes the status of this call
                group.fail(stream, error)
                continue
            accepted += 1
            taken_bytes += size_bytes
            write = _Write(group, stream, request, command, work)
            if work > LIGHT_WORK_MAX or request.HasField("request_id"):
                self._single.append((write, grows_state))
            elif grows_state:
                growing.append(write)
            else:
                self._listed.setdefault((call.caller, False), []).append(write)
        if accepted < len(requests):
            group.settle()
        if accepted:
            pending.add(call.connection, taken_bytes)
            self._in_flight += accepted
            node.collect(self._submit, arrived=accepted, callers=self._in_flight)

    def _submit(self) -> None:
        listed, single, self._listed, self._single = self._listed, self._single, {}, []
        for write, grows_state in single:
            self._submit_lists([write], grows_state)
        for (_, grows_state), writes in listed.items():
            self._submit_lists(writes, grows_state)

    def _submit_lists(self, writes: list[_Write], grows_state: bool) -> None:
        taken: list[_Write] = []
        work = size_bytes = 0
        for write in writes:
            if write.stream.is_finished:
                self._release(write)
                write.group.drop()
                write.group.settle()
                continue
            is_full = len(taken) == BATCH_COMMANDS_MAX or size_bytes >= LIST_BYTES_MAX
            if taken and (is_full or work + write.work >= HEAVY_WORK_MIN):
                self._propose(taken, work, grows_state)
                taken, work, size_bytes = [], 0, 0
            taken.append(write)
            work += write.work
            size_bytes += len(write.command)
        if taken:
            self._propose(taken, work, grows_state)

    def _propose(self, writes: list[_Write], work: int, grows_state: bool) -> None:
        if len(writes) == 1:
            write = writes[0]
            command = write.command
        else:
            writer = Writer()
            for write in writes:
                writer.data(1, write.command)  # CommandList.commands
            commands = writer.take()
            writer.data(7, commands)  # Command.list
            command = writer.take()
        groups = list(dict.fromkeys([write.group for write in writes]))
        options, on_outcome = DEFAULT_OPTIONS, partial(self._answer, writes, groups, grows_state)
        if len(writes) > 1 and self._node.cells.is_sharded:
            waiting = dict(enumerate(writes))
            options = ListOptions(
                is_unordered=True, on_progress=partial(self._answer_some, waiting, grows_state)
            )
            on_outcome = partial(self._answer_rest, waiting, grows_state)
        self._node.propose(
            command,
            caller=groups[0].call.caller,
            grows_state=grows_state,
            work=work,
            traces=tuple([trace for group in groups for trace in group.traces]),
            options=options,
            on_outcome=on_outcome,
        )

    def _answer_some(
        self, waiting: dict[int, _Write], grows_state: bool, outcomes: Sequence[Outcome | None]
    ) -> None:
        """Answers those writes of a routed list that have ended, and removes them from `waiting`."""
        ended = [(waiting.pop(at), outcome) for at in list(waiting) if (outcome := outcomes[at]) is not None]
        writes, answers = [], []
        for write, outcome in ended:
            if isinstance(outcome, RequestError):
                self._release(write)
                write.group.fail(write.stream, outcome)
            elif _is_skipped(outcome):
                self._without_skipped([write], [outcome], grows_state=grows_state)
            else:
                writes.append(write)
                answers.append(outcome)
        self._respond(writes, answers)
        for group in dict.fromkeys([write.group for write, _ in ended]):
            group.settle()

    def _answer_rest(
        self, waiting: dict[int, _Write], grows_state: bool, outcome: Outcome, stages: Mapping[str, int]
    ) -> None:
        for group in dict.fromkeys([write.group for write in waiting.values()]):
            group.note_stages(stages)
        if isinstance(outcome, Answer) and isinstance(outcome.result, ListResult):
            self._answer_some(waiting, grows_state, outcome.result.answers)
        else:
            self._answer_some(waiting, grows_state, [outcome] * BATCH_COMMANDS_MAX)

    def _answer(
        self,
        writes: list[_Write],
        groups: Sequence[CallGroup],
        grows_state: bool,
        outcome: Answer | RequestError,
        stages: Mapping[str, int],
    ) -> None:
        for group in groups:
            group.note_stages(stages)
        if isinstance(outcome, RequestError):
            for write in writes:
                self._release(write)
                write.group.fail(write.stream, outcome)
        elif isinstance(outcome.result, ListResult):
            answers = outcome.result.answers
            self._respond(self._without_skipped(writes, answers, grows_state=grows_state), answers)
        else:
            self._respond(writes, [outcome] * len(writes))
        for group in groups:
            group.settle()

    def _without_skipped(
        self, writes: list[_Write], answers: Sequence[Answer], *, grows_state: bool
    ) -> list[_Write]:
        """Proposes again, alone, the commands that exceeded the budget of their list and were not applied."""
        kept = len(writes)
        while kept and _is_skipped(answers[kept - 1]):
            kept -= 1
        if kept < len(writes):
            self._single += [(write, grows_state) for write in writes[kept:]]
            self._node.collect(self._submit, arrived=len(writes) - kept, callers=self._in_flight)
        return writes[:kept]

    def _respond(self, writes: list[_Write], answers: Sequence[Answer]) -> None:
        header, writer = self._headers.encoded(), Writer()
        for position, write in enumerate(writes):
            self._release(write)
            try:
                response = encode_response(write.request, answers[position], header, writer)
            except Exception as error:  # noqa: BLE001 - becomes the status of this call
                write.group.fail(write.stream, error)
            else:
                write.group.respond(write.stream, response)

    def _release(self, write: _Write) -> None:
        self._in_flight -= 1
        write.group.released_bytes += len(write.command) + COMMAND_OVERHEAD_BYTES


def encode_response(request: Any, answer: Answer, header: bytes, writer: Writer) -> bytes:
    """Returns the response to a write; the two most frequent ones without protobuf objects. `header` is
    encoded, without a revision. Raises RequestError."""
    result = answer.result
    if isinstance(result, SendResult) and request.view != SEND_VIEW_SERVICE:
        result.write_for_sender(writer, header)
        return writer.take()
    if isinstance(result, PutResult) and result.previous is None:
        start = writer.begin(1)  # PutResponse.header
        writer.fields(header)
        writer.integer(5, answer.revision)
        writer.end(start)
        return writer.take()
    if isinstance(result, Failed):
        raise request_error(result)
    response: Any = TRANSLATIONS[type(request)].to_response(request, result)
    response.header.MergeFromString(header)
    response.header.revision = response.header.revision or answer.revision  # a duplicate has its first one
    return bytes(response.SerializeToString())


def _is_skipped(answer: Answer) -> bool:
    return type(answer.result) is Failed and answer.result.reason is Reason.TOO_MUCH_WORK
