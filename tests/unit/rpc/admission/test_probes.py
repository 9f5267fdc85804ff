"""The probes with which clients detect a stalled node."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest
from structlog.testing import capture_logs

from kvraft.client.errors import ResourceExhausted
from kvraft.proxy import policy
from kvraft.rpc.auth import authentication
from kvraft.v1.lease_pb2 import GetLeaseRequest
from kvraft.wire.rate_limit import Pace
from tests.unit.rpc.auth.test_end_users import clock, signed
from tests.unit.rpc.secured_port import secured_port, until

__all__ = ["clock"]
PROBE, READ = GetLeaseRequest(lease_id=1), GetLeaseRequest(lease_id=2)
STOPPED_PACE = partial(Pace, clock_s=lambda: 0.0)


def test_probes_have_their_own_rate_limit_at_a_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(authentication, "Pace", STOPPED_PACE)

    async def story() -> None:
        async with secured_port() as port:
            port.node.do(update_principal={"principal": {"name": "service", "operations_per_second": 1}})
            reasons = [(await port.ask("service", each)).reason for each in (*[PROBE] * 51, READ, READ)]
            assert reasons[49:] == ["LEASE_NOT_FOUND", "RATE_LIMITED"] * 2

    asyncio.run(story())


def test_probes_have_their_own_rate_limit_at_a_gateway(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(policy, "Pace", STOPPED_PACE)
    allowance = policy.Policy(requests_per_second=60).allowance()
    for _ in range(60):
        allowance.count(1, is_probe=True)
    with pytest.raises(ResourceExhausted):
        allowance.count(1, is_probe=True)
    allowance.take("GetLease")


def test_probes_are_neither_logged_nor_counted_as_failed_calls() -> None:
    async def story() -> None:
        async with secured_port() as port:
            with capture_logs() as logs:
                for token, request in ((signed(), PROBE), ("viewer", PROBE), ("viewer", READ)):
                    assert (await port.ask(token, request)).reason == "LEASE_NOT_FOUND"
            meter = port.calls.meters.calls["GetLease"]
            await until(lambda: not meter.in_flight)
            assert (meter.ended, logs) == ({"LEASE_NOT_FOUND": 1}, [])

    asyncio.run(story())
