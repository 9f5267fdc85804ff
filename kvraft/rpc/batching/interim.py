"""Interim responses, which keep a Pipeline batch that waits for one cell from delaying other calls."""

from __future__ import annotations

from collections.abc import Sequence

from kvraft.api.reasons import Reason
from kvraft.machine.results import Answer, Failed
from kvraft.node.cells.parts import Outcome
from kvraft.rpc.admission.calls import Call
from kvraft.rpc.auth import logout
from kvraft.rpc.batching import pipeline_requests
from kvraft.rpc.batching.outbox import Outbox
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.v1 import pipeline_pb2

_INTERIM = pipeline_pb2.PipelineResponse(interim=True).SerializeToString()
"""Comes first, so that a gateway recognizes the response without decoding it."""
_FINAL_ONLY = (*logout.COMMANDS, "lease_push_entries")
"""The response to a revocation is delayed on purpose (`logout`), and push entries are yet to be completed."""


class InterimResponses:
    """The `ListOptions.on_progress` of one batch."""

    __slots__ = ("_call", "_headers", "_outbox", "_reported", "_request", "is_open")

    def __init__(
        self, request: pipeline_pb2.PipelineRequest, call: Call, headers: ResponseHeaders, outbox: Outbox
    ) -> None:
        self._request = request
        self._call = call
        self._headers = headers
        self._outbox = outbox
        self._reported: set[int] = set()
        self.is_open = True
        """Cleared when the stream no longer waits for the batch."""

    def __call__(self, outcomes: Sequence[Outcome | None]) -> None:
        """Sends the results that have become final since the last call. An interim response is optional, so
        it is dropped if the connection has no room; the final one repeats all results."""
        if not self.is_open:
            return
        commands = self._request.writes.commands
        answers = {
            position: outcome
            for position, outcome in enumerate(outcomes)
            if position not in self._reported
            and isinstance(outcome, Answer)
            and _is_settled(commands[position], outcome)
        }
        self._reported.update(answers)
        header = self._headers.at(max((each.revision for each in answers.values()), default=0))
        response = pipeline_pb2.PipelineResponse(tag=self._request.tag, header=header, positions=answers)
        ended = [commands[at] for at in answers]
        response.MergeFromString(pipeline_requests.write_results(ended, list(answers.values()), self._call))
        for result in response.results:
            if self._request.writes.tracks_attempts and result.HasField("error"):
                # `_is_settled` admits only failures that a request ID stores.
                result.error.stored = self._request.writes.HasField("request_id")
        encoded = _INTERIM + response.SerializeToString()
        if self._call.hold(len(encoded)):
            self._outbox.put(encoded, is_final=False)


def _is_settled(command: pipeline_pb2.WriteCommand, answer: Answer) -> bool:
    """Returns whether a result may be sent early. The client may still retry the batch, which evaluates a
    refused send again."""
    if isinstance(answer.result, Failed):
        is_stored = command.HasField("user_data") and not command.user_data.HasField("send_message")
        return is_stored and answer.result.reason is not Reason.TOO_MUCH_WORK
    return command.user_data.WhichOneof("command") not in _FINAL_ONLY
