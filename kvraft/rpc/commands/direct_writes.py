"""A write of one command that is served in callbacks, without a task: from a device, or a batched call."""

from __future__ import annotations

from typing import Any

from kvraft.api.errors import RequestError
from kvraft.api.operations import Operation
from kvraft.api.protowire import Writer
from kvraft.machine.results import Answer, Failed, PutResult, UserDataResult
from kvraft.machine.send_result import SendResult
from kvraft.node.admission.submissions import Submission
from kvraft.node.serving import Serving
from kvraft.node.writes.estimate import estimate
from kvraft.node.writes.refusals import request_error
from kvraft.rpc.admission import policy
from kvraft.rpc.admission.calls import Call
from kvraft.rpc.commands.writes import TRANSLATIONS
from kvraft.rpc.core.header import header_field
from kvraft.v1.message_pb2 import SEND_VIEW_SERVICE


class DirectWrite(Submission):
    """A request and its command."""

    __slots__ = ("request",)

    def submit(self, node: Serving, operation: Operation, request: Any, call: Call, mode: int) -> None:
        """Admits, validates, charges and proposes a request. Raises RequestError."""
        policy.admit(operation, request, call)
        write = TRANSLATIONS[type(request)].to_command(request)
        self.request, self.command, self.grows_state = request, write.command, write.grows_state
        self.work = write.work or estimate(node.state, self.command)
        self.credentials = call
        node.submissions.submit(self, mode)

    def response(self, outcome: Answer | RequestError, header: bytes) -> bytes | Exception:
        """Returns the encoded response, or the call's exception. `header` is encoded and has no revision."""
        if not isinstance(outcome, Answer):
            return outcome
        try:
            return _encoded(self.request, outcome, header)
        except Exception as error:  # noqa: BLE001 - becomes the status of this call
            return error


def _encoded(request: Any, answer: Answer, header: bytes) -> bytes:
    """Returns an encoded response, without protobuf objects for the most frequent ones. Raises
    RequestError."""
    result = answer.result
    if isinstance(result, SendResult) and request.view != SEND_VIEW_SERVICE:
        writer = Writer()
        result.write_for_sender(writer, header)
        return writer.take()
    if isinstance(result, PutResult) and result.previous is None:
        return header_field(header, answer.revision)
    if isinstance(result, UserDataResult) and result.kind == "mark_read":
        return header_field(header, answer.revision) + result.encoded()
    if isinstance(result, Failed):
        raise request_error(result)
    response: Any = TRANSLATIONS[type(request)].to_response(request, result)
    response.header.MergeFromString(header)
    response.header.revision = response.header.revision or answer.revision  # a duplicate has its first one
    return bytes(response.SerializeToString())
