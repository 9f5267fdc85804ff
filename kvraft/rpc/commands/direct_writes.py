"""A write of one command that is served in callbacks, without a task: from a device, or a batched call."""

from __future__ import annotations

from typing import Any

from kvraft.api.errors import RequestError
from kvraft.api.operations import Operation
from kvraft.machine.results import Answer
from kvraft.node.admission.submissions import Submission
from kvraft.node.serving import Serving
from kvraft.node.writes.estimate import estimate
from kvraft.rpc.admission import policy
from kvraft.rpc.admission.calls import Call
from kvraft.rpc.commands import responses
from kvraft.rpc.commands.writes import COMMANDS


class DirectWrite(Submission):
    """A request and its command."""

    __slots__ = ("request",)

    def submit(self, node: Serving, operation: Operation, request: Any, call: Call, mode: int) -> None:
        """Admits, validates, charges and proposes a request. Raises RequestError."""
        policy.admit(operation, request, call)
        write = COMMANDS[type(request)](request)
        self.request, self.command, self.grows_state = request, write.command, write.grows_state
        self.work = write.work or estimate(node.state, self.command)
        self.credentials = call
        node.submissions.submit(self, mode)

    def response(self, outcome: Answer | RequestError, header: bytes) -> bytes | Exception:
        """Returns the encoded response, or the call's exception. `header` is encoded and has no revision."""
        if not isinstance(outcome, Answer):
            return outcome
        try:
            return self.encode(outcome, header)
        except Exception as error:  # noqa: BLE001 - becomes the status of this call
            return error

    def encode(self, answer: Answer, header: bytes) -> bytes:
        """Like `response`, but raises the exception."""
        return responses.unary(self.request, answer, header)
