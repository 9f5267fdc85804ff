"""Health checks that select a node."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock, Mock

import grpc.aio
import pytest
from grpc_health.v1.health_pb2 import HealthCheckResponse

from kvraft.proxy.health import find_serving


@pytest.mark.parametrize(
    ("step", "error"), [("write", asyncio.InvalidStateError), ("done_writing", grpc.aio.InternalError)]
)
def test_a_check_that_times_out_while_writing_tries_the_next_node(step: str, error: type[Exception]) -> None:
    timed_out, serving = AsyncMock(cancel=Mock()), AsyncMock(cancel=Mock())
    getattr(timed_out, step).side_effect = error
    serving.read.return_value = HealthCheckResponse(status="SERVING").SerializeToString()
    failover = Mock(endpoints=[Mock(relay=Mock(return_value=call)) for call in (timed_out, serving)])
    assert asyncio.run(find_serving(failover))
    failover.use.assert_called_once_with(failover.endpoints[1])
