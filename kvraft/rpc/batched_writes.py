"""Unary writes of all connections that are proposed together.

Light writes of one caller become one command list, whose commands succeed or fail independently. A write with
a request ID is a command of its own, so that it is deduplicated on its own; it still shares the log entry.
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
from kvraft.internal.v1 import command_pb2
from kvraft.machine.caller import Caller
from kvraft.machine.results import Answer, Failed, ListResult
from kvraft.node.estimate import estimate
from kvraft.node.proposals import HEAVY_WORK_MIN
from kvraft.node.refusals import request_error
from kvraft.node.serving import COMMAND_OVERHEAD_BYTES, Serving
from kvraft.rpc import gate
from kvraft.rpc.call_group import CallGroup
from kvraft.rpc.header import ResponseHeaders
from kvraft.rpc.writes import TRANSLATIONS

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
        accepted = 0
        for stream, request in requests:
            try:
                gate.admit(operation, request, call)
                command, grows_state, work = to_command(request)
                work = work or estimate(node.state, command)
                if not pending.take(call.connection, len(command) + COMMAND_OVERHEAD_BYTES):
                    raise errors.overloaded(pending.refusal(call.connection, "bytes of pending commands"))
            except Exception as error:  # noqa: BLE001 - becomes the status of this call
                group.fail(stream, error)
                continue
            accepted += 1
            write = _Write(group, stream, request, command, work)
            if work > LIGHT_WORK_MAX or request.HasField("request_id"):
                self._single.append((write, grows_state))
            elif grows_state:
                growing.append(write)
            else:
                self._listed.setdefault((call.caller, False), []).append(write)
        if accepted < len(requests):
            group.settle()
        self._in_flight += accepted
        node.collect(self._submit, callers=self._in_flight)

    def _submit(self) -> None:
        listed, single, self._listed, self._single = self._listed, self._single, {}, []
        for write, grows_state in single:
            self._submit_lists([write], grows_state=grows_state)
        for (_, grows_state), writes in listed.items():
            self._submit_lists(writes, grows_state=grows_state)

    def _submit_lists(self, writes: Sequence[_Write], *, grows_state: bool) -> None:
        taken: list[_Write] = []
        work = size_bytes = 0
        for write in writes:
            if write.stream.is_finished:
                self._release(write)
                write.group.drop()
                continue
            is_full = len(taken) == BATCH_COMMANDS_MAX or size_bytes >= LIST_BYTES_MAX
            if taken and (is_full or work + write.work >= HEAVY_WORK_MIN):
                self._propose(taken, work, grows_state=grows_state)
                taken, work, size_bytes = [], 0, 0
            taken.append(write)
            work += write.work
            size_bytes += len(write.command)
        if taken:
            self._propose(taken, work, grows_state=grows_state)

    def _propose(self, writes: Sequence[_Write], work: int, *, grows_state: bool) -> None:
        if len(writes) == 1:
            command = writes[0].command
        else:
            whole = command_pb2.Command()
            add = whole.list.commands.add
            for write in writes:
                add().MergeFromString(write.command)
            command = whole.SerializeToString()
        groups = dict.fromkeys([write.group for write in writes])
        self._node.propose(
            command,
            caller=writes[0].group.call.caller,
            grows_state=grows_state,
            work=work,
            traces=tuple(trace for group in groups for trace in group.traces),
            on_outcome=partial(self._answer, writes, list(groups), grows_state),
        )

    def _answer(
        self,
        writes: Sequence[_Write],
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
            self._respond(self._without_skipped(writes, outcome.result.answers, grows_state=grows_state))
        else:
            self._respond([(write, outcome) for write in writes])
        for group in groups:
            group.settle()

    def _without_skipped(
        self, writes: Sequence[_Write], answers: Sequence[Answer], *, grows_state: bool
    ) -> list[tuple[_Write, Answer]]:
        """Proposes again, alone, the commands that exceeded the budget of their list and were not applied."""
        answered = list(zip(writes, answers, strict=True))
        kept = len(answered)
        while kept and _is_skipped(answers[kept - 1]):
            kept -= 1
        if kept < len(answered):
            self._single += [(write, grows_state) for write in writes[kept:]]
            self._node.collect(self._submit, callers=self._in_flight)
        return answered[:kept]

    def _respond(self, answered: Sequence[tuple[_Write, Answer]]) -> None:
        header = self._headers.at(0)
        for write, answer in answered:
            self._release(write)
            request, result = write.request, answer.result
            try:
                if type(result) is Failed:
                    raise request_error(result)
                response: Any = TRANSLATIONS[type(request)].to_response(request, result)
                own = response.header
                header.revision = own.revision or answer.revision  # a duplicate has its first revision
                own.CopyFrom(header)
                data = response.SerializeToString()
            except Exception as error:  # noqa: BLE001 - becomes the status of this call
                write.group.fail(write.stream, error)
            else:
                write.group.respond(write.stream, data)

    def _release(self, write: _Write) -> None:
        self._in_flight -= 1
        size_bytes = len(write.command) + COMMAND_OVERHEAD_BYTES
        self._node.pending_bytes.give_back(write.group.call.connection, size_bytes)


def _is_skipped(answer: Answer) -> bool:
    return type(answer.result) is Failed and answer.result.reason is Reason.TOO_MUCH_WORK
