"""A request has the same outcome on every route and both transports."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import AsyncExitStack
from types import SimpleNamespace

import pytest
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from kvraft.api.errors import RequestError
from kvraft.api.operations import rpcs
from kvraft.api.reasons import Reason
from kvraft.client import Client
from kvraft.gateway.hook import refused_sends
from kvraft.machine.users.queues import queues
from kvraft.rpc.auth import logout
from kvraft.rpc.batching.unary_batches import UnaryBatches
from kvraft.rpc.commands.writes import COMMANDS
from kvraft.rpc.core import token_clock
from kvraft.rpc.kv import kv_responses
from kvraft.rpc.registry import client_services
from kvraft.v1.kv_pb2 import PutRequest
from kvraft.v1.lease_pb2 import GrantLeaseRequest
from kvraft.v1.pipeline_pb2 import PipelineError
from tests.support.fakes.servers import needs_nghttp2
from tests.unit.rpc.auth.test_end_users import NOW_S
from tests.unit.rpc.fake_node import FakeNode
from tests.unit.rpc.routes import callers
from tests.unit.rpc.routes.callers import METHODS, PIPELINED, Failure, Outcome
from tests.unit.rpc.routes.scenario import ADMIN, END_USER, QUEUE_MESSAGES, SIZES, Scenario
from tests.unit.rpc.secured_port import secured_port

FIRST_REVISION = 100
"""Of the scenario. The writes that a route needs for itself come before it."""
ROUTES = [
    *(
        pytest.param(route, "nghttp2", marks=needs_nghttp2)
        for route in (callers.Unary, callers.BatchCall, callers.Pipeline)
    ),
    *((route, "grpcio") for route in (callers.BatchSend, callers.Pipeline, callers.OtherCell)),
    *((route, "auto") for route in (callers.Library, callers.GatewayGrpc, callers.Connect, callers.Rest)),
    (callers.Device, "auto"),
]

Outcomes = list[tuple[Message, Outcome]]


@pytest.fixture(scope="module", autouse=True)
def _constants() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(token_clock, "wall_clock_ms", lambda: NOW_S * 1_000)
        patch.setattr(queues, "MESSAGES_MAX", QUEUE_MESSAGES)
        patch.setattr(logout, "MARGIN_MS", 0)
        patch.setattr("kvraft.rpc.devices.service._TICK_S", 600)  # renews no lease
        yield


def outcomes(route_type: type[callers.Unary], transport: str) -> Outcomes:
    async def run() -> Outcomes:
        async with secured_port(transport) as port, AsyncExitStack() as stack:
            for user_id in ("operator", "eve"):
                port.node.do(register_device={"user_id": user_id, "device_id": "console"})
            route = route_type(port, stack)
            for token in (ADMIN, END_USER):
                await route.connect(token)
            while port.node.revision < FIRST_REVISION:
                port.node.do(register_device={"user_id": f"filler{port.node.revision}", "device_id": "d"})
            scenario = Scenario(route)
            await scenario.run()
            return scenario.outcomes

    return asyncio.run(run())


@pytest.fixture(scope="module")
def expected() -> Outcomes:
    """Those of unary calls on grpcio, which all pass the gate and their ordinary handlers."""
    return outcomes(callers.Unary, "grpcio")


def comparable(outcome: Outcome) -> Outcome:
    """Only INVALID_ARGUMENT promises a field."""
    has_other_reason = isinstance(outcome, Failure) and outcome.reason != "INVALID_ARGUMENT"
    return outcome._replace(field="") if has_other_reason else outcome


@pytest.mark.parametrize(("route", "transport"), ROUTES)
def test_a_route_has_the_outcomes_of_unary_calls(
    route: type[callers.Unary], transport: str, expected: Outcomes
) -> None:
    for (request, found), (_, wanted) in zip(outcomes(route, transport), expected, strict=True):
        name, outcome = METHODS[type(request)].name, found
        if route.rewords and isinstance(found, Failure) and isinstance(wanted, Failure):
            assert wanted.message in found.message, name
            outcome = found._replace(message=wanted.message)
        assert comparable(outcome) == comparable(wanted), name


def test_every_method_with_a_route_of_its_own_has_a_success(expected: Outcomes) -> None:
    """The other routes pass a call to its ordinary handler, for which the empty request suffices."""
    batches = UnaryBatches(FakeNode(), None, None, None)
    servicer = SimpleNamespace(**dict.fromkeys(each.name for each in rpcs().values()))
    batched = [path for service in client_services() for path in batches.handlers(service, servicer)]
    required = {GetMessageClass(rpcs()[path].input_type) for path in batched}
    required |= METHODS.keys() & {*COMMANDS, *PIPELINED}
    succeeded = {type(request) for request, outcome in expected if not isinstance(outcome, Failure)}
    assert required - succeeded == set()


@pytest.mark.parametrize("size", SIZES)
def test_the_library_reports_the_full_queues_of_a_silent_message(size: int) -> None:
    async def story() -> None:
        async with secured_port() as port, Client(port.address, token=ADMIN) as client:
            for number in range(QUEUE_MESSAGES):
                await client.messages.send(f"sender{number}", to="ann", text="hi")
            await client.messages.purge("ann", "phone")
            sent = await client.messages.send("bob", to="ann", text="k" * size, silent=True)
            assert [(each.device_id, each.queue_full) for each in sent.device_results] == [("laptop", True)]

    asyncio.run(story())


def test_the_error_of_a_whole_batch_has_the_details_of_a_unary_call() -> None:
    async def story() -> None:
        async with secured_port() as port, AsyncExitStack() as stack:
            port.node.is_full = True
            unary, batch = [
                await route(port, stack).call(PutRequest(key=b"k"), ADMIN)
                for route in (callers.Unary, callers.Pipeline)
            ]
            assert unary.metadata == {"node_id": "1"}
            assert batch == unary

    asyncio.run(story())


def test_a_refusal_of_the_hook_has_its_retry_delay_in_a_pipeline() -> None:
    error = PipelineError(reason="TIME_NOT_AHEAD")
    refused_sends.report(RequestError(Reason.RATE_LIMITED, "too fast", retry_after_ms=300), error)
    assert (error.reason, error.retry_after_ms) == ("RATE_LIMITED", 300)


def test_a_gateway_completes_a_lease_from_a_node_of_0_9_0(monkeypatch: pytest.MonkeyPatch) -> None:
    """The chart replaces gateways and nodes at the same time."""
    of_result = kv_responses.of_result
    monkeypatch.setattr(kv_responses, "of_result", lambda request, result, _: of_result(request, result, 0))

    async def story() -> None:
        async with secured_port() as port, AsyncExitStack() as stack:
            granted = await callers.Rest(port, stack).call(GrantLeaseRequest(ttl_ms=60_000), ADMIN)
            assert granted.lease.create_revision == granted.header.revision > 0

    asyncio.run(story())
