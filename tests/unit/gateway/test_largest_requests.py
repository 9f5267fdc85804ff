"""The gateway's parsing limits admit the largest request of every unary RPC."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest
from google.protobuf import json_format, message_factory
from google.protobuf.descriptor import FieldDescriptor

from kvraft.api.operations import contract, operations
from kvraft.api.request_limits import items_max
from kvraft.gateway import pipeline_policy
from kvraft.gateway.calls import READ_BYTES_MAX, may_be_large
from kvraft.gateway.reading import read, read_request
from kvraft.proxy.parsing import decode
from kvraft.proxy.policy import Policy
from kvraft.v1.contact_pb2 import UploadContactsRequest
from kvraft.v1.pipeline_pb2 import PipelineRequest

LENGTHS = {
    "kvraft.v1.UploadContactsRequest.updates": 4_000,  # 4 MiB of these
    "reactions": 10,  # 1,000 in a request
    "message_ids": 0,  # of `Message.receipt`, which is output only
}
"""The lists that other rules keep below their own limit."""
SCALARS = {
    FieldDescriptor.TYPE_STRING: "\x01" * 64,  # six bytes per character in JSON
    FieldDescriptor.TYPE_BYTES: b"k" * 481,
    FieldDescriptor.TYPE_UINT64: (1 << 64) - 1,
    FieldDescriptor.TYPE_BOOL: True,
}
UNARY = [
    message_factory.GetMessageClass(method.input_type)
    for file in contract()
    for service in file.services_by_name.values()
    for method in service.methods
    if not (method.client_streaming or method.server_streaming)
]


def populated(message: Any) -> dict[str, Any]:
    """Returns a value for every field, with the first choice of each oneof and every list at its limit."""
    if message.name == "FieldMask":
        return {"paths": ["display_name"] * 8}
    values: dict[str, Any] = {}
    for field in message.fields:
        if field.containing_oneof and field is not field.containing_oneof.fields[0]:
            continue
        value: Any = populated(field.message_type) if field.message_type else SCALARS.get(field.type, 1)
        if field.is_repeated:
            value = [value] * (LENGTHS.get(field.full_name) or LENGTHS.get(field.name, items_max(field)))
            if field.message_type and field.message_type.GetOptions().map_entry:
                value = {str(number): each["value"] for number, each in enumerate(value)}
        values[field.name] = value
    return values


@pytest.mark.parametrize("kind", UNARY, ids=lambda kind: kind.__name__)
def test_the_largest_request_is_parsed(kind: Any) -> None:
    request = kind(**populated(kind.DESCRIPTOR))
    text = json_format.MessageToJson(request, indent=4)
    assert read(text, kind()) == request
    assert decode(kind, request.SerializeToString()) == request
    assert may_be_large(operations()[kind]) or len(text) <= READ_BYTES_MAX


def test_a_pipeline_batch_may_exceed_the_total_of_other_requests() -> None:
    command = {"user_data": {"add_group_members": {"user_ids": ["ann"] * 100}}}
    batch = PipelineRequest(writes={"commands": [command] * 1_000}).SerializeToString()
    allowance = Policy(methods=("Pipeline", "AddGroupMembers")).allowance()
    assert asyncio.run(pipeline_policy.refusal(allowance, batch)) is None


def test_an_address_book_of_10000_contacts_is_parsed_from_json() -> None:
    contact = {"contactId": "bob", "displayName": "Bob", "favorite": True, "data": "eA=="}
    book = {"updates": [{"contact": contact, "updateMask": "displayName,favorite,muteUntil,data"}] * 10_000}
    assert len(read_request(json.dumps(book).encode(), UploadContactsRequest()).updates) == 10_000
