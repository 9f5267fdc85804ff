"""What a proxy concludes from nodes that disagree about auth."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack

import grpc
import pytest

from kvraft.proxy.backend import Backend
from tests.support.fakes.kv_server import Failure, FakeServer

SECURED = Failure(code=grpc.StatusCode.UNAUTHENTICATED, reason="CREDENTIALS_MISSING")
NOT_ADDED = Failure(code=grpc.StatusCode.UNAVAILABLE, reason="AUTH_DISABLED")
"""The refusal of a new cell, which gets the auth configuration when it is added."""
CHECKS = 20
"""Each asks the nodes in a random order."""


@pytest.mark.parametrize(
    ("refusals", "is_enabled"),
    [((SECURED, NOT_ADDED, NOT_ADDED), True), ((NOT_ADDED, NOT_ADDED), False), ((NOT_ADDED, None), False)],
    ids=["a new cell", "no auth yet", "an open node"],
)
def test_a_cell_that_is_not_added_does_not_decide(refusals: tuple[Failure | None], is_enabled: bool) -> None:
    async def check(endpoints: str) -> set[bool | None]:
        backend = Backend(endpoints, None, 5.0)
        try:
            return {await backend.is_auth_enabled() for _ in range(CHECKS)}
        finally:
            await backend.close()

    with ExitStack() as stack:
        servers = [stack.enter_context(FakeServer()) for _ in refusals]
        for server, refusal in zip(servers, refusals, strict=True):
            if refusal:
                server.node.fail("Get", refusal, times=CHECKS)
        assert asyncio.run(check(",".join(each.endpoint for each in servers))) == {is_enabled}
