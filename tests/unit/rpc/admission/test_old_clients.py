"""Which feed grants each kind of client receives as placeholders."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from kvraft.api.authorization import CLIENT_HEADER
from kvraft.rpc.admission import old_clients
from kvraft.v1 import auth_pb2, operation_pb2

FEEDS = [operation_pb2.RESOURCE_PUSH_FEED, operation_pb2.RESOURCE_CHANGE_FEED]
RELEASED = ("user-agent", "grpc-python-asyncio/1.85.1")


@pytest.mark.parametrize(
    ("headers", "placeholders"),
    [
        ([RELEASED], ["<push-feed>", "<change-feed>"]),
        ([RELEASED, (CLIENT_HEADER, "gateway")], ["", "<change-feed>"]),
        ([("user-agent", "grpc-go/1.70.0")], ["", ""]),
    ],
)
def test_a_client_gets_no_resource_that_it_cannot_decode(headers: list, placeholders: list[str]) -> None:
    response = auth_pb2.WhoAmIResponse(grants=[{"resource": each} for each in FEEDS])
    old_clients.adapt(response, SimpleNamespace(invocation_metadata=lambda: headers))
    assert [each.users for each in response.grants] == placeholders
    for grant in response.grants:
        old_clients.resolve_placeholder(grant)
    assert [each.resource for each in response.grants] == FEEDS
