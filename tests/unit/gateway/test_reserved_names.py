"""JSON that has the name of a removed field is accepted."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from kvraft.client.errors import InvalidArgument
from kvraft.gateway.reading import read
from kvraft.gateway.transcoding import request_of


def _request_type() -> Any:
    field = descriptor_pb2.FieldDescriptorProto
    file = descriptor_pb2.FileDescriptorProto(name="example.proto", syntax="proto3")
    request = file.message_type.add(name="Request", reserved_name=["old_switch"])
    request.field.add(name="name", number=1, type=field.TYPE_STRING)
    request.field.add(name="inner", number=2, type=field.TYPE_MESSAGE, type_name=".Request")
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(file.SerializeToString())
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("Request"))


Request = _request_type()
ROUTE: Any = SimpleNamespace(method=SimpleNamespace(input_type=Request.DESCRIPTOR), body="")


@pytest.mark.parametrize("name", ["old_switch", "oldSwitch"])
def test_reserved_name_is_ignored_at_every_depth(name: str) -> None:
    text = f'{{"{name}": true, "inner": {{"name": "a", "{name}": false}}}}'
    assert read(text, Request()) == Request(inner={"name": "a"})


@pytest.mark.parametrize("name", ["old_switch", "oldSwitch", "inner.oldSwitch"])
def test_reserved_name_is_ignored_in_a_query(name: str) -> None:
    assert request_of(ROUTE, {}, f"{name}=true&inner.name=a".encode(), b"") == Request(inner={"name": "a"})


def test_other_unknown_name_is_refused() -> None:
    with pytest.raises(InvalidArgument, match="has no field 'oldswitch'"):
        read('{"oldswitch": true}', Request())
