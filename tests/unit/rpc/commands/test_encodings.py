"""What is encoded without protobuf objects has the bytes that the protobuf runtime would produce. A retry
at a node of another version must have the same fingerprint."""

from __future__ import annotations

from itertools import product

import pytest

from kvraft.api.errors import RequestError
from kvraft.internal.v1.command_pb2 import Command
from kvraft.rpc.commands.writes import COMMANDS
from kvraft.v1 import kv_pb2, message_pb2, session_pb2
from tests.unit.rpc.batching.test_pipeline_requests import not_plain

IDS = (
    None,
    {},
    {"idempotency_key": bytes(16)},
    {"client_id": 1 << 63, "sequence": 300, "first_unacknowledged": 2},
)
TEXT = {"message_id": "m", "sender_id": "ann", "content_type": 1, "payload": bytes(200)}
USER_DATA = [
    ("send_message", message_pb2.SendMessageRequest(message=TEXT | {"user_id": "bob"}, keep_history=True)),
    ("send_message", message_pb2.SendMessageRequest(message=TEXT | {"group_id": "g"}, copy_to_sender=True)),
    ("send_message", message_pb2.SendMessageRequest(message=TEXT | {"group_id": "g"}, collapse_key="k")),
    (
        "mark_read",
        message_pb2.MarkReadRequest(user_id="ann", device_id="d", group_id="g", through_revision=1),
    ),
    ("close_session", session_pb2.CloseSessionRequest(user_id="ann", device_id="d", epoch=1)),
]


def command_of(request, request_id) -> bytes:
    """Also checks that unknown fields are dropped, and that the request keeps its ID."""
    request = type(request).FromString(request.SerializeToString())
    if request_id is not None:
        request.request_id.CopyFrom(type(request.request_id)(**request_id))
    translate = COMMANDS[type(request)]
    write = translate(request)
    assert translate(not_plain(request))[:2] == write[:2]
    assert request.HasField("request_id") == (request_id is not None)
    return write.command


@pytest.mark.parametrize("request_id", IDS)
def test_user_data(request_id) -> None:
    for kind, request in USER_DATA:
        expected = Command(user_data={kind: request}, **request_id or {})
        assert command_of(request, request_id) == expected.SerializeToString()


@pytest.mark.parametrize("request_id", IDS)
def test_puts(request_id) -> None:
    for size, previous, lease_id in product((0, 1, 122, 123, 20_000), (False, True), (0, (1 << 64) - 1)):
        put = {"key": b"k", "value": bytes(size), "return_previous": previous, "lease_id": lease_id}
        expected = Command(put=put, **request_id or {})
        assert command_of(kv_pb2.PutRequest(**put), request_id) == expected.SerializeToString()


def test_an_invalid_request_id_is_refused() -> None:
    for request in (kv_pb2.PutRequest(key=b"k"), *(each for _, each in USER_DATA)):
        with pytest.raises(RequestError, match=r"request_id\.idempotency_key has 1 bytes"):
            command_of(request, {"idempotency_key": b"k"})
