"""Applies the policy inside a Pipeline stream: each command, and each key read, is one request.

Batches are scanned, not parsed, so their cost stays bounded. A field that occurs twice counts twice, which
covers whichever occurrence the node keeps.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from google.protobuf import message_factory

from kvraft.api.operations import operations
from kvraft.client.errors import KvraftError
from kvraft.proxy.parsing import TRIVIAL_BYTES_MAX, Scanner, off_loop
from kvraft.proxy.policy import Allowance
from kvraft.proxy.problems import as_node
from kvraft.v1 import user_data_pb2
from kvraft.v1.pipeline_pb2 import PipelineRequest, PipelineResponse, ReadBatch, WriteBatch, WriteCommand
from kvraft.wire.status import code_number


async def refusal(allowance: Allowance, batch: bytes) -> bytes | None:
    """Returns the encoded response that refuses a batch, or None if it is admitted. Raises
    InvalidArgument."""
    tag, methods = _scan(batch) if len(batch) <= TRIVIAL_BYTES_MAX else await off_loop(_scan, batch)
    field = ""
    try:
        for field, method in methods:  # noqa: B007 - the error names the field
            allowance.check_method(method)
        field = ""
        allowance.count(max(1, len(methods)))
    except KvraftError as error:
        failure, response = as_node(error), PipelineResponse(tag=tag)
        response.error.code = code_number(failure.reason)
        response.error.reason = failure.reason.name
        response.error.retry_after_ms = failure.retry_after_ms or 0
        response.error.message, response.error.field = str(failure), field
        return response.SerializeToString()
    return None


def _scan(batch: bytes) -> tuple[int, list[tuple[str, str]]]:
    """Returns the tag, and the field path and method of each operation."""
    scanner, tag = Scanner(), 0
    methods: list[tuple[str, str]] = []
    for number, value in scanner.fields(memoryview(batch)):
        if isinstance(value, int):
            tag = value if number == PipelineRequest.TAG_FIELD_NUMBER else tag
        elif number == PipelineRequest.READS_FIELD_NUMBER:
            methods += [("", "Get") for _ in _entries(scanner, value, ReadBatch.KEYS_FIELD_NUMBER)]
        elif number == PipelineRequest.WRITES_FIELD_NUMBER:
            for position, command in enumerate(_entries(scanner, value, WriteBatch.COMMANDS_FIELD_NUMBER)):
                path = f"writes.commands[{position}]"
                methods += [(path, name) for name in _methods(scanner, WriteCommand.DESCRIPTOR, command)]
    return tag, methods


def _entries(scanner: Scanner, data: memoryview, wanted: int) -> Iterator[memoryview]:
    for number, value in scanner.fields(data):
        if number == wanted and isinstance(value, memoryview):
            yield value


def _methods(scanner: Scanner, carrier: Any, command: memoryview) -> Iterator[str]:
    for number, value in scanner.fields(command):
        field = carrier.fields_by_number.get(number)
        if field is None or field.message_type is None or isinstance(value, int):
            yield "an unknown command"  # a newer node might execute it
        elif field.message_type is user_data_pb2.UserDataCommand.DESCRIPTOR:
            yield from _methods(scanner, field.message_type, value)
        else:
            yield operations()[message_factory.GetMessageClass(field.message_type)].name
