"""Distinguishes a refused message from the retry of one that was accepted before the back end changed its
decision.

Only the cluster knows which it is, so a refused send is forwarded with an expiry in the past. The state
machine looks for a duplicate first, and returns the original response if it finds one. Otherwise it rejects
the expiry, and the gateway reports the refusal instead. Such a send can never deliver anything.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from google.protobuf.message import Message

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.client.errors import KvraftError
from kvraft.v1.message_pb2 import BatchSendMessagesResponse, SendMessageRequest
from kvraft.wire.status import code_number

Refusals = Mapping[int, RequestError]
"""By position in the batch. A single request has position 0."""

_NO_DUPLICATE = (Reason.TIME_NOT_AHEAD.name, Reason.MESSAGE_ID_REUSED.name)


def expire(request: Message) -> bool:
    """Makes a send undeliverable. Returns False for a request that has no deduplication record."""
    if type(request) is not SendMessageRequest or request.ephemeral:
        return False
    request.expire_time.FromSeconds(1)
    return True


def placeholder(user_id: str) -> SendMessageRequest:
    """Returns an undeliverable send. In a batch, it replaces a refused request that `expire` does not
    support, so that the others keep their positions."""
    message = {"message_id": "kvraft-hook-refused", "user_id": user_id, "content_type": "CONTENT_TYPE_TEXT"}
    return SendMessageRequest(message=message, expire_time={"seconds": 1})


def error_for(refusal: RequestError | None, error: Exception) -> Exception:
    """Returns the refusal if the cluster's error shows that the send was not a retry, or else that error."""
    is_new = isinstance(error, KvraftError) and error.reason in _NO_DUPLICATE
    return refusal if refusal is not None and is_new else error


def report_in_batch(refusals: Refusals, response: Message) -> None:
    """Like `error_for`, for the results of a batch. Any other response stays unchanged."""
    if type(response) is BatchSendMessagesResponse:
        for position, refusal in refusals.items():
            report(refusal, response.results[position].error)


def report(refusal: RequestError, error: Any) -> None:
    """Like `error_for`, for the `error` field of one result, which it changes in place."""
    if error.reason in _NO_DUPLICATE:
        error.code, error.reason = code_number(refusal.reason), refusal.reason.name
        error.message = str(refusal)
