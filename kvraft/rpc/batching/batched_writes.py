"""Unary writes of all connections that are proposed together.

A write with a request ID is never merged with others, so that it is deduplicated on its own. It still shares
their log entry.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from kvraft.api.errors import RequestError
from kvraft.api.operations import Operation
from kvraft.api.reasons import Reason
from kvraft.node.admission.submissions import LIGHT_WORK_MAX, MERGED, NEXT_TURN, Stages
from kvraft.node.cells.parts import Outcome
from kvraft.node.serving import Serving
from kvraft.node.writes.waiter import NO_DEADLINE_MS
from kvraft.rpc.batching.call_group import CallGroup
from kvraft.rpc.batching.shedding import Intake
from kvraft.rpc.commands.direct_writes import DirectWrite
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.transport.interfaces import OnEnded

if TYPE_CHECKING:
    from kvraft.transport.nghttp2 import Stream


class _Write(DirectWrite):
    __slots__ = ("group", "intake", "stream")

    def bind(self, group: CallGroup, stream: Stream, intake: Intake) -> None:
        self.group = group
        self.intake = intake
        self.stream = stream
        self.deadline_ms = int(min(1000 * stream.deadline_s, NO_DEADLINE_MS))

    def is_cancelled(self) -> bool:
        return self.stream.is_finished


class BatchedWrites:
    """Submits the batched unary writes of one node, and responds to them."""

    __slots__ = ("_headers", "_in_flight", "_intakes", "_intakes_max", "_node")

    def __init__(self, node: Serving, headers: ResponseHeaders) -> None:
        self._node = node
        self._headers = headers
        self._in_flight = 0
        self._intakes: dict[tuple[str, str], Intake] = {}
        """By connection and method."""
        self._intakes_max = 0

    def admit(self, operation: Operation, connection: str, count: int) -> int:
        """Returns how many of a connection's new calls may be decoded."""
        return self._intake(operation, connection).admit(count, self._node.now_ms())

    def admit_task(self, operation: Operation, connection: str) -> OnEnded | None:
        """Like `admit`, for one call that needs its ordinary handler. Returns None if it is refused."""
        intake = self._intake(operation, connection)
        if not intake.admit(1, self._node.now_ms()):
            return None
        intake.in_flight += 1
        return intake.end_task

    def _intake(self, operation: Operation, connection: str) -> Intake:
        intake = self._intakes.get((connection, operation.name))
        if intake is None:
            now_ms = self._node.now_ms()
            if len(self._intakes) >= self._intakes_max:
                self._intakes = {key: each for key, each in self._intakes.items() if each.is_used(now_ms)}
                self._intakes_max = 64 + 2 * len(self._intakes)
            intake = self._intakes[connection, operation.name] = Intake(now_ms)
        return intake

    def accept(self, operation: Operation, group: CallGroup, requests: list[tuple[Stream, Any]]) -> None:
        """Submits each write. An invalid one fails alone."""
        node, call, on_ended, accepted = self._node, group.call, self._on_ended, 0
        intake = self._intake(operation, call.connection)
        for stream, request in requests:
            write = _Write(call.connection, call.caller, group.traces, on_ended)
            write.bind(group, stream, intake)
            mode = NEXT_TURN if request.HasField("request_id") else MERGED
            try:
                write.submit(node, operation, request, call, mode)
            except Exception as error:  # noqa: BLE001 - becomes the status of this call
                group.fail(stream, error)
            else:
                accepted += 1
        if accepted < len(requests):
            group.settle()
        self._in_flight += accepted
        intake.in_flight += accepted
        node.submissions.schedule(self._in_flight)

    def _on_ended(self, writes: list[_Write], outcomes: Sequence[Outcome | None], stages: Stages) -> None:
        """Responds to writes that have ended together, and flushes each group once."""
        self._in_flight -= len(writes)
        header = self._headers.encoded()
        groups: dict[CallGroup, None] = {}
        for position, write in enumerate(writes):
            group, outcome = write.group, outcomes[position]
            if group not in groups:
                groups[group] = None
                group.note_stages(stages)
            write.intake.in_flight -= 1
            is_refused = isinstance(outcome, RequestError) and outcome.reason is Reason.OVERLOADED
            if not is_refused and not write.is_cancelled():
                write.intake.served += 1
            elif write.work <= LIGHT_WORK_MAX:
                write.intake.wasted += 1
            if outcome is None:
                group.drop()
            elif isinstance(response := write.response(outcome, header), bytes):
                group.respond(write.stream, response)
            else:
                group.fail(write.stream, response)
        for group in groups:
            group.settle()
