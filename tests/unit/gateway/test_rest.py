"""What REST does with what nobody expected."""

from __future__ import annotations

import asyncio
import json
from typing import Any, cast

from structlog.testing import capture_logs

from kvraft.gateway.calls import Shared
from kvraft.gateway.rest import Rest
from kvraft.proxy.backend import Backend
from kvraft.proxy.policy import Policy

SECRET = "what-a-client-stored"


class Broken:
    """A backend with a bug."""

    policy = Policy()

    async def caller(self, *_: str) -> None:
        raise RuntimeError(SECRET)


async def asked(rest: Rest, path: str, method: str = "GET") -> tuple[int, bytes]:
    """Status and body of an answer."""
    sent: list[Any] = []
    scope = {
        "type": "http",
        "method": method,
        "path": path,
        "raw_path": path.encode(),
        "query_string": b"",
        "headers": [],
    }

    async def receive() -> dict[str, object]:
        return {"type": "http.request", "body": b"", "more_body": False}

    async def send(event: Any) -> None:
        sent.append(event)

    await rest(scope, receive, send)
    return sent[0]["status"], b"".join(event.get("body", b"") for event in sent)


def test_internal_error_leaks_no_data_to_the_caller_or_log() -> None:
    with capture_logs() as lines:
        status, body = asyncio.run(asked(Rest(Shared(cast(Backend, Broken())), ()), "/v1/keys/a"))
    assert (status, json.loads(body)["applied"]) == (500, "unknown")
    assert [line["error"] for line in lines] == ["RuntimeError"]
    assert SECRET not in str(lines) + body.decode()
