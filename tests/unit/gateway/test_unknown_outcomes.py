"""A proxy that retries a write after an unknown outcome does not report the retry's refusal as final."""

from __future__ import annotations

import asyncio
from typing import Any
from unittest.mock import AsyncMock

import pytest

from kvraft.api.addresses import READER_ADDRESS
from kvraft.client import (
    Aborted,
    InvalidArgument,
    KvraftError,
    LeaseExists,
    LeaseNotFound,
    PermissionDenied,
    Unavailable,
)
from kvraft.client.wire.status import in_doubt
from kvraft.etcd.errors import ErrorKind, etcd_error_of
from kvraft.gateway import reader_epochs
from kvraft.gateway.multiplexing.cell_stream import CellStream
from kvraft.proxy.problems import as_node, problem_of
from kvraft.v1.message_pb2 import AcknowledgeMessagesRequest
from kvraft.v1.session_pb2 import GetSessionResponse
from tests.unit.gateway.test_device_connections import phones


@pytest.mark.parametrize("kind", [InvalidArgument, LeaseExists, LeaseNotFound, PermissionDenied])
def test_every_protocol_reports_a_refused_retry_as_unknown(kind: type[KvraftError]) -> None:
    error = in_doubt(kind("Put failed; nothing was applied [FORBIDDEN]."), maybe_applied=True)
    for form in (problem_of(error), as_node(error), kind(*error.args)):
        assert form.applied == "unknown"
        assert "nothing was applied" not in str(form)
    assert etcd_error_of(error).text == ErrorKind.CONNECTION_LOST.text


@pytest.mark.parametrize("is_retry", [False, True])
def test_a_device_learns_of_an_earlier_attempt_of_its_batch(
    monkeypatch: pytest.MonkeyPatch, is_retry: bool
) -> None:
    submit = CellStream.submit

    def resubmit(stream: CellStream, call: Any) -> None:
        call.is_in_doubt = is_retry  # as after a broken stream
        submit(stream, call)

    async def story() -> dict[str, Any]:
        message = {
            "messageId": "1",
            "senderId": "ann",
            "userId": "nobody",
            "contentType": "CONTENT_TYPE_TEXT",
        }
        async with phones() as site:
            phone = await site.connect()
            phone.frame(
                calls=[
                    {"id": 1, "method": "BatchSendMessages", "request": {"requests": [{"message": message}]}}
                ]
            )
            await phone.first("results")
            return phone.results[0]["response"]["results"][0]["error"]

    monkeypatch.setattr(CellStream, "submit", resubmit)
    error = asyncio.run(story())
    assert error["reason"] == "USER_NOT_FOUND"
    assert error["metadata"] == ({"applied": "unknown"} if is_retry else {})


@pytest.mark.parametrize("applied", ["no", "unknown"])
@pytest.mark.parametrize("later_calls", range(4))
def test_the_acknowledgement_of_a_reader_keeps_the_outcome_of_its_first_attempt(
    applied: Any, later_calls: int
) -> None:
    """Lookups of the session alternate with further attempts. One fails after `later_calls` of them."""
    first = Aborted("superseded", reason="SESSION_SUPERSEDED", applied=applied)
    session = GetSessionResponse(session={"epoch": 7, "gateway_address": READER_ADDRESS})
    later = [session, Aborted("superseded", reason="SESSION_SUPERSEDED"), session]
    caller = AsyncMock()
    caller.call.side_effect = [first, *later[:later_calls], Unavailable("down", reason="NO_LEADER")]
    with pytest.raises(KvraftError) as failed:
        asyncio.run(reader_epochs.acknowledge(caller, AcknowledgeMessagesRequest(), lambda: 5.0))
    assert (failed.value.reason, failed.value.applied) == ("NO_LEADER", applied)
