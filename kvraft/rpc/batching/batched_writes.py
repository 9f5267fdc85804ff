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
from kvraft.machine.results import Answer
from kvraft.node.admission.submissions import LIGHT_WORK_MAX, MERGED, NEXT_TURN, Stages
from kvraft.node.cells.parts import Outcome
from kvraft.node.serving import Serving
from kvraft.rpc.batching.call_group import CallGroup
from kvraft.rpc.batching.shedding import Intake, deadline_ms_of
from kvraft.rpc.commands.direct_writes import DirectWrite
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.users.delivery import leasing

if TYPE_CHECKING:
    from kvraft.transport.nghttp2 import Stream


class _Write(DirectWrite):
    __slots__ = ("group", "intake", "stream")

    def bind(self, group: CallGroup, stream: Stream, intake: Intake) -> None:
        self.group = group
        self.intake = intake
        self.stream = stream
        self.deadline_ms = deadline_ms_of(stream)

    def is_cancelled(self) -> bool:
        return self.stream.is_finished


class _Lease(_Write):
    """A LeaseMessages. Its result has no payloads, so the response needs the node's state."""

    __slots__ = ("node",)

    def at(self, node: Serving) -> _Write:
        self.node = node
        return self

    def encode(self, answer: Answer, header: bytes) -> bytes:
        return leasing.response(self.node, self.request, answer, header)


class BatchedWrites:
    """Submits the batched unary writes of one node, and responds to them."""

    __slots__ = ("_headers", "_in_flight", "_node")

    def __init__(self, node: Serving, headers: ResponseHeaders) -> None:
        self._node = node
        self._headers = headers
        self._in_flight = 0

    def accept(
        self, operation: Operation, intake: Intake, group: CallGroup, requests: list[tuple[Stream, Any]]
    ) -> None:
        """Submits each write. An invalid one fails alone."""
        node, call, on_ended, accepted = self._node, group.call, self._on_ended, 0
        is_lease = operation.name == "LeaseMessages"
        for stream, request in requests:
            if is_lease:
                write = _Lease(call.connection, call.caller, group.traces, on_ended).at(node)
            else:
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
                left_ms = write.deadline_ms - self._node.now_ms()
                write.intake.note_failure(Reason.OVERLOADED if is_refused else None, left_ms)
            if outcome is None:
                group.drop()
            elif isinstance(response := write.response(outcome, header), bytes):
                group.respond(write.stream, response)
            else:
                group.fail(write.stream, response)
        for group in groups:
            group.settle()
