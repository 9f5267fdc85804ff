"""The parts of the device protocol that device.proto does not define, as facts for `surface`."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from google.protobuf import json_format
from google.protobuf.descriptor import Descriptor, FieldDescriptor

from kvraft.api.errors import RequestError
from kvraft.api.operations import contract
from kvraft.api.reasons import Reason
from kvraft.client.errors import InvalidArgument
from kvraft.gateway.devices import endpoints, json_frames
from kvraft.gateway.multiplexing.methods import method_named
from kvraft.v1.device_pb2 import ConnectDeviceRequest, ConnectDeviceResponse, DeviceError
from kvraft.v1.message_pb2 import SendMessageRequest, SendMessageResponse

_SCALARS = {
    FieldDescriptor.TYPE_BOOL: True,
    FieldDescriptor.TYPE_BYTES: b"\xfb\xff",  # differs between the two base64 alphabets
    FieldDescriptor.TYPE_STRING: "text",
}


def facts() -> Iterator[str]:
    yield f"device websocket {endpoints.SOCKET_PATH}"
    yield f"device grpc {endpoints.GRPC_PATH}"
    yield f"device subprotocol protobuf {endpoints.PROTOBUF}"
    yield f"device subprotocol json {endpoints.JSON}"
    yield from _methods()
    yield from asyncio.run(_close_codes())
    yield from _accepted_frames()
    yield from _sent_frames()


def _methods() -> Iterator[str]:
    for service in (service for file in contract() for service in file.services_by_name.values()):
        for name in service.methods_by_name:
            with suppress(InvalidArgument, RequestError):
                yield f"device call {name} {method_named(name).request.DESCRIPTOR.name}"


async def _close_codes() -> list[str]:
    found = []

    async def send(event: dict[str, Any]) -> None:
        found.append(f"device close {event['reason'] or 'normal'} {event['code']}")

    socket = endpoints._Socket(None, {"headers": [], "extensions": {endpoints.EXTENSION: None}}, None, send)
    for error in (None, *(DeviceError(reason=each.name, applied="no") for each in Reason)):
        await socket.close(error)
    return found


def _accepted_frames() -> Iterator[str]:
    """Yields the JSON of each field of a device's frame that the gateway decodes to the intended value."""
    frames = [
        (json_format.MessageToDict(frame), frame)
        for frame in (ConnectDeviceRequest(**each) for each in _samples(ConnectDeviceRequest.DESCRIPTOR))
        if not frame.calls
    ]
    for request in (SendMessageRequest(**each) for each in _samples(SendMessageRequest.DESCRIPTOR, depth=2)):
        call = {"id": 1, "method": "SendMessage"}
        frame = ConnectDeviceRequest(calls=[{**call, "request": request.SerializeToString()}])
        frames.append(({"calls": [{**call, "request": json_format.MessageToDict(request)}]}, frame))
    for members, frame in frames:
        text = json.dumps(members, sort_keys=True)
        with suppress(InvalidArgument):
            if json_frames.read_frame(text.encode()) == (frame, {}):
                yield f"device accepts {text}"


def _sent_frames() -> Iterator[str]:
    """Yields the JSON path and value of each field of the gateway's frames, set and unset."""
    frames = [ConnectDeviceResponse(**each) for each in _samples(ConnectDeviceResponse.DESCRIPTOR)]
    frames = [each for each in frames if not each.results or each.results[0].HasField("error")]
    for response in (SendMessageResponse(**each) for each in _samples(SendMessageResponse.DESCRIPTOR)):
        frames.append(ConnectDeviceResponse(results=[{"id": 1, "response": response.SerializeToString()}]))
    for frame in frames:
        text = json_frames.write_frame(frame.SerializeToString(), {1: SendMessageResponse})
        yield from (f"device sends {each}" for each in _leaves(json.loads(text), "frame"))


def _samples(message: Descriptor, depth: int = 6) -> Iterator[dict[str, Any]]:
    """Yields constructor arguments that set one scalar field each, down to a depth."""
    for field in message.fields if depth else ():
        if field.message_type is None:
            numbers = [each.number for each in field.enum_type.values] if field.enum_type else None
            values = numbers or [_SCALARS.get(field.type, 1)]
        elif field.message_type.GetOptions().map_entry:
            yield {field.name: {"key": "text"}}
            continue
        else:
            values = list(_samples(field.message_type, depth - 1))
        yield from ({field.name: [each] if field.is_repeated else each} for each in values)


def _leaves(value: Any, path: str) -> Iterator[str]:
    if isinstance(value, dict) and value:
        for name, each in value.items():
            yield from _leaves(each, f"{path}.{name}")
    elif isinstance(value, list) and value:
        for each in value:
            yield from _leaves(each, f"{path}[]")
    else:
        yield f"{path} {json.dumps(value)}"
