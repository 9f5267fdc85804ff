"""A proxy that retries a write after an unknown outcome does not report the retry's refusal as final."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from kvraft.client import InvalidArgument, KvraftError, LeaseExists, LeaseNotFound, PermissionDenied
from kvraft.client.wire.status import in_doubt
from kvraft.etcd.errors import ErrorKind, etcd_error_of
from kvraft.gateway.multiplexing.cell_stream import CellStream
from kvraft.proxy.problems import as_node, problem_of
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
