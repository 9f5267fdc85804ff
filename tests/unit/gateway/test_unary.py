"""What a generated client is told of a write that failed behind the gateway."""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Sequence
from typing import Any, cast

import grpc
import pytest
from google.rpc import error_details_pb2, status_pb2
from structlog.testing import capture_logs

from kvraft.client.errors import DeadlineExceeded, KvraftError, OutcomeUnknown, ResourceExhausted, Unavailable
from kvraft.gateway.calls import Shared
from kvraft.gateway.unary import serve, unary_methods
from kvraft.proxy.backend import Backend
from kvraft.proxy.policy import Policy

SECRET = "what-a-client-stored"


class Failing:
    """A backend, and whoever calls it."""

    policy, timeout_s = Policy(), 60.0

    def __init__(self, error: Exception) -> None:
        self._error = error

    async def caller(self, token: str, method: str) -> Failing:
        assert (token, method) == ("t0ken", "Put")
        return self

    async def call(self, *_: object) -> None:
        raise self._error


def told(error: Exception, body: Sequence[bytes] = (bytes(5),)) -> tuple[str, str]:
    """Reason and `applied`, as a caller of Put learns them, whose request comes in these pieces."""
    sent: list[Any] = []
    pieces = list(body)

    async def receive() -> dict[str, object]:
        return {"type": "http.request", "body": pieces.pop(0), "more_body": bool(pieces)}

    async def send(event: Any) -> None:
        sent.append(event)

    put = unary_methods()["/kvraft.v1.KvService/Put"]
    headers = {b"authorization": b"bearer t0ken"}
    code = asyncio.run(serve(Shared(cast(Backend, Failing(error))), put, headers, receive, send))
    assert SECRET not in str(sent)
    data = dict(sent[0]["headers"])[b"grpc-status-details-bin"]
    status = status_pb2.Status.FromString(base64.b64decode(data + b"=" * (-len(data) % 4)))
    info = error_details_pb2.ErrorInfo()
    assert status.details[0].Unpack(info)
    assert grpc.StatusCode[code].value[0] == status.code
    return info.reason, info.metadata["applied"]


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (Unavailable("", reason="NO_LEADER"), ("NO_LEADER", "no")),
        # An attempt before the last may have been applied.
        (OutcomeUnknown("", reason="NO_LEADER"), ("OUTCOME_UNKNOWN", "unknown")),
        (OutcomeUnknown("", reason="CONNECTION_LOST"), ("CONNECTION_LOST", "unknown")),
        (OutcomeUnknown("", reason="DEADLINE_EXCEEDED"), ("OUTCOME_UNKNOWN", "unknown")),
        # No node has said why.
        (DeadlineExceeded("", reason="DEADLINE_EXCEEDED"), ("DEADLINE_EXCEEDED", "no")),
        (Unavailable("", reason="CANCELLED"), ("CONNECT_FAILED", "no")),
        (ResourceExhausted("", reason="RESOURCE_EXHAUSTED", retry_after_s=None), ("OVERLOADED", "no")),
    ],
)
def test_error_says_whether_the_call_may_have_been_applied(
    error: KvraftError, expected: tuple[str, str]
) -> None:
    assert told(error) == expected


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        ([bytes(2), b"", bytes(3)], "NO_LEADER"),  # whole: it gets as far as the cluster
        ([b""], "INVALID_ARGUMENT"),
        ([bytes(4)], "INVALID_ARGUMENT"),
        ([bytes(10)], "INVALID_ARGUMENT"),  # two
        ([b"\0\0\0\0\5", b"abc"], "INVALID_ARGUMENT"),
        ([b"\0\0\0\0\1?"], "INVALID_ARGUMENT"),  # no protobuf
        ([b"\1\0\0\0\0"], "INVALID_ARGUMENT"),  # compressed, and does not say how
        ([b"\2\0\0\0\0"], "INVALID_ARGUMENT"),  # no such flag
        ([b"\0\x7f\0\0\0"], "MESSAGE_TOO_LARGE"),
        ([bytes(3 << 20)] * 100, "MESSAGE_TOO_LARGE"),
    ],
)
def test_unary_call_requires_exactly_one_message(body: Sequence[bytes], reason: str) -> None:
    assert told(Unavailable("", reason="NO_LEADER"), body) == (reason, "no")


def test_internal_error_leaks_no_data_to_the_caller_or_log() -> None:
    with capture_logs() as lines:
        assert told(RuntimeError(SECRET)) == ("INTERNAL", "unknown")
    assert [line["error"] for line in lines] == ["RuntimeError"]
    assert SECRET not in str(lines)
