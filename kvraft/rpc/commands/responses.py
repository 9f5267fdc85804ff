"""Builds the response to a command, for every route: unary calls, batched calls, pipelines and devices.

A route adds only its envelope. Responses are encoded, so that the frequent ones need no protobuf objects.
"""

from __future__ import annotations

from typing import Any

from kvraft.machine.results import Answer, DoneResult, Failed, IncrementResult, PutResult, UserDataResult
from kvraft.machine.send_result import SendResult
from kvraft.node.writes.refusals import request_error
from kvraft.rpc.core.header import header_field
from kvraft.rpc.kv import kv_responses


def body(request: Any, answer: Answer) -> bytes:
    """Returns the encoded response, without a header. Raises RequestError if the command was refused."""
    result = answer.result
    if is_empty(answer):
        return b""
    if isinstance(result, SendResult):
        return result.response(request)
    if isinstance(result, UserDataResult):
        return result.encoded()
    if isinstance(result, IncrementResult):
        return kv_responses.of_increment(result)
    if isinstance(result, Failed):
        raise request_error(result)
    return kv_responses.of_result(request, result, answer.revision).SerializeToString()


def is_empty(answer: Answer) -> bool:
    """Returns whether a response consists of its header, whatever the request."""
    result = answer.result
    return result.previous is None if isinstance(result, PutResult) else isinstance(result, DoneResult)


def revision_of(answer: Answer) -> int:
    """Returns the revision for a response's header. A duplicate message has that of the original."""
    result = answer.result
    return result.revision if isinstance(result, SendResult) else answer.revision


def unary(request: Any, answer: Answer, header: bytes) -> bytes:
    """Returns the encoded response of a call. `header` is `ResponseHeaders.encoded`. Raises RequestError."""
    return header_field(header, revision_of(answer)) + body(request, answer)
