"""What is taken for a request in JSON, and what is not."""

from __future__ import annotations

import json

import pytest
from google.protobuf.message import Message

from kvraft.api.limits import REQUEST_DEPTH_MAX
from kvraft.client.errors import InvalidArgument
from kvraft.gateway.reading import read
from kvraft.v1 import cluster_pb2, kv_pb2, message_pb2


@pytest.mark.parametrize(
    ("message", "text"),
    [
        (kv_pb2.DeleteRangeRequest(), r'"{\"range\": {\"prefix\": \"bm9uZQ==\"}}"'),
        (kv_pb2.DeleteRangeRequest(), '{"rnage": {"prefix": "bm9uZQ=="}}'),
        (kv_pb2.DeleteRangeRequest(), '{"range": {"prefx": "bm9uZQ=="}}'),
        (kv_pb2.DeleteRangeRequest(), '{"range": ""}'),
        (kv_pb2.DeleteRangeRequest(), '{"range": []}'),
        (kv_pb2.DeleteRangeRequest(), '{"range": null}'),
        (kv_pb2.DeleteRangeRequest(), '{"range": {"prefix": "ключ"}}'),
        (kv_pb2.DeleteRangeRequest(), '{"range": {"prefix": "!!!!"}}'),
        (kv_pb2.DeleteRangeRequest(), "{}"),
        (kv_pb2.DeleteRangeRequest(), "[]"),
        (kv_pb2.DeleteRangeRequest(), "null"),
        (kv_pb2.DeleteRangeRequest(), '{"range": {"prefix": "YQ=="}, "range": {}}'),
        (kv_pb2.TxnRequest(), '{"success": [{"deleteRange": {"range": ""}}]}'),
        (kv_pb2.TxnRequest(), '{"success": [{"deleteRange": {}}]}'),
        (kv_pb2.TxnRequest(), '{"success": [""]}'),
        (kv_pb2.TxnRequest(), '{"success": {}}'),
        (message_pb2.ReceiveMessagesRequest(), '{"commands": [{"attach": ""}]}'),
        (kv_pb2.GetRequest(), r'{"\ud800": 1}'),
        (kv_pb2.GetRequest(), r'{"consistency": "\ud800"}'),
        (kv_pb2.GetRequest(), '{"consistency": 1e999}'),
        (kv_pb2.GetRequest(), '{"consistency": NaN}'),
        (kv_pb2.GetRequest(), '{"minRevision": %s}' % ("9" * 5_000)),
    ],
)
def test_invalid_json_request_is_refused(message: Message, text: str) -> None:
    with pytest.raises(InvalidArgument):
        read(text, message)


def test_json_nesting_depth_is_limited() -> None:
    def nested(depth: int) -> str:
        return '{"success": [{"txn": ' * depth + "{}" + "}]}" * depth

    read(nested(REQUEST_DEPTH_MAX // 2 - 1), kv_pb2.TxnRequest())
    for depth in (REQUEST_DEPTH_MAX // 2, 200, 100_000):
        with pytest.raises(InvalidArgument):
            read(nested(depth), kv_pb2.TxnRequest())


def test_empty_range_object_is_kept_as_a_set_field() -> None:
    assert read('{"range": {}}', kv_pb2.DeleteRangeRequest()).HasField("range")


@pytest.mark.parametrize("text", ["_-8=", "+/8=", "_-8", "/+8"])
def test_standard_and_url_safe_base64_are_accepted(text: str) -> None:
    assert read(json.dumps({"key": text}), kv_pb2.GetRequest()).key in (b"\xff\xef", b"\xfb\xff")


def test_map_fields_accept_arbitrary_keys() -> None:
    asked = read(b'{"labels": {"zone": "a"}}', cluster_pb2.UpdateMemberRequest())
    assert dict(asked.labels) == {"zone": "a"}
