"""Qualifies the errors of single commands, because their batch may have been sent before.

A client that `tracks_attempts` learns which errors are stored under the request ID, and so hold for every
attempt. Older ones assume that of every error that is not retryable, so the node doubts on their behalf.
"""

from __future__ import annotations

import math

from kvraft.machine.results import Answer
from kvraft.node.cells.list_outcome import RoutingFailure
from kvraft.node.serving import Serving
from kvraft.node.writes.refusals import request_error
from kvraft.rpc.batching.pipeline_requests import fill_error
from kvraft.v1.pipeline_pb2 import PipelineError, WriteBatch


class EarlierAttempts:
    """What a node knows about the earlier attempts of one stream's batches."""

    __slots__ = ("_cells", "_client_id_max", "has_responded")

    def __init__(self, node: Serving) -> None:
        self._cells = cells = node.cells
        leads_home = cells.is_sharded and not cells.cell_id and cells.is_leading
        self._client_id_max = node.revision if leads_home else math.inf
        """Of the clients that are older than the stream. An ID is the revision of its registration."""
        self.has_responded = False
        """Whether a write batch has its results."""

    def may_exist(self, batch: WriteBatch) -> bool:
        """Returns whether a batch that arrives now may be a retry. Those come first on a stream."""
        return not self.has_responded and batch.request_id.client_id <= self._client_id_max

    def qualify(
        self, batch: WriteBatch, position: int, answer: Answer, error: PipelineError, *, may_be_retry: bool
    ) -> None:
        """Completes the error of the command at `position`."""
        if not (batch.request_id.client_id or batch.request_id.idempotency_key):
            return
        failure = answer.result
        if isinstance(failure, RoutingFailure):
            if may_be_retry and not batch.tracks_attempts and failure.reason.code != "UNAVAILABLE":
                fill_error(error, request_error(failure).in_doubt())
        elif batch.tracks_attempts:
            # A cell remembers only the sends that it has accepted.
            is_send = batch.commands[position].user_data.HasField("send_message")
            error.stored = not (is_send and self._cells.is_sharded)
