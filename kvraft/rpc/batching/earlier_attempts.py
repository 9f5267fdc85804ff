"""Qualifies the errors of single commands, because their batch may have been sent before.

A client that `tracks_attempts` learns which errors are stored under the request ID, and so hold for every
attempt. Other clients assume that of every error that is not retryable, so the node doubts for them.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from kvraft.machine.results import Answer, Failed
from kvraft.node.cells.list_outcome import RoutingFailure
from kvraft.node.serving import Serving
from kvraft.node.writes.refusals import request_error
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.admission.redaction import visible_error
from kvraft.v1.pipeline_pb2 import WriteBatch, WriteCommand, WriteResult
from kvraft.wire.status import fill_error


class EarlierAttempts:
    """What a node knows about the earlier attempts of one stream's batches."""

    __slots__ = ("_cells", "_client_id_max", "_home_revision", "has_responded")

    def __init__(self, node: Serving) -> None:
        self._cells = cells = node.cells
        leads_home = cells.is_sharded and not cells.cell_id and cells.is_leading
        self._client_id_max = node.revision if leads_home else math.inf
        """Of the clients that are older than the stream. An ID is the revision of its registration."""
        self._home_revision = 0 if cells.cell_id else node.revision
        """A revision that cell 0 had reached before the stream began."""
        self.has_responded = False
        """Whether a write batch has its results."""

    def may_exist(self, batch: WriteBatch) -> bool:
        """Returns whether a batch that arrives now may be a retry. Those come first on a stream."""
        return not self.has_responded and batch.request_id.client_id <= self._client_id_max

    def mark_stored(
        self, batch: WriteBatch, answers: Sequence[Answer], results: Sequence[WriteResult]
    ) -> None:
        """Sets `stored` in the errors of commands."""
        for position, answer in enumerate(answers):
            if isinstance(answer.result, Failed):
                is_send = batch.commands[position].user_data.HasField("send_message")
                results[position].error.stored = (
                    _has_id(batch)
                    and not isinstance(answer.result, RoutingFailure)
                    and not (is_send and self._cells.is_sharded)  # a cell remembers only accepted sends
                )

    def doubt_retry(
        self, batch: WriteBatch, answers: Sequence[Answer], results: Sequence[WriteResult]
    ) -> None:
        """Makes the refusals of cells unknown, if another result shows that the batch is a retry. A first
        attempt must keep its error, because a library raises another class for an unknown outcome."""
        refusals = {
            position: answer.result
            for position, answer in enumerate(answers)
            if isinstance(answer.result, RoutingFailure) and answer.result.reason.code != "UNAVAILABLE"
        }
        if refusals and _has_id(batch) and any(map(self._is_repeated, batch.commands, results)):
            for position, refusal in refusals.items():
                error = request_error(refusal).in_doubt()
                fill_error(results[position].error, visible_error(error, CALL.get()))

    def _is_repeated(self, command: WriteCommand, result: WriteResult) -> bool:
        if command.HasField("put") and not result.HasField("error"):
            return result.revision <= self._home_revision
        return result.user_data.send_message.duplicate


def _has_id(batch: WriteBatch) -> bool:
    return bool(batch.request_id.client_id or batch.request_id.idempotency_key)
