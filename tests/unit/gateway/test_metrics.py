"""What counts as the end of a request."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from kvraft.gateway.metrics import GONE, Told

BODY = {"type": "http.response.body", "body": b""}


def start(status: int = 200, headers: Any = (), *, trailers: bool = False) -> dict[str, Any]:
    return {"type": "http.response.start", "status": status, "headers": headers, "trailers": trailers}


def trailers(status: bytes) -> dict[str, Any]:
    return {"type": "http.response.trailers", "headers": [(b"grpc-status", status)]}


@pytest.mark.parametrize(
    ("events", "code"),
    [
        ([start(404), BODY], "404"),
        ([start(headers=[(b"grpc-status", b"7")]), BODY], "PERMISSION_DENIED"),
        ([start(trailers=True), BODY, trailers(b"0")], "OK"),
        ([start(trailers=True), BODY], GONE),
        ([], GONE),
    ],
)
def test_request_metric_records_the_status_sent_to_the_caller(
    events: list[dict[str, Any]], code: str
) -> None:
    async def send(_: Any) -> None:
        pass

    async def story() -> str:
        told = Told(send)
        for event in events:
            await told(event)
        return told.code

    assert asyncio.run(story()) == code
