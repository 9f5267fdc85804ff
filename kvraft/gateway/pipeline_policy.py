"""Applies the request limits and the policy inside a Pipeline stream: each command, and each key read, is one
request.

Batches are scanned, not parsed, so their cost stays bounded. A field that occurs twice counts twice, which
covers whichever occurrence the node keeps.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from google.protobuf import message_factory

from kvraft.api.errors import RequestError
from kvraft.api.operations import operations
from kvraft.api.request_limits import check_encoded, fields, integer_field
from kvraft.client.errors import KvraftError
from kvraft.proxy.parsing import TRIVIAL_BYTES_MAX, off_loop
from kvraft.proxy.policy import Allowance
from kvraft.proxy.problems import as_node
from kvraft.v1 import user_data_pb2
from kvraft.v1.pipeline_pb2 import PipelineRequest, PipelineResponse, ReadBatch, WriteBatch, WriteCommand
from kvraft.wire.status import fill_error


async def refusal(allowance: Allowance, batch: bytes) -> bytes | None:
    """Returns the encoded response that refuses a batch, or None if it is admitted. Raises RequestError for a
    fault that ends the stream."""
    try:
        check_encoded(PipelineRequest.DESCRIPTOR, batch)
    except RequestError as error:
        if error.field is None:
            raise
        return _response(batch, error, error.field)
    if not allowance.is_restricted:
        return None
    count, first_fields = _scan(batch) if len(batch) <= TRIVIAL_BYTES_MAX else await off_loop(_scan, batch)
    field = ""
    try:
        for method, field in first_fields.items():  # noqa: B007 - the error names the field
            allowance.check_method(method)
        field = ""
        allowance.count(max(1, count))
    except KvraftError as error:
        return _response(batch, as_node(error), field)
    return None


def _response(batch: bytes, failure: RequestError, field: str) -> bytes:
    response = PipelineResponse(tag=integer_field(batch, PipelineRequest.TAG_FIELD_NUMBER))
    fill_error(response.error, failure)
    response.error.field = field
    return response.SerializeToString()


def _scan(batch: bytes) -> tuple[int, dict[str, str]]:
    """Returns the number of operations, and the field path of the first one of each method."""
    count = 0
    first_fields: dict[str, str] = {}
    for reads in _entries(batch, PipelineRequest.READS_FIELD_NUMBER):
        for _ in _entries(reads, ReadBatch.KEYS_FIELD_NUMBER):
            count, first_fields["Get"] = count + 1, ""
    for writes in _entries(batch, PipelineRequest.WRITES_FIELD_NUMBER):
        for position, command in enumerate(_entries(writes, WriteBatch.COMMANDS_FIELD_NUMBER)):
            for method in _methods(WriteCommand.DESCRIPTOR, command):
                count += 1
                first_fields.setdefault(method, f"writes.commands[{position}]")
    return count, first_fields


def _entries(data: bytes, wanted: int) -> Iterator[bytes]:
    for number, value in fields(data):
        if number == wanted and isinstance(value, bytes):
            yield value


def _methods(carrier: Any, command: bytes) -> Iterator[str]:
    for number, value in fields(command):
        field = carrier.fields_by_number.get(number)
        if field is None or field.message_type is None or isinstance(value, int):
            yield "an unknown command"  # a newer node might execute it
        elif field.message_type is user_data_pb2.UserDataCommand.DESCRIPTOR:
            yield from _methods(field.message_type, value)
        else:
            yield operations()[message_factory.GetMessageClass(field.message_type)].name
