"""Limits, metrics and errors of unary calls that are served together, without tasks.

The calls of a group arrived in one read of one connection, with the same method and headers, so they are
authenticated once. Each is still admitted, counted and completed on its own.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextvars import Context
from functools import partial
from typing import TYPE_CHECKING

from kvraft.api.errors import RequestError
from kvraft.api.operations import Operation
from kvraft.node.connection_limits import CONNECTION
from kvraft.node.serving import Serving
from kvraft.node.writes.stages import STAGES, TRACES
from kvraft.rpc.admission import gate
from kvraft.rpc.admission.calls import CALL, SMALL_RESPONSE_BYTES, Call, Calls
from kvraft.rpc.admission.redaction import visible_error
from kvraft.rpc.core.failures import request_error_of
from kvraft.rpc.core.meters import CANCELLED, SUCCEEDED
from kvraft.transport.interfaces import UnaryCalls
from kvraft.wire.status import to_status

if TYPE_CHECKING:
    from kvraft.transport.nghttp2 import Stream


class CallGroup:
    """Unary calls that share authentication and metrics. Each must end in `respond`, `fail`, `drop` or
    `hand_over`, followed by `settle`."""

    __slots__ = (
        "_calls",
        "_meter",
        "_node",
        "_operation",
        "_running",
        "_succeeded",
        "_unary",
        "call",
        "traces",
        "variables",
    )

    def __init__(
        self, node: Serving, calls: Calls, operation: Operation, unary: UnaryCalls, call: Call, *, count: int
    ) -> None:
        """`call` is authenticated, and `count` calls were taken from `calls.in_flight`."""
        self._node = node
        self._calls = calls
        self._operation = operation
        self._unary = unary
        self._meter = calls.meters.calls[operation.name]
        self._succeeded = 0
        self.call = call
        self.variables = Context()
        """The context variables that a call's task would have."""
        self.variables.run(self._begin, count)

    def _begin(self, count: int) -> None:
        """Runs in `variables`, and sets what admission control would set in a call's task."""
        CALL.set(self.call)
        CONNECTION.set(self.call.connection)
        self._running = self._meter.begin(partial(gate.parents_in, self._unary), count)
        self.traces = TRACES.get()

    def respond(self, stream: Stream, response: bytes) -> None:
        """Ends one call with a response, which `settle` sends. Only a large one is charged to the connection
        and can be refused: the limit on calls already bounds the memory of small ones."""
        if len(response) > SMALL_RESPONSE_BYTES:
            self._respond_large(stream, response)
        elif self._unary.respond(stream, response):
            self._succeeded += 1  # `settle` ends these together, which costs less than one by one
        else:  # the caller no longer waits, but its slot must still be returned
            self.drop()

    def _respond_large(self, stream: Stream, response: bytes) -> None:
        """Charges a large response to the connection until it is sent, or fails the call if it exceeds the
        limit."""
        if self.call.hold(size_bytes := len(response)):
            self._end(SUCCEEDED if self._unary.respond(stream, response) else CANCELLED)
            self._unary.when_sent(stream, partial(self.call.release, size_bytes))
        else:
            self.fail(
                stream, gate.dropped_response_error(self.call, reads_only=not self._operation.changes_state)
            )

    def fail(self, stream: Stream, error: Exception) -> None:
        """Ends one call with the status for `error`."""
        failure = request_error_of(error, self._node.fail, self._operation.name)
        if failure.applied == "no" and self.call.is_lapsed():
            failure = self.call.lapse_error()  # an error may disclose state too
        # A traceback would keep the frames, and with them the requests, until a garbage collection.
        error.__traceback__ = error.__context__ = None
        status = to_status(visible_error(failure, self.call))
        self._end(failure.reason.name if self._unary.fail(stream, status) else CANCELLED)

    def drop(self) -> None:
        """Ends a call that was cancelled or has expired."""
        self._end(CANCELLED)

    def hand_over(self, stream: Stream) -> None:
        """Leaves a read to its ordinary handler, which admits and counts it as a new call."""
        self.drop()
        self._unary.serve_in_task(stream)

    def refusal(self) -> RequestError | None:
        """Returns the error for a read if the credentials have lapsed or the connection has too many unread
        bytes."""
        if self.call.is_lapsed():
            return self.call.lapse_error()
        return (
            gate.dropped_response_error(self.call, reads_only=True)
            if self.call.connection in self._calls.full
            else None
        )

    def note_stages(self, stages: Mapping[str, int]) -> None:
        """Records where the time went, for the slow call log and for traces."""
        self.variables.run(STAGES.set, stages)

    def settle(self) -> None:
        """Counts the successful calls and sends the responses."""
        if self._succeeded:
            count, self._succeeded = self._succeeded, 0
            self._end(SUCCEEDED, count)
        self._unary.flush()

    def _end(self, outcome: str, count: int = 1) -> None:
        """Returns the slots of calls and records their outcome. The context is copied, because the caller
        may be running in it, and a context cannot be entered twice."""
        self._calls.in_flight.give_back(self.call.connection, count)
        self.variables.copy().run(self._meter.end, outcome, self._running, count)
