"""Results and errors as they travel between cells."""

from __future__ import annotations

from dataclasses import replace
from itertools import chain

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_peer_pb2 import CellReply, ProposeAllResponse, ProposeResponse
from kvraft.machine import shards
from kvraft.machine.answers import UNSTORED, decode_answer, encode_answer
from kvraft.machine.results import Answer, Failed, ListResult, UserDataResult
from kvraft.machine.users.core import outbox
from kvraft.node.cells.host import Proposed
from kvraft.node.cells.local_node import LocalNode


def _parts(answer: Answer) -> tuple[Answer, ...]:
    """Returns the results of a list's commands, or the single result."""
    return answer.result.answers if isinstance(answer.result, ListResult) else (answer,)


def encode(answer: Answer, response: ProposeResponse | None = None) -> ProposeResponse:
    """Returns the response that carries a result, which is `response` if one is given."""
    response = ProposeResponse() if response is None else response
    response.answer = encode_answer(answer)
    # The stored encoding omits error details and some responses, which the caller still needs.
    for position, part in enumerate(_parts(answer)):
        if isinstance(failed := part.result, Failed) and (failed.name or failed.metadata):
            response.details.add(
                position=position, name=failed.name, metadata=chain.from_iterable(failed.metadata)
            )
        elif isinstance(part.result, UserDataResult) and part.result.kind == UNSTORED:
            response.details.add(position=position, response=part.result.encoded())
    return response


def decode(response: ProposeResponse) -> Answer:
    """Returns the result in a response."""
    answer = decode_answer(response.answer)
    for detail in response.details:
        part = _parts(answer)[detail.position]
        if isinstance(part.result, UserDataResult):
            part.result = UserDataResult(part.result.kind, detail.response)
            continue
        assert isinstance(part.result, Failed), part
        metadata = tuple(zip(detail.metadata[::2], detail.metadata[1::2], strict=True))
        part.result = replace(part.result, name=detail.name, metadata=metadata)
    return answer


def encode_proposed(proposed: Proposed, result: ProposeAllResponse.Result) -> None:
    """Fills `result` with the outcome of a command."""
    outcome, last = proposed
    if last is not None:
        result.last_entry = last
    if isinstance(outcome, RequestError):
        fill_error(result.response.reply, outcome)
    else:
        encode(outcome, result.response)


def decode_proposed(result: ProposeAllResponse.Result) -> Proposed:
    """Returns the outcome of a command."""
    response = result.response
    outcome = (error_of(response.reply) if response.HasField("reply") else None) or decode(response)
    return Proposed(outcome, result.last_entry if result.HasField("last_entry") else None)


def encode_all(results: list[Proposed]) -> ProposeAllResponse:
    """Returns the response that carries the outcomes of several commands."""
    response = ProposeAllResponse()
    for each in results:
        encode_proposed(each, response.results.add())
    return response


def decode_all(response: ProposeAllResponse) -> list[Proposed]:
    """Returns the outcomes in a response."""
    return [decode_proposed(each) for each in response.results]


def last_entry(node: LocalNode, source: int, destination: int) -> int | None:
    """Returns the last unconfirmed entry of a channel, which the sender's cell must apply before it responds.
    Returns 0 if there is none, and None if this cell does not serve the source."""
    table = node.replica.machine.shards
    if table is None or table[source] not in shards.SERVED:
        return None
    channel = outbox.find(node.state, source, destination)
    return channel.last if channel.last > channel.confirmed else 0


def fill_error(reply: CellReply, error: RequestError) -> None:
    """Reports a failed call."""
    reply.error.reason, reply.error.message = error.reason.name, str(error)
    reply.error.maybe_applied = error.applied == "unknown"
    reply.error.retry_after_ms = error.retry_after_ms or 0
    reply.error.metadata.update(error.metadata)
    if error.field is not None:
        reply.error.field = error.field


def error_of(reply: CellReply) -> RequestError | None:
    """Returns the error of a failed call."""
    if not reply.HasField("error"):
        return None
    # A newer version may send a reason that this one does not know.
    reason = Reason.__members__.get(reply.error.reason, Reason.INTERNAL)
    return RequestError(
        reason,
        reply.error.message,
        field=reply.error.field if reply.error.HasField("field") else None,
        metadata=reply.error.metadata,
        applied="unknown" if reply.error.maybe_applied else "no",
        retry_after_ms=reply.error.retry_after_ms,
    )
